"""Measures a rolling restart under a fleet of idle services. Requires Go.

The services of `fleet.py` use a cluster from `pyetcd init`, whose other keys then get a day of the
writes of `aged.py`. Each member in turn gets SIGTERM, is started as soon as it has exited, and must
be healthy before the next one stops. Finally, a key changes in the range of every watch. The time
runs from the first SIGTERM until all services have received that event.

etcd gets the same certificates and authentication. To measure another release of pyetcd, set
PYETCD_COMMAND to its program.
"""

import argparse
import json
import subprocess
import tempfile
import time
from pathlib import Path
from statistics import mean
from typing import Final, NamedTuple

from pyetcd.client import Client
from scripts.bench import go_load
from scripts.bench.aged import age
from scripts.bench.fleet import count_lost, fleet
from scripts.bench.members import http2_tls, memory_bytes
from scripts.bench.options import etcd_program, parse, positive
from scripts.harness import hosts
from scripts.harness.init_cluster import EtcdInitCluster, InitCluster
from scripts.harness.processes import COMMAND

OTHER_KEYS: Final = 3_000
# A member that is busy with resuming watches can take long to report that it is healthy.
START_SECONDS: Final = 300.0
COLUMNS: Final = (
    "server",
    "until all have a fresh event",
    "stopping",
    "starting",
    "afterwards",
    "memory before",
    "memory after",
    "resumed from old revisions",
    "leases lost",
)


class Restart(NamedTuple):
    """The seconds of each phase, summed over the members, and the costly resumptions."""

    stopping: float
    starting: float
    afterwards: float
    # How often a watch resumed from before the other writes; normally at least once per service
    resumed: int

    def times(self) -> str:
        phases = self.stopping, self.starting, self.afterwards
        return " | ".join(f"{seconds:.1f} s" for seconds in (sum(phases), *phases))


def main() -> None:
    """Print a row for each server."""
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with")
    add("--services", type=positive, default=1_000)
    add("--hours", type=positive, default=24, help="of other writes, at three a second")
    options = parse(parser)
    if reason := hosts.why_not():
        parser.error(reason)
    with go_load.built("fleet") as program, tempfile.TemporaryDirectory(prefix="bench-") as top:
        print(f"| {' | '.join(COLUMNS)} |\n|---|{'---:|' * (len(COLUMNS) - 1)}")
        clusters = {"pyetcd": InitCluster(Path(tempfile.mkdtemp(dir=top)), command=COMMAND)}
        if options.etcd:
            clusters["etcd"] = EtcdInitCluster(Path(tempfile.mkdtemp(dir=top)), [options.etcd])
        for name, cluster in clusters.items():
            cells = measure(program, cluster, options.services, options.hours)
            print(f"| {name} | {cells} |", flush=True)


def measure(program: Path, cluster: InitCluster, services: int, hours: int) -> str:
    """Run a cluster, and return the cells of its row."""
    with cluster, fleet(program, cluster, services) as processes:
        last_idle_revision = write_other_keys(cluster, hours)
        before = mean(map(memory_bytes, cluster.members))
        restart = restart_in_turn(cluster, processes, last_idle_revision)
        after = mean(map(memory_bytes, cluster.members))
        return (
            f"{restart.times()} | {before / 1e6:,.0f} MB | {after / 1e6:,.0f} MB"
            f" | {restart.resumed:,} | {count_lost(processes)}"
        )


def write_other_keys(cluster: InitCluster, hours: int) -> int:
    """Write keys that no service watches, and return the revision of the first such write."""
    with Client(cluster.endpoints, tls=cluster.admin.tls) as client:
        first_revision = client.put("status/", "")
    age(cluster, OTHER_KEYS, hours, http2_tls(cluster))
    return first_revision


def restart_in_turn(
    cluster: InitCluster, processes: list[subprocess.Popen[str]], last_idle_revision: int
) -> Restart:
    """Restart the followers and then the leader, and wait for the fresh event."""
    leader = cluster.leader()
    stopping = starting = 0.0
    for member in sorted(cluster.members, key=lambda member: member is leader):
        began = time.monotonic()
        member.terminate()
        stopped = time.monotonic()
        member.start()
        member.wait_serving(START_SECONDS)
        stopping += stopped - began
        starting += time.monotonic() - stopped
    began = time.monotonic()
    reports = [go_load.ask(process) for process in processes]
    afterwards = time.monotonic() - began
    revisions = [revision for report in reports for revision in json.loads(report)]
    resumed = sum(revision <= last_idle_revision for revision in revisions)
    return Restart(stopping, starting, afterwards, resumed)


if __name__ == "__main__":
    main()
