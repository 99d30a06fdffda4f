"""Runs a cluster first with faults, then without faults until it has recovered."""

import gc
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import IntEnum

from raft.sim.application import Application, Probe
from raft.sim.clock import SECOND
from raft.sim.cluster import SimulatedCluster
from raft.sim.errors import Stuck, Unsafe
from raft.sim.faults import FaultInjector
from raft.sim.options import Options
from raft.sim.process import Process
from raft.sim.small_steps import limits_of
from raft.sim.workload import Workload
from raft.sim.world import Say, World

_LOOK_US = SECOND // 2
_PROBE_US = 3 * SECOND
# The garbage collector's threshold during a run, set high because collections would free little: a
# run creates about 100,000 objects and keeps nearly all of them alive.
_OBJECTS_BEFORE_COLLECTION = 50_000


class Verdict(IntEnum):
    """The result of a run. The value is the exit code."""

    PASSED = 0
    # The code under test raised an unexpected exception.
    CRASH = 10
    # A safety property was violated.
    UNSAFE = 11
    # The cluster did not recover.
    STUCK = 12


@dataclass(slots=True)
class Outcome:
    """The verdict and statistics of a run."""

    options: Options
    verdict: Verdict
    # The reason for the failure, or "" if the run passed.
    problem: str
    # A hash of the trace. Two runs with the same events have the same hash.
    trace_hash: str
    simulated_seconds: float
    counts: Counter[str]
    steps: int


