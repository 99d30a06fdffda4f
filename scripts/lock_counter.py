"""Ten processes increment a counter in a file under one lock, while members are killed and paused.

The processes use the Python client, etcd's `etcdctl lock`, and the gRPC Lock service with short
deadlines. The exit code is 1 if an increment is lost, or if one kind of process makes no progress.
See tests/faults.md.
"""

import argparse
import asyncio
import multiprocessing
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from pyetcd.client import Client, ClientError
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest
from pyetcd.protocol.v3_errors import DEADLINE_EXCEEDED, V3Error
from raft.sim.clock import Clock
from scripts.harness.processes import IMPORT_PATH, Cluster, wait_for
from scripts.soak.coordination.stage import patience
from scripts.soak.endpoints import Endpoint
from scripts.soak.grpc_channel import Channels
from scripts.soak.names import PEER_PORT, PORT
from scripts.soak.namespaces import leave_network, why_not

HOSTS: Final = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
ENDPOINTS: Final = [f"{host}:{PORT}" for host in HOSTS]
PROCESSES: Final = {"Python": 3, "etcdctl": 3, "gRPC": 4}
LOCK: Final = "counter"
# A lock may have two holders once a lease has expired, so leases outlast every fault.
TTL_SECONDS: Final = 15
MOST_FAULT_SECONDS: Final = 7.0
# The mean time between a process's increments, which leaves the lock free now and then
THINK_SECONDS: Final = 0.5
# The time in which processes must make progress, or exit, once the cluster is healthy
FINISH_SECONDS: Final = 60.0
# Takes the kind of process, and appends it to `tally`. All files are in the working directory.
INCREMENT: Final = [
    *("sh", "-ec"),
    'n=$(cat counter); sleep 0.05; echo $((n + 1)) >new.$$; mv new.$$ counter; echo "$0" >>tally',
]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m scripts.lock_counter", description=__doc__)
    parser.add_argument("--seconds", type=float, default=300.0, help="how long to inject faults")
    parser.add_argument("--etcdctl", default="etcdctl", help="the path of etcd's etcdctl")
    arguments = parser.parse_args()
    etcdctl = shutil.which(arguments.etcdctl)
    if etcdctl is None:
        parser.error(f"{arguments.etcdctl} is not installed; pass its path with --etcdctl")
    if reason := why_not():
        parser.error(reason)
    leave_network()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="lock-counter-"))
    print(f"files in {directory}", flush=True)
    with make_cluster(directory) as cluster:
        problems = run(cluster, os.path.abspath(etcdctl), arguments.seconds)
    counts, counter = tally(directory), int((directory / "counter").read_text())
    for kind, number in PROCESSES.items():
        print(f"{f'{number} {kind} processes':20} {counts[kind]:6} increments")
    print(f"{'counter':20} {counter:6}")
    if counter != counts.total():
        problems.append(f"{counts.total() - counter} of {counts.total()} increments are lost")
    for problem in problems:
        print(f"WRONG {problem}")
    if problems:
        print(f"FAILED; files and logs are in {directory}")
        return 1
    print("no increment is lost")
    shutil.rmtree(directory)
    return 0


def make_cluster(directory: Path) -> Cluster:
    """Return the README's cluster of three."""
    cluster = Cluster(directory)
    for member, host in zip(cluster.members, HOSTS, strict=True):
        member.client_url, member.peer_url = f"http://{host}:{PORT}", f"http://{host}:{PEER_PORT}"
        member.environment = {"PYTHONPATH": IMPORT_PATH}
    for member in cluster.members:
        member.set_cluster(cluster.members, "new", cluster.token, [])
    return cluster


def run(cluster: Cluster, etcdctl: str, seconds: float) -> list[str]:
    """Run the processes while faults are injected, and return the problems with their progress."""
    directory = cluster.directory
    (directory / "counter").write_text("0\n")
    (directory / "tally").touch()
    context = multiprocessing.get_context("spawn")
    workers = [
        context.Process(target=work, args=(kind, directory, etcdctl), name=kind)
        for kind, number in PROCESSES.items()
        for _ in range(number)
    ]
    try:
        for worker in workers:
            worker.start()
        problems = without_progress(directory, "before the faults")
        began = time.monotonic()
        while (elapsed := time.monotonic() - began) < seconds:
            fault = inject_fault(cluster)
            print(
                f"{elapsed:4.0f} s  {fault:44} {tally(directory).total():6} increments", flush=True
            )
            time.sleep(random.uniform(1.0, 4.0))
        problems += without_progress(directory, "after the faults")
        (directory / "stop").touch()
        deadline = time.monotonic() + FINISH_SECONDS
        for worker in workers:
            worker.join(max(0, deadline - time.monotonic()))
            if worker.exitcode != 0:
                state = "hangs" if worker.exitcode is None else f"exited with {worker.exitcode}"
                problems.append(f"a process of the kind {worker.name} {state}")
        return problems
    finally:
        for worker in workers:
            if worker.pid is not None and worker.is_alive():
                # First the worker, which may not have created its process group yet.
                worker.kill()
                with suppress(ProcessLookupError):
                    os.killpg(worker.pid, signal.SIGKILL)


