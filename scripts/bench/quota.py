"""Measures how much of their reported quota three members accept, for docs/reference/limits.md.

Each row fills a new cluster from `pyetcd init` until it raises NOSPACE. The members read their
memory limit from imitated cgroup files, so compare their peak memory with that limit.
"""

import argparse
import itertools
import os
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import grpc

from pyetcd.protocol.messages.rpc import PutRequest, RequestOp, TxnRequest
from scripts.bench.members import memory_bytes
from scripts.bench.options import parse, positive
from scripts.harness.deployment import DeployedMember
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import IMPORT_PATH, Member, wait_for

BACKUPS: Final = ("none", "working", "failing")
# Small values are written in transactions of up to this size, which saves time.
_BATCH_BYTES: Final = 100_000
_PASSING_ERRORS: Final = ("too many requests", "timed out", "leader")


class Filled(NamedTuple):
    """The outcome of one run, in bytes."""

    # The lowest quota that a member reported before the first write
    quota: int
    accepted: int
    # The most memory that a member has used, without mapped files
    peak: int


@contextmanager
def small_cluster(directory: Path, mebibytes: int, backups: str) -> Iterator[InitCluster]:
    """Run three members with this memory limit, and with backups in one of the `BACKUPS` states."""
    limits = {"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": mebibytes << 20}
    for name, content in limits.items():
        (directory / name).parent.mkdir(parents=True)
        (directory / name).write_text(f"{content}\n")
    cluster = InitCluster(directory)
    command = [sys.executable, "-m", "scripts.harness.capped_member", str(directory)]
    for member in cluster.members:
        member.command = cluster.hosts.enter(command)
        member.environment["PYTHONPATH"] = IMPORT_PATH
        if backups == "none":
            member.environment |= {"ETCD_BACKUP_DIR": "", "ETCD_IF_BACKUPS_EXIST": ""}
    with cluster:
        if backups != "none":
            wait_for(lambda: _has_backups(cluster.members[0]), 60, "the first backups")
        if backups == "failing":
            for member in cluster.members:
                assert isinstance(member, DeployedMember)
                member.backup_dir.rename(directory / f"{member.name}.detached")
                member.backup_dir.touch()
        yield cluster


def fill(cluster: InitCluster, value_bytes: int, writers: int, batch: int = 100) -> Filled:
    """Add keys until the cluster raises NOSPACE, with up to `batch` of them in each request."""
    quota = min(_status(member, "dbSizeQuota") for member in cluster.members)
    leader, admin, numbers = cluster.leader(), cluster.admin, itertools.count()
    batch = max(min(batch, _BATCH_BYTES // value_bytes), 1)
    files = (path.read_bytes() for path in (admin.ca_file, admin.key_file, admin.cert_file))
    target = leader.client_url.removeprefix("https://")
    options = [("grpc.enable_http_proxy", 0)]

    def write(channel: grpc.Channel) -> None:
        send = channel.unary_unary("/etcdserverpb.KV/Txn")
        while True:
            keys = [b"/keys/%014d" % next(numbers) for _ in range(batch)]
            puts = [RequestOp(request_put=PutRequest(key, os.urandom(value_bytes))) for key in keys]
            try:
                send(TxnRequest(success=puts).encode(), timeout=60)
            except grpc.RpcError as error:
                if "database space exceeded" in str(error):
                    return
                if not any(text in str(error) for text in _PASSING_ERRORS):
                    raise

    with (
        grpc.secure_channel(target, grpc.ssl_channel_credentials(*files), options) as channel,
        ThreadPoolExecutor(writers) as threads,
    ):
        list(threads.map(write, [channel] * writers))
    peaks = [
        memory_bytes(member, "VmHWM") - memory_bytes(member, "RssFile")
        for member in cluster.members
    ]
    return Filled(quota, _status(leader, "dbSizeInUse"), max(peaks))


def _has_backups(member: Member) -> bool:
    return not member.request("GET", "/health/cluster").json()["awaits_first_backup"]


def _status(member: Member, field: str) -> int:
    return int(member.request("POST", "/v3/maintenance/status", body={}).json()[field])


def main() -> None:
    """Print a row for each combination of the options."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--limits", type=positive, nargs="+", default=(128, 256), metavar="MIB")
    parser.add_argument("--values", type=positive, nargs="+", default=(100, 1000, 300_000))
    parser.add_argument("--backups", choices=BACKUPS, nargs="+", default=BACKUPS)
    parser.add_argument("--writers", type=positive, default=4)
    parser.add_argument("--batch", type=positive, default=100, help="the most keys in a request")
    options = parse(parser)
    print("| limit | value | backups | quota | accepted | peak memory |")
    print("|---:|---:|---|---:|---:|---:|")
    for limit, value, backups in itertools.product(options.limits, options.values, options.backups):
        with (
            tempfile.TemporaryDirectory() as directory,
            small_cluster(Path(directory), limit, backups) as cluster,
        ):
            quota, accepted, peak = fill(cluster, value, options.writers, options.batch)
        print(
            f"| {limit} MiB | {value} B | {backups} | {quota >> 20} MiB |"
            f" {accepted >> 20} MiB ({accepted / quota:.0%}) | {peak >> 20} MiB |",
            flush=True,
        )


if __name__ == "__main__":
    main()
