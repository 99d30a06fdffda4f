"""Measures what large lists cost a member, and how long they delay a watch on the same connection.

`--etcd PATH` measures a real etcd, too.
"""

import argparse
import queue
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from pyetcd.protocol.messages.rpc import WatchCreateRequest, WatchRequest
from scripts.bench.fairness import END, FIRST, LARGE, Target
from scripts.bench.members import cpu_seconds, memory_bytes, running_cluster
from scripts.bench.options import etcd_program, parse, positive
from scripts.harness.processes import COMMAND, Cluster

READERS: Final = 8
ROUNDS: Final = 5
LISTS: Final = 100
PAUSE_SECONDS: Final = 0.01


def list_cpu(cluster: Cluster, target: Target) -> float:
    """Return the member's CPU milliseconds for a list of 500 values of 8 kB."""
    target.fill(value=bytes(8000), count=500)
    rounds = []
    for _ in range(ROUNDS):
        before = cpu_seconds(cluster)
        for _ in range(LISTS):
            target.call("KV.Range", FIRST, END)
        rounds.append((cpu_seconds(cluster) - before) * 1000 / LISTS)
    return statistics.median(rounds)


def event_delay(target: Target) -> float:
    """Return the longest milliseconds from a put to its event, during a list of all keys."""
    writer = Target(target.member, 0)
    requests: queue.SimpleQueue[WatchRequest | None] = queue.SimpleQueue()
    requests.put(WatchRequest(WatchCreateRequest(b"watched")))
    events = target.method("stream_stream", "Watch.Watch")(iter(requests.get, None))
    next(events)
    rounds = []
    for _ in range(ROUNDS):
        listing, delays = target.start("KV.Range", FIRST, END), []
        while not listing.done():
            began = time.monotonic()
            writer.call("KV.Put", b"watched")
            next(events)
            delays.append(time.monotonic() - began)
            time.sleep(PAUSE_SECONDS)
        listing.result()
        # The last one can include the time in which this process copies the finished list.
        rounds.append(max(delays[:-1] or delays) * 1000)
    events.cancel()
    requests.put(None)
    return statistics.median(rounds)


def added_memory(target: Target) -> float:
    """Return by how many MB simultaneous lists of all keys raise the member's memory."""
    before = peak = memory_bytes(target.member, "RssAnon")

    def read() -> None:
        Target(target.member, 0).call("KV.Range", FIRST, END)

    with ThreadPoolExecutor(READERS) as pool:
        readers = [pool.submit(read) for _ in range(READERS)]
        while not all(reader.done() for reader in readers):
            peak = max(peak, memory_bytes(target.member, "RssAnon"))
            time.sleep(PAUSE_SECONDS)
    for reader in readers:
        reader.result()
    return (peak - before) / 1e6


def measure(command: list[str], megabytes: int) -> dict[str, float]:
    """Return the figures of one server by their names."""
    with running_cluster(command) as cluster:
        target = Target(cluster.members[0], 0)
        figures = {"CPU time of a list of 500 values of 8 kB, ms": list_cpu(cluster, target)}
        target.fill(value=LARGE, count=megabytes)
        figures[f"memory for {READERS} readers of {megabytes} MB, MB"] = added_memory(target)
        figures[f"slowest event during a list of {megabytes} MB, ms"] = event_delay(target)
        return figures


def main() -> None:
    """Measure the servers one after the other, and print the table."""
    parser = argparse.ArgumentParser(
        prog="python -m scripts.bench.large_lists", description=__doc__
    )
    parser.add_argument(
        "--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with"
    )
    parser.add_argument("--megabytes", type=positive, default=400, help="size of the large list")
    options = parse(parser)
    commands = {"pyetcd": COMMAND, **({"etcd": [options.etcd]} if options.etcd else {})}
    columns = [measure(command, options.megabytes) for command in commands.values()]
    print(" " * 50, *(f"{name:>8}" for name in commands))
    for row in columns[0]:
        print(f"{row:50}", *(f"{column[row]:8.1f}" for column in columns))


if __name__ == "__main__":
    main()
