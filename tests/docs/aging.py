"""Deploys the manual's cluster, and makes it look a month old within seconds.

Its history is full, each member has as many full backups as it retains, and the disks are only as
large as the manual's formula requires. The history and the newest backup are real. The earlier
backups are an imitation: they are copies of a real one under earlier names, and have no changes.
"""

import shutil
import time
from typing import Final

from tests.docs.administrator import HEALTHY, HOSTS, Administrator
from tests.docs.machines import Machines

BACKUP_DIR: Final = "/var/backups/pyetcd"
# The largest quota that has the smallest history limit, which is a quarter of it
QUOTA_MIB: Final = 64
BACKUP_BYTES: Final = QUOTA_MIB // 4 << 20
# The formula's "bytes written in a day", which cover the history and the writes of a test
_DAILY_BYTES: Final = 64 << 20
_HOURS_AGO: Final = (*range(1, 24), *range(24, 7 * 24, 24), *range(7 * 24, 28 * 24, 7 * 24))
# The values are random, so that compression does not hide a transfer.
FILL_HISTORY: Final = """python - <<'END'
import os
from pyetcd.client import Client
with Client.from_environment() as client:
    for number in range(200):
        client.put(f"status/{number % 2}", os.urandom(100_000))
END
while pyetcdctl get --keys-only --rev 2 status/0; do sleep 0.5; done"""


def disk_bytes(quota_mib: int = QUOTA_MIB) -> int:
    """Return the size for the data and for full retention, from docs/reference/limits.md."""
    return ((4 * quota_mib + 256) << 20) + 35 * BACKUP_BYTES + _DAILY_BYTES


def deploy_aged(admin: Administrator, *settings: str, commit: str = "HEAD") -> None:
    """Deploy a commit with its own commands, and go to the administrator's folder."""
    machines = admin.machines
    machines.resize_disks(disk_bytes())
    source, quota = machines.program(commit), f"ETCD_QUOTA_BACKEND_BYTES={QUOTA_MIB}MiB"
    admin.deploy(source, quota, *settings, commit=commit)
    admin.run(FILL_HISTORY)
    moments = (time.gmtime(time.time() - 3600 * hours) for hours in _HOURS_AGO)
    stamps = " ".join(time.strftime("%Y%m%dT%H%M%SZ", moment) for moment in moments)
    # A copy of any later backup would be dated before entries that precede it in the log.
    earliest = machines.home(HOSTS[0]) / "earliest"
    for host in HOSTS:
        if earliest.exists():
            shutil.copy2(earliest, machines.home(host))
        # A member that starts without backups saves one at once.
        admin.on(
            host,
            f"""systemctl stop pyetcd; rm -r {BACKUP_DIR}/*; systemctl restart pyetcd
            earliest=$PWD/earliest
            cd {BACKUP_DIR}
            until set -- *.db; [ -e "$1" ]; do sleep 0.2; done
            test $(stat -c %s $1) -gt {BACKUP_BYTES // 2}
            [ -e $earliest ] || cp -p $1 $earliest
            chown pyetcd: $earliest
            for stamp in {stamps}; do cp -p $earliest copy; mv copy $stamp-${{1#*-}}; done""",
        )
    admin.run(HEALTHY)


def assert_no_backup_was_evicted(machines: Machines) -> None:
    for host, log in machines.logs().items():
        assert "deleting the oldest backups" not in log, host
