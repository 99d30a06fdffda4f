"""Measures how much of their quota three members accept, and how they then restart.

Each row fills a new cluster from `pyetcd init` until it raises NOSPACE, frees a little space, and
ends with the power cuts of `power_cut.py`. The kernel enforces the memory limit if this machine
offers that. Otherwise, it is imitated, so compare the peak memory with it.

A second table shows what the requests of `large_requests.py` cost a full cluster. It needs enforced
limits.
"""

import argparse
import itertools
import os
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import grpc

from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from scripts.bench import large_requests, power_cut
from scripts.bench.http2 import framed
from scripts.bench.members import http2_tls, peak_bytes
from scripts.bench.options import parse, positive
from scripts.bench.sizes import call
from scripts.harness import memory_limit
from scripts.harness.deployment import DeployedMember
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import IMPORT_PATH, Member, wait_for

BACKUPS: Final = ("none", "working", "failing")
# Small values are written in transactions of up to this size, which saves time.
_BATCH_BYTES: Final = 100_000
_KEY: Final = b"/keys/%014d"


class Filled(NamedTuple):
    """The outcome of one run, in bytes."""

    # The lowest quota that a member reported before the first write
    quota: int
    accepted: int
    # The most memory that a member has used, without mapped files
    peak: int


@contextmanager
def small_cluster(
    directory: Path, mebibytes: int, backups: str, *, is_enforced: bool = False
) -> Iterator[InitCluster]:
    """Run three members with this memory limit, and with backups in one of the `BACKUPS` states."""
    limits = {"proc/self/cgroup": "0::/", "sys/fs/cgroup/memory.max": mebibytes << 20}
    for name, content in limits.items():
        (directory / name).parent.mkdir(parents=True)
        (directory / name).write_text(f"{content}\n")
    cluster = InitCluster(directory)
    command = [sys.executable, "-m", "scripts.harness.capped_member", str(directory)]
    for member in cluster.members:
        if not is_enforced:
            member.command = cluster.hosts.enter(command)
            member.environment["PYTHONPATH"] = IMPORT_PATH
        if backups == "none":
            member.environment |= {"ETCD_BACKUP_DIR": "", "ETCD_IF_BACKUPS_EXIST": ""}
    with ExitStack() as stack:
        for member in cluster.members if is_enforced else ():
            stack.enter_context(memory_limit.enforced(member, mebibytes))
        stack.enter_context(cluster)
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
            keys = [_KEY % next(numbers) for _ in range(batch)]
            puts = [RequestOp(request_put=PutRequest(key, os.urandom(value_bytes))) for key in keys]
            try:
                send(TxnRequest(success=puts).encode(), timeout=60)
            except grpc.RpcError as error:
                if "database space exceeded" in str(error):
                    return
                if not any(text in str(error) for text in large_requests.PASSING_ERRORS):
                    raise

    with (
        grpc.secure_channel(target, grpc.ssl_channel_credentials(*files), options) as channel,
        ThreadPoolExecutor(writers) as threads,
    ):
        list(threads.map(write, [channel] * writers))
    return Filled(quota, _status(leader, "dbSizeInUse"), max(map(peak_bytes, cluster.members)))


def cut_power(cluster: InitCluster, deleted_keys: int) -> str:
    """Delete some keys so that a full cluster accepts writes again, and measure its restarts."""
    leader, tls = cluster.leader(), http2_tls(cluster)
    deletion = DeleteRangeRequest(_KEY % 0, _KEY % deleted_keys)
    call(leader, "/etcdserverpb.KV/DeleteRange", [framed(deletion)], tls)
    for alarm in leader.request("POST", "/v3/maintenance/alarm", body={}).json().get("alarms", ()):
        leader.request("POST", "/v3/maintenance/alarm", body={"action": "DEACTIVATE", **alarm})
    return power_cut.cells(*power_cut.measure(cluster, tls))


def _has_backups(member: Member) -> bool:
    return not member.request("GET", "/health/cluster").json()["awaits_first_backup"]


def _status(member: Member, field: str) -> int:
    return int(member.request("POST", "/v3/maintenance/status", body={}).json()[field])


def main() -> None:
    """Print a row for each combination of the options."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--limits", type=positive, nargs="+", default=(128, 256, 512), metavar="MIB"
    )
    parser.add_argument("--values", type=positive, nargs="*", default=(100, 1000, 300_000))
    parser.add_argument("--backups", choices=BACKUPS, nargs="+", default=BACKUPS)
    parser.add_argument("--writers", type=positive, default=4)
    parser.add_argument("--batch", type=positive, default=100, help="the most keys in a request")
    parser.add_argument("--free", type=positive, default=3, help="the percentage to free again")
    requests = list(large_requests.REQUESTS)
    parser.add_argument("--requests", choices=requests, nargs="*", default=requests)
    parser.add_argument(
        "--members", type=positive, nargs="+", default=(1, 3), help="for --requests"
    )
    options = parse(parser)
    if reason := memory_limit.why_not():
        print(f"The limits are imitated, because enforcing them {reason}.\n")
    if options.values:
        _print_capacities(options, is_enforced=not reason)
    if options.requests and not reason:
        _print_large_requests(options)


def _print_heading(*columns: str) -> None:
    print(f"\n| {' | '.join(columns)} |\n|{'---:|' * len(columns)}")


def _print_large_requests(options: argparse.Namespace) -> None:
    _print_heading("limit", "members", "request", *large_requests.HEADINGS)
    for limit, size, name in itertools.product(options.limits, options.members, options.requests):
        cells = large_requests.measure(name, limit, size)
        print(f"| {limit} MiB | {size} | {name} | {cells} |", flush=True)


def _print_capacities(options: argparse.Namespace, *, is_enforced: bool) -> None:
    _print_heading(
        "limit", "value", "backups", "quota", "accepted", "peak memory", *power_cut.HEADINGS
    )
    for limit, value, backups in itertools.product(options.limits, options.values, options.backups):
        with (
            tempfile.TemporaryDirectory() as directory,
            small_cluster(Path(directory), limit, backups, is_enforced=is_enforced) as cluster,
        ):
            quota, accepted, peak = fill(cluster, value, options.writers, options.batch)
            print(
                f"| {limit} MiB | {value} B | {backups} | {quota >> 20} MiB |"
                f" {accepted >> 20} MiB ({accepted / quota:.0%}) | {peak >> 20} MiB |",
                end=" ",
                flush=True,
            )
            deleted_keys = accepted // (value + 200) * options.free // 100 + 1
            print(f"{cut_power(cluster, deleted_keys)} |", flush=True)


if __name__ == "__main__":
    main()
