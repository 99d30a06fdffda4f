"""How a `Server` calls the application of a user."""

import dataclasses
from collections.abc import Callable, Iterable

import pytest

from raft import Context, Frozen, InvalidRequest
from raft.errors import CaptureFailed, RaftError
from raft.server import application
from raft.server.application import MAX_COMMAND_BYTES, Runner
from raft.server.state.capture import Capture
from raft.types import NORMAL, Entry
from tests.raft.server.applications import Counter, LazyCounter
from tests.support.virtual_time import virtual


class Chunks:
    """Keeps the chunks of its state apart."""

    def __init__(self, chunks: object = ()) -> None:
        self.chunks = chunks

    def apply(self, command: bytes) -> None:
        self.chunks = [command]

    def capture(self) -> Iterable[bytes]:
        return self.chunks  # type: ignore[return-value]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.chunks = list(chunks)


def entry(index: int = 1, time: int = 0) -> Entry:
    return Entry(index, 1, NORMAL, b"", time)


def captured(application: object) -> list[bytes]:
    return list(Runner(application).capture()[0])  # type: ignore[arg-type]


def test_chunk_list_can_be_modified_after_capture() -> None:
    application = Chunks([b"1", bytearray(b"2")])
    chunks, can_change = Runner(application).capture()
    application.chunks[1][:] = b"x"  # type: ignore[index]
    application.chunks.clear()  # type: ignore[attr-defined]
    assert not can_change
    assert list(chunks) == [b"1", b"2"]


def test_only_frozen_chunks_are_read_while_commands_are_applied() -> None:
    assert Runner(LazyCounter()).capture()[1]
    assert Runner(Chunks({b"1": 1}.keys())).capture()[1]
    assert not Runner(Chunks(Frozen(iter([b"1"])))).capture()[1]


@pytest.mark.parametrize(
    "chunks",
    [
        [],
        [b""],
        [b"a", b"", b"b"],
        [b"x" * 25, b"y" * 10],
        [b"raft.Server:part", b"raft.Server:part and more"],
    ],
)
def test_chunks_of_any_size_survive_a_round_trip(
    chunks: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(application, "MAX_CHUNK_BYTES", 10)
    stored = captured(Chunks(chunks))
    assert all(0 < len(chunk) <= 20 for chunk in stored)
    restored = Chunks()
    Runner(restored).restore(stored)
    assert restored.chunks == chunks


def test_restore_error_suggests_that_the_snapshot_is_from_another_program() -> None:
    with pytest.raises(RaftError, match=r"restore raised ValueError.* Run the same program"):
        Runner(Counter()).restore([b"a new format"])


def test_ordinary_chunks_are_stored_unchanged() -> None:
    """So earlier versions can read them."""
    assert captured(Chunks([b"a", b"b"])) == [b"a", b"b"]


@pytest.mark.parametrize(
    ("chunks", "stored"), [(b"abc", [b"abc"]), ([bytearray(b"a"), memoryview(b"b")], [b"a", b"b"])]
)
def test_bytes_like_chunks_are_accepted(chunks: object, stored: list[bytes]) -> None:
    assert captured(Chunks(chunks)) == stored


@pytest.mark.parametrize("chunks", ["text", ["text"], [5], None])
def test_chunks_that_are_not_bytes_are_rejected(chunks: object) -> None:
    with pytest.raises(CaptureFailed, match="must"):
        captured(Chunks(chunks))


def test_apply_receives_a_context_if_its_signature_requires_one(
    caplog: pytest.LogCaptureFixture,
) -> None:
    class Clock(Chunks):
        def apply(self, command: bytes, context: Context) -> Context:  # type: ignore[override]
            return context

    class Optional(Chunks):
        def apply(self, command: bytes, more: object = None) -> object:  # type: ignore[override]
            return more

    assert Runner(Clock()).apply(entry(7, 2_500_000_000), b"") == Context(7, 2.5)
    assert Runner(Optional()).apply(entry(), b"") is None
    assert not caplog.records

    class Mistaken(Chunks):
        def apply(self, command: bytes, place: Context | None = None) -> object:  # type: ignore[override]
            return place

    with pytest.raises(InvalidRequest, match="its parameter place has a default value"):
        Runner(Mistaken())


def test_invalid_commands_are_rejected_before_they_reach_the_log() -> None:
    class Checked(Counter):
        def check_command(self, command: bytes) -> None:
            int(command)

    runner = Runner(Checked())
    assert runner.check(b"5") == runner.check(bytearray(b"5")) == b"5"
    with pytest.raises(InvalidRequest, match="invalid literal"):
        runner.check(b"five")
    with pytest.raises(InvalidRequest, match="the limit is"):
        runner.check(bytes(MAX_COMMAND_BYTES + 1))
    with pytest.raises(TypeError, match="a command must be bytes, not str"):
        runner.check("5")  # type: ignore[arg-type]


def test_asynchronous_and_incomplete_applications_are_refused() -> None:
    class Asynchronous(Counter):
        async def apply(self, command: bytes) -> int:  # type: ignore[override]
            return 0

    with pytest.raises(InvalidRequest, match="apply of the application must not be `async`"):
        Runner(Asynchronous())
    for wrong in (object(), Counter):
        with pytest.raises(InvalidRequest, match="pass an object with the methods"):
            Runner(wrong)  # type: ignore[arg-type]


@dataclasses.dataclass(slots=True)
class WithoutHash:
    """Neither has a hash nor can have weak references."""

    total: int = 0

    def apply(self, command: bytes) -> None:
        self.total += int(command)

    def capture(self) -> list[bytes]:
        return [b"%d" % self.total]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.total = int(b"".join(chunks))


@pytest.mark.parametrize("make", [Counter, WithoutHash])
def test_reused_application_is_reset_to_its_initial_state(make: Callable[[], Counter]) -> None:
    counter = make()
    counter.total = 3
    first, second = Runner(counter), Runner(counter)
    first.begin()
    with pytest.raises(InvalidRequest, match="another server uses this application"):
        second.begin()
    first.apply(entry(), b"5")
    first.end()
    second.begin()
    assert counter.total == 3


def test_application_cannot_be_reused_if_its_initial_state_is_unknown() -> None:
    runner = Runner(Chunks([5]))
    runner.begin()
    runner.end()
    with pytest.raises(InvalidRequest, match="create a new application object"):
        runner.begin()


@virtual
async def test_capture_that_was_cancelled_does_not_look_complete() -> None:
    capture = Capture(iter([b"a", b"b"]), lambda: None)
    assert next(capture) == b"a"
    capture.cancel()
    with pytest.raises(CaptureFailed, match="stopped"):
        next(capture)