class Simulation:
    """A simulated cluster, its application, and the faults injected into it."""

    def __init__(
        self,
        options: Options,
        say: Say | None = None,
        application: Callable[[World], Application] = Workload,
    ) -> None:
        """Create the cluster and its application. `say` receives each line of the trace."""
        self.world = World(options, say)
        self.application = application(self.world)
        self.cluster = SimulatedCluster(
            self.world, self.application.make_machine, self.application.first_entries
        )

    def run(self) -> None:
        """Run both phases. Raises Unsafe, Stuck, or any exception from the code under test."""
        world, cluster = self.world, self.cluster
        cluster.start_all()
        self.application.start(cluster)
        faults = FaultInjector(world, cluster, self.application)
        world.clock.run_until(world.options.fault_us)
        faults.stop()
        world.trace("all faults end")
        cluster.heal()
        self.application.heal()
        # Keep the clients running for a while, so that the cluster must recover under load.
        world.clock.run_until(world.clock.now + 3 * SECOND)
        self.application.stop()
        if not self._recover():
            world.count("quorums lost")
            return
        self._check_transfer()
        if self._recover():
            self._check_stable_leader()
            # The application may have just proposed something itself, such as an expiry.
            if not self._unrest() or self._recover():
                self.application.verify(self._leader())

    def _recover(self) -> bool:
        """Wait for all servers to converge and respond. Return False if quorum is lost."""
        world = self.world
        clock = world.clock
        deadline = clock.now + world.options.heal_us
        probes: dict[int, tuple[Probe, int]] = {}
        while True:
            clock.run_until(clock.now + _LOOK_US)
            self.cluster.start_all()
            if found := self.cluster.find_damaged():
                self.application.remove(*found)
            if not self.cluster.has_quorum_left(world.facts.configuration):
                return False
            problem = self._unrest() or self._unanswered(probes)
            if not problem:
                return True
            if clock.now > deadline:
                if self.cluster.is_stranded():
                    return False
                raise Stuck(problem)

    def _check_transfer(self) -> None:
        """Check that a leadership transfer makes the chosen voter the leader (thesis 3.10)."""
        leader = self._leader()
        others = [voter for voter in leader.core.configuration.voters if voter != leader.server_id]
        if others:
            transferee, term = others[-1], leader.core.term
            assert self.cluster.find(transferee) is not None, f"{transferee:x} is not running"
            self.cluster.transfer(leader, transferee)
            self.world.clock.run_until(self.world.clock.now + self.world.options.election_us)
            # The transferee may have won and then been removed, so look at all subsequent leaders.
            later = [who for led, who in self.world.facts.leaders.items() if led > term]
            # Without pre-vote, a removed server can disrupt the transferee's election.
            is_undisturbed = self.world.options.pre_vote or not self._has_outsiders()
            if transferee not in later and is_undisturbed and self._is_protected():
                raise Stuck(f"{transferee:x} did not take over the leadership")

    def _is_protected(self) -> bool:
        """Return whether the leader is safe from being deposed by a removed server."""
        return self.world.options.check_quorum or not self._has_outsiders()

    def _has_outsiders(self) -> bool:
        leader = self.cluster.leader()
        insiders = leader.core.configuration.voters if leader is not None else ()
        return any(server.server_id not in insiders for server in self.cluster.running())

    def _check_stable_leader(self) -> None:
        """Check that the leader does not change in the absence of faults."""
        options = self.world.options
        leader = self._leader()
        if not self._is_protected():
            return
        term = leader.core.term
        self.world.clock.run_until(self.world.clock.now + 3 * options.election_us)
        if leader.core.term != term or leader.core.role != "leader":
            raise Stuck(f"{leader.server_id:x} did not stay the leader of term {term}")

    def _leader(self) -> Process:
        leader = self.cluster.leader()
        assert leader is not None, "there is no leader"
        return leader

    def _unrest(self) -> str:
        """Describe what has not converged yet, or return "" if everything has."""
        leader = self.cluster.leader()
        if leader is None:
            return "there is no leader"
        core = leader.core
        if core.configuration.voters_outgoing:
            return f"the configuration is still joint: {core.configuration}"
        # Check the leader first, because the other servers are compared with it.
        if core.applied_index != core.log.last_index:
            return f"the leader has applied {core.applied_index} of {core.log.last_index}"
        for server_id in core.configuration.servers:
            process = self.cluster.find(server_id)
            if process is None:
                return f"{server_id:x} is not running"
            other = process.core
            if other.applied_index != core.log.last_index:
                return f"{server_id:x} has applied {other.applied_index} of {core.log.last_index}"
            if other.leader != core.leader:
                return f"{server_id:x} follows {other.leader:x}, not {core.leader:x}"
            snapshot_entries = self.world.options.snapshot_entries
            since_snapshot = other.applied_index - other.snapshot_index
            if snapshot_entries and since_snapshot >= snapshot_entries:
                return f"{server_id:x} has saved no snapshot after {since_snapshot} entries"
            if process.machine.fingerprint() != leader.machine.fingerprint():
                raise Unsafe(f"the states of {server_id:x} and {leader.server_id:x} differ")
        return self.application.unrest(leader)

    def _unanswered(self, probes: dict[int, tuple[Probe, int]]) -> str:
        """Probe every server. Return a message naming an unresponsive server, or "" if none."""
        leader = self._leader()
        silent = ""
        for server_id in leader.core.configuration.servers:
            process = self.cluster.find(server_id)
            assert process is not None, f"{server_id:x} is not running"
            probe, asked = probes.get(server_id, (None, 0))
            if probe is not None and probe.is_answered and probe.process is process:
                continue
            silent = f"{server_id:x} does not answer"
            if probe is None or self.world.clock.now - asked > _PROBE_US:
                probes[server_id] = (self.application.probe(process), self.world.clock.now)
        return silent


def simulate(
    options: Options,
    say: Say | None = None,
    application: Callable[[World], Application] = Workload,
) -> Outcome:
    """Run one simulation. All failures, including exceptions, are reported in the result."""
    verdict, problem = Verdict.PASSED, ""
    with _rare_collections(), limits_of(options):
        simulation = Simulation(options, say, application)
        try:
            simulation.run()
        except Unsafe as error:
            verdict, problem = Verdict.UNSAFE, str(error)
        except Stuck as error:
            verdict, problem = Verdict.STUCK, str(error)
        except Exception:
            verdict, problem = Verdict.CRASH, traceback.format_exc()
    world = simulation.world
    return Outcome(
        options,
        verdict,
        problem,
        world.trace_hash,
        world.clock.now / SECOND,
        world.counts,
        world.facts.steps,
    )


@contextmanager
def _rare_collections() -> Iterator[None]:
    """Run the garbage collector less often, because a run produces little garbage."""
    thresholds = gc.get_threshold()
    gc.set_threshold(_OBJECTS_BEFORE_COLLECTION, *thresholds[1:])
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)
