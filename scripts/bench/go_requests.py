"""Measures the throughput of three members under etcd's Go client, and their CPU time per request.

A single client uses the leader, and many clients use all members. Requires Go.
"""

import argparse
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from scripts.bench import go_load
from scripts.bench.members import builds, cpu_seconds, find_leader, running_cluster
from scripts.bench.options import etcd_program, parse, positive
from scripts.bench.table import Figure, Sizes, Workload, table
from scripts.bench.workloads import percentiles

MANY: Final = ("-clients=1000", "-connections=100")
ROWS: Final = {
    "Put, 1 client": (),
    "Put, 1,000 clients": MANY,
    "linearizable Range, 1,000 clients": (*MANY, "-read"),
}


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with"
    )
    parser.add_argument("--seconds", type=positive, default=3, help="the duration of each run")
    parser.add_argument("--rounds", type=positive, default=3, help="report their median")
    options = parse(parser)
    servers = builds() | ({"etcd": [options.etcd]} if options.etcd else {})
    with go_load.built("requests") as program:
        workload = Workload(tuple(ROWS), partial(measure, program))
        print(*table([workload], servers, Sizes(options.seconds), options.rounds), sep="\n")


def measure(program: Path, command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Yield the figure for each of `ROWS`."""
    with running_cluster(command, 3) as cluster:
        leader = find_leader(cluster)
        members = sorted(cluster.members, key=lambda member: member is not leader)
        arguments = [f"-duration={sizes.seconds}s", *(member.client_url for member in members)]
        for flags in ROWS.values():
            with go_load.running(program, *flags, *arguments) as process:
                before = cpu_seconds(cluster)
                results = json.loads(go_load.result(process))
                cpu = cpu_seconds(cluster) - before
            count = len(results["latencies"])
            latencies = percentiles(results["latencies"])
            yield Figure(count / results["seconds"], "/s", cpu / count, latencies)


if __name__ == "__main__":
    main()
