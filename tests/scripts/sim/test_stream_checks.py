"""The checks on decoded streams notice what they should, and simulated links behave like TCP."""

import asyncio
from hashlib import sha256
from types import SimpleNamespace

import pytest

from pyetcd.protocol import v3_errors as errors
from pyetcd.protocol.messages.kv import Event, KeyValue
from pyetcd.protocol.messages.maintenance import SnapshotResponse
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse, ResponseHeader
from pyetcd.protocol.v3_errors import V3Error
from raft.sim import MILLISECOND, SECOND, Options, Unsafe, World
from scripts.sim.network.link import Capacity, Link
from scripts.sim.records.v3 import ALL, V3History
from scripts.sim.v3.channel import is_retried
from scripts.sim.v3.downloads import require_list, require_snapshot
from scripts.sim.v3.protocols import GrpcRpc, JsonRpc

FILE = [
    SnapshotResponse(remaining_bytes=2, blob=b"ab"),
    SnapshotResponse(remaining_bytes=1, blob=b"c"),
    SnapshotResponse(blob=b"d"),
    SnapshotResponse(blob=sha256(b"abcd").digest()),
]
A, B, C = (KeyValue(key) for key in (b"a", b"b", b"c"))


def test_snapshot_must_be_a_gapless_prefix_and_complete_if_ok() -> None:
    require_snapshot(FILE, is_complete=True)
    require_snapshot(FILE[:2], is_complete=False)
    with pytest.raises(Unsafe, match="gap"):
        require_snapshot([FILE[0], FILE[2]], is_complete=False)
    for parts in (FILE[:3], FILE[1:], []):
        with pytest.raises(Unsafe, match="digest"):
            require_snapshot(parts, is_complete=True)


def check_list(*parts: RangeResponse, is_complete: bool = True) -> None:
    history = V3History(World(Options(1)), 5, [A, B, C])
    request = RangeRequest(ALL, ALL, limit=2, revision=5)
    require_list(history, request, list(parts), is_complete=is_complete)


def last_part(*kvs: KeyValue, count: int = 3) -> RangeResponse:
    return RangeResponse(ResponseHeader(revision=5), list(kvs), more=True, count=count)


def test_correct_lists_are_accepted() -> None:
    check_list(RangeResponse(kvs=[A]), last_part(B))
    check_list(RangeResponse(kvs=[A]), is_complete=False)


@pytest.mark.parametrize(
    ("parts", "is_complete", "problem"),
    [
        ([RangeResponse(kvs=[B])], False, "other keys"),
        ([last_part(A)], True, "other keys"),
        ([RangeResponse(kvs=[A, B])], True, "without a revision"),
        ([RangeResponse(kvs=[A, B]), last_part()], True, "after its last key"),
        ([last_part(A, B, count=2)], True, "has count 2"),
    ],
)
def test_wrong_list_is_detected(
    parts: list[RangeResponse], is_complete: bool, problem: str
) -> None:
    with pytest.raises(Unsafe, match=problem):
        check_list(*parts, is_complete=is_complete)


@pytest.mark.parametrize("kind", [GrpcRpc, JsonRpc])
def test_stream_may_not_end_or_continue_within_a_message(kind: type[GrpcRpc | JsonRpc]) -> None:
    messages: list[SnapshotResponse] = []
    whole = kind("Maintenance.Snapshot", print, print).encode(FILE[0])
    whole += b"\n" if kind is JsonRpc else b""

    def receive(data: bytes) -> None:
        rpc = kind("Maintenance.Snapshot", messages.append, lambda _: None)
        for byte in data:
            rpc.on_data(bytes([byte]))
        rpc.on_end({b"grpc-status": b"0"})

    receive(whole + whole)
    assert [message.blob for message in messages] == [b"ab", b"ab"]
    for data in (whole + whole[:-3], whole[:-3] + whole):
        with pytest.raises(Unsafe, match="cannot be decoded"):
            receive(data)


def test_key_that_is_written_once_must_have_version_1() -> None:
    history = V3History(World(Options(1)))
    with pytest.raises(Unsafe, match="has version 2"):
        history.take([Event(kv=KeyValue(b"once/1", mod_revision=2, version=2))])


@pytest.mark.parametrize(
    ("error", "retries_write", "retries_read"),
    [
        (errors.NOT_SENT, True, True),
        (errors.PROPOSAL_TIMED_OUT, True, True),
        ((errors.CANCELED, "context canceled"), True, True),
        (errors.TIMED_OUT, False, True),
        (errors.COMPACTED, False, False),
    ],
)
def test_retries_match_the_go_client(
    error: tuple[int, str], retries_write: bool, retries_read: bool
) -> None:
    assert is_retried("KV.Txn", V3Error(*error)) == retries_write
    assert is_retried("KV.Range", V3Error(*error)) == retries_read


class Recorder(Link, asyncio.Protocol):
    """Both ends of a link."""

    received = b""
    is_paused = False

    def on_data(self, data: bytes) -> None:
        self.received += data

    def pause_writing(self) -> None:
        self.is_paused = True

    def resume_writing(self) -> None:
        self.is_paused = False


def test_link_has_bandwidth_and_back_pressure() -> None:
    world = World(Options(1))
    link = Recorder(world, MILLISECOND, Capacity(1_000, segment_bytes=100, buffer_bytes=300), "")
    link.connect(SimpleNamespace(later=world.clock.after), link, print)  # type: ignore[arg-type]
    data = bytes(range(200)) * 10
    link.write(data)
    world.clock.run_until(SECOND // 2 + MILLISECOND)
    assert link.received == data[:500]
    link.stall(is_stalled=True)
    world.clock.run_until(10 * SECOND)
    assert (len(link.received), link.get_write_buffer_size(), link.is_paused) == (500, 1200, True)
    link.stall(is_stalled=False)
    world.clock.run_until(20 * SECOND)
    assert (link.received, link.is_paused) == (data, False)
