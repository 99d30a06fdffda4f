"""The calls of a `Server` besides those in `test_members`, in virtual time."""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, cast

import pytest

from raft import (
    Context,
    Frozen,
    InvalidRequest,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    RaftError,
    Server,
    Stopped,
    TimedOut,
    force_new_cluster,
)
from raft.testing import Cluster, VirtualLoop
from tests.raft.server.applications import Counter, LazyCounter
from tests.support.virtual_time import virtual


@virtual
async def test_stopped_server_restarts_with_its_state() -> None:
    async with Cluster(Counter, servers=1) as cluster:
        server = cluster.servers[1]
        for total in (1, 2, 3):
            assert await server.propose(b"1") == total
            with pytest.raises(InvalidRequest, match="stop it first"):
                await server.start()
            await server.stop()
            await server.stop()
            with pytest.raises(Stopped):
                await server.propose(b"1")
            await server.start()


@virtual
async def test_server_restarts_after_a_cancelled_stop() -> None:
    async with Cluster(Counter, servers=1) as cluster:
        server = cluster.servers[1]
        await server.propose(b"1")
        stopping = asyncio.ensure_future(server.stop())
        await asyncio.sleep(0)
        stopping.cancel()
        await server.start()
        assert await server.propose(b"1") == 2


def test_use_from_another_event_loop_raises_a_helpful_error() -> None:
    server = virtual(Cluster(Counter, servers=1).start)(1)
    for call in (partial(server.propose, b"1"), server.read_barrier, server.stop):
        with pytest.raises(Stopped, match="within one"):
            asyncio.run(call())


