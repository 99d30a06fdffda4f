"""Runs one case, and checks what its clients see.

1. Clients that contend for a few keys see one linearizable history, and their watches miss nothing.
2. If the case is writable, writes never pause for more than five election timeouts.
3. After that time, the leader stays, and every member that reaches it serves every request.
4. Any other member reports that it has no leader. So do all followers of a leader that has
   committed nothing in its term, because it cannot even serve reads.
5. After the repair, all members serve, and no link is relayed.

Under load, the faulty member may be left without a leader. Instead of 2 to 4, there is one rule: if
a quorum could carry the load without that member, the others keep serving every request.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import pairwise, permutations
from random import Random
from typing import Final

from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.commands import GrantLease
from raft.sim.disk import PowerLoss
from raft.testing.computer import Computer
from raft.testing.network import Bottleneck, MemoryNetwork
from raft.testing.virtual_time import virtual_time
from scripts.sim.links.cases import FULL, HUNG, SLOW, STALE, THROTTLED, Case
from scripts.sim.links.load import bottlenecks, write_load
from scripts.sim.links.probes import LEASE_ID, Probe
from scripts.sim.machine import Machine
from scripts.sim.machine_clients import MEMBER_FLAGS, MachineClients

log = logging.getLogger(__name__)

PROMISED_SECONDS: Final = 5.0
SLOW_WRITE_SECONDS: Final = 2.2
# A quorum that needs a slow disk waits for it in an election, and in the writes before and after.
_SLOW_WRITES: Final = 5
# The extra time in which followers must notice that their leader serves nothing
_LAG_SECONDS: Final = 5.0
# How long the checks of a lasting fault run. A stream that nothing replaces times out within it.
_LASTING_SECONDS: Final = 4.0
# Long enough for a member behind a slow link to notice that it cannot keep up
_SLOW_LINK_SECONDS: Final = 12.0
# How long the checks under load run, so that a queue that keeps growing makes requests fail
_LOADED_SECONDS: Final = 25.0
# A throttled leader notices that it is behind (20 s), sends its backlog (30 s), and returns the
# proposals that it has rejected (10 s). After the handover, its followers must recover (10 s).
_DRAIN_SECONDS: Final = 70.0
_REQUEST_SECONDS: Final = 0.5
_THINK_SECONDS: Final = 0.25
_FLAGS: Final = ["--initial-cluster-state=new", "--heartbeat-interval=100", *MEMBER_FLAGS]


@virtual_time
async def check(case: Case, seed: int = 0, counts: Counter[str] | None = None) -> float:
    """Return the longest pause in writes, or 0 if none is expected. Raises AssertionError.

    The number of events of each kind is added to `counts`.
    """
    run = _Run(case, seed, Counter() if counts is None else counts)
    try:
        await run.start()
        if case.chaos_seed:
            rng = Random(case.chaos_seed + seed)
            await run.cause_chaos(rng)
            await run.slow_down_link(rng)
        await run.prepare()
        pause = await (run.hold_fault_under_load() if case.capacity else run.hold_fault())
        await run.repair()
        await run.finish()
    finally:
        await run.stop()
    return pause


class _Run:
    def __init__(self, case: Case, seed: int, counts: Counter[str]) -> None:
        self._case = case
        self._counts = counts
        self._loop = asyncio.get_running_loop()
        self._network = MemoryNetwork(seed)
        rng = self._rng = Random(f"links {seed}")
        self._machines = [Machine(number, None, self._network, rng) for number in range(case.size)]
        self._clients = MachineClients(
            seed, lambda: self._machines, counts, think_seconds=_THINK_SECONDS
        )
        self._history = self._clients.history
        self._probes = [Probe(machine, self._history) for machine in self._machines]
        self._impaired = self._machines[case.impaired]
        self._probing = asyncio.create_task(self._send_requests())
        self._healthy = [machine for machine in self._machines if machine is not self._impaired]
        self._loading: asyncio.Task[None] | None = None
        self._errors: list[BaseException] = []
        self._loop.set_exception_handler(
            lambda _, context: self._errors.append(
                context.get("exception") or RuntimeError(context)
            )
        )

    async def start(self) -> None:
        # A short log makes a faulty member need snapshots. Behind a throttled leader, it would make
        # the healthy ones need them too, which the links cannot carry beside the load.
        all_lag = self._case.condition == THROTTLED and self._case.impaired == self._case.leader
        flags = _FLAGS if all_lag else [*_FLAGS, "--snapshot-catchup-entries=20"]
        for machine in self._machines:
            machine.listed, machine.flags = self._machines, flags
            machine.start()
        await self._wait(lambda: all(machine.is_voter for machine in self._machines), "start")
        _server(self._machines[0]).propose(GrantLease(LEASE_ID, 3600), lambda _: None)

    async def finish(self) -> None:
        self._probing.cancel()
        await self._clients.finish()

    async def stop(self) -> None:
        self._probing.cancel()
        if self._loading is not None:
            self._loading.cancel()
        for machine in self._machines:
            await machine.kill()
        errors = [error for machine in self._machines for error in machine.errors] + self._errors
        # A killed member still runs its cleanup code here, which its disk refuses with PowerLoss.
        errors = [error for error in errors if not isinstance(error, PowerLoss)]
        if errors:
            raise AssertionError(f"{type(errors[0]).__name__}: {errors[0]}") from errors[0]

    async def cause_chaos(self, rng: Random) -> None:
        """Let links fail, flap and heal at random, while members crash and restart."""
        links = list(permutations(range(self._case.size), 2))
        self._network.delay_seconds = (0.0005, rng.choice((0.002, 0.05, 0.2)))
        for _ in range(12):
            self._network.cut(rng.choice((rng.sample(links, len(links) // 3), self._case.cut, ())))
            if rng.random() < 0.2:
                machine = rng.choice(self._machines)
                await machine.kill(silently=rng.random() < 0.5)
                await asyncio.sleep(rng.choice((0, 0.3, 2)))
                machine.start()
            await asyncio.sleep(rng.choice((0.3, 0.9, 1.2, 1.5, 3, 7)))
        self._network.delay_seconds = MemoryNetwork.delay_seconds
        await self.repair()

    async def slow_down_link(self, rng: Random) -> None:
        """Let a link to or from the leader carry less than the clients write, and repair it."""
        leader = self._leader() or self._machines[0]
        follower = rng.choice([machine for machine in self._machines if machine is not leader])
        source, target = rng.sample([leader, follower], 2)
        log.info("fault: the link from %d to %d is slow", source.number, target.number)
        bottleneck = Bottleneck(bytes_per_second=rng.choice((300, 1000)))
        self._network.bottlenecks = {(source.number, target.number): bottleneck}
        await asyncio.sleep(_SLOW_LINK_SECONDS)
        self._counts["slow links with a backlog"] += bottleneck.queued_bytes > 0
        await self.repair()

    async def prepare(self) -> None:
        """Install the case's leader, and let its stale member fall behind."""
        chosen = _server(self._machines[self._case.leader])
        while not chosen.is_leader:
            if (leader := self._leader()) is not None:
                _server(leader).handover.move_leader(chosen.member_id, lambda _: None)
            await asyncio.sleep(0.3)
        if self._case.capacity:
            self._loading = asyncio.create_task(write_load(self._healthy, self._rng))
        await asyncio.sleep(1.5)
        if self._case.condition == STALE:
            # With seven seconds of requests, it needs a snapshot.
            self._network.partition([[self._impaired.number]])
            await asyncio.sleep(7 if self._loading or len(self._case.cut) % 4 >= 2 else 2)
            self._network.partition([])

    async def hold_fault(self) -> float:
        case, began_at = self._case, self._loop.time()
        log.info("fault: %s", case)
        slack = _SLOW_WRITES * SLOW_WRITE_SECONDS if case.condition == SLOW else 0
        promised = PROMISED_SECONDS + slack
        self._network.cut(case.cut)
        self._impair(hung_seconds=promised + _LASTING_SECONDS + 1)
        await asyncio.sleep(promised)
        settled_at, leader = self._loop.time(), self._leader()
        term = _server(leader).term if leader else 0
        await asyncio.sleep(_LASTING_SECONDS / 2)
        asked_until, expected = self._loop.time(), self._history.answered_revision
        await asyncio.sleep(_LASTING_SECONDS / 2 + slack / 2)

        current = self._leader()
        partners = case.partners(current.number) if current else set()
        if current and not case.is_writable and not _has_committed(current):
            await asyncio.sleep(_LAG_SECONDS)
            partners = {current.number}
        stranded = {case.impaired} if current and self._cannot_catch_up(current) else set()
        partners -= stranded
        for machine in self._machines:
            has_leader = bool(_server(machine).leader)
            is_right = has_leader == (machine.number in partners) or machine.number in stranded
            assert is_right, f"{machine.number}: {has_leader=}"
        if not case.is_writable:
            return 0.0
        pause = self._longest_pause(began_at)
        assert pause <= promised, f"writes paused for {pause:.1f} s"
        assert leader is not None, "there was no leader in time"
        assert current is not None, "there is no leader"
        # Jobs queue up on a slow disk until it counts as stalled, which justifies one handover.
        assert _server(current).term - term <= (case.condition == SLOW), "the leader changed"
        for number in partners & case.partners(leader.number):
            self._check_served(number, settled_at, asked_until, expected)
        if case.condition == FULL and case.impaired in partners:
            assert _server(self._impaired).node.core.disk_full, "the disk has not filled up"
        return pause

    async def hold_fault_under_load(self) -> float:
        case, began_at = self._case, self._loop.time()
        log.info("fault: %s", case)
        handover = _DRAIN_SECONDS if case.condition == THROTTLED else PROMISED_SECONDS
        grace = handover if case.impaired == case.leader else 0
        self._network.bottlenecks = bottlenecks(case)
        self._network.cut(case.cut)
        self._impair(hung_seconds=grace + _LOADED_SECONDS + PROMISED_SECONDS)
        await asyncio.sleep(grace + _LOADED_SECONDS)
        asked_until, expected = self._loop.time(), self._history.answered_revision
        await asyncio.sleep(PROMISED_SECONDS)
        for machine in self._healthy:
            self._check_served(machine.number, began_at + grace, asked_until, expected)
        return self._longest_pause(began_at)

    async def repair(self) -> None:
        log.info("repair")
        if self._loading is not None:
            self._loading.cancel()
        limited, self._network.bottlenecks = self._network.bottlenecks, {}
        for bottleneck in limited.values():
            bottleneck.flush()
        self._network.cut(())
        self._impaired.computer.disk.is_full = False
        self._impaired.computer.write_seconds = Computer.write_seconds
        await self._wait(self._is_direct, "return to direct links")
        repaired_at = self._loop.time()
        for probe in self._probes:
            await self._wait(partial(self._has_served, probe, repaired_at), "serve again")

    def _impair(self, hung_seconds: float) -> None:
        computer, condition = self._impaired.computer, self._case.condition
        if condition in (HUNG, SLOW):
            computer.write_seconds = hung_seconds if condition == HUNG else SLOW_WRITE_SECONDS
        elif condition == FULL:
            computer.disk.is_full = True

    def _cannot_catch_up(self, leader: Machine) -> bool:
        """Return whether the impaired member needs a snapshot, for which its disk has no space.

        It then serves nothing, and reports no leader as soon as its lag exceeds the limit.
        """
        own, leaders = (_server(machine).node.core.log for machine in (self._impaired, leader))
        return self._case.condition == FULL and own.last_index + 1 < leaders.first_index

    def _check_served(self, number: int, start: float, end: float, revision: int) -> None:
        probe = self._probes[number]
        for request in probe.requests:
            is_served = request.served_at is not None or not start <= request.sent_at <= end
            assert is_served, f"member {number} has not served a {request.kind}"
        assert probe.machine.state.store.revision >= revision, (
            f"watches on member {number} are stuck"
        )

    def _has_served(self, probe: Probe, since: float) -> bool:
        served = (request for request in probe.requests if request.served_at is not None)
        return len({request.kind for request in served if request.sent_at >= since}) == 3

    def _longest_pause(self, since: float) -> float:
        times = [
            request.served_at
            for probe in self._probes
            for request in probe.requests
            if request.kind == "write" and request.served_at and request.served_at > since
        ]
        times = [since, *sorted(times), self._loop.time()]
        return max(later - earlier for earlier, later in pairwise(times))

    def _leader(self) -> Machine | None:
        leaders = [machine for machine in self._machines if _server(machine).is_leader]
        return max(leaders, key=lambda machine: _server(machine).term, default=None)

    def _is_direct(self) -> bool:
        return all(
            own.transport.is_connected(peer.member_id)
            and not own.transport.relay_to(peer.member_id)
            for own, peer in permutations(map(_server, self._machines), 2)
        )

    async def _wait(self, is_true: Callable[[], bool], what: str) -> None:
        deadline = self._loop.time() + 20
        while not is_true():
            assert self._loop.time() < deadline, f"the members do not {what}"
            await asyncio.sleep(0.1)

    def _value_bytes(self) -> int:
        """Return the next value's size, which is large while a full disk has space reserved."""
        impaired = self._impaired
        is_filling = impaired.computer.disk.is_full and not _server(impaired).node.core.disk_full
        return 8 * 1024 if is_filling else 0

    async def _send_requests(self) -> None:
        while True:
            for probe in self._probes:
                await asyncio.sleep(_REQUEST_SECONDS / len(self._probes))
                if probe.machine.is_voter:
                    probe.send_requests(self._value_bytes(), self._detour_counter(probe.machine))

    def _detour_counter(self, machine: Machine) -> Callable[[], None]:
        """Return a function that counts how a write, sent now, has got past a cut link."""
        server = _server(machine)
        leader_id, term = server.leader, server.term
        leaders = [
            other.number
            for other in self._machines
            if other.server and other.server.member_id == leader_id
        ]

        def is_cut() -> bool:
            return any(self._network.is_blocked(machine.number, leader) for leader in leaders)

        was_cut, was_relayed = is_cut(), bool(server.transport.relay_to(leader_id))

        def count() -> None:
            # Within a term, a member forwards a proposal only once. If that was on the cut link,
            # the transport has resent it.
            if was_cut and is_cut() and server.term == term:
                self._counts["proposals relayed" if was_relayed else "proposals resent"] += 1

        return count


def _has_committed(leader: Machine) -> bool:
    core = _server(leader).node.core
    return core.log.commit_id.term == core.term


def _server(machine: Machine) -> MemberServer:
    assert machine.server is not None, f"member {machine.number} is not running"
    return machine.server