def inject_fault(cluster: Cluster) -> str:
    """Kill or pause some members, wait until they serve again, and describe the fault."""
    members = random.sample(cluster.members, random.choice((1, 1, 1, 1, 2, 3)))
    is_kill, seconds = random.random() < 0.5, random.uniform(0.5, MOST_FAULT_SECONDS)
    for member in members:
        if is_kill:
            member.kill()
        else:
            member.stop()
    time.sleep(seconds)
    for member in members:
        if member.paused:
            member.cont()
    cluster.start()
    names = ", ".join(sorted(member.name for member in members))
    return f"{'killed' if is_kill else 'paused'} {names} for {seconds:.1f} s"


def tally(directory: Path) -> Counter[str]:
    """Return the number of increments by each kind of process."""
    return Counter((directory / "tally").read_text().split())


def without_progress(directory: Path, when: str) -> list[str]:
    """Wait for another increment by each kind of process, and report the kinds that make none."""
    before = tally(directory)

    def stuck() -> set[str]:
        return PROCESSES.keys() - (tally(directory) - before).keys()

    with suppress(AssertionError):
        wait_for(lambda: not stuck(), FINISH_SECONDS, "progress")
    return [f"the {kind} processes make no progress {when}" for kind in sorted(stuck())]


# -------------------------------------------------------------------------------- the ten processes


def work(kind: str, directory: Path, etcdctl: str) -> None:
    """Increment the counter until the file `stop` exists."""
    os.setpgid(0, 0)  # So that its children can be killed with it
    os.chdir(directory)
    with open(f"{kind}.log", "ab") as log:
        os.dup2(log.fileno(), sys.stderr.fileno())
    endpoints = random.sample(ENDPOINTS, len(ENDPOINTS))
    if kind == "Python":
        use_client(endpoints)
    elif kind == "etcdctl":
        use_etcdctl(endpoints, etcdctl)
    else:
        asyncio.run(GrpcCaller().run())


def continues() -> bool:
    """Pause, and return whether the trial is still running."""
    time.sleep(random.uniform(0, 2 * THINK_SECONDS))
    parent = multiprocessing.parent_process()
    return not Path("stop").exists() and parent is not None and parent.is_alive()


def use_client(endpoints: list[str]) -> None:
    with Client(endpoints) as client:
        while continues():
            wait_seconds = random.choice((None, patience(random.Random())))
            try:
                with client.lock(LOCK, ttl_seconds=TTL_SECONDS, wait_seconds=wait_seconds):
                    subprocess.run([*INCREMENT, "Python"], check=True)
            except TimeoutError:
                pass
            except ClientError as error:
                print(error, file=sys.stderr)


def use_etcdctl(endpoints: list[str], etcdctl: str) -> None:
    lock = [etcdctl, "--endpoints", ",".join(endpoints), "lock", f"--ttl={TTL_SECONDS}", LOCK]
    while continues():
        subprocess.run([*lock, "--", *INCREMENT, "etcdctl"], check=False)


class GrpcCaller:
    """Retries `Lock` and `Unlock` on random members, with short deadlines and the same lease."""

    def __init__(self) -> None:
        self._random = random.Random()
        self._lease = 0
        self._renewed = 0.0

    async def run(self) -> None:
        self._channels = Channels(Clock(), [*map(Endpoint, HOSTS)], self._random)
        while await asyncio.to_thread(continues):
            locked = None
            while locked is None:
                await self._renew()
                locked = await self._call("Lock.Lock", LockRequest(LOCK.encode(), self._lease))
            await asyncio.to_thread(subprocess.run, [*INCREMENT, "gRPC"], check=True)
            while await self._call("Lock.Unlock", UnlockRequest(locked.key)) is None:
                pass
        await self._channels.close()

    async def _renew(self) -> None:
        """Return once most of the lease's TTL is left. A lease that has expired is replaced."""
        while (asked := time.monotonic()) > self._renewed + TTL_SECONDS / 4:
            if self._lease:
                lease = await self._call("Lease.LeaseKeepAlive", LeaseKeepAliveRequest(self._lease))
            else:
                lease = await self._call("Lease.LeaseGrant", LeaseGrantRequest(TTL_SECONDS))
            if lease is not None:
                self._lease, self._renewed = (lease.ID, asked) if lease.TTL > 0 else (0, 0.0)

    async def _call(self, method: str, request: Message) -> Any:
        """Return the response, or None if the call fails."""
        try:
            return await self._channels.choose().call(method, request, patience(self._random))
        except V3Error as error:
            if error.code != DEADLINE_EXCEEDED:
                await asyncio.sleep(0.02)
            return None


if __name__ == "__main__":
    sys.exit(main())
