"""The parameters of a run, which are derived from a seed."""

import random
from dataclasses import dataclass, replace
from typing import Final

from raft.sim import MILLISECOND, Options, draw, read, show

# A lower bound on `max_uncommitted_bytes`, so that even the largest request is eventually accepted
_LEAST_UNCOMMITTED_BYTES: Final = 20_000
# The length of the longest client stall, chosen to exceed a member's timeout for stalled downloads
_LONGEST_STALL_SECONDS: Final = 1_000


@dataclass(slots=True)
class Load:
    """Parameters for the pyetcd clients and members, which supplement Raft's `Options`.

    A field for a recurring event holds the mean interval in seconds, and 0 disables the event.
    """

    # The number of v2 watchers. `Options.clients` is the number of v2 clients that read and write.
    watchers: int = 4
    # The members' --snapshot-count: the number of entries between snapshots
    snapshot_count: int = 50
    # The mean interval between changes to users and roles. The first few changes enable auth.
    auth_seconds: float = 0.0
    # The maximum initial skew of a wall clock, and the mean interval between clock jumps
    skew_seconds: float = 0.0
    jump_seconds: float = 0.0
    strict_reconfig_check: bool = False
    # The number of v3 clients. Each even-numbered client comes with two watchers and a downloader.
    v3_clients: int = 0
    # Whether some v3 clients use the JSON gateway instead of gRPC
    json_clients: bool = True
    # The minimum size of the values that v3 clients write
    value_bytes: int = 0
    # Whether v3 clients have slow links and small windows, and stall or disconnect at any point
    bad_clients: bool = False
    # The length of the longest client stall. `Options.heal_seconds` must include this time.
    stall_seconds: float = 0.0
    # The number of large responses that a greedy client leaves unread. See `v3/bystanders.py`.
    greedy_streams: int = 0
    # How many clients on slow links send a large write in each of the greedy client's cycles
    slow_uploads: int = 0
    # The value of --quota-connection-bytes, or 0 for the default
    connection_bytes: int = 0
    # The mean interval between outages, which pause all followers long enough to time out requests
    outage_seconds: float = 0.0
    # Whether operators also add and promote learners
    learners: bool = False
    # The mean interval between disk losses. An affected member rejoins as a learner and is promoted
    # automatically.
    disk_loss_seconds: float = 0.0
    # Whether the run ends by checking health verdicts under persistent faults. See `verdicts.py`.
    checks_verdict: bool = False
    # Whether members compact automatically while watches resume. See `v3/idle_watches.py`.
    idle_watches: bool = False


@dataclass(frozen=True, slots=True)
class World:
    """The parameters of one run. `parse(str(world))` recreates them."""

    options: Options
    load: Load

    def __str__(self) -> str:
        """List the parameters that differ from their defaults."""
        return f"{self.options} {show(self.load)}".rstrip()


def parse(text: str) -> World:
    """Parse the string form of a `World`. Raises ValueError if it is invalid."""
    words = text.split()
    options, load = read(Options, words), read(Load, words)
    if words:
        raise ValueError(f"no options: {words}")
    if "seed" not in options:
        raise ValueError(f"no seed in {text!r}")
    return World(Options(**options), Load(**load))


def draw_small_steps(seed: int) -> World:
    """Return a normal run in which steps, pages and batches have at most three items."""
    world = draw_world(seed)
    return replace(world, options=replace(world.options, small_steps=True))


def draw_bad_clients(seed: int) -> World:
    """Return a run whose faults come mostly from misbehaving v3 clients.

    The run uses either `small_steps` or large values, so that members have to wait for slow clients
    partway through a response.
    """
    # Derive choices from the seed arithmetically, so that consecutive seeds cover every case.
    stall_seconds = 40 if seed % 25 else _LONGEST_STALL_SECONDS
    options = Options(
        seed,
        fault_seconds=15,
        heal_seconds=60 + stall_seconds,
        snapshot_entries=0,
        small_steps=seed % 2 == 0,
        segment_bytes=1 << 20,
        clients=0,
        think_us=200 * MILLISECOND,
    )
    load = Load(
        watchers=0,
        v3_clients=4,
        value_bytes=0 if options.small_steps else 40_000,
        bad_clients=True,
        stall_seconds=float(stall_seconds),
        outage_seconds=0.0 if seed % 3 else 3.0,
    )
    return World(options, load)


