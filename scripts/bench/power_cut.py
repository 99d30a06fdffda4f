"""Kills all members when their logs are longest, and measures the restart.

That moment is just before a snapshot is complete. SIGKILL imitates the power cut, so the members
read their files from the page cache, which saves them waiting but little CPU time.
"""

import http.client
import itertools
import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.protocol.messages.rpc import Compare, PutRequest, RequestOp, TxnRequest
from scripts.bench import v3
from scripts.bench.http2 import framed
from scripts.bench.load import Refused
from scripts.bench.members import address, cpu_seconds, find_leader, peak_bytes
from scripts.bench.sizes import call
from scripts.harness.processes import NO_ANSWER, Cluster, Member, wait_for

# A large member starts slowly if the machine is busy.
_START_SECONDS: Final = 900.0
_POLL_SECONDS: Final = 0.002
# The share of the previous snapshot's size at which the next one counts as nearly complete. It is
# halved whenever a snapshot completes unnoticed.
_NEARLY: Final = 0.8
_LEASE: Final = {"ID": str(7 << 60)}

_PUT: Final = PutRequest(b"power cut", b"v" * 150)

# Sends about a thousand writes or renewals to a member
Load = Callable[[Member, ssl.SSLContext | None], None]


class Restart(NamedTuple):
    # The mean CPU time of the members until all are healthy
    cpu_seconds: float
    # The most memory that one of them has used by the end of its next snapshot
    peak: int


def _renew(member: Member, _: ssl.SSLContext | None) -> None:
    """Use the JSON gateway, where each renewal gets a log entry of its own."""
    member.request("POST", "/v3/lease/grant", body={**_LEASE, "TTL": 3600})
    connection = http.client.HTTPConnection(*address(member))
    if member.tls is not None:
        connection = http.client.HTTPSConnection(*address(member), context=member.tls)
    with closing(connection):
        connection.request("POST", "/v3/lease/keepalive", f"{json.dumps(_LEASE)}\n" * 1000)
        connection.getresponse().read()


def _repeat(path: str, request: bytes, count: int) -> Load:
    return lambda member, tls: call(member, path, itertools.repeat(request, count), tls)


_FAILING: Final = TxnRequest([Compare(key=b"none", version=1)], [RequestOp(request_put=_PUT)])
_BATCH: Final = [RequestOp(request_put=PutRequest(b"%d" % number, b"v")) for number in range(10)]
LOADS: Final[dict[str, Load]] = {
    "renewals": _renew,
    "small puts": _repeat(v3.PUT, framed(_PUT), 1000),
    "failed transactions": _repeat(v3.TXN, framed(_FAILING), 1000),
    "transactions of ten puts": _repeat(v3.TXN, framed(TxnRequest(success=_BATCH)), 1000),
}


def measure(
    cluster: Cluster, tls: ssl.SSLContext | None = None
) -> tuple[float, dict[str, Restart]]:
    """Return the CPU time of a restart just after a snapshot, and the worst one for each load.

    `tls` must offer HTTP/2. Raises RuntimeError if a member does not start.
    """
    # The first cut ends the log that the caller has written.
    _cut_at_longest_log(cluster, LOADS["small puts"], tls)
    restart(cluster)
    for member in cluster.members:
        member.kill()
    shortest = restart(cluster).cpu_seconds
    worst = {}
    for name, load in LOADS.items():
        _cut_at_longest_log(cluster, load, tls)
        worst[name] = restart(cluster)
    return shortest, worst


def measure_etcd(cluster: Cluster) -> tuple[float, dict[str, Restart]]:
    """Do the same for etcd, whose database is current, so that its log matters little."""
    restarts = {}
    for name, load in {"": lambda *_: None, **LOADS}.items():
        for _ in range(9):  # Its default is a snapshot every 10,000 entries.
            load(find_leader(cluster), None)
        for member in cluster.members:
            member.kill()
        restarts[name] = restart(cluster)
    return restarts.pop("").cpu_seconds, restarts


def cells(shortest: float, worst: dict[str, Restart]) -> str:
    """Format a result for the columns of `HEADINGS`."""
    times = [shortest, *(result.cpu_seconds for result in worst.values())]
    peak = max(result.peak for result in worst.values())
    return " | ".join([*(f"{seconds:.1f} s" for seconds in times), f"{peak >> 20} MiB"])


HEADINGS: Final = ("restart after a snapshot", *LOADS, "peak memory of a restart")


def _cut_at_longest_log(cluster: Cluster, load: Load, tls: ssl.SSLContext | None) -> None:
    has_ended, is_cut = threading.Event(), threading.Event()

    def watch() -> None:
        # Members save their snapshots at nearly the same index, so watch for the first one.
        share, saved = _NEARLY, _newest(cluster.members[0])
        while not has_ended.wait(_POLL_SECONDS):
            if (newest := _newest(cluster.members[0])) != saved:
                share, saved = share / 2, newest
            sizes = [size for member in cluster.members for _, size in _files(member, "*.tmp")]
            if sizes and max(sizes) >= share * saved[1]:
                is_cut.set()
                for member in cluster.members:
                    member.kill()
                return

    leader, watcher = cluster.leader(), threading.Thread(target=watch)
    watcher.start()
    try:
        while not is_cut.is_set():
            load(leader, tls)
    except (Refused, *NO_ANSWER):
        if not is_cut.is_set():
            raise
    finally:
        has_ended.set()
        watcher.join()


def restart(cluster: Cluster) -> Restart:
    """Start the members, which must have been stopped. Raises RuntimeError if one exits."""

    def is_serving(member: Member) -> bool:
        if not member.running:
            raise RuntimeError(f"{member.name} exited with {member.wait_exit()} while it started")
        with suppress(*NO_ANSWER):
            return member.request("GET", "/health?exclude=NOSPACE").status == http.client.OK
        return False

    for member in cluster.members:
        member.start()
    wait_for(lambda: all(map(is_serving, cluster.members)), _START_SECONDS, "the restart")
    seconds = cpu_seconds(cluster) / len(cluster.members)
    for member in cluster.members:
        wait_for(
            lambda member=member: is_serving(member) and not _files(member, "*.tmp"),
            _START_SECONDS,
            "the snapshot after the restart",
        )
    return Restart(seconds, max(map(peak_bytes, cluster.members)))


def _newest(member: Member) -> tuple[Path, int]:
    return max(_files(member, "*.snap"), default=(Path(), 0))


def _files(member: Member, pattern: str) -> list[tuple[Path, int]]:
    def existing() -> Iterator[tuple[Path, int]]:
        for path in (member.data_dir / "member/snap").glob(pattern):
            with suppress(FileNotFoundError):
                yield path, path.stat().st_size

    return list(existing())
