"""Measures how soon `import --wait` has the answer of many workers, and what their reports cost.

Each worker is a process with its own connection, to one of three members.
"""

import argparse
import gc
import logging
import multiprocessing
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from multiprocessing.synchronize import Event

from pyetcd.client import Client
from pyetcd.client.v3.settings.reporter import TTL_SECONDS
from pyetcd.testing.gateway import call
from scripts.bench import options
from scripts.bench.members import cpu_seconds, running_cluster
from scripts.harness.processes import COMMAND, Cluster

PREFIX = "app/config/"


def work(url: str, report: bool, started: Event) -> None:
    logging.disable()
    client = Client(url, timeout_seconds=60)
    client.settings(PREFIX, lambda keys: float(keys["rate"]), nested=True, report=report)
    started.set()
    threading.Event().wait()


@contextmanager
def running_workers(cluster: Cluster, count: int, *, report: bool) -> Iterator[None]:
    urls = [member.client_url for member in cluster.members]
    with Client(urls) as client:
        client.put(f"{PREFIX}rate", "0")
        client.settings(PREFIX, dict)  # This imports the modules that the workers then share.
    gc.freeze()
    fork = multiprocessing.get_context("fork")
    with ExitStack() as stack:
        # One at a time, because together they would leave the members no CPU time.
        for number in range(count):
            started = fork.Event()
            worker = fork.Process(target=work, args=(urls[number % 3], report, started))
            worker.start()
            stack.callback(worker.join)
            stack.callback(worker.kill)
            assert started.wait(60), "a worker has not started"
        yield


def idle_cost(cluster: Cluster) -> str:
    def entries() -> int:
        return int(call(cluster.members[0].client_url, "maintenance/status")["raftIndex"])

    time.sleep(TTL_SECONDS)
    cpu, index = cpu_seconds(cluster), entries()
    time.sleep(TTL_SECONDS)
    share = (cpu_seconds(cluster) - cpu) / TTL_SECONDS / len(cluster.members)
    return (
        f"{share:.1%} of a core per member, {(entries() - index) / TTL_SECONDS:.0f} log entries/s"
    )


def time_import(cluster: Cluster, rate: object, expected: str, *flags: str) -> float:
    """Return how long the whole command takes, including Python's start."""
    time.sleep(1)
    command = [sys.executable, "-m", "pyetcd.ctl", f"--endpoints={cluster.members[0].client_url}"]
    command += ["import", "-", "--format=toml", f"--prefix={PREFIX}", *flags]
    began_at = time.perf_counter()
    result = subprocess.run(command, input=f'rate = "{rate}"', capture_output=True, text=True)
    seconds = time.perf_counter() - began_at
    assert expected in result.stdout + result.stderr, result
    return seconds


def measure(command: list[str], workers: int, rounds: int) -> None:
    with running_cluster(command, 3) as cluster, running_workers(cluster, workers, report=False):
        print(f"  idle, without reports: {idle_cost(cluster)}")
    with running_cluster(command, 3) as cluster, running_workers(cluster, workers, report=True):
        print(f"  idle, with reports: {idle_cost(cluster)}")
        rows = {
            "import": ("1{}", "imported"),
            "import --wait, accepted": ("2{}", f"{workers} of {workers} workers use", "--wait"),
            "import --wait, rejected": ("x{}", "rejected it: rate", "--wait"),
        }
        for row, (rate, *rest) in rows.items():
            times = [time_import(cluster, rate.format(number), *rest) for number in range(rounds)]
            print(f"  {row}: median {statistics.median(times):.2f} s, longest {max(times):.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=options.positive, default=300)
    parser.add_argument("--rounds", type=options.positive, default=9)
    parser.add_argument("--etcd", type=options.etcd_program, help="also measure this etcd")
    flags = options.parse(parser)
    for name, command in {"pyetcd": COMMAND, "etcd": flags.etcd and [flags.etcd]}.items():
        if command:
            print(name, flush=True)
            measure(command, flags.workers, flags.rounds)


if __name__ == "__main__":
    main()
