"""Measures what three members spend on a fleet of services that change nothing. Requires Go.

Each service is an etcd Go client with a lease of 10 seconds, a key and a watch. The figures are
means per member. After the measurement, the leader is killed, and the lost leases are counted.
"""

import argparse
import math
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import mean
from typing import Final, NamedTuple

from scripts.bench import go_load
from scripts.bench.members import (
    cpu_seconds,
    find_leader,
    memory_bytes,
    running_cluster,
    written_bytes,
)
from scripts.bench.options import etcd_program, parse, positive
from scripts.harness import hosts
from scripts.harness.deployment import DeployedMember
from scripts.harness.init_cluster import EtcdInitCluster, InitCluster
from scripts.harness.processes import COMMAND, Cluster

TTL_SECONDS: Final = 10
# The Go client renews after a third of the TTL, rounded up to half a second. The services start
# over a multiple of this period, so that their renewals are spread evenly.
RENEWAL_SECONDS: Final = 3.5
STARTS_PER_SECOND: Final = 400
TLS_STARTS_PER_SECOND: Final = 80
# Each service connects to all members, and a process can only open a limited number of files.
SERVICES_PER_PROCESS: Final = 2_500
DAY_SECONDS: Final = 86_400


class Usage(NamedTuple):
    """What the average member uses."""

    cores: float
    bytes_per_day: float
    memory_bytes: float

    def cells(self) -> str:
        return (
            f"{100 * self.cores:.1f} % | {self.bytes_per_day / 1e9:.1f} GB"
            f" | {self.memory_bytes / 1e6:,.0f} MB"
        )


def main() -> None:
    """Print a row for each fleet and server."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, nargs="+", default=[0, 300, 3_000, 10_000])
    parser.add_argument("--seconds", type=positive, default=14, help="of each measurement")
    add = parser.add_argument
    add("--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with")
    add("--init", action="store_true", help="use the TLS, logins and backups of `pyetcd init`")
    options = parse(parser)
    if min(options.services) < 0:
        parser.error("--services must not be negative")
    if options.init and (reason := hosts.why_not()):
        parser.error(f"--init {reason}")
    servers = {"pyetcd": COMMAND} | ({"etcd": [options.etcd]} if options.etcd else {})
    columns = ["services", "server", "CPU", "written per day", "memory", "leases lost"]
    if options.init:
        columns += ["backups per day", "restore"]
    with_init = {"pyetcd": measure_init, "etcd": measure_init_with_etcd}
    with go_load.built("fleet") as program:
        print(f"| {' | '.join(columns)} |\n|{'---:|' * len(columns)}")
        for services in options.services:
            for name, command in servers.items():
                measure = with_init[name] if options.init else measure_plain
                cells = measure(program, command, services, options.seconds)
                print(f"| {services:,} | {name} | {cells} |", flush=True)


def measure_plain(program: Path, command: list[str], services: int, seconds: float) -> str:
    """Return the cells of a row, for a cluster without TLS and backups."""
    with running_cluster(command, 3) as cluster, fleet(program, cluster, services) as processes:
        usage = measure_usage(cluster, seconds)
        find_leader(cluster).kill()
        return f"{usage.cells()} | {count_lost(processes)}"


def measure_init(program: Path, command: list[str], services: int, seconds: float) -> str:
    """Return the cells of a row, for a cluster from `pyetcd init`."""
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        with (
            InitCluster(Path(directory), command=command) as cluster,
            fleet(program, cluster, services) as processes,
        ):
            leader = cluster.leader()
            assert isinstance(leader, DeployedMember)
            before, started = backup_bytes(leader), time.monotonic()
            usage = measure_usage(cluster, seconds)
            size = backup_bytes(leader)
            growth = (size - before) / (time.monotonic() - started) * DAY_SECONDS
            leader.kill()
            lost = count_lost(processes)
        restore = restore_seconds(leader.backup_dir, Path(directory, "restored"))
    return (
        f"{usage.cells()} | {lost} | {growth / 1e9:.2f} GB"
        f" | {restore:.1f} s for {size / 1e6:.1f} MB"
    )


def measure_init_with_etcd(program: Path, command: list[str], services: int, seconds: float) -> str:
    """Return the cells of a row, for etcd with the same TLS and logins. It has no backups."""
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as directory,
        EtcdInitCluster(Path(directory), command) as cluster,
        fleet(program, cluster, services) as processes,
    ):
        usage = measure_usage(cluster, seconds)
        cluster.leader().kill()
        return f"{usage.cells()} | {count_lost(processes)} | |"


@contextmanager
def fleet(program: Path, cluster: Cluster, services: int) -> Iterator[list[subprocess.Popen[str]]]:
    """Run the services, and yield their processes."""
    arguments, rate = [f"-ttl={TTL_SECONDS}"], STARTS_PER_SECOND
    if isinstance(cluster, InitCluster):
        admin, rate = cluster.admin, TLS_STARTS_PER_SECOND
        arguments += [f"-cacert={admin.ca_file}", f"-cert={admin.cert_file}"]
        arguments += [f"-key={admin.key_file}"]
    arguments += [member.client_url for member in cluster.members]
    processes: list[subprocess.Popen[str]] = []
    with ExitStack() as stack:
        for first in range(0, services, SERVICES_PER_PROCESS):
            count = min(services - first, SERVICES_PER_PROCESS)
            ramp = math.ceil(count / rate / RENEWAL_SECONDS) * RENEWAL_SECONDS
            starting = go_load.running(program, f"-services={count}", f"-ramp={ramp}s", *arguments)
            processes.append(stack.enter_context(starting))
        time.sleep(RENEWAL_SECONDS)  # Leave out each service's first renewal.
        yield processes


def count_lost(processes: list[subprocess.Popen[str]]) -> int:
    """Outwait the TTL of the services, and return how many leases they have lost."""
    if processes:
        time.sleep(TTL_SECONDS + RENEWAL_SECONDS)
    return sum(int(go_load.result(process)) for process in processes)


def measure_usage(cluster: Cluster, seconds: float) -> Usage:
    cpu, written, started = cpu_seconds(cluster), written_bytes(cluster), time.monotonic()
    time.sleep(seconds)
    member_seconds = (time.monotonic() - started) * len(cluster.members)
    return Usage(
        (cpu_seconds(cluster) - cpu) / member_seconds,
        (written_bytes(cluster) - written) / member_seconds * DAY_SECONDS,
        mean(map(memory_bytes, cluster.members)),
    )


def backup_bytes(member: DeployedMember) -> int:
    """Wait for a member's next continuous backup, and return the size of all its backups."""
    member.wait_backed_up()
    return sum(path.stat().st_size for path in member.backup_dir.rglob("*") if path.is_file())


def restore_seconds(backups: Path, data_dir: Path) -> float:
    command = [sys.executable, "-m", "pyetcd.ctl", "snapshot", "restore", str(backups)]
    started = time.monotonic()
    restore = subprocess.run([*command, f"--data-dir={data_dir}"], capture_output=True, text=True)
    if restore.returncode:
        raise SystemExit(restore.stderr)
    return time.monotonic() - started


if __name__ == "__main__":
    main()
