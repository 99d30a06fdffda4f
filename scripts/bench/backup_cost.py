"""Measures what backups cost in write throughput, and how long a restore takes.

Throughput is compared between fresh clusters with and without `--backup-dir`, in alternating
rounds. The restore reads a full backup, and replays an hour of changes after it.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.request import urlopen

from pyetcd.protocol.messages.rpc import PutRequest
from scripts.bench import v3
from scripts.bench.http2 import Calls, framed, headers
from scripts.bench.load import run, run_part
from scripts.bench.members import address, find_leader, running_cluster
from scripts.bench.options import parse, positive
from scripts.bench.table import Figure
from scripts.bench.workloads import VALUE_BYTES, rate, some_keys
from scripts.harness.processes import COMMAND, Member, wait_for

CONNECTIONS: Final = 4
KEYS: Final = 10_000
LARGE_VALUE_BYTES: Final = 4000
PATIENCE_SECONDS: Final = 600
# So that no full backup falls into a measurement
ONE_FULL_BACKUP: Final = "--backup-interval=87600h"


def main() -> None:
    """Print both measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=positive, default=3, help="for the throughput")
    parser.add_argument("--seconds", type=positive, default=15, help="of each round")
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--megabytes", type=positive, default=500, help="in the full backup")
    parser.add_argument("--write-rate", type=positive, default=500, help="per second of that hour")
    parser.add_argument("--s3", help="an unused s3://bucket/prefix, instead of a local directory")
    options = parse(parser)
    with tempfile.TemporaryDirectory(prefix="backup-cost-") as directory:

        def location(name: str) -> str:
            (Path(directory) / name).mkdir()
            return f"{options.s3 or directory}/{name}"

        plain, backed_up = [], []
        for number in range(options.rounds):
            plain.append(throughput(options.members, options.seconds, ""))
            backed_up.append(throughput(options.members, options.seconds, location(str(number))))
        rates = [
            statistics.median(figures.value for figures in each) for each in (plain, backed_up)
        ]
        costs = [
            statistics.median(figures.cpu_seconds for figures in each)
            for each in (plain, backed_up)
        ]
        for name, speed, cost in zip(("without", "with"), rates, costs, strict=True):
            print(f"{name} backups: {speed:,.0f} puts/s, {cost * 1e6:.1f} µs of CPU for each")
        print(f"continuous backup costs {1 - rates[1] / rates[0]:.1%} of the throughput")
        restore(options.megabytes, options.write_rate * 3600, location("restore"), Path(directory))


def throughput(members: int, seconds: int, location: str) -> Figure:
    """Return the puts per second of a new cluster; without backups if `location` is empty."""
    flags = [f"--backup-dir={location}", ONE_FULL_BACKUP] if location else []
    with running_cluster([*COMMAND, *flags], members) as cluster:
        leader, keys = find_leader(cluster), some_keys(KEYS)
        if location:
            wait_until_shipped(leader)
        create = v3.put(v3.MANY)
        clients = [
            create(address(leader), keys[connection::CONNECTIONS], {})
            for connection in range(CONNECTIONS)
        ]
        run_part(clients, 0)
        figure = rate(cluster, clients, lambda: run(clients, seconds))
        if location:
            wait_until_shipped(leader)
            if "a full backup is needed" in leader.log:
                raise SystemExit("shipping did not keep up with the writes")
        return figure


def restore(megabytes: int, changes: int, location: str, directory: Path) -> None:
    """Print how long a full backup takes, and a restore of it with these changes."""
    with running_cluster(COMMAND) as cluster:
        (member,) = cluster.members
        value, count = bytes(LARGE_VALUE_BYTES), megabytes * 10**6 // LARGE_VALUE_BYTES
        puts = (framed(PutRequest(b"large/%d" % number, value)) for number in range(count))
        run([Calls(address(member), headers(v3.PUT), puts, v3.MANY)])
        member.terminate()
        member.flags += [f"--backup-dir={location}", ONE_FULL_BACKUP]
        cluster.start()
        began = time.perf_counter()
        wait_for(lambda: "saved the backup" in member.log, PATIENCE_SECONDS, "a full backup")
        print(f"a full backup of {megabytes} MB takes {time.perf_counter() - began:.1f} s")
        puts = islice(v3.writes(PutRequest, some_keys(KEYS), {}), changes)
        run([Calls(address(member), headers(v3.PUT), puts, v3.MANY)])
        wait_until_shipped(member)
    command = [sys.executable, "-m", "pyetcd.ctl", "snapshot", "restore", location]
    began = time.perf_counter()
    subprocess.run([*command, "--data-dir", directory / "restored"], check=True)
    print(
        f"restoring {megabytes} MB and {changes:,} puts of {VALUE_BYTES} bytes takes"
        f" {time.perf_counter() - began:.1f} s"
    )


def wait_until_shipped(member: Member) -> None:
    """Wait until all writes so far are restorable."""
    now = time.time()

    def is_shipped() -> bool:
        with urlopen(f"{member.client_url}/metrics") as page:
            name = b"pyetcd_backup_changes_last_success_timestamp_seconds "
            return any(float(line.split()[1]) >= now for line in page if line.startswith(name))

    while not is_shipped():
        if time.time() > now + PATIENCE_SECONDS:
            raise SystemExit("the changes were not shipped")
        time.sleep(0.5)


if __name__ == "__main__":
    main()
