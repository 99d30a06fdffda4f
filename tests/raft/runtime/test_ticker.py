"""An idle node wakes up rarely, but acts at the same times as if it woke up for every tick."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import pairwise
from pathlib import Path
from unittest import mock

import pytest

from raft import Entry, Envelope
from raft.messages import Append, AppendResponse, Heartbeat, PreVote, PreVoteResponse, VoteResponse
from raft.types import NORMAL
from tests.raft.runtime.node_world import TICK_SECONDS, World
from tests.support.virtual_time import virtual

HEARTBEAT_TICKS = 4
ELECTION_TICKS = 40
HEARTBEAT = Envelope(2, 1, 1, Heartbeat(0, 0))
every_phase = pytest.mark.parametrize("phase", range(HEARTBEAT_TICKS))


class Worker:
    """Runs disk jobs in the event loop, unless the disk hangs."""

    hangs = False

    def submit(self, job: Callable[[], None], done: Callable[[], None]) -> None:
        if not self.hangs:
            job()
            asyncio.get_running_loop().call_soon(done)

    def stop(self) -> None:
        pass


@asynccontextmanager
async def follower(
    directory: Path, phase: int = 0, worker: Worker | None = None
) -> AsyncIterator[World]:
    """Yield a node that has just received a heartbeat, halfway between two ticks."""
    world = World(
        directory,
        voters=(1, 2, 3),
        election_ticks=ELECTION_TICKS,
        heartbeat_ticks=HEARTBEAT_TICKS,
        start_worker=lambda *_: worker or Worker(),
    )
    await world.start()
    world.hear([HEARTBEAT])
    await pass_ticks(HEARTBEAT_TICKS + phase + 0.5)
    world.hear([HEARTBEAT])
    yield world
    await world.stop()


async def elect(world: World) -> None:
    world.node.campaign()
    noop_index = world.node.core.log.last_index + 1
    for response in (PreVoteResponse(True), VoteResponse(True), AppendResponse(noop_index)):
        world.hear([Envelope(2, 1, 2, response)])
        await pass_ticks(1)
    assert world.node.core.applied_index == noop_index


async def pass_ticks(count: float) -> None:
    await asyncio.sleep(count * TICK_SECONDS)


async def ticks_until(condition: Callable[[], bool]) -> int:
    for count in range(3 * ELECTION_TICKS):
        if condition():
            return count
        await pass_ticks(1)
    raise AssertionError("it never happened")


@pytest.mark.parametrize("leads", [False, True])
@virtual
async def test_idle_node_sets_one_timer_per_heartbeat(tmp_path: Path, leads: bool):
    async with follower(tmp_path) as world:
        if leads:
            await elect(world)
            await pass_ticks(HEARTBEAT_TICKS)
        with mock.patch.object(world.loop, "call_at", wraps=world.loop.call_at) as call_at:
            await pass_ticks(3 * HEARTBEAT_TICKS)
        assert call_at.call_count == 3 + 1  # The test's own sleep sets one too.


@virtual
async def test_idle_leader_sends_heartbeats_on_time(tmp_path: Path):
    async with follower(tmp_path) as world:
        await elect(world)
        times: list[float] = []
        world.deliver = lambda _: times.append(world.loop.time())
        await pass_ticks(5 * HEARTBEAT_TICKS)
        gaps = [(later - earlier) / TICK_SECONDS for earlier, later in pairwise(times)]
        assert gaps == pytest.approx([HEARTBEAT_TICKS] * 4)
        assert world.node.late_heartbeats == 0


@every_phase
@virtual
async def test_election_timeout_is_exact_to_the_tick(tmp_path: Path, phase: int):
    async with follower(tmp_path, phase) as world:
        core = world.node.core
        await pass_ticks(ELECTION_TICKS - 1)
        assert core.silent_timeouts == (ELECTION_TICKS - 1) / ELECTION_TICKS
        timeout = round((ELECTION_TICKS - 1) / core.status().timeout_progress)
        assert ELECTION_TICKS - 1 + await ticks_until(lambda: core.role != "follower") == timeout


@every_phase
@virtual
async def test_lost_leader_causes_an_election_at_the_next_tick(tmp_path: Path, phase: int):
    async with follower(tmp_path, phase) as world:
        world.node.report_leader_lost()
        assert await ticks_until(lambda: world.node.core.role != "follower") == 1


@every_phase
@virtual
async def test_write_counts_as_slow_after_exactly_two_ticks(tmp_path: Path, phase: int):
    worker = Worker()
    async with follower(tmp_path, phase, worker) as world:
        await pass_ticks(2)
        worker.hangs = True
        log = world.node.core.log
        entry = Entry(log.last_index + 1, 1, NORMAL, b"a")
        append = Append(log.last_index, log.last_term, entry.index, [entry])
        world.hear([Envelope(2, 1, 1, append)])
        assert await ticks_until(lambda: log.disk_is_slow) == 2


@virtual
async def test_blocked_loop_does_not_look_like_a_silent_leader(tmp_path: Path):
    async with follower(tmp_path) as world:
        blocks = 5
        for _ in range(blocks):
            world.loop.jump(10 * ELECTION_TICKS * TICK_SECONDS)
            await pass_ticks(0.1)
        assert world.node.core.silent_timeouts * ELECTION_TICKS < HEARTBEAT_TICKS + blocks


@virtual
async def test_leaderless_follower_campaigns_soon_after_refusing_a_stale_candidate(tmp_path: Path):
    world = World(
        tmp_path,
        voters=(1, 2, 3),
        election_ticks=200,
        heartbeat_ticks=20,
        start_worker=lambda *_: Worker(),
    )
    await world.start()
    await pass_ticks(1.5)
    world.hear([Envelope(2, 1, 2, PreVote(0, 0))])
    assert await ticks_until(lambda: world.node.core.role != "follower") <= 2
    await world.stop()
