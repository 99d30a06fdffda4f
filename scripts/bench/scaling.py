"""Measures how the cost of a request grows with the number of connections, keys, members and so on.

Prints the figures, and draws them into build/scaling.png. A curve that is neither flat nor
linear shows a bug. The cost is the CPU time of all members, because the throughput also depends on
the clients, which share the processors.
"""

import argparse
import itertools
import math
import resource
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter

from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest, WatchCreateRequest
from scripts.bench import v3
from scripts.bench.http2 import Calls, Watches, framed, headers
from scripts.bench.load import close, run, run_part
from scripts.bench.members import address, cpu_seconds, find_leader, running_cluster
from scripts.bench.options import parse
from scripts.bench.workloads import rate
from scripts.harness.processes import COMMAND, Cluster

PICTURE: Final = Path(__file__).parents[2] / "build" / "scaling.png"
SECONDS: Final = 1.0
KEYS: Final = 1_000
# In requests, which are encoded only once, this stands for the key.
KEY: Final = b"<a key>"


class Call(NamedTuple):
    """A method, and a request."""

    path: str
    request: bytes


# By name and unit
Figures = dict[tuple[str, str], float]


def put(size: int) -> Call:
    """Return a write of a value with this size."""
    return Call(v3.PUT, framed(PutRequest(KEY, b"v" * size)))


PUT: Final = put(256)
RANGE: Final = Call(v3.RANGE, framed(RangeRequest(KEY)))


def some(keys: int) -> Iterator[int]:
    """Yield the numbers of keys forever, mixed so that neighbours are far apart."""
    return (number * 7_919 % keys for number in itertools.count())


def cost(
    cluster: Cluster,
    call: Call,
    keys: Iterable[int],
    *,
    connections: int = 4,
    streams: int = 64,
    seconds: float = SECONDS,
) -> tuple[float, float]:
    """Send requests for these keys to the leader. Each stream has one request in flight.

    Returns the CPU time of all members for each request in µs, and the mean latency in ms.
    """
    at = address(find_leader(cluster))
    requests = (call.request.replace(KEY, b"%07d" % key) for key in keys)
    clients = [Calls(at, headers(call.path), requests, streams) for _ in range(connections)]
    run_part(clients, 0)  # opens the connections
    figure = rate(cluster, clients, lambda: run(clients, seconds))
    assert figure.cpu_seconds is not None
    return 1e6 * figure.cpu_seconds, 1e3 * connections * streams / figure.value


# -------------------------------------------------------------------------------- measurements


def write(cluster: Cluster, call: Call, keys: Iterable[int], streams: int = 64) -> None:
    """Write all these keys."""
    cost(cluster, call, keys, streams=streams, seconds=math.inf)


def put_and_range(cluster: Cluster, call: Call = PUT, keys: int = KEYS, **load: int) -> Figures:
    """Return the CPU time for writes, and for linearizable reads of one key."""
    put, _ = cost(cluster, call, some(keys), **load)
    get, _ = cost(cluster, RANGE, some(keys), **load)
    return {("Put", "µs"): put, ("Range", "µs"): get}


def value_bytes(cluster: Cluster, size: int) -> Figures:
    call = put(size)
    # Few streams, because the server accepts 16 MiB of a connection at a time.
    write(cluster, call, range(KEYS), streams=16)
    return put_and_range(cluster, call, streams=16)


def keys(cluster: Cluster, size: int) -> Figures:
    write(cluster, PUT, range(size))
    return put_and_range(cluster, keys=size)


def revisions(cluster: Cluster, size: int) -> Figures:
    # Small values, because members compact a history of 512 MiB.
    write(cluster, put(64), (number % KEYS for number in range(size)))
    [member] = cluster.members
    member.kill()
    started = time.perf_counter()
    member.start()
    member.wait_serving()
    restart = time.perf_counter() - started
    return put_and_range(cluster) | {("restart", "s"): restart}


def members(cluster: Cluster, size: int) -> Figures:
    _, put = cost(cluster, PUT, some(KEYS), connections=1, streams=1)
    _, get = cost(cluster, RANGE, some(KEYS), connections=1, streams=1)
    return put_and_range(cluster) | {("Put", "ms"): put, ("Range", "ms"): get}


