"""Runs the clients against the members of `scripts.sim`, as a `raft.sim` application."""

from contextlib import ExitStack
from functools import partial
from typing import Final

from raft.consensus.state import accept_proposal
from raft.sim import MILLISECOND, Outcome, Process, Say, SimulatedCluster, World, simulate
from scripts.sim.application import Etcd
from scripts.sim.coordination.admin import Admin
from scripts.sim.coordination.availability import WorkingMembers
from scripts.sim.coordination.balancer import Balancer
from scripts.sim.coordination.checks import Checks
from scripts.sim.coordination.faults import Faults
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.program import Program
from scripts.sim.coordination.promises import TtlCaller
from scripts.sim.coordination.record import ADMIN
from scripts.sim.coordination.scenario import Scenario, Workload
from scripts.sim.coordination.service_caller import ServiceCaller
from scripts.sim.coordination.sockets import simulated_system
from scripts.sim.member import SimulatedMember
from scripts.sim.options import Load

# How often the members' availability is recorded and the deadlines are checked
_SAMPLE_US: Final = 40 * MILLISECOND


class Coordination(Etcd):
    """A cluster whose only clients are those of a `Workload`."""

    def __init__(self, workload: Workload, at_exit: ExitStack, world: World) -> None:
        """Create the application. The caller must close `at_exit` after the run."""
        super().__init__(Load(watchers=0, snapshot_count=workload.snapshot_count), world)
        self._workload = workload
        self._at_exit = at_exit
        self._checks = Checks(world, has_only_stalls=workload.has_only_stalls)
        self._client_machines: list[ClientMachine] = []
        self.v3_history = self._checks.record
        at_exit.enter_context(simulated_system(world))

    def make_machine(self, process: Process) -> SimulatedMember:
        member = super().make_machine(process)
        self._checks.record.follow(member)
        # The record needs every command's author, which a new cluster's leader would reject.
        process.check_proposal = accept_proposal
        return member

    def start(self, cluster: SimulatedCluster) -> None:
        super().start(cluster)
        workload, checks = self._workload, self._checks
        self._balancer = Balancer(self.world, sorted(self.members))
        for number in range(workload.callers):
            ServiceCaller(self._add_machine(f"caller {number}"), checks)
        for number in range(workload.programs):
            machine = self._add_machine(f"program {number}")
            machine.is_proxied = bool(workload.proxied >> number & 1)
            machine.balancer = self._balancer if workload.balanced >> number & 1 else None
            Program(machine, workload, checks)
        # The others are added afterwards, so that they are spared the clients' faults.
        self._faults = Faults(self.world, workload, cluster, self._client_machines.copy())
        Admin(self._add_machine(ADMIN), workload, checks.record)
        for number in range(workload.ttl_callers):
            TtlCaller(self._add_machine(f"TTL caller {number}"))
        self._sample(WorkingMembers(self.world, cluster, self.members))

    def heal(self) -> None:
        super().heal()
        self._faults.heal()

    def stop(self) -> None:
        super().stop()
        for machine in self._client_machines:
            machine.is_stopping = True

    def unrest(self, leader: Process) -> str:
        busy = [
            f"{machine.name} is still {duty}"
            for machine in self._client_machines
            for duty, task in machine.duties.items()
            if not task.done()
        ]
        return ", ".join(busy) or super().unrest(leader)

    def _add_machine(self, name: str) -> ClientMachine:
        # mypy considers the loop abstract, since it implements only what the clients need.
        machine = ClientMachine(self.world, name, self.members)  # type: ignore[abstract]
        self._client_machines.append(machine)
        self._at_exit.callback(machine.shut_down)
        return machine

    def _sample(self, members: WorkingMembers) -> None:
        working, hung = members.sample(), members.hung()
        self._balancer.sample(working)
        for machine in self._client_machines:
            machine.sample(working, hung)
        self._checks.check_deadlines()
        self.world.clock.after(_SAMPLE_US, partial(self._sample, members))


def simulate_scenario(scenario: Scenario, say: Say | None = None) -> Outcome:
    with ExitStack() as at_exit:
        return simulate(scenario.options, say, partial(Coordination, scenario.workload, at_exit))
