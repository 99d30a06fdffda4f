"""Measures members beside a real etcd, and `raft.Node`.

Prints the tables of docs/reference/performance.md. The members and clients share the processors,
so compare only results of the same machine. `PYETCD_COMMAND` names another server to measure.
"""

import argparse
import os
import platform
import re
import resource
import shlex
import sys
from collections.abc import Iterable
from pathlib import Path
from statistics import median_low
from typing import Final

from pyetcd.version import VERSION
from scripts.bench import distance, kubernetes, large, raft_bench, v2, v3
from scripts.bench.load import Refused
from scripts.bench.members import builds
from scripts.bench.options import (
    etcd_program,
    is_chosen,
    parse,
    positive,
    require_rows,
    version_of,
)
from scripts.bench.table import Sizes, Workload, table
from scripts.harness.processes import COMMAND, OTHER_SERVER

V2_FLAG: Final = "--enable-v2"
TABLES: Final = {
    "v3": (*v3.WORKLOADS, distance.WORKLOAD, kubernetes.WORKLOAD, large.WORKLOAD),
    "v2": v2.WORKLOADS,
}
QUICK: Final = Sizes(
    0.1,
    keys=2_000,
    loaded=1_000,
    revisions=4_000,
    watches=20,
    polls=10,
    writes=10,
    megabytes=2,
    pods=40,
    lists=1,
)


def main() -> None:
    """Measure the members, then `raft.Node`."""
    parser = argparse.ArgumentParser(prog="python -m scripts.bench", description=__doc__)
    parser.add_argument(
        "--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with"
    )
    parser.add_argument("--only", choices=("server", "raft"), help="measure only this")
    parser.add_argument(
        "--rows",
        metavar="TEXT",
        help="run only the server benchmarks whose name contains this text, which is"
        ' case-sensitive if it has capital letters: "Put, " excludes the PUT of the v2 API',
    )
    parser.add_argument(
        "--rounds", type=positive, default=3, metavar="N", help="report the median of N rounds"
    )
    parser.add_argument(
        "--seconds", type=float, default=1.0, metavar="S", help="duration of each throughput run"
    )
    parser.add_argument(
        "--megabytes",
        type=positive,
        default=Sizes().megabytes,
        metavar="N",
        help="the size of the large data",
    )
    parser.add_argument(
        "--quick",
        action="store_true",
        help="run a smoke test with few keys; the figures are meaningless",
    )
    options = parse(parser)
    if options.seconds <= 0:
        parser.error("--seconds must be greater than 0")
    rounds = 1 if options.quick else options.rounds
    if options.only != "raft":
        sizes = QUICK if options.quick else Sizes(options.seconds, megabytes=options.megabytes)
        try:
            measure_members(options.etcd, options.rows or "", sizes, rounds)
        except Refused as error:
            sys.exit("\n".join([str(error), *error.__notes__]))
    if options.only != "server" and options.rows is None:
        entries = median_low(raft_bench.measure() for _ in range(rounds))
        print(f"raft.Node replicates {entries:,} entries/s")


def measure_members(etcd: str | None, text: str, sizes: Sizes, rounds: int) -> None:
    """Print the tables of both APIs."""
    # Each watch of the v2 API needs a connection.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    version = version_of(etcd) if etcd else None
    rows = [
        row
        for workloads in TABLES.values()
        for workload in workloads
        for row in workload.rows(sizes)
    ]
    require_rows("--rows", text, rows)
    print(machine(), end="\n\n")
    for api, workloads in TABLES.items():
        chosen = select(workloads, text, sizes)
        if not chosen:
            continue
        servers = builds()
        if etcd and (api == "v3" or version_of(etcd, V2_FLAG)):
            servers["etcd"] = [etcd, V2_FLAG] if api == "v2" else [etcd]
        beside = f", beside etcd {version}" if "etcd" in servers else ""
        print(f"The {api} API{beside}", end="\n\n")
        for line in table(chosen, servers, sizes, rounds):
            print(line, flush=True)
        print()


def select(workloads: Iterable[Workload], text: str, sizes: Sizes) -> list[Workload]:
    """Return the workloads with this text in a row."""
    return [
        workload
        for workload in workloads
        if any(is_chosen(row, text) for row in workload.rows(sizes))
    ]


def machine() -> str:
    """Return what the results depend on."""
    found = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    processor = found[1] if found else platform.machine()
    server = f"pyetcd {VERSION}, Python {platform.python_version()}"
    if OTHER_SERVER:
        server = shlex.join(COMMAND)
    return f"{os.cpu_count()} cores, {processor}; {server}"


if __name__ == "__main__":
    main()