def watches(cluster: Cluster, size: int) -> Figures:
    key, at = b"%07d" % 0, address(cluster.members[0])
    watcher = Watches(at, WatchCreateRequest(key), size)
    run_part([watcher])
    writer = Calls(at, headers(PUT.path), itertools.repeat(PUT.request.replace(KEY, key)))
    until, cpu = time.perf_counter() + SECONDS, cpu_seconds(cluster)
    while time.perf_counter() < until:
        watcher.expect(1)
        run_part([watcher, writer], 0)  # one write
    close([watcher, writer])
    return {("Put", "µs"): 1e6 * (cpu_seconds(cluster) - cpu) / writer.answers}


TENFOLD: Final = (1, 10, 100, 1_000, 10_000)
SWEEPS: Final[dict[str, tuple[Callable[[Cluster, int], Figures], tuple[int, ...]]]] = {
    "connections": (
        lambda cluster, size: put_and_range(cluster, connections=size, streams=1),
        TENFOLD,
    ),
    "streams of a connection": (
        lambda cluster, size: put_and_range(cluster, connections=1, streams=size),
        TENFOLD,
    ),
    "bytes in a value": (value_bytes, (64, 512, 4_096, 32_768, 262_144)),
    "keys": (keys, (1_000, 10_000, 100_000, 1_000_000)),
    "revisions": (revisions, (1_000, 10_000, 100_000, 1_000_000)),
    "members": (members, (1, 3, 5, 7)),
    "watches of the same key": (watches, TENFOLD),
}


def measure(title: str, size: int) -> Figures:
    """Return the figures of a new cluster that has some keys."""
    with running_cluster(COMMAND, size if title == "members" else 1) as cluster:
        write(cluster, PUT, range(KEYS))
        return SWEEPS[title][0](cluster, size)


# -------------------------------------------------------------------------------------- output

COLORS: Final = {"Put": "tab:blue", "Range": "tab:orange", "restart": "tab:green"}
# The label and the limits of the vertical axis
UNITS: Final = {
    "µs": ("CPU time, µs", (3, 100_000)),
    "ms": ("latency, ms", (0.03, 10)),
    "s": ("seconds", (0.1, 100)),
}


def draw(results: dict[str, dict[int, Figures]]) -> None:
    """Draw a plot for each unit of each sweep."""
    plots = [
        (title, rows, unit)
        for title, rows in results.items()
        for unit in dict.fromkeys(unit for row in rows.values() for _, unit in row)
    ]
    figure = Figure(figsize=(9, 7.5), dpi=150, layout="tight")
    for place, (title, rows, unit) in zip(figure.subplots(3, 3).flat, plots, strict=True):
        for label, color in COLORS.items():
            values = [row[label, unit] for row in rows.values() if (label, unit) in row]
            if values:
                place.plot(list(rows), values, "o-", color=color, label=label)
        text, limits = UNITS[unit]
        place.loglog()
        place.set(xlabel=title, ylabel=text, ylim=limits)
        place.set_xticks(list(rows), map(EngFormatter(places=0, sep=""), rows))  # 1k for 1,000
        place.yaxis.set_major_formatter("{x:,g}")
        place.minorticks_off()
        place.grid(color="0.9")
        place.legend(loc="upper left", frameon=False)
    PICTURE.parent.mkdir(exist_ok=True)
    figure.savefig(PICTURE)


def main() -> None:
    """Measure everything, and write the picture."""
    parse(argparse.ArgumentParser(prog="python -m scripts.bench.scaling", description=__doc__))
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    results: dict[str, dict[int, Figures]] = {}
    for title, (_, sizes) in SWEEPS.items():
        results[title] = {}
        for size in sizes:
            figures = results[title][size] = measure(title, size)
            texts = (f"{name} {figure:,.2f} {unit}" for (name, unit), figure in figures.items())
            print(f"{size:,} {title}:", ", ".join(texts), flush=True)
    draw(results)


if __name__ == "__main__":
    main()
