"""Records when a client could have used each member. The liveness checks count only that time."""

from collections.abc import Iterable
from dataclasses import dataclass

from raft.sim import SimulatedCluster, World
from scripts.sim.coordination.loop import now
from scripts.sim.member import SimulatedMember


class WorkingMembers:
    """Determines which members can commit a write promptly."""

    def __init__(
        self, world: World, cluster: SimulatedCluster, members: dict[int, SimulatedMember]
    ) -> None:
        self._world = world
        self._cluster = cluster
        self._members = members
        # The leader's last index at the previous sample
        self._last_index = 0

    def sample(self) -> list[int]:
        """Return the members that keep up with the leader, provided that they form a quorum."""
        leader = self._cluster.leader()
        # A leader holds back all writes while it tries to hand over, for up to an election timeout.
        if leader is None or leader.core.status().transferee:
            return []
        expected, self._last_index = self._last_index, leader.core.log.last_index
        blocked, leader_id = self._cluster.network.blocked, leader.server_id
        working = [
            process.server_id
            for process in self._cluster.running()
            if max(process.paused_until, process.slow_until) <= self._world.clock.now
            and (process.core.term, process.core.leader) == (leader.core.term, leader_id)
            and process.core.applied_index >= expected
            and self._members[process.server_id].server.is_ready
            and blocked.isdisjoint([(leader_id, process.server_id), (process.server_id, leader_id)])
        ]
        has_quorum = 2 * len(working) > len(self._cluster.servers)
        return working if has_quorum and leader_id in working else []

    def hung(self) -> list[int]:
        time = self._world.clock.now
        running = self._cluster.running()
        return [process.server_id for process in running if process.paused_until > time]


@dataclass(slots=True)
class Period:
    start: float
    end: float


class Availability:
    """The periods in which one client was running and could reach a working member.

    A period extends from one sample to another, so the real one is slightly longer.
    """

    def __init__(self, world: World) -> None:
        # The periods of all members, in the order in which they began
        self.periods: list[Period] = []
        self._world = world
        self._current: dict[int, Period] = {}

    def note(self, usable: Iterable[int]) -> None:
        """Extend or begin the periods of the `usable` members, and close all others."""
        time, earlier = now(self._world), self._current
        self._current = {}
        for member_id in usable:
            if member_id not in earlier:
                earlier[member_id] = Period(time, time)
                self.periods.append(earlier[member_id])
            self._current[member_id] = earlier[member_id]
            earlier[member_id].end = time

    def seconds_of(self, member_id: int, since: float) -> float:
        """Return for how long after `since` a member has been usable without interruption."""
        period = self._current.get(member_id)
        return 0.0 if period is None else period.end - max(period.start, since)

    def seconds_of_any(self, since: float) -> float:
        """Like `seconds_of`, for the member that has been usable the longest."""
        return max((self.seconds_of(member_id, since) for member_id in self._current), default=0.0)

    def is_uninterrupted(self, member_id: int, since: float) -> bool:
        """Return whether a member has been usable from `since` until now."""
        return member_id in self._current and self._current[member_id].start <= since

    def is_flawless(self, since: float) -> bool:
        """Return whether all members have been usable from `since` until now."""
        member_ids = range(1, self._world.options.servers + 1)
        return all(self.is_uninterrupted(member_id, since) for member_id in member_ids)
