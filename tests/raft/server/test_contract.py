"""The contract with the state machine. `test_random_faults` checks it under random faults too."""

import asyncio
import json
import logging
import sys
import tracemalloc
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raft import Context, Frozen, InvalidRequest, RaftError, Server
from raft.objects import Counter as Total
from raft.objects import Objects
from raft.server.application import Runner
from raft.server.divergence.state_check import _Answer
from raft.server.divergence.state_digest import StateDigests
from raft.server.snapshots import server_snapshots
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.raft.server.contract import Strict
from tests.support.polling import until
from tests.support.virtual_time import virtual


class Padded(Counter):
    """Has a state of 500 kB, in chunks that each take a trip to the snapshot thread."""

    def capture(self) -> list[bytes]:
        return [b"%d" % self.total, *[b" " * 20_000] * 25]


def strict(breaches: list[str], *, is_frozen: bool = True) -> Callable[[], Strict]:
    return lambda: Strict(Padded(), breaches, is_frozen=is_frozen)


def errors(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR]


def ask(server: Server[Any]) -> None:
    server._find_run()._states.ask()


def answered(server: Server[Any]) -> int:
    """Return the last question that a server has answered."""
    own = server._find_run()._states._own
    return own.question if own else 0


@pytest.mark.slow
@virtual
async def test_comparison_is_skipped_during_a_snapshot_and_resumes_afterwards(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with Cluster(strict(breaches := []), 1) as cluster:
        server = cluster.servers[1]
        await asyncio.sleep(3)
        before = answered(server)
        saving = asyncio.create_task(server.save_snapshot())
        await until(lambda: cluster.applications[1].is_alive)
        ask(server)
        await server.propose(b"1")
        assert cluster.applications[1].is_alive
        await saving
        assert answered(server) == before
        ask(server)
        await until(lambda: answered(server) > before)
    assert breaches == errors(caplog) == []


@pytest.mark.slow
@virtual
async def test_snapshot_cancels_a_comparison(caplog: pytest.LogCaptureFixture) -> None:
    async with Cluster(strict(breaches := []), 1) as cluster:
        server = cluster.servers[1]
        await asyncio.sleep(3)
        before = answered(server)
        cluster.slow_down_disk(1, 0.05)
        ask(server)
        await until(lambda: cluster.applications[1].is_alive)
        await server.save_snapshot()
        await asyncio.sleep(2)
        assert answered(server) == before
    assert breaches == errors(caplog) == []


@pytest.mark.slow
@virtual
async def test_restore_closes_the_capture_of_an_outdated_snapshot(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raft.runtime.driver.CATCH_UP_BYTES", 0)
    async with Cluster(strict(breaches := [])) as cluster:
        leader = await cluster.leader()
        behind = cluster.servers[leader.server_id % 3 + 1]
        await behind.propose(b"1")
        cluster.partition([behind.server_id])
        await asyncio.sleep(15)  # The connections close, so the next entries are lost.
        await leader.propose(b"1")
        await leader.save_snapshot()
        await leader.propose(b"1")
        # This snapshot takes five seconds.
        monkeypatch.setattr(Padded, "capture", lambda self: [b"1", *[b" " * 20_000] * 1_000])
        saving = asyncio.create_task(behind.save_snapshot())
        await until(lambda: cluster.applications[behind.server_id].is_alive)
        monkeypatch.undo()
        cluster.heal()
        assert await saving == leader.status().snapshot_index
        assert await behind.propose(b"1") == 4
    assert breaches == errors(caplog) == []


@pytest.mark.slow
@pytest.mark.parametrize("is_frozen", [False, True])
@virtual
async def test_capture_is_closed_when_its_snapshot_fails_or_the_server_stops(
    is_frozen: bool,
) -> None:
    async with Cluster(strict(breaches := [], is_frozen=is_frozen), 1) as cluster:
        server, application = cluster.servers[1], cluster.applications[1]
        await server.propose(b"1")
        cluster.fill_disk(1)
        with pytest.raises(RaftError, match="the disk is full"):
            await server.save_snapshot()
        assert not application.is_alive
        cluster.heal()
        await asyncio.sleep(6)
        await server.propose(b"1")
        assert server._find_run().node.save_snapshot()
        await server.stop()
        assert not application.is_alive
    assert breaches == []


@pytest.mark.slow
@virtual
async def test_slow_receiver_stops_no_snapshots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.runtime.driver.CATCH_UP_BYTES", 0)
    async with Cluster(strict(breaches := []), 1) as cluster:
        server = cluster.servers[1]
        await server.propose(b"1")
        await server.save_snapshot()
        new = await cluster.start(2)
        adding = asyncio.create_task(server.add_server(2, cluster.url(2)))
        await until(lambda: new._find_run().transport._listener._snapshots._task is not None)
        cluster.slow_down(2, 2)
        for _ in range(3):
            await server.propose(b"1")
            assert await server.save_snapshot() == server.status().applied_index
        assert new.status().applied_index == 0
        cluster.heal()
        await adding
    assert breaches == []


# ------------------------------------------------------------------------------ the initial state


class Shipped(Counter):
    """Starts with 8 MB that are not in memory."""

    restored_bytes = 0

    def capture(self) -> Frozen:
        return Frozen(b"%d" % self.total + b" " * 100_000 for _ in range(80))

    def restore(self, chunks: Iterable[bytes]) -> None:
        for chunk in chunks:
            self.total, self.restored_bytes = int(chunk[:9]), self.restored_bytes + len(chunk)


def test_large_initial_state_is_not_kept_in_memory_but_can_be_restored(tmp_path: Path) -> None:
    runner = Runner(application := Shipped())
    tracemalloc.start()
    try:
        runner.begin(tmp_path / "new")
        assert tracemalloc.get_traced_memory()[1] < 3_000_000
    finally:
        tracemalloc.stop()
    assert not (tmp_path / "new").exists()
    if sys.platform != "win32":  # There, a temporary file keeps its name until it is closed.
        assert list(tmp_path.iterdir()) == []
    for count in (1, 2):
        application.total = 5
        runner.end()
        runner.begin()
        assert (application.total, application.restored_bytes) == (0, count * 80 * 100_001)


class InFile(Counter):
    """Keeps its total in a file, which it wrongly reads at the start."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "total"
        self.total = int(self._path.read_text()) if self._path.exists() else 0

    def apply(self, command: bytes) -> int:
        self._path.write_text(str(super().apply(command)))
        return self.total


class InNewFile(InFile):
    def __init__(self, directory: Path) -> None:
        (directory / "total").unlink(missing_ok=True)
        super().__init__(directory)


@pytest.mark.parametrize("is_crash", [False, True])
@virtual
async def test_state_that_survives_a_restart_fails_the_test(is_crash: bool) -> None:
    async with Cluster(InFile, 1) as cluster:
        await cluster.servers[1].propose(b"100")
        if is_crash:
            cluster.crash(1)
        else:
            await cluster.stop(1)
        with pytest.raises(AssertionError, match="server 1 does not start empty"):
            await cluster.start(1)
        assert await (await cluster.start(1, InNewFile)).propose(b"1") == 101


class Skipping(Counter):
    """Keeps its total in a file, with the index up to which it skips replayed commands."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "total"
        saved = json.loads(self._path.read_text()) if self._path.exists() else (0, 0)
        self._index, self.total = saved

    def apply(self, command: bytes, context: Context) -> int:
        if context.index > self._index:
            self._path.write_text(json.dumps([context.index, super().apply(command)]))
            self._index = context.index
        return self.total


@pytest.mark.parametrize("takes_directory", [False, True])
@virtual
async def test_application_that_skips_replayed_commands_may_keep_its_state(
    tmp_path: Path, takes_directory: bool
) -> None:
    async with Cluster(Skipping if takes_directory else lambda: Skipping(tmp_path), 1) as cluster:
        await cluster.servers[1].propose(b"100")
        await cluster.stop(1)
        assert await (await cluster.start(1)).propose(b"1") == 101


class Stamped(Counter):
    """Captures something else each time."""

    def capture(self) -> list[bytes]:
        return [json.dumps([self.total, asyncio.get_running_loop().time()]).encode()]


@pytest.mark.parametrize("has_digest", [False, True])
@virtual
async def test_varying_capture_is_not_mistaken_for_a_surviving_state(
    has_digest: bool, caplog: pytest.LogCaptureFixture
) -> None:
    digest = (lambda counter: str(counter.total)) if has_digest else None
    async with Cluster(Stamped, 1, digest=digest) as cluster:
        await cluster.servers[1].propose(b"100")
        cluster.crash(1)
        assert await (await cluster.start(1)).propose(b"1") == 101
    assert "does not start" not in caplog.text


@virtual
async def test_server_with_a_digest_reports_a_start_that_is_not_empty(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def starting_at(total: int) -> Callable[[], Counter]:
        counter = Counter()
        counter.total = total
        return lambda: counter

    async with Cluster(Counter, 1, digest=lambda counter: str(counter.total)) as cluster:
        await cluster.servers[1].propose(b"100")
        for total, version, is_reported in ((7, 1, True), (0, 1, False), (7, 2, False)):
            await cluster.stop(1)
            caplog.clear()
            await cluster.start(1, starting_at(total), version=version)
            assert ("does not start in the same state" in caplog.text) == is_reported


# ---------------------------------------------------------------------------- snapshot intervals


@pytest.mark.slow
@virtual
async def test_snapshot_waits_until_the_log_has_a_third_of_its_size(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server_snapshots, "KEPT_ENTRIES", 20)
    command = b"1" + b" " * 1_000
    async with Cluster(Padded, snapshot_entries=10) as cluster:
        server = await cluster.leader()
        for other in cluster.servers.values():
            await other.propose(b"0")
            await other.save_snapshot()
        # A restarted server knows the size from its snapshot.
        restarted = server.server_id % 3 + 1
        await cluster.stop(restarted)
        await cluster.start(restarted)
        before = [other.status().snapshot_index for other in cluster.servers.values()]
        for _ in range(120):
            await server.propose(command)
        await asyncio.sleep(1)
        assert [other.status().snapshot_index for other in cluster.servers.values()] == before
        assert server._find_run().node.core.log.size_since(0) < 30 * len(command)
        for _ in range(20):
            await server.propose(command)
        await asyncio.sleep(1)
        assert min(other.status().snapshot_index for other in cluster.servers.values()) > 120


@pytest.mark.slow
@virtual
async def test_follower_catches_up_although_its_entries_have_left_the_leaders_memory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server_snapshots, "KEPT_ENTRIES", 20)
    async with Cluster(Padded, snapshot_entries=10) as cluster:
        server = await cluster.leader()
        await server.save_snapshot()
        cluster.crash(behind := server.server_id % 3 + 1)
        await asyncio.sleep(5)
        for _ in range(100):
            await server.propose(b"1")
        assert server._find_run().node.core.log.base.index > 50
        assert await (await cluster.start(behind)).propose(b"1", timeout=30) == 101


# ----------------------------------------------------------------------------------- comparisons


class Watched(Counter):
    captures = 0

    def capture(self) -> Iterator[bytes]:
        self.captures += 1
        yield from super().capture()


@pytest.mark.slow
@virtual
async def test_comparison_captures_only_while_a_server_lacks_a_digest(
    caplog: pytest.LogCaptureFixture,
) -> None:
    def digest(counter: Counter) -> str:
        return str(counter.total)

    async with Cluster(Watched, digest=digest) as cluster:
        for own_digest, captures in ((digest, 0), (None, 1), (digest, 0)):
            await cluster.stop(3)
            await cluster.start(3, digest=own_digest)
            await asyncio.sleep(5)
            server, application = cluster.servers[1], cluster.applications[1]
            application.captures, before = 0, answered(server)
            ask(server)
            await asyncio.sleep(1)
            assert (answered(server) > before, application.captures) == (True, captures)
        assert errors(caplog) == []
        application.total += 1
        ask(server)
        await until(lambda: cluster.servers[2].status().states_differ)
        await cluster.stop(1)


@pytest.mark.slow
@virtual
async def test_built_in_digest_is_not_compared_with_a_programs(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with Cluster(Objects, stop_on_divergence=True) as cluster:
        await Total(cluster.servers[1], "total").add(1)
        await cluster.stop(3)
        await cluster.start(3, digest=lambda objects: json.dumps(objects.state))
        await asyncio.sleep(25)
        assert errors(caplog) == []
        cluster.applications[3].state["counter"]["total"] = 2
        ask(cluster.servers[1])
        with pytest.raises(RaftError, match="differs from the majority's"):
            await asyncio.wait_for(cluster.servers[3].wait_closed(), 5)
        await cluster.stop(3)


@virtual
async def test_answers_that_cannot_be_compared_do_not_clear_a_divergence() -> None:
    async with Cluster(Counter, 1) as cluster:
        server = await cluster.leader()
        states = server._find_run()._states

        def differ_after(question: int, *digests: StateDigests) -> bool:
            for server_id, state in enumerate(digests, 2):
                states._count(_Answer(question, server_id, 1, (0, 0), state))
            return server.status().states_differ

        captured, exact = StateDigests(1, 1, 1), StateDigests(0, 0, 0, exact=7, is_captured=False)
        assert differ_after(100, captured, StateDigests(2, 2, 2))
        assert differ_after(101, captured, exact)
        assert differ_after(102, captured, exact)
        assert not differ_after(103, captured, captured)


class Extended(Objects):
    """Has state that `Objects` does not know."""

    note = b"1"

    def capture(self) -> Iterator[bytes]:
        yield from super().capture()
        yield self.note


@pytest.mark.slow
@pytest.mark.parametrize("application", [Objects, Extended])
@virtual
async def test_divergence_of_the_objects_is_noticed(application: type[Objects]) -> None:
    async with Cluster(application) as cluster:
        await Total(cluster.servers[1], "total").add(1)
        await asyncio.sleep(3)
        assert not cluster.servers[1].status().states_differ
        if application is Extended:
            cluster.applications[2].note = b"2"
        else:
            cluster.applications[2].state["counter"]["total"] = 2
        ask(cluster.servers[1])
        await until(lambda: cluster.servers[1].status().states_differ)
        assert cluster.servers[1]._find_run()._states._own.state.is_captured == (
            application is Extended
        )
        await cluster.stop(2)


@pytest.mark.parametrize("seconds", [-1, float("nan")])
def test_lock_seconds_must_not_be_negative(seconds: float) -> None:
    with pytest.raises(InvalidRequest, match="lock_seconds must be at least 0"):
        Server(1, Counter(), "unused", "http://127.0.0.1:7001", lock_seconds=seconds)
