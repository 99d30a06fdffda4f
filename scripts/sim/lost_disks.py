"""Makes members lose their disks and rejoin with `--initial-cluster-state=auto`."""

from functools import partial
from itertools import count
from typing import Final

from pyetcd.server.commands import COMMAND_VERSION
from pyetcd.server.startup.replacement import ReplaceRequest
from raft.sim import MILLISECOND, SECOND, SimulatedCluster, World
from scripts.sim.member import SimulatedMember

# How often a member that has lost its disk repeats its request for a new member ID
_ASK_US: Final = 100 * MILLISECOND
# The first ID given to replacement members. It is high enough not to collide with other IDs.
_FIRST_ID: Final = 0xD000


class LostDisks:
    """Destroys members' disks at random times, as long as a quorum keeps its data."""

    def __init__(
        self, world: World, cluster: SimulatedCluster, members: dict[int, SimulatedMember]
    ) -> None:
        self._world = world
        self._cluster = cluster
        self._members = members
        self._random = world.stream("lost disks")
        self._ids = count(_FIRST_ID)

    def plan(self, seconds: float) -> None:
        """Schedule recurring disk losses, `seconds` apart on average."""
        delay = self._random.expovariate(1 / seconds)
        self._world.clock.after(round(delay * SECOND), partial(self._lose_one, seconds))

    def _lose_one(self, seconds: float) -> None:
        if self._world.is_healed:
            return
        configuration = self._world.facts.configuration
        servers = self._cluster.servers
        candidates = [
            server_id
            for server_id in configuration.servers
            if server_id in servers
            and not servers[server_id].is_gone
            and self._has_published(server_id)
            and self._cluster.has_quorum_left(configuration, besides=server_id)
        ]
        if candidates:
            lost = self._random.choice(candidates)
            self._world.trace(f"{lost:x} loses its disk")
            self._world.count("lost disks")
            servers[lost].is_spoiled = True
            servers[lost].retire()
            self._come_back(lost, next(self._ids))
        self.plan(seconds)

    def _has_published(self, member: int) -> bool:
        """Return whether any running member knows which command version `member` supports.

        Only then may `member` lose its disk. A member can be replaced only if the versions of all
        others are known, so two lost members with unknown versions would block each other.
        """
        known = (
            self._members[server.server_id].server.cluster for server in self._cluster.running()
        )
        return any(
            member in cluster.members and cluster.members[member].command_version
            for cluster in known
        )

    def _come_back(self, lost: int, new_id: int) -> None:
        """Keep asking random members to replace `lost` with `new_id`, until one has done so."""
        if new_id in self._cluster.servers:
            return
        if running := self._cluster.running():
            member = self._members[self._random.choice(running).server_id]
            text = ReplaceRequest(lost, COMMAND_VERSION, True, 0).encode()

            def ask() -> None:
                member.server.replacements.answer(text, new_id)

            member.process.later(self._random.randrange(3 * MILLISECOND), ask)
        self._world.clock.after(_ASK_US, partial(self._come_back, lost, new_id))
