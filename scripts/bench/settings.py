"""Measures the cost of reading live settings, and the time to start from their cache file."""

import argparse
import logging
import statistics
import time
import timeit
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

from pyetcd.client import Client
from scripts.harness.processes import Cluster

READS = 200_000


def parse(keys: dict[str, str]) -> dict[str, int]:
    return {key: int(value) for key, value in keys.items()}


def time_start(state: str, url: str, file: Path) -> None:
    starts, closes = [], []
    for _ in range(5):
        began_at = time.perf_counter()
        with Client(url) as client:
            client.settings("app/", parse, cache_file=file)
            started_at = time.perf_counter()
        starts.append(started_at - began_at)
        closes.append(time.perf_counter() - started_at)
    start, close = (1000 * statistics.median(times) for times in (starts, closes))
    print(f"{state}: starts in {start:.0f} ms, closes in {close:.0f} ms")


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    logging.disable()
    with TemporaryDirectory() as folder, Cluster(Path(folder), size=1) as cluster:
        member, file = cluster.members[0], Path(folder, "cache.json")
        with Client(member.client_url) as client:
            for number in range(30):
                client.put(f"app/{number}", "1")
            names = {"settings": client.settings("app/", parse), "plain": SimpleNamespace(value=1)}
            for name in names:
                seconds = min(timeit.repeat(f"{name}.value", number=READS, globals=dict(names)))
                print(f"{name}.value: {seconds / READS * 1e9:.0f} ns")
            time_start("healthy", member.client_url, file)
            client.put("app/0", "invalid")
        time_start("invalid", member.client_url, file)
        member.stop()
        time_start("hung", member.client_url, file)
        member.kill()
        time_start("down", member.client_url, file)


if __name__ == "__main__":
    main()
