"""Measures a member after a week of three small writes a second, for docs/reference/limits.md.

Time is imitated: each hour's writes are sent within about a second, and pyetcd's compaction treats
a second as an hour. The keys have values of 100 bytes, and are overwritten in turn. Each row ends
with the power cuts of `power_cut.py`. The rows with a memory limit need a kernel that enforces it.
"""

import argparse
import os
import ssl
import subprocess
import sys
import time
from contextlib import ExitStack
from typing import Final

from pyetcd.protocol.messages.rpc import PutRequest
from scripts.bench import power_cut, v3
from scripts.bench.http2 import framed
from scripts.bench.members import disk_bytes, memory_bytes, new_cluster
from scripts.bench.options import etcd_program, is_chosen, parse, positive, require_rows
from scripts.bench.sizes import call
from scripts.harness import memory_limit
from scripts.harness.processes import Cluster

WRITES_PER_HOUR: Final = 3 * 3600
_WITH_SHORT_HOUR: Final = (
    "from pyetcd.v3 import compaction; compaction.PROTECTED_SECONDS = 1;"
    " from pyetcd.__main__ import main; main()"
)


def age(cluster: Cluster, keys: int, hours: int, tls: ssl.SSLContext | None = None) -> None:
    for first in range(0, hours * WRITES_PER_HOUR, WRITES_PER_HOUR):
        began = time.monotonic()
        names = (b"status/%06d" % ((first + count) % keys) for count in range(WRITES_PER_HOUR))
        puts = (framed(PutRequest(name, os.urandom(50).hex().encode())) for name in names)
        call(cluster.members[0], v3.PUT, puts, tls)
        time.sleep(max(began + 1 - time.monotonic(), 0))


def measure(cluster: Cluster, *, is_etcd: bool) -> str:
    """Return the cells of a row, for one member."""
    memory = max(memory_bytes(member, "RssAnon") for member in cluster.members)
    disk = max(map(disk_bytes, cluster.members))
    backup = cluster.directory / "backup.db"
    ctl = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", cluster.members[0].client_url]
    subprocess.run([*ctl, "snapshot", "save", str(backup)], check=True, capture_output=True)
    restarts = power_cut.measure_etcd(cluster) if is_etcd else power_cut.measure(cluster)
    sizes = " | ".join(f"{size / 1e6:.0f} MB" for size in (memory, disk, backup.stat().st_size))
    return f"{sizes} | {power_cut.cells(*restarts)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--etcd", type=etcd_program, help="also measure this etcd, which never compacts"
    )
    parser.add_argument("--members", type=positive, default=1)
    parser.add_argument("--keys", type=positive, default=3000)
    parser.add_argument("--hours", type=int, default=7 * 24)
    parser.add_argument(
        "--limits", type=positive, nargs="*", default=(128, 256, 512), metavar="MIB"
    )
    parser.add_argument("--only", default="", help="measure only the rows that contain this text")
    options = parse(parser)
    pyetcd = [sys.executable, "-c", _WITH_SHORT_HOUR]
    as_in_init = [*pyetcd, "--auto-compaction-bytes=64MiB"]
    # The command of each row, and its memory limit or 0
    rows = {"pyetcd, 64MiB": (as_in_init, 0), "pyetcd, default": (pyetcd, 0)}
    if reason := memory_limit.why_not():
        print(f"The rows with a memory limit are skipped, because enforcing one {reason}.\n")
    else:
        rows |= {f"pyetcd, limit of {limit} MiB": (as_in_init, limit) for limit in options.limits}
    if options.etcd:
        rows["etcd 3"] = [options.etcd], 0
    require_rows("--only", options.only, list(rows))
    columns = "memory", "data directory", "full backup", *power_cut.HEADINGS
    print(f"| | {' | '.join(columns)} |\n|---|{'---:|' * len(columns)}")
    for name, (command, limit) in rows.items():
        if is_chosen(name, options.only):
            with new_cluster(command, options.members) as cluster, ExitStack() as stack:
                for member in cluster.members if limit else ():
                    stack.enter_context(memory_limit.enforced(member, limit))
                cluster.start()
                age(cluster, options.keys, options.hours)
                print(f"| {name} | {measure(cluster, is_etcd=name == 'etcd 3')} |", flush=True)


if __name__ == "__main__":
    main()
