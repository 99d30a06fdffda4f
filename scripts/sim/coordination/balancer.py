"""One address in front of all members, which behaves like a Kubernetes Service."""

import math
from collections.abc import Iterable
from typing import Final

from raft.sim import World
from scripts.sim.coordination.loop import now

# How long a member that has stopped working still gets new connections
_LAG_SECONDS: Final = 2.0


class Balancer:
    """Chooses the member for each new connection. Open connections stay where they are."""

    def __init__(self, world: World, member_ids: Iterable[int]) -> None:
        self._world = world
        self._random = world.stream("balancer")
        self._worked_at = dict.fromkeys(member_ids, -math.inf)

    def sample(self, working: list[int]) -> None:
        self._worked_at |= dict.fromkeys(working, now(self._world))

    @property
    def targets(self) -> list[int]:
        """The members that have worked recently, or all of them if none has."""
        since = now(self._world) - _LAG_SECONDS
        ready = [member_id for member_id, time in self._worked_at.items() if time >= since]
        return ready or [*self._worked_at]

    def choose(self) -> int:
        return self._random.choice(self.targets)
