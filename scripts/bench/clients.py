"""Compares `AsyncClient` and `Client` with aetcd and python-etcd3, over mutual TLS.

Each figure comes from a new process, which uses one client and one member. The clients take turns,
so that other load on the machine slows down all of them.
"""

import argparse
import json
import resource
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from statistics import median
from typing import Final, NamedTuple

from scripts.bench.client_libraries import LIBRARIES, OURS, Target
from scripts.bench.client_loads import BURST, CALLERS, WAITERS, WATCHES
from scripts.bench.members import secure_member
from scripts.bench.options import etcd_program, is_chosen, parse, positive, require_rows, version_of
from scripts.harness.processes import COMMAND

LOAD_SECONDS: Final = 300


class Row(NamedTuple):
    name: str
    format: str
    # Picks the best figure of the other clients. If it is None, the row has no ratios.
    best: Callable[[Sequence[float]], float] | None = min


class Load(NamedTuple):
    """A function in `client_loads`, the rows of its figures, and the clients that can run it."""

    name: str
    rows: tuple[Row, ...]
    libraries: tuple[str, ...] = tuple(LIBRARIES)


def sequential(call: str) -> Load:
    latency = Row(f"sequential {call}: median latency", "{:,.0f} µs")
    return Load(call, (latency, Row(f"sequential {call}: CPU time", "{:,.0f} µs")))


LOADS: Final = (
    Load(
        "reads",
        (
            Row(f"{CALLERS} callers: reads", "{:,.0f}/s", max),
            Row(f"{CALLERS} callers: CPU time per read", "{:,.0f} µs"),
        ),
    ),
    sequential("put"),
    sequential("get"),
    Load(
        "watches",
        (
            Row(f"{WATCHES:,} watches: sockets", "{:,.0f}", None),
            Row(f"{WATCHES:,} watches: memory", "{:,.1f} MB"),
        ),
    ),
    Load(
        "burst",
        (
            Row(f"{BURST:,} concurrent reads: failures", "{:,.0f}", None),
            Row(f"{BURST:,} concurrent reads: duration", "{:,.0f} ms"),
        ),
        ("AsyncClient", "aetcd"),
    ),
    Load(
        "semaphore",
        (
            *(Row(f"semaphore: CPU time for {count} waiters", "{:,.0f} ms") for count in WAITERS),
            Row("semaphore: the ratio of these", "{:.1f}"),
        ),
        ("AsyncClient",),
    ),
)


def main() -> None:
    """Print a table for each server."""
    parser = argparse.ArgumentParser(prog="python -m scripts.bench.clients", description=__doc__)
    parser.add_argument(
        "--etcd", type=etcd_program, metavar="PATH", help="also measure against this etcd binary"
    )
    parser.add_argument(
        "--rows", default="", metavar="TEXT", help="run only the loads with this text in a row"
    )
    parser.add_argument(
        "--clients", nargs="+", choices=LIBRARIES, default=[*LIBRARIES], help="measure only these"
    )
    parser.add_argument(
        "--rounds", type=positive, default=3, metavar="N", help="report the median of N rounds"
    )
    parser.add_argument(
        "--seconds", type=float, default=1.0, metavar="S", help="duration of each timed load"
    )
    options = parse(parser)
    if not options.seconds > 0:
        parser.error("--seconds must be greater than 0")
    require_rows("--rows", options.rows, [row.name for load in LOADS for row in load.rows])
    loads = [load for load in LOADS if any(is_chosen(row.name, options.rows) for row in load.rows)]
    # A client that opens a connection for each watch or request must not fail for this reason.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    servers = {"pyetcd": COMMAND}
    if options.etcd:
        servers[f"etcd {version_of(options.etcd)}"] = [options.etcd]
    for server, command in servers.items():
        columns = [*LIBRARIES, *(f"{name} / best other" for name in OURS)]
        print(f"| against {server} | {' | '.join(columns)} |\n|---|{'---:|' * len(columns)}")
        with secure_member(command) as (_, target):
            for load in loads:
                names = [name for name in load.libraries if name in options.clients]
                for line in lines(load, names, target, options.seconds, options.rounds):
                    print(line, flush=True)
        print()


def lines(
    load: Load, names: Sequence[str], target: Target, seconds: float, rounds: int
) -> Iterator[str]:
    """Run a load with each of the named clients, and yield its rows."""
    results = [{name: run(load, name, target, seconds) for name in names} for _ in range(rounds)]
    for index, row in enumerate(load.rows):
        medians = {name: median(result[name][index] for result in results) for name in names}
        cells = [row.format.format(medians[name]) if name in medians else "" for name in LIBRARIES]
        others = [figure for name, figure in medians.items() if name not in OURS]
        best = row.best(others) if row.best and others else None
        cells += [f"{medians[name] / best:.2f}" if best and name in names else "" for name in OURS]
        yield f"| {row.name} | {' | '.join(cells)} |"


def run(load: Load, name: str, target: Target, seconds: float) -> list[float]:
    """Return the figures of one client."""
    command = [sys.executable, "-m", "scripts.bench.client_loads", load.name, name, str(seconds)]
    process = subprocess.run(
        [*command, *target], capture_output=True, text=True, timeout=LOAD_SECONDS
    )
    if process.returncode:
        sys.exit(f"{process.stderr}{name} failed in the load {load.name!r}")
    return json.loads(process.stdout)


if __name__ == "__main__":
    main()