def draw_bystanders(seed: int) -> World:
    """Return a run whose only fault is a greedy client; the connection budget varies by seed."""
    options = Options(seed, fault_seconds=40, snapshot_entries=0, segment_bytes=1 << 20, clients=0)
    loads = (40, 0, 0), (60, 0, 4 << 20), (200, 0, 16 << 20), (0, 12, 8 << 20)
    streams, uploads, budget = loads[seed % len(loads)]
    load = Load(watchers=0, greedy_streams=streams, slow_uploads=uploads, connection_bytes=budget)
    return World(options, load)


def draw_permissions(seed: int) -> World:
    """Return a run without faults in which the permissions of a busy v3 user change often."""
    options = Options(
        seed, fault_seconds=15, snapshot_entries=0, clients=0, think_us=50 * MILLISECOND
    )
    return World(options, Load(watchers=0, v3_clients=1, auth_seconds=0.2))


def draw_idle_watches(seed: int) -> World:
    """Return a run in which members restart from snapshots while old watches resume."""
    options = Options(
        seed,
        fault_seconds=15,
        snapshot_entries=0,
        small_steps=seed % 2 == 0,
        clients=0,
        think_us=100 * MILLISECOND,
        kill_seconds=2.0,
        catch_up_entries=5,
    )
    load = Load(watchers=0, snapshot_count=20, v3_clients=1, json_clients=False, idle_watches=True)
    return World(options, load)


def draw_world(seed: int) -> World:
    rng = random.Random(f"etcd {seed}")
    choice = rng.choice
    options = draw(seed)
    options = replace(
        options,
        # Members always have these settings.
        pre_vote=True,
        check_quorum=True,
        probe_disk=False,
        max_uncommitted_bytes=max(options.max_uncommitted_bytes, _LEAST_UNCOMMITTED_BYTES),
        # The server decides when to take snapshots.
        snapshot_entries=0,
        clients=choice((2, 4, 8)),
        keys=choice((1, 2, 4)),
        think_us=choice((20, 50, 100, 300)) * MILLISECOND,
    )
    load = Load(
        watchers=choice((2, 4, 8)),
        snapshot_count=choice((5, 20, 100, 1000)),
        auth_seconds=choice((0.0, 0.0, 0.2, 1.0)),
        skew_seconds=choice((0.0, 0.0, 0.5, 5.0)),
        jump_seconds=choice((0.0, 0.0, 3.0)),
        # Disable the strict check in runs that flip bits on disk, because the check could block the
        # removal of a member whose disk is corrupt.
        strict_reconfig_check=not options.flip_seconds and rng.random() < 0.5,
        v3_clients=choice((0, 2, 4)),
        learners=choice((True, False)),
        disk_loss_seconds=choice((0.0, 0.0, 3.0, 10.0)),
        value_bytes=choice((0, 0, 0, 3_000)),
        bad_clients=choice((False, True, True)),
        outage_seconds=choice((0.0, 0.0, 0.0, 15.0)),
        checks_verdict=seed % 2 == 0,
    )
    load.idle_watches = bool(load.v3_clients) and seed % 3 == 0
    if load.v3_clients and load.bad_clients:
        # Keep the longest stall rare, because simulating it takes as much CPU time as several runs.
        stall_seconds = choice((0, 0, 0, 0, 0, 40, 40, 40, 40, 40, 40, _LONGEST_STALL_SECONDS))
        load.stall_seconds = float(stall_seconds)
        options = replace(options, heal_seconds=options.heal_seconds + stall_seconds)
    return World(options, load)
