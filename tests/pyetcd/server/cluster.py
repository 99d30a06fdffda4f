"""A cluster whose time, disks and network a test controls. Members, raft and logs are real."""

from functools import partial
from typing import Any

import pytest

from pyetcd.server.commands import Command
from pyetcd.v2.commands import CreateInOrder, Set
from pyetcd.v2.store import Store
from pyetcd.v3.store import Store as V3Store
from raft.consensus import core
from raft.sim import SECOND, Options, Simulation
from scripts.sim import Load
from scripts.sim.application import Etcd
from scripts.sim.member import SimulatedMember
from scripts.sim.records.v2 import History
from scripts.sim.records.v2_rights import Rights
from scripts.sim.records.v3 import V3History


class SimulatedCluster:
    """Members 1, 2, … that had `start_seconds` to elect a leader and publish themselves."""

    def __init__(
        self,
        servers: int = 3,
        *,
        load: Load | None = None,
        start_seconds: float = 2,
        **options: Any,
    ) -> None:
        if not core.__file__.endswith(".py"):
            pytest.skip("the simulation replaces parts of compiled classes")
        options = {"seed": 1, "snapshot_entries": 0, "clients": 0, **options}
        load = load or Load(snapshot_count=1_000)
        load.watchers = 0
        simulation = Simulation(Options(servers=servers, **options), None, partial(Etcd, load))
        self.world = simulation.world
        # No failures, except those of the test.
        self.world.is_healed = True
        application = simulation.application
        application.history = application.checker.history = _NoHistory(lambda event: None)
        simulation.application.v3_history = _NoV3History(self.world)
        self.servers = simulation.cluster.servers
        self.network = simulation.cluster.network
        self._cluster = simulation.cluster
        self._members = simulation.application.members
        simulation.cluster.start_all()
        simulation.application.start(simulation.cluster)
        self.run(start_seconds)

    def run(self, seconds: float) -> None:
        """Let time pass."""
        self.world.clock.run_until(self.world.clock.now + round(seconds * SECOND))

    def member(self, server_id: int) -> SimulatedMember:
        return self._members[server_id]

    def running(self) -> list[SimulatedMember]:
        return [self._members[process.server_id] for process in self._cluster.running()]

    @property
    def leader(self) -> SimulatedMember:
        process = self._cluster.leader()
        assert process is not None, "no member leads"
        return self._members[process.server_id]

    @property
    def followers(self) -> list[SimulatedMember]:
        leader = self.leader
        return [member for member in self.running() if member is not leader]

    def kill(self, member: SimulatedMember) -> None:
        self.servers[member.process.server_id].stop(power=False)

    def restart(self) -> None:
        """Start all members that do not run."""
        self._cluster.start_all()

    def block(self, sender: SimulatedMember, recipient: SimulatedMember) -> None:
        """Lose all messages from one member to another."""
        self.network.blocked.add((sender.process.server_id, recipient.process.server_id))

    def isolate(self, member: SimulatedMember) -> None:
        """Lose all messages from and to a member."""
        own = member.process.server_id
        for other in self.servers:
            self.network.blocked |= {(own, other), (other, own)}

    def heal(self) -> None:
        """Deliver all messages again."""
        self.network.blocked.clear()


class _NoHistory(History):
    """Checks nothing, because it only knows the requests of simulated clients."""

    def learn(self, store: Store, rights: Rights | None) -> None: ...


class _NoV3History(V3History):
    """Checks nothing, because it only knows the requests of simulated clients."""

    def observe(self, store: V3Store) -> None: ...


def propose(member: SimulatedMember, command: Command) -> list[Any]:
    """Propose a command; the list receives its result."""
    results: list[Any] = []
    member.server.propose(command, results.append)
    return results


def read(member: SimulatedMember) -> list[Any]:
    """Request a linearizable read; the list receives None or the error."""
    results: list[Any] = []
    member.server.read_index(results.append)
    return results


def put(key: str, value: str = "v") -> Set:
    return Set(key, value, False, None, False)


def enqueue(value: str = "job") -> CreateInOrder:
    """Each time that this command is applied, it creates another key below /queue."""
    return CreateInOrder("/queue", value, False, None)


def queue(member: SimulatedMember) -> list[str]:
    """The values below /queue."""
    return [node.value for node in member.state.store.nodes() if node.path.startswith("/queue/")]
