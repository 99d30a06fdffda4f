"""Checks that backups never stop the writes of a cluster whose disks are small.

Three members run with the settings of `pyetcd init`, each with its data and backups on one tmpfs.
A client overwrites a few keys until it has written several times the size of a disk.
The members are then killed, and each one's backups must restore the last second of writes.
Requires root.
"""

import argparse
import asyncio
import os
import re
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from itertools import cycle, islice
from pathlib import Path
from typing import Final

from pyetcd.backup.archive.choice.best_copy import read_archive
from pyetcd.backup.archive.directory import Directory
from pyetcd.client.v3 import AsyncClient
from scripts.bench.options import positive
from scripts.harness.init_cluster import InitCluster
from scripts.harness.small_disk import small_disk

CONCURRENT_PUTS: Final = 10
VALUE_BYTES: Final = 100_000
# Gives the check its own mounts and ports, and stops the members if it is killed.
ISOLATED: Final = ("unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child")


def main() -> None:
    """Run the check, and print what the disks hold afterwards."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--disk-mib", type=positive, default=384, help="for each member")
    parser.add_argument("--quota-mib", type=positive, default=32)
    parser.add_argument("--keys", type=positive, default=10, help="each of 100 kB")
    parser.add_argument("--times", type=positive, default=10, help="how often to fill a disk")
    options = parser.parse_args()
    if os.getpid() != 1:
        os.execvp(ISOLATED[0], [*ISOLATED, *sys.orig_argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(prefix="backup-space-") as directory, ExitStack() as disks:
        flags = [f"--quota-backend-bytes={options.quota_mib << 20}"]
        cluster = InitCluster(Path(directory), flags=flags)
        for member in cluster.members:
            disk = cluster.directory / member.name
            disks.enter_context(small_disk(disk, megabytes=options.disk_mib))
        check(cluster, options)


def check(cluster: InitCluster, options: argparse.Namespace) -> None:
    with cluster:
        wait_backed_up(cluster)
        revision, last_second = asyncio.run(overwrite(cluster, options))
        wait_backed_up(cluster)
        print(ctl(cluster, "health").stdout)
    for member in cluster.members:
        name, log, backups = member.name, member.log, member.backup_dir
        assert "no space left for the log" not in log, f"the disk of {name} filled up"
        restored = read_archive(Directory(backups), last_second)
        assert (restored.data[2].store.revision, restored.problems) == (revision, [])
        sizes = f"data {megabytes(member.data_dir)} MB, backups {megabytes(backups)} MB"
        print(f"{name}: {sizes}, {log.count('saved the backup')} full backups saved")
    locations = [str(member.backup_dir) for member in cluster.members]
    status = ctl(cluster, "snapshot", "status", *locations)
    assert status.returncode == 0, status.stderr
    print(*re.findall(r"  restorable: .*", status.stderr), sep="\n")
    print(f"every member's backups restore the last second of writes, revision {revision}")


async def overwrite(cluster: InitCluster, options: argparse.Namespace) -> tuple[int, int]:
    """Overwrite the keys, and return the last revision and its Unix second."""
    rounds = options.times * (options.disk_mib << 20) // (CONCURRENT_PUTS * VALUE_BYTES) + 1
    keys, began = cycle(f"key{number}" for number in range(options.keys)), time.monotonic()
    async with AsyncClient(cluster.endpoints[0], tls=cluster.admin.tls) as client:
        for _ in range(rounds):
            value = os.urandom(VALUE_BYTES)
            puts = (client.put(key, value) for key in islice(keys, CONCURRENT_PUTS))
            revision = max(await asyncio.gather(*puts))
        last_second, seconds = int(time.time()), time.monotonic() - began
        # A restore to the last second must leave this write out.
        await asyncio.sleep(1)
        await client.put("later", "")
    print(f"wrote {rounds * CONCURRENT_PUTS * VALUE_BYTES / 1e6:.0f} MB in {seconds:.0f} s")
    return revision, last_second


def wait_backed_up(cluster: InitCluster) -> None:
    for member in cluster.members:
        member.wait_backed_up()


def ctl(cluster: InitCluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = cluster.hosts.enter([sys.executable, "-m", "pyetcd.ctl", *arguments])
    variables = os.environ | {"PYETCDCTL_DIR": str(cluster.admin.folder)}
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


def megabytes(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*")) // 1_000_000


if __name__ == "__main__":
    main()
