"""Runs three members under a Kubernetes-like load, with a fault in every round.

The exit status is 1 if a write is lost, a watch misses an event, the members disagree, the backups
do not restore, or memory, open files, disk use or latency keep growing. See tests/faults.md.
"""

import argparse
import asyncio
import itertools
import json
import os
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from pyetcd.protocol.messages.rpc import CompactionRequest
from pyetcd.protocol.v3_errors import V3Error
from scripts.bench.members import memory_bytes
from scripts.long_run import trends
from scripts.long_run.cluster import NODES, PREFIX, Cluster
from scripts.long_run.faults import FAULTS
from scripts.long_run.load import PODS, Load, list_pages
from scripts.soak.members import RECOVERY_SECONDS
from scripts.soak.namespaces import CLIENTS, Network, why_not

# The share of a round for which its fault lasts.
FAULT_SHARE: Final = 1 / 6
# Long enough to create the pods before the first fault.
SETUP_SECONDS: Final = 10
# Members back up their changes every three seconds.
BACKUP_SECONDS: Final = 10


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m scripts.long_run", description=__doc__)
    parser.add_argument("--rounds", type=int, default=60)
    parser.add_argument("--round-seconds", type=float, default=60)
    parser.add_argument(
        "--output", type=Path, default=Path("build/long-run"), help="for samples, plot and logs"
    )
    parser.add_argument(
        "--refusing-bucket", action="store_true", help="back up to S3 with a wrong key"
    )
    arguments = parser.parse_args()
    if reason := why_not():
        parser.error(reason)
    arguments.output.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="run-", dir=arguments.output)).resolve()
    print(f"samples, logs and data are in {directory}", flush=True)
    with ExitStack() as stack:
        network = stack.enter_context(closing(Network([CLIENTS, *NODES])))
        cluster = stack.enter_context(closing(Cluster(directory, network)))
        if arguments.refusing_bucket:
            stack.enter_context(cluster.refusing_bucket())
        samples = asyncio.run(run(cluster, arguments.rounds, arguments.round_seconds, directory))
    problems = [
        f"{member.log_path} has a traceback"
        for member in cluster.members
        if "Traceback" in member.log
    ]
    if len(samples) >= trends.MIN_ROUNDS:
        problems += trends.still_growing(samples)
        trends.plot(samples, directory / "long-run.png")
    else:
        print(f"growth is not judged in fewer than {trends.MIN_ROUNDS} rounds")
    print("\n".join(problems) or "passed")
    return 1 if problems else 0


async def run(
    cluster: Cluster, rounds: int, seconds: float, directory: Path
) -> list[trends.Sample]:
    """Return a sample of each round. Raises an exception as soon as a check fails."""
    await cluster.start()
    cluster.add_api_server()
    load = Load(cluster.connect(cluster.api_server))
    samples: list[trends.Sample] = []
    async with asyncio.TaskGroup() as group:
        clients = [group.create_task(coroutine) for coroutine in load.clients()]
        await asyncio.sleep(SETUP_SECONDS)
        revision, _ = await verify(load)
        began = time.monotonic()
        for number, fault in zip(range(1, rounds + 1), itertools.cycle(FAULTS)):
            leader = await cluster.leader(load.channels)
            async with fault(cluster, leader):
                await asyncio.sleep(seconds * FAULT_SHARE)
            await cluster.wait_healthy()
            previous, (revision, writes) = revision, await verify(load)
            load.latencies.clear()
            await compact(cluster, previous)
            await asyncio.sleep(max(began + number * seconds - time.monotonic(), 1))
            minute = round((time.monotonic() - began) / 60, 1)
            samples.append({"minute": minute, "writes": writes, **measure(cluster, load.latencies)})
            with (directory / "samples.jsonl").open("a") as file:
                print(json.dumps(samples[-1]), file=file)
            print(
                f"{number:3} {fault.__name__:15} leader {leader.name}, {writes} writes", flush=True
            )
        await verify(load)
        for client in clients:
            client.cancel()
    if cluster.can_back_up:
        await verify_backups(cluster, load)
    await load.channels.close()
    return samples


async def verify(load: Load) -> tuple[int, int]:
    """Compare each member's keys with its watch, the acknowledged writes and the other members.

    Returns the revision of the comparison, and the number of writes since the previous one.
    """
    writes = set(load.acknowledged)
    load.acknowledged.clear()
    listed, revision = await list_pages(load.channels.retry, PREFIX)
    assert all(write.revision <= revision for write in writes), f"revision {revision} is stale"
    async with asyncio.timeout(RECOVERY_SECONDS):
        while any(cache.received_revision < revision for cache in load.caches):  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    for channel, cache in zip(load.channels.all, load.caches, strict=True):
        own, _ = await list_pages(partial(load.channels.retry, channel=channel), PREFIX, revision)
        assert own == listed, f"the members disagree about {min(own ^ listed)}"
        cache.verify(revision, listed, writes)
    return revision, len(writes)


async def compact(cluster: Cluster, revision: int) -> None:
    """Compact the history as root."""
    channels = cluster.connect(cluster.admin)
    try:
        await channels.choose().call("KV.Compact", CompactionRequest(revision))
    except V3Error as error:
        print(f"    the compaction is left to the next round: {error}")
    await channels.close()


def measure(cluster: Cluster, latencies: list[float]) -> trends.Sample:
    percentiles = statistics.quantiles(latencies, n=100, method="inclusive")
    sample = {"latency p99": percentiles[98] * 1000, "latency median": percentiles[49] * 1000}
    for member in cluster.members:
        sample[f"memory {member.name}"] = memory_bytes(member) / 1e6
        sample[f"files {member.name}"] = len(member.descriptors())
        sample[f"disk {member.name}"] = disk_bytes(member.data_dir) / 1e6
    sample["disk backups"] = disk_bytes(cluster.backups) / 1e6
    return {column: round(value, 1) for column, value in sample.items()}


def disk_bytes(directory: Path) -> int:
    """Return the space that a directory occupies, even if files are deleted meanwhile."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_blocks * 512
    return total


async def verify_backups(cluster: Cluster, load: Load) -> None:
    """Check that the pods survive the loss of all disks. The other keys expire meanwhile."""
    await asyncio.sleep(BACKUP_SECONDS)
    before, _ = await list_pages(load.channels.retry, PODS)
    await cluster.restore()
    after, _ = await list_pages(load.channels.retry, PODS)
    assert after == before, f"the restored cluster differs in {min(after ^ before)}"
    print(f"restored {len(after)} pods from the backups")


if __name__ == "__main__":
    sys.exit(main())
