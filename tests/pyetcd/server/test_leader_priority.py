"""The leadership moves to the healthy member with the highest priority, without flapping."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from pyetcd.server.leadership.leader_priority import LeaderPriority, introduce
from raft import Configuration, Leadership
from raft.consensus.progress import ProgressState
from raft.consensus.state import FollowerStatus
from tests.support.virtual_time import virtual


class World:
    """The node and the peers of member 1, with an election timeout of one second."""

    def __init__(self, *priorities: int, transferred_by: int = 0) -> None:
        self._clock = asyncio.get_running_loop().time
        self.core = self
        self.log = SimpleNamespace(commit_index=10)
        self.configuration = Configuration(tuple(range(1, len(priorities) + 1)))
        self.introductions = {at: introduce(priority) for at, priority in enumerate(priorities, 1)}
        self.followers = {
            voter: FollowerStatus(10, 11, ProgressState.REPLICATE, True)
            for voter in self.configuration.voters[1:]
        }
        self.connections = dict.fromkeys(self.followers, 0.0)
        self.refuses = self.disk_stalled = False
        self.can_commit = True
        self.moves: list[int] = []
        self.priority = LeaderPriority(
            priorities[0], 1, cast(Any, self), cast(Any, self), self.move
        )
        self.elect(1, transferred_by)

    def status(self) -> World:
        return self

    def introduction(self, peer_id: int) -> str:
        return self.introductions.get(peer_id, "")

    def active_since(self, peer_id: int) -> float | None:
        return self.connections.get(peer_id)

    def is_connected(self, peer_id: int) -> bool:
        return peer_id in self.connections

    def move(self, transferee: int, done: Callable[[bool], None]) -> None:
        self.moves.append(transferee)
        if not self.refuses:
            self.elect(transferee)
        done(not self.refuses)

    def elect(self, leader: int, transferred_by: int = 0) -> None:
        self.transferred_by = transferred_by
        self.leadership = Leadership(1, leader, "leader" if leader == 1 else "follower")
        self.priority.on_leadership()

    def restart(self, member: int) -> None:
        self.connections[member] = self._clock()
        if self.leadership.leader == member:
            self.elect(1)

    async def seconds_until_move(self) -> int | None:
        """Return the whole seconds until the next transfer; None if 15 minutes pass without."""
        count = len(self.moves)
        await asyncio.sleep(0.9)
        for seconds in range(900):
            if len(self.moves) > count:
                return seconds
            await asyncio.sleep(1)
        return None


@pytest.mark.parametrize(
    ("priorities", "moves"),
    [((0, 0, 0), []), ((2, 2, 1), []), ((0, 1, 2), [3]), ((1, 10, 9), [2]), ((0, 1, 1), [2])],
)
@virtual
async def test_leader_hands_over_to_the_highest_priority_above_its_own(
    priorities: tuple[int, ...], moves: list[int]
) -> None:
    world = World(*priorities)
    assert await world.seconds_until_move() == (5 if moves else None)
    assert world.moves == moves


FAULTS: dict[str, Callable[[World], object]] = {
    "disconnected": lambda world: world.connections.pop(3),
    "silent": lambda world: setattr(world.followers[3], "recent_active", False),
    "behind": lambda world: setattr(world.followers[3], "match_index", 9),
    "hung disk": lambda world: setattr(world.followers[3], "disk_stalled", True),
    "full disk": lambda world: setattr(world.followers[3], "lacks_room", True),
    "learner": lambda world: setattr(world, "configuration", Configuration((1, 2), learners=(3,))),
    "restarted": lambda world: world.restart(3),
}


@pytest.mark.parametrize("fault", FAULTS)
@virtual
async def test_member_that_is_not_healthy_for_the_whole_wait_is_skipped(fault: str) -> None:
    world = World(0, 1, 2)
    await asyncio.sleep(4)
    FAULTS[fault](world)
    await world.seconds_until_move()
    assert world.moves == [2]


@pytest.mark.parametrize(("can_commit", "moves"), [(True, [2]), (False, [])])
@virtual
async def test_leader_with_a_hung_disk_hands_over_if_a_successor_can_be_elected(
    can_commit: bool, moves: list[int]
) -> None:
    world = World(2, 1, 0)
    world.disk_stalled, world.can_commit = True, can_commit
    await world.seconds_until_move()
    assert world.moves == moves


@virtual
async def test_member_that_handed_over_because_of_its_disk_leads_again_once_it_recovers() -> None:
    world = World(1, 2, transferred_by=2)
    world.followers[2].disk_stalled = True
    await asyncio.sleep(60)
    world.followers[2].disk_stalled = False
    assert await world.seconds_until_move() == 5


@pytest.mark.slow
@virtual
async def test_wait_doubles_with_each_crash_until_the_member_has_led_for_long() -> None:
    world, waits = World(0, 1), []
    for led_seconds in [1] * 8 + [600, 1]:
        waits.append(await world.seconds_until_move())
        await asyncio.sleep(led_seconds)
        world.restart(2)
    assert waits == [5, 10, 20, 40, 80, 160, 320, 600, 600, 5]


@virtual
async def test_wait_doubles_after_a_failed_transfer() -> None:
    world = World(0, 1)
    world.refuses = True
    await asyncio.sleep(60)
    assert world.moves == [2, 2, 2]


@pytest.mark.parametrize(
    ("priorities", "seconds"), [((0, 1, 0), 600), ((0, 0, 1), 600), ((1, 0, 2), 5)]
)
@virtual
async def test_manual_transfer_overrides_the_priorities_for_ten_minutes(
    priorities: tuple[int, ...], seconds: int
) -> None:
    assert await World(*priorities, transferred_by=2).seconds_until_move() == seconds


@virtual
async def test_restart_of_the_previous_leader_lifts_the_override() -> None:
    world = World(0, 1, transferred_by=2)
    await asyncio.sleep(60.1)
    world.restart(2)
    assert await world.seconds_until_move() == 5


@virtual
async def test_stopping_member_ranks_only_healthy_successors_and_starts_no_transfer() -> None:
    world = World(0, 1, 2)
    FAULTS["behind"](world)
    await asyncio.sleep(1)
    world.priority.stop()
    assert await world.seconds_until_move() is None
    assert [world.priority.rank(member_id) for member_id in (2, 3)] == [1, 0]
