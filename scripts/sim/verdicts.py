"""Checks the health verdict against reality, while faults persist on an idle cluster.

1. A member's verdict says that writes work if and only if a test write through it succeeds.
2. If a member sees a leader, its verdict names each faulty member and the cause.
3. If a verdict says that a failure can be tolerated, writes survive the loss of another member.
4. Once the faults are healed and all members have caught up, all verdicts are healthy again.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Final

from pyetcd.monitoring.failures import Failure, Symptom
from pyetcd.monitoring.issues.issue import HEALTHY
from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import Report, Reporter
from pyetcd.monitoring.verdict import Verdict, judge
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.server.commands import SetVersion
from pyetcd.version import STORAGE_VERSION
from raft.sim import MILLISECOND, SECOND, SimulatedCluster, Stuck, Unsafe, World
from scripts.sim.member import SimulatedMember

# Maps each fault to the names of the health checks that may report it
FAULTS: Final = {
    "hung disk": ("disk_stalled",),
    "slow disk": ("slow_disk",),
    "full disk": ("disk_full",),
    "killed": ("member_down",),
    "paused": ("member_down",),
    "deaf": ("member_down",),
    "mute": ("member_down",),
    "cut from one": ("member_down", "disconnected"),
}
_PARTITIONS: Final = ("deaf", "mute", "cut from one")
_UNREACHABLE: Final = ("member_down", "no_report", "disconnected")
# How long the health verdict may take to reflect a change in the cluster
_NOTICE_US: Final = 10 * SECOND
# How long to keep trying test writes: longer than the request timeout, to allow for an election
_WRITE_US: Final = 15 * SECOND
_STEP_US: Final = SECOND // 2
_SLOW_US: Final = 220 * MILLISECOND
_FOREVER_US: Final = 1_000 * SECOND


class VerdictCheck:
    """Checks the health verdicts under lasting faults. The cluster must be healthy and idle."""

    def __init__(
        self,
        world: World,
        members: Mapping[int, SimulatedMember],
        cluster: SimulatedCluster,
        slow_us: int = _SLOW_US,
    ) -> None:
        self._world = world
        self._members = members
        self._cluster = cluster
        self._clock = world.clock
        # A write to a slow disk takes between half and twice this time.
        world.options.slow_us = slow_us
        self._configuration = world.facts.configuration

    def run_random(self, rng: Random) -> None:
        """Call `run` with random faults on one or two random members."""
        members = self._configuration.servers
        victims = rng.sample(members, min(rng.randint(1, 2), len(members)))
        self.run({victim: rng.choice(list(FAULTS)) for victim in victims}, rng.choice(members))

    def run(self, faults: dict[int, str], next_victim: int) -> None:
        """Inject `faults`, keyed by member ID, and raise Unsafe if a health verdict is wrong.

        If a verdict claims that the cluster can tolerate another failure, `next_victim` is killed
        to test the claim.
        """
        self._world.trace(f"lasting faults: {faults}")
        # Fill disks first, because that requires writes, which the other faults could block.
        in_order = sorted(faults.items(), key=lambda item: item[1] != "full disk")
        faults = {victim: fault for victim, fault in in_order if self._inject(victim, fault)}
        for _ in range(_NOTICE_US // SECOND):
            self._probe_disks()
            self._wait(SECOND)
        verdicts = self._verdicts()
        writers = self._writers(until=len(verdicts))
        for member, verdict in verdicts.items():
            if verdict.writable != (member in writers):
                raise Unsafe(f"with {faults}, a write contradicts {member:x}'s {verdict}")
            if _sees_leader(verdict):
                self._check_blame(verdict, faults)
        if any(result.failure_tolerance > 0 for result in verdicts.values()):
            self._cluster.servers[next_victim].stop(power=False)
            if not self._writers():
                raise Unsafe(f"with {faults}, writes stop without {next_victim:x}: {verdicts}")
        self._check_recovery()
        self._world.count("verdicts checked")

    def _inject(self, victim: int, fault: str) -> bool:
        """Inject a fault, and return whether it has any effect."""
        server, blocked = self._cluster.servers[victim], self._cluster.network.blocked
        others = [server_id for server_id in self._configuration.servers if server_id != victim]
        assert server.process is not None, f"{victim:x} is not running"
        match fault:
            case "hung disk":
                server.process.storage.hangs = True
            case "slow disk":
                server.process.slow_until = self._clock.now + _FOREVER_US
            case "full disk":
                return self._fill(victim)
            case "killed":
                server.stop(power=False)
            case "paused":
                server.process.pause(_FOREVER_US)
                # The real transport closes connections that stay silent.
                blocked.update(
                    link for other in others for link in ((other, victim), (victim, other))
                )
            case "deaf":
                blocked.update((other, victim) for other in others)
                return bool(others)
            case "mute":
                blocked.update((victim, other) for other in others)
                return bool(others)
            case _:
                blocked.update((victim, other) for other in others[:1])
                return bool(others)
        return True

    def _fill(self, victim: int) -> bool:
        """Fill a member's disk, and keep writing until the member has used its reserved space.

        Returns False, and undoes the fault, if that takes too many writes.
        """
        disk, core = self._cluster.servers[victim].disk, self._members[victim].process.core
        disk.is_full = True
        for _ in range(20):
            for _ in range(30):
                self._write(victim, lambda: None)
            self._wait(_STEP_US)
            if core.disk_full:
                return True
        disk.is_full = False
        return False

    def _probe_disks(self) -> None:
        """Test the idle disks, as each request for the verdict does."""
        for member in map(self._members.__getitem__, self._responding()):
            member.process.later(0, partial(member.server.node.probe_disks, everywhere=False))

    def _check_blame(self, verdict: Verdict, faults: dict[int, str]) -> None:
        is_partitioned = any(fault in _PARTITIONS for fault in faults.values())
        for victim, fault in faults.items():
            name = self._members[victim].server.name
            # A partition can hide the member's actual fault, so also accept these generic checks.
            checks = FAULTS[fault] + (_UNREACHABLE if is_partitioned else ())
            if not any(issue.check in checks and name in issue.text for issue in verdict.issues):
                # If two members cannot reach each other, the verdict may name either one. The only
                # voter remains the leader however it is cut off, and names the learners.
                is_mutual = fault == "cut from one" or (
                    fault in ("deaf", "mute") and [*self._configuration.voters] == [victim]
                )
                if not is_mutual or not any(issue.check in checks for issue in verdict.issues):
                    raise Unsafe(f"{name} ({fault}) is missing from {verdict}")

    def _check_recovery(self) -> None:
        self._cluster.heal()
        if any(server.is_spoiled for server in self._cluster.servers.values()):
            return  # Restarting may have exposed a flipped bit, which can prevent recovery.
        # This can take long with small appends on a slow network, so it has a deadline of its own.
        deadline = self._clock.now + self._world.options.heal_us
        while not self._have_all_caught_up():
            if self._clock.now > deadline:
                raise Stuck("the lasting faults have ended, but the members do not catch up")
            self._wait(_STEP_US)
        deadline = self._clock.now + _NOTICE_US
        while unhealthy := [
            verdict for verdict in self._verdicts().values() if verdict.status != HEALTHY
        ]:
            if self._clock.now > deadline:
                raise Unsafe(f"all members have caught up, but the verdict is {unhealthy[0]}")
            self._probe_disks()
            self._wait(_STEP_US)

    def _have_all_caught_up(self) -> bool:
        """Return whether all members follow the leader and have applied its whole log.

        A member that has dropped entries while its disk was full must also have saved them in a
        snapshot, because it cannot write its log or count towards the quorum until then.
        """
        leader = self._cluster.leader()
        return leader is not None and all(
            (process := self._cluster.find(server_id)) is not None
            and process.core.leader == leader.server_id
            and process.core.applied_index == leader.core.log.last_index
            and not process.core.log.has_gap
            for server_id in self._configuration.servers
        )

    def _responding(self) -> list[int]:
        return [
            server.server_id
            for server in self._cluster.running()
            if server.paused_until <= self._clock.now
            and server.server_id in self._configuration.servers
        ]

    def _verdicts(self) -> dict[int, Verdict]:
        members = {server_id: self._members[server_id] for server_id in self._responding()}
        reports = {
            server_id: Reporter(member.server, list, member.metrics).report()
            for server_id, member in members.items()
        }
        return {own.id: judge(own, self._observe(own, reports)) for own in reports.values()}

    def _observe(self, own: Report, reports: dict[int, Report]) -> Sequence[Observed]:
        """Return what `ClusterHealth` would collect over the peer ports."""
        server, observed = self._members[own.id].server, []
        running = {process.server_id for process in self._cluster.running()}
        for member in server.cluster.in_order():
            is_connected = member.id == own.id or server.transport.is_connected(member.id)
            report = reports.get(member.id) if is_connected else None
            is_paused = member.id in running and member.id not in reports
            observed.append(
                Observed(
                    member.id,
                    member.name,
                    member.is_learner,
                    report,
                    is_connected=is_connected,
                    failure=Failure(Symptom.SILENT) if is_paused else None,
                )
            )
        return observed

    def _writers(self, until: int = 1) -> set[int]:
        """Return the members through which a write succeeds, as soon as there are `until`."""
        writers: set[int] = set()
        for _ in range(_WRITE_US // _STEP_US):
            for member in self._responding():
                # The API of a learner rejects writes before it proposes them.
                if member not in writers and not self._members[member].server.is_learner:
                    self._write(member, partial(writers.add, member))
            self._wait(_STEP_US)
            if len(writers) >= until:
                break
        return writers

    def _write(self, member_id: int, succeeded: Callable[[], None]) -> None:
        """Propose a no-op as a test write, because the checkers only accept changes by clients."""
        member = self._members[member_id]

        def done(result: object) -> None:
            if not isinstance(result, EtcdError):
                succeeded()

        member.process.later(0, lambda: member.server.propose(SetVersion(STORAGE_VERSION), done))

    def _wait(self, microseconds: int) -> None:
        self._clock.run_until(self._clock.now + microseconds)


def _sees_leader(verdict: Verdict) -> bool:
    return not any(issue.check in ("no_quorum", "no_leader") for issue in verdict.issues)
