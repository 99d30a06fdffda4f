"""Counts the leases that services with passwords lose when small members stop. Needs Go and root.

Each service is an etcd Go client with a watch and a lease of 10 seconds, and registers again if it
loses the lease. Three members have a CPU quota. First a follower stops, and then all members stop
and start together. Losses are counted until every service has been registered for a whole TTL.
"""

import argparse
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.base.system.cpus import usable_cpus
from pyetcd.testing.gateway import call
from scripts.bench import go_load
from scripts.bench.fleet import RENEWAL_SECONDS, TTL_SECONDS
from scripts.bench.members import find_leader, new_cluster
from scripts.bench.options import etcd_program, parse, positive
from scripts.harness import cpu_quota
from scripts.harness.processes import COMMAND, Member

PASSWORDS: Final = ("shared", "different")
COLUMNS: Final = ("passwords", "server", "fault", "leases lost", "watches ended", "recovered after")


class Losses(NamedTuple):
    leases: int
    watches: int
    # Until the last service had registered again, or None if the observation ended first
    seconds: float | None

    def cells(self) -> str:
        recovery = "not recovered" if self.seconds is None else f"{self.seconds:.0f} s"
        return f"{self.leases} | {self.watches} | {recovery}"


def main() -> None:
    """Print a row for each kind of passwords, server and fault."""
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with")
    add("--services", type=positive, default=100)
    add("--millicpus", type=positive, default=250, help="the quota of each member")
    add("--passwords", nargs="+", choices=PASSWORDS, default=PASSWORDS)
    add("--seconds", type=positive, default=60, help="the longest wait for a recovery")
    options = parse(parser)
    if reason := cpu_quota.why_not():
        parser.error(f"this benchmark {reason}")
    servers = {"pyetcd": COMMAND} | ({"etcd": [options.etcd]} if options.etcd else {})
    with go_load.built("logins") as program:
        print(f"| {' | '.join(COLUMNS)} |\n|---|---|---|---:|---:|---:|")
        for passwords, name in product(options.passwords, servers):
            users = 1 if passwords == "shared" else options.services
            for fault, losses in measure(program, servers[name], users, options):
                print(f"| {passwords} | {name} | {fault} | {losses.cells()} |", flush=True)


def measure(
    program: Path, command: list[str], users: int, options: argparse.Namespace
) -> Iterator[tuple[str, Losses]]:
    """Yield each fault with its losses. The quota is lifted while a fault is being prepared."""
    with new_cluster(command, 3) as cluster, ExitStack() as stack:
        cgroups = [stack.enter_context(cpu_quota.own_cgroup(member)) for member in cluster.members]
        limit = partial(cpu_quota.set_quotas, cgroups, options.millicpus / 1000)
        lift = partial(cpu_quota.set_quotas, cgroups, usable_cpus())
        limit()  # The servers size their thread pools when they start.
        cluster.start()
        lift()
        leader = find_leader(cluster)
        enable_auth(leader, users)
        flags = [f"-services={options.services}", f"-users={users}", f"-ttl={TTL_SECONDS}"]
        urls = [member.client_url for member in cluster.members]
        services = stack.enter_context(go_load.running(program, *flags, *urls))

        require_calm(services)
        limit()
        next(member for member in cluster.members if member is not leader).terminate()
        yield "a follower stops", observe(services, options.seconds)

        lift()
        cluster.start()
        require_calm(services)
        limit()
        with ThreadPoolExecutor(len(cluster.members)) as threads:
            list(threads.map(Member.terminate, cluster.members))
        for member in cluster.members:
            member.start()
        yield "all members restart", observe(services, options.seconds)


def enable_auth(member: Member, users: int) -> None:
    """Add the services' users, whose passwords are their names."""
    post = partial(call, member.client_url)
    post("auth/role/add", name="root")
    for name in ("root", *(f"service{number}" for number in range(users))):
        post("auth/user/add", name=name, password=name)
        post("auth/user/grant", user=name, role="root")
    post("auth/enable")


def require_calm(services: subprocess.Popen[str]) -> None:
    if observe(services, 120, calm_seconds=RENEWAL_SECONDS).seconds is None:
        raise SystemExit("the services lose leases even without a fault; is the machine busy?")


def observe(
    services: subprocess.Popen[str], seconds: float, calm_seconds: float = TTL_SECONDS + 2
) -> Losses:
    """Return the losses since the last call, once there have been none for `calm_seconds`."""
    began = troubled = time.monotonic()
    leases = watches = 0
    while time.monotonic() < troubled + calm_seconds:
        time.sleep(0.5)
        lost, ended, unregistered = map(int, go_load.ask(services).split())
        leases, watches = leases + lost, watches + ended
        if lost or unregistered:
            troubled = time.monotonic()
        if troubled > began + seconds:
            return Losses(leases, watches, None)
    return Losses(leases, watches, troubled - began)


if __name__ == "__main__":
    main()
