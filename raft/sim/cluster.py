"""All servers of one simulation and the network between them."""

from collections.abc import Callable

from raft.errors import NotLeader, ProposalDropped
from raft.sim.network import Network
from raft.sim.process import Machine, Process
from raft.sim.server import SimulatedServer
from raft.sim.world import World
from raft.types import Configuration, Entry


class SimulatedCluster:
    """The servers of a simulation, by ID. A removed server's ID is never reused."""

    def __init__(
        self,
        world: World,
        machine: Callable[[Process], Machine],
        first_entries: Callable[[tuple[int, ...]], list[Entry]],
    ) -> None:
        """Create the initial servers, without starting them.

        `machine` and `first_entries` are the `Application`'s `make_machine` and `first_entries`.
        """
        self._world = world
        self._machine = machine
        self.network = Network(world, self.find)
        self.servers: dict[int, SimulatedServer] = {}
        voters = tuple(range(1, world.options.servers + 1))
        for server_id in voters:
            self._add(server_id, first_entries(voters))

    def find(self, server_id: int) -> Process | None:
        server = self.servers.get(server_id)
        return server.process if server is not None else None

    def running(self) -> list[Process]:
        """Return all running processes, ordered by ID."""
        return [server.process for server in self.servers.values() if server.process is not None]

    def leader(self) -> Process | None:
        """Return the leader with the highest term, or None."""
        leaders = [process for process in self.running() if process.core.role == "leader"]
        return max(leaders, key=lambda process: process.core.term, default=None)

    def start_all(self) -> None:
        for server in list(self.servers.values()):
            server.start()

    def join(self, server_id: int) -> None:
        """Create and start a server, so that it can be added to the configuration."""
        if server_id not in self.servers:
            self._add(server_id, [])
            self.servers[server_id].start()

    def heal(self) -> None:
        """Clear all faults and start all servers."""
        self._world.is_healed = True
        self.network.heal()
        for server in self.servers.values():
            server.disk.is_full = server.disk.is_broken = False
            if (process := server.process) is not None:
                process.resume()
                process.slow_until = 0
                process.storage.hangs = False
        self.start_all()

    def has_quorum_left(self, configuration: Configuration, *, besides: int = 0) -> bool:
        """Return whether a quorum would have intact disks if server `besides` lost its disk too."""
        for voters in (configuration.voters, configuration.voters_outgoing):
            lost = sum(self._is_lost(voter) or voter == besides for voter in voters)
            if voters and 2 * lost >= len(voters):
                return False
        return True

    def is_stranded(self) -> bool:
        """Return whether some voter has an outdated configuration and cannot learn the newest one.

        This happens if no leader has the newest configuration, and too many servers in the voter's
        own configuration have corrupt disks.
        """
        newest, leader = self._world.facts.configuration, self.leader()
        if leader is not None and leader.core.configuration == newest:
            return False
        return any(
            not self.has_quorum_left(process.core.configuration)
            for process in self.running()
            if process.server_id in newest.voters
        )

    def transfer(self, process: Process, transferee: int) -> None:
        try:
            process.core.transfer_leadership(transferee)
        except NotLeader, ProposalDropped:
            return
        process.arm()
        self._world.trace(f"{process.server_id:x} transfers to {transferee:x}")
        self._world.count("transfers")

    def find_damaged(self) -> tuple[Process, int] | None:
        """Return the leader and the ID of a member with a corrupt disk, if both exist."""
        leader = self.leader()
        if leader is None:
            return None
        damaged = (
            peer_id for peer_id in leader.core.configuration.servers if self._is_damaged(peer_id)
        )
        server_id = next(damaged, 0)
        return (leader, server_id) if server_id else None

    def _is_lost(self, server_id: int) -> bool:
        server = self.servers.get(server_id)
        return server is not None and (server.is_damaged or server.is_spoiled)

    def _is_damaged(self, server_id: int) -> bool:
        server = self.servers.get(server_id)
        return server is not None and server.is_damaged

    def _add(self, server_id: int, first_entries: list[Entry]) -> None:
        self.servers[server_id] = SimulatedServer(
            self._world, server_id, first_entries, self._machine, self.network.transmit
        )
