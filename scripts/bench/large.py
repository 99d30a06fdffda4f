"""Measures a member with much data: 4 kB values, as Kubernetes has them."""

from collections.abc import Iterator, Sequence
from typing import Final

from pyetcd.protocol.messages.maintenance import SnapshotRequest
from pyetcd.protocol.messages.rpc import CompactionRequest, PutRequest
from pyetcd.testing.gateway import call
from scripts.bench import v3
from scripts.bench.http2 import Calls, Download, framed, headers
from scripts.bench.load import Refused, run
from scripts.bench.members import address, disk_bytes, memory_bytes, running_cluster
from scripts.bench.table import Figure, Sizes, Workload
from scripts.bench.workloads import seconds_until_answer, some_keys
from scripts.harness.processes import Member

SNAPSHOT: Final = "/etcdserverpb.Maintenance/Snapshot"
VALUE_BYTES: Final = 4_000
CONNECTIONS: Final = 4
STREAMS: Final = 8
# While the keys are rewritten
COMPACTIONS: Final = 10


def measure(command: list[str], sizes: Sizes) -> Iterator[Figure]:
    """Load the data, rewrite it, save a snapshot, and restart after a kill."""
    data_bytes = sizes.megabytes * 10**6
    keys = some_keys(data_bytes // VALUE_BYTES)
    # etcd also counts the history and the free pages of its file.
    quota = f"--quota-backend-bytes={max(4 * data_bytes, 2 << 30)}"
    with running_cluster([*command, quota]) as cluster:
        [member] = cluster.members
        yield Figure(write(member, keys)[0], " s")
        yield Figure(memory_bytes(member) / 1e6, " MB")
        seconds, longest = rewrite(member, keys)
        yield Figure(seconds, " s")
        yield Figure(longest * 1e3, " ms")
        yield Figure(memory_bytes(member, "VmHWM") / 1e6, " MB")
        yield Figure(disk_bytes(member) / 1e6, " MB")
        download = Download(address(member), SNAPSHOT, framed(SnapshotRequest()))
        yield Figure(run([download]), " s")
        if download.received_bytes < data_bytes:
            raise Refused("the snapshot lacks values")
        member.kill()
        yield Figure(seconds_until_answer(cluster, v3.get_once, keys[:1]), " s")
        if count_and_revision(member) != (len(keys), 1 + 2 * len(keys)):
            raise Refused(f"{member.name} has lost acknowledged writes")


def write(member: Member, keys: Sequence[bytes]) -> tuple[float, float]:
    """Put each key once; return the seconds that it took, and those of the longest request."""
    value = bytes(VALUE_BYTES)
    requests = (framed(PutRequest(key, value)) for key in keys)
    at = address(member)
    clients = [Calls(at, headers(v3.PUT), requests, STREAMS) for _ in range(CONNECTIONS)]
    return run(clients), max(client.longest_seconds for client in clients)


def rewrite(member: Member, keys: Sequence[bytes]) -> tuple[float, float]:
    """Do the same as `write`, and compact the history after each part of the keys."""
    total = longest = 0.0
    for part in range(COMPACTIONS):
        seconds, slowest = write(member, keys[part::COMPACTIONS])
        request = framed(CompactionRequest(count_and_revision(member)[1]))
        total += seconds + run([Calls(address(member), headers(v3.COMPACT), iter([request]))])
        longest = max(longest, slowest)
    return total, longest


def count_and_revision(member: Member) -> tuple[int, int]:
    """Return the number of keys, and the newest revision."""
    response = call(member.client_url, "kv/range", key="AA==", range_end="AA==", count_only=True)
    return int(response.get("count", 0)), int(response["header"]["revision"])


WORKLOAD: Final = Workload(
    (
        "large data: loading {megabytes:,} MB",
        "large data: memory afterwards",
        "large data: rewriting everything",
        "large data: slowest Put during the rewrite",
        "large data: peak memory",
        "large data: disk",
        "large data: saving a snapshot",
        "large data: restart after a kill",
    ),
    measure,
)