@virtual
async def test_start_waits_for_the_last_write_of_a_killed_process(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    is_locked = iter([True, True, False])
    monkeypatch.setattr("raft.server.server.is_in_use", lambda _: next(is_locked))
    async with Cluster(Counter, servers=1) as cluster:
        assert list(is_locked) == []
        assert await cluster.servers[1].propose(b"1") == 1


@virtual
async def test_snapshots_captured_by_a_generator_lose_no_command() -> None:
    async with Cluster(LazyCounter, servers=1, snapshot_entries=30) as cluster:
        await asyncio.gather(*(cluster.servers[1].propose(b"1") for _ in range(500)))
        await cluster.stop(1)
        assert await (await cluster.start(1)).propose(b"1") == 501


class Slow(Counter):
    """Needs two seconds to return its state."""

    def capture(self) -> Iterator[bytes]:
        for _ in range(20):
            cast(VirtualLoop, asyncio.get_running_loop()).jump(0.1)
            yield b" " * 300_000
        yield b"%d" % self.total


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_slow_capture_keeps_the_leader_and_its_state() -> None:
    leaders: list[int] = []
    options: dict[str, Any] = {"snapshot_entries": 20, "timeout_seconds": 1}
    async with Cluster(Slow, on_leader=leaders.append, **options) as cluster:
        leader = await cluster.leader()
        leaders.clear()
        # Only a server's own capture pauses its timeouts, but here all captures block the same
        # event loop. The leader's begins first.
        await asyncio.gather(*(leader.propose(b"1") for _ in range(50)))
        while not cluster.servers[2].status().snapshot_index:
            await leader.propose(b"1")
        total = await leader.propose(b"0")
        assert leaders == []
        cluster.crash(2)
        assert await (await cluster.start(2)).propose(b"0") == total


class Pair(Slow):
    """Returns its total before and after a large state."""

    def capture(self) -> Iterator[bytes]:
        yield b"%d" % self.total
        yield from super().capture()

    def restore(self, chunks: Iterable[bytes]) -> None:
        first, last = map(int, b"".join(chunks).split())
        assert first == last, f"{first} is not {last}"
        self.total = last


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_snapshot_is_consistent_after_an_earlier_one_ran_out_of_space() -> None:
    async with Cluster(Pair, servers=1) as cluster:
        server, disk = cluster.servers[1], cluster._find_computer(1).disk
        await server.propose(b"1")
        await asyncio.sleep(1)  # The check of the results writes to the log, too.
        disk.is_full = True
        with pytest.raises(RaftError, match="the disk is full"):
            await server.save_snapshot()
        disk.is_full = False
        saving = asyncio.create_task(server.save_snapshot())
        await asyncio.sleep(0)  # It begins.
        while not saving.done():
            await server.propose(b"1")
        await cluster.stop(1)
        await cluster.start(1)


def fail() -> Iterator[bytes]:
    yield b"1"
    raise NotImplementedError


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("capture", [iter, fail, lambda: Frozen(fail())])
def test_server_keeps_running_if_capture_fails(
    capture: Callable[[], Any], caplog: pytest.LogCaptureFixture
) -> None:
    class Broken(Counter):
        def capture(self) -> Any:
            return capture()

    @virtual
    async def test() -> None:
        async with Cluster(Broken, snapshot_entries=10) as cluster:
            for total in range(1, 50):
                assert await cluster.servers[1].propose(b"1") == total
            assert "saved no snapshot, so its log grows: capture raised" in caplog.text
            with pytest.raises(RaftError, match="capture raised"):
                await cluster.servers[1].save_snapshot()

    test()


@pytest.mark.slow
@virtual
async def test_many_concurrent_calls_all_succeed() -> None:
    async with Cluster(Counter) as cluster:
        calls = [cluster.servers[1].propose(b"1") for _ in range(2_200)]
        assert sorted(await asyncio.gather(*calls)) == list(range(1, 2_201))


@pytest.mark.slow
@virtual
async def test_calls_without_quorum_fail_quickly() -> None:
    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        cluster.partition([leader.server_id])
        loop = asyncio.get_running_loop()
        began_at = loop.time()
        calls = [leader.propose(b"1") for _ in range(2_200)]
        errors = await asyncio.gather(*calls, return_exceptions=True)
        assert {type(error) for error in errors} <= {OutcomeUnknown, ProposalDropped}
        assert loop.time() - began_at < 12
        with pytest.raises(TimedOut, match="no response from a quorum within 5 s"):
            await leader.read_barrier()
        cluster.heal()
        dropped = sum(isinstance(error, ProposalDropped) for error in errors)
        assert await leader.propose(b"0") <= 2_200 - dropped


@virtual
async def test_call_honors_its_timeout_argument() -> None:
    async with Cluster(Counter) as cluster:
        leader = await cluster.leader()
        await leader.propose(b"1")
        cluster.partition([leader.server_id])
        loop = asyncio.get_running_loop()
        for call in (partial(leader.propose, b"1"), leader.read_barrier):
            began_at = loop.time()
            with pytest.raises((OutcomeUnknown, TimedOut), match=r"0\.5 s"):
                await call(timeout=0.5)
            assert loop.time() - began_at < 0.6


@virtual
async def test_leadership_is_reported_and_transferred() -> None:
    leaders: list[int] = []
    async with Cluster(Counter, on_leader=leaders.append) as cluster:
        leader = await cluster.leader()
        (other, third) = [server for server in cluster.servers.values() if server is not leader]
        with pytest.raises(NotLeader, match=f"the leader is {leader.server_id}"):
            await other.transfer_leadership(third.server_id)
        with pytest.raises(ProposalDropped, match="9 is not a voter"):
            await leader.transfer_leadership(9)
        await leader.transfer_leadership(other.server_id)
        assert (await cluster.leader()) is other
        assert leaders[-1] == other.server_id
        assert leader.server_id in leaders


@pytest.mark.slow
@pytest.mark.every_build
@virtual
@pytest.mark.parametrize("cause", ["another transfer", "an election"])
async def test_a_transfer_fails_if_a_different_server_becomes_the_leader(cause: str) -> None:
    async with Cluster(Counter, 5) as cluster:
        leader = await cluster.leader()
        down, *others = [
            server_id for server_id in cluster.servers if server_id != leader.server_id
        ]
        cluster.crash(down)
        transfer = asyncio.create_task(leader.transfer_leadership(down, timeout=60))
        await asyncio.sleep(0.1)
        if cause == "another transfer":
            await leader.transfer_leadership(others[0])
        else:
            cluster.partition([leader.server_id], others)
            await asyncio.sleep(10)
            cluster.heal()
        with pytest.raises(TimedOut, match=f"server {down} has not become the leader: server"):
            await transfer


@virtual
async def test_status_shows_the_progress_of_each_server() -> None:
    async with Cluster(Counter) as cluster:
        await cluster.servers[1].propose(b"1")
        leader = await cluster.leader()
        await asyncio.sleep(1)
        status = leader.status()
        assert status.role == "leader"
        assert status.leader == leader.server_id
        assert status.applied_index == status.commit_index == status.last_index
        assert {peer.last_index for peer in status.servers.values()} == {status.last_index}
        assert all(peer.votes and peer.is_connected for peer in status.servers.values())
        assert await leader.save_snapshot() == status.last_index
        assert leader.status().snapshot_index == status.last_index


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_jobs_can_expire_by_cluster_time() -> None:
    class Times(Counter):
        def apply(self, command: bytes, context: Context) -> float:  # type: ignore[override]
            return context.seconds

    async with Cluster(Times) as cluster:
        before = await cluster.servers[1].propose(b"")
        await asyncio.sleep(20)
        after = await cluster.servers[2].propose(b"")
        assert 19 < after - before < 21


@virtual
async def test_last_server_continues_after_the_loss_of_the_others() -> None:
    async with Cluster(Counter) as cluster:
        await cluster.servers[2].propose(b"5")
        await cluster.servers[1].read_barrier()
        for server_id in (1, 2, 3):
            await cluster.stop(server_id)
        computer = cluster._find_computer(1)
        files = computer.start_process().files
        assert force_new_cluster(computer.directory, files) == [2, 3]
        assert force_new_cluster(computer.directory, files) == []
        server = await cluster.start(1)
        assert await server.propose(b"1") == 6
        assert set(server.urls) == {1}
        await cluster.start(4)
        await server.add_server(4, cluster.url(4))
        assert await cluster.servers[4].propose(b"1") == 7


@virtual
async def test_calls_before_start_raise_a_helpful_error() -> None:
    server = Server(1, Counter(), "nowhere", "http://127.0.0.1:7001")
    assert server.leader == 0
    assert server.urls == {}
    await server.stop()
    with pytest.raises(Stopped, match="call `start`, or use `async with`"):
        await server.propose(b"1")
    with pytest.raises(Stopped):
        server.status()


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("127.0.0.1:7001", "use http://10.0.0.1:7001"),
        ("http://10.0.0.1", "use http://10.0.0.1:7001"),
        ("http://10.0.0.1:0", "has no usable port"),
        ("https://10.0.0.1:7001", r"pass tls=raft.TLS\(...\), or use http"),
        ("", "use http"),
    ],
)
def test_invalid_urls_are_rejected(url: str, text: str) -> None:
    with pytest.raises(InvalidRequest, match=text):
        Server(1, Counter(), "nowhere", url)
    with pytest.raises(InvalidRequest, match=text):
        Server(1, Counter(), "nowhere", "http://10.0.0.1:1", founders={1: "http://a:1", 2: url})


@pytest.mark.parametrize(
    "options",
    [
        {"heartbeat_seconds": 0},
        {"timeout_seconds": -1},
        {"listen": "everywhere"},
        {"founders": {1: "http://a:1", 2: "http://a:1"}},
        {"founders": {0: "http://a:1"}},
        {"founders": "http://a:1"},
        {"heartbeat_seconds": float("nan")},
        {"cluster_id": 0},
        {"on_leader": asyncio.sleep},
    ],
)
def test_invalid_settings_are_rejected(options: dict[str, object]) -> None:
    with pytest.raises(InvalidRequest):
        Server(1, Counter(), "nowhere", "http://a:1", **options)  # type: ignore[arg-type]


@virtual
async def test_stop_does_not_confirm_a_pending_read() -> None:
    async with Cluster(Counter, 2) as cluster:
        cluster.partition([1])
        reading = asyncio.create_task(cluster.servers[1].read_barrier())
        await asyncio.sleep(0.1)
        await cluster.stop(1)
        with pytest.raises(Stopped):
            await reading
