"""The parameters of a run, which are derived from a seed."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from raft.sim import MILLISECOND, Options, read, show


@dataclass(slots=True)
class Workload:
    """The clients and their faults, which supplement Raft's `Options`.

    A field for a recurring event holds the mean interval in seconds, and 0 disables the event.
    """

    # The number of callers of the gRPC services
    callers: int = 0
    # The number of callers that check the TTLs in responses
    ttl_callers: int = 0
    # The number of programs that use `AsyncClient`, and what each of them does
    programs: int = 0
    takes_locks: bool = False
    runs_jobs: bool = False
    keeps_leases: bool = False
    watches: bool = False
    writes: bool = False
    # The programs that only get HTTP/1.1 through, and those that know only a balancer. Each is a
    # bit mask, in which program 0 has the lowest bit.
    proxied: int = 0
    balanced: int = 0
    # An administrator compacts the history, and deletes a holder's key or revokes its lease.
    compaction_seconds: float = 0.0
    eviction_seconds: float = 0.0
    # A member hangs. If the hang is long, it outlasts every deadline of the checks.
    short_hang_seconds: float = 0.0
    long_hang_seconds: float = 0.0
    # A member is cut off from the others for about as long.
    isolation_seconds: float = 0.0
    # A member crashes in the middle of a request, and restarts at once.
    crash_seconds: float = 0.0
    # A member receives nothing from the others for a few seconds.
    deafness_seconds: float = 0.0
    # All disks stall at once. If that is the only fault, no lease may be lost.
    stall_seconds: float = 0.0
    has_only_stalls: bool = False
    # A client's connections are refused or black-holed: once, or repeatedly with short breaks.
    outage_seconds: float = 0.0
    # One route of a client is black-holed for a few seconds, in the middle of a request.
    delay_seconds: float = 0.0
    # A client's connections are reset.
    reset_seconds: float = 0.0
    client_pause_seconds: float = 0.0
    # The members' --snapshot-count
    snapshot_count: int = 1000


@dataclass(frozen=True, slots=True)
class Scenario:
    """The parameters of one run. `parse(str(scenario))` recreates them."""

    options: Options
    workload: Workload

    def __str__(self) -> str:
        return f"{self.options} {show(self.workload)}".rstrip()


def parse(text: str) -> Scenario:
    """Parse the string form of a `Scenario`. Raises ValueError if it is invalid."""
    words = text.split()
    options, workload = read(Options, words), read(Workload, words)
    if words or "seed" not in options:
        raise ValueError(f"expected a seed and known options: {text!r}")
    return Scenario(Options(**options), Workload(**workload))


def draw_scenario(seed: int) -> Scenario:
    """Return a run of any kind. Any ten consecutive seeds include all kinds."""
    with_leases = draw_stalls if seed % 2 else draw_leases
    return (draw_locks, draw_services, draw_routes, with_leases, draw_watches)[seed % 5](seed)


def draw_locks(seed: int) -> Scenario:
    """Return a run in which programs take locks, beside a random selection of other clients."""
    choice = Random(f"coordination {seed}").choice
    options = Options(
        seed,
        servers=choice((1, 1, 3, 3, 3, 3, 3, 3, 3, 5)),
        fault_seconds=choice((15, 40)),
        heartbeat_ticks=2,
        snapshot_entries=0,
        catch_up_entries=choice((0, 50)),
        segment_bytes=1 << 16,
        clients=0,
        delay_us=choice((1, 2, 5)) * MILLISECOND,
        write_us=choice((1, 5)) * MILLISECOND,
        slow_seconds=choice((0.0, 0.0, 10.0)),
        partition_seconds=choice((0.0, 0.0, 12.0)),
        one_way_seconds=choice((0.0, 0.0, 0.0, 12.0)),
        kill_seconds=choice((0.0, 5.0, 15.0)),
        transfer_seconds=choice((0.0, 0.0, 10.0)),
    )
    workload = Workload(
        callers=choice((0, 2, 3)),
        programs=2,
        takes_locks=True,
        keeps_leases=choice((True, False)),
        watches=choice((True, False)),
        compaction_seconds=choice((0.0, 3.0)),
        eviction_seconds=choice((0.0, 0.0, 4.0)),
        short_hang_seconds=choice((0.0, 3.0, 10.0)),
        long_hang_seconds=choice((0.0, 5.0)),
        outage_seconds=choice((0.0, 5.0, 20.0)),
        delay_seconds=choice((0.0, 0.5)),
        reset_seconds=choice((0.0, 0.0, 5.0)),
        client_pause_seconds=choice((0.0, 0.0, 15.0)),
        snapshot_count=choice((50, 1000)),
        isolation_seconds=choice((0.0, 0.0, 0.0, 5.0)),
        writes=choice((True, False)),
        proxied=choice(range(8)),
        balanced=choice(range(8)),
        runs_jobs=choice((True, False)),
    )
    return Scenario(options, workload)


def draw_services(seed: int) -> Scenario:
    """Return a run with only callers of the gRPC services, whose members often hang or crash."""
    mixed = draw_locks(seed)
    workload = Workload(
        callers=3,
        short_hang_seconds=1.0,
        delay_seconds=2 * mixed.workload.delay_seconds,
        eviction_seconds=mixed.workload.eviction_seconds,
        outage_seconds=4 * mixed.workload.outage_seconds,
    )
    options = replace(mixed.options, servers=3, fault_seconds=25, kill_seconds=seed % 2 * 3.0)
    if seed % 4 == 1:
        # With only brief crashes, the queues are busy enough for waiters to lose their members.
        workload = Workload(callers=4, crash_seconds=0.5)
        options = replace(options, kill_seconds=0.0, partition_seconds=0.0, slow_seconds=0.0)
    return Scenario(options, workload)


def draw_leases(seed: int) -> Scenario:
    """Return a run with only programs that keep leases alive, and are often cut off."""
    mixed = draw_locks(seed)
    workload = replace(mixed.workload, callers=0, programs=3, takes_locks=False, watches=False)
    workload = replace(workload, runs_jobs=False, keeps_leases=True, outage_seconds=4.0)
    return Scenario(replace(mixed.options, fault_seconds=40), workload)


def draw_stalls(seed: int) -> Scenario:
    """Return a run in which all disks stall, either alone or among crashes and leader changes."""
    mixed = draw_locks(seed)
    workload = Workload(ttl_callers=3, stall_seconds=5.0)
    options = replace(mixed.options, fault_seconds=40)
    if seed % 3 == 0:
        workload = replace(workload, programs=3, keeps_leases=True, has_only_stalls=True)
        workload.proxied, workload.balanced = mixed.workload.proxied, mixed.workload.balanced
        options = replace(options, slow_seconds=0.0, partition_seconds=0.0, one_way_seconds=0.0)
        options = replace(options, kill_seconds=0.0, transfer_seconds=0.0)
    else:
        workload.deafness_seconds = 4.0
        options = replace(options, kill_seconds=4.0)
    return Scenario(options, workload)


def draw_watches(seed: int) -> Scenario:
    """Return a run with only programs that watch keys, usually while a member hangs for long."""
    mixed = draw_locks(seed)
    workload = replace(mixed.workload, callers=0, programs=3, takes_locks=False, watches=True)
    workload = replace(workload, runs_jobs=False, keeps_leases=False)
    options = replace(mixed.options, servers=3, fault_seconds=35)
    if seed % 3:
        # Other faults would close the connections to the hung member, and so rescue its watches.
        workload = Workload(programs=3, watches=True, long_hang_seconds=3.0)
        workload.proxied, workload.balanced = mixed.workload.proxied, mixed.workload.balanced
        options = replace(options, kill_seconds=0.0, slow_seconds=0.0)
    return Scenario(options, workload)


def draw_routes(seed: int) -> Scenario:
    """Return a run in which programs on all four routes must leave one failed member."""
    workload = Workload(programs=4, keeps_leases=True, proxied=0b1010, balanced=0b1100)
    # Never both, because writes would reveal a hung member to the watches.
    workload.watches, workload.writes = seed % 2 == 1, seed % 2 == 0
    if seed % 3 == 0:
        # Renewals would usually discover the hang before a write does.
        workload.long_hang_seconds, workload.keeps_leases = 3.0, not workload.writes
    elif seed % 3 == 1:
        workload.isolation_seconds = 3.0
    else:
        workload.short_hang_seconds = workload.crash_seconds = workload.reset_seconds = 2.0
    options = Options(seed, fault_seconds=35, heartbeat_ticks=2, snapshot_entries=0, clients=0)
    return Scenario(options, workload)


# The kinds of run, by their command-line flag
KINDS: Final[dict[str, Callable[[int], Scenario]]] = {
    "locks": draw_locks,
    "services": draw_services,
    "leases": draw_leases,
    "stalls": draw_stalls,
    "watches": draw_watches,
    "routes": draw_routes,
}
