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
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from pathlib import Path
from typing import Final
from urllib.request import urlopen

from pyetcd.client import tls_context
from pyetcd.client.v3 import AsyncClient
from pyetcd.maintenance.archive.choice.best_copy import read_archive
from pyetcd.maintenance.archive.directory import Directory
from scripts.bench.options import positive
from scripts.harness.processes import wait_for
from scripts.harness.small_disk import small_disk

HOSTS: Final = {f"node{number}": f"127.0.0.{number}" for number in (1, 2, 3)}
CONCURRENT_PUTS: Final = 10
VALUE_BYTES: Final = 100_000
PATIENCE_SECONDS: Final = 60
SHIPPED: Final = rb"\npyetcd_backup_changes_last_success_timestamp_seconds (.*)"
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
        for name in HOSTS:
            disks.enter_context(small_disk(Path(directory, name), megabytes=options.disk_mib))
        check(Path(directory), options)


def check(root: Path, options: argparse.Namespace) -> None:
    os.environ["XDG_CONFIG_HOME"] = str(root / "config")
    os.environ["PYETCDCTL_DIR"] = str(admin := root / "cluster" / "admin")
    machines = [f"{name}={host}" for name, host in HOSTS.items()]
    init = [sys.executable, "-m", "pyetcd", "init", *machines]
    subprocess.run([*init, "--dir", root / "cluster"], check=True, stdout=subprocess.DEVNULL)
    flags = [f"--quota-backend-bytes={options.quota_mib << 20}"]
    with ExitStack() as members:
        for name in HOSTS:
            members.enter_context(running_member(root, name, flags))
        wait_until_shipped(admin, 1)
        revision, last_second = asyncio.run(overwrite(admin, options))
        wait_until_shipped(admin, time.time())
        print(ctl("health").stdout)
    locations = [root / name / "backups" for name in HOSTS]
    for name, backups in zip(HOSTS, locations, strict=True):
        log = (root / f"{name}.log").read_text()
        assert "no space left for the log" not in log, f"the disk of {name} filled up"
        restored = read_archive(Directory(backups), last_second)
        assert (restored.data[2].store.revision, restored.problems) == (revision, [])
        sizes = (f"{path.name} {megabytes(path)} MB" for path in sorted((root / name).iterdir()))
        print(f"{name}: {', '.join(sizes)}, {log.count('saved the backup')} full backups saved")
    status = ctl("snapshot", "status", *map(str, locations))
    assert status.returncode == 0, status.stderr
    print(*re.findall(r"  restorable: .*", status.stderr), sep="\n")
    print(f"every member's backups restore the last second of writes, revision {revision}")


@contextmanager
def running_member(root: Path, name: str, flags: list[str]) -> Iterator[None]:
    """Run a member with the settings in its folder, changing only the paths, and kill it."""
    folder, disk, log = root / "cluster" / name, root / name, root / f"{name}.log"
    text = (folder / "pyetcd.env").read_text().replace("/etc/pyetcd", str(folder))
    settings = dict(re.findall(r"^(ETCD_\w+)=(.*)$", text, re.MULTILINE))
    settings |= {"ETCD_DATA_DIR": str(disk / "data"), "ETCD_BACKUP_DIR": str(disk / "backups")}
    (disk / "backups").mkdir()
    command = [sys.executable, "-m", "pyetcd", *flags]
    with (
        log.open("wb") as output,
        subprocess.Popen(command, env=os.environ | settings, stderr=output) as process,
    ):
        try:
            yield
        except BaseException as error:
            error.add_note(f"--- {name}:\n{log.read_text()[-3000:]}")
            raise
        finally:
            process.kill()


async def overwrite(admin: Path, options: argparse.Namespace) -> tuple[int, int]:
    """Overwrite the keys, and return the last revision and its Unix second."""
    rounds = options.times * (options.disk_mib << 20) // (CONCURRENT_PUTS * VALUE_BYTES) + 1
    keys, began = cycle(f"key{number}" for number in range(options.keys)), time.monotonic()
    async with AsyncClient(f"https://{HOSTS['node1']}:2379", tls=credentials(admin)) as client:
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


def wait_until_shipped(admin: Path, moment: float) -> None:
    """Wait until every member has backed up the writes before a Unix time."""

    def has_shipped(host: str) -> bool:
        try:
            with urlopen(f"https://{host}:2379/metrics", context=credentials(admin)) as page:
                return any(float(value) >= moment for value in re.findall(SHIPPED, page.read()))
        except OSError:
            return False

    wait_for(lambda: all(map(has_shipped, HOSTS.values())), PATIENCE_SECONDS, "the backups")


def credentials(admin: Path) -> ssl.SSLContext:
    return tls_context(
        ca_file=f"{admin}/ca.pem",
        cert_file=f"{admin}/client.pem",
        key_file=f"{admin}/client-key.pem",
    )


def ctl(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pyetcd.ctl", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def megabytes(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*")) // 1_000_000


if __name__ == "__main__":
    main()
