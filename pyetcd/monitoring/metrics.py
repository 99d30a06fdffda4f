"""A member's core metrics, which cover its log, its process and its peer connections.

Most are exported under both their etcd 2.3 and etcd 3.6 names.

Unlike etcd 2.3, pyetcd does not time every request (`etcd_http_successful_duration_second`) or
every message (`etcd_rafthttp_message_sent_latency_seconds`). To keep the overhead low, it samples a
few proposals per second instead.
"""

import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from pyetcd.base.system.memory import anonymous_memory
from pyetcd.base.system.process import descriptor_limit, memory_limit, open_descriptors
from pyetcd.monitoring.metric import (
    Histogram,
    Metric,
    counter,
    counters,
    gauge,
    gauges,
    histogram,
)
from pyetcd.server.memory.budget import UNLIMITED
from pyetcd.server.server import MemberServer

# Traffic counters for the process's network namespace
_NETWORK: Final = "/proc/self/net/netstat"


def server_metrics(server: MemberServer) -> Iterator[Metric | Histogram]:
    pending = server.pending
    yield histogram(
        "etcd_server_proposal_durations_seconds",
        "Time from proposal to apply, sampled a few times per second.",
        pending.durations,
    )
    yield gauge(
        "etcd_server_pending_proposal_total",
        "The etcd 2.3 name of etcd_server_proposals_pending.",
        pending.count,
    )
    yield counter(
        "etcd_server_proposal_failed_total",
        "The etcd 2.3 name of etcd_server_proposals_failed_total.",
        pending.failed,
    )
    yield from _process_metrics()
    yield gauge(
        "etcd_server_has_leader",
        "1 if a leader is reachable, and this member keeps up with it.",
        int(server.leader != 0),
    )
    yield gauge("etcd_server_is_leader", "1 if this member is the leader.", int(server.is_leader))
    yield counter(
        "pyetcd_server_replaced_members_total",
        "Members that replaced themselves after losing their data.",
        len(server.cluster.replaced),
    )
    yield gauge(
        "pyetcd_server_time_seconds",
        "The time on this member's clock, in seconds since 1970.",
        server.wall_clock() / 1e9,
    )
    yield from _memory_metrics(server)
    yield from _disk_metrics(server)
    yield from _peer_metrics(server)


def _memory_metrics(server: MemberServer) -> Iterator[Metric]:
    yield gauge(
        "pyetcd_server_memory_bytes",
        "The memory in use, without the files that the kernel can drop from it.",
        anonymous_memory(),
    )
    yield gauge(
        "pyetcd_server_memory_limit_bytes",
        "The container's memory limit, or what a small machine can spare, or else 0.",
        server.budget.memory_limit % UNLIMITED,
    )
    yield gauge(
        "pyetcd_server_memory_fragmented",
        "1 if fragmented memory has lowered the quota until the next restart.",
        int(server.budget.is_fragmented),
    )


def _disk_metrics(server: MemberServer) -> Iterator[Metric | Histogram]:
    node = server.node
    durations = node.disk_durations
    for name in (
        "etcd_disk_wal_fsync_duration_seconds",
        "etcd_wal_fsync_durations_seconds",
        "etcd_disk_wal_write_duration_seconds",
        # pyetcd has no backend database, so report log writes as backend commits too.
        "etcd_disk_backend_commit_duration_seconds",
    ):
        yield histogram(name, "Time to write to the log and sync it to the disk.", durations.writes)
    yield gauge(
        "etcd_wal_last_index_saved",
        "Index of the last log entry on disk.",
        node.core.log.stable_index,
    )
    yield gauge(
        "etcd_wal_no_space",
        "1 while the disk is full and this member keeps new writes only in memory.",
        int(node.core.disk_full),
    )
    # etcd exports this as a gauge, despite its name.
    yield gauge(
        "etcd_disk_wal_write_bytes_total", "Bytes written to the log.", durations.written_bytes
    )
    for name in (
        "etcd_debugging_snap_save_total_duration_seconds",
        "etcd_snapshot_save_total_durations_seconds",
        "etcd_snap_db_save_total_duration_seconds",
    ):
        yield histogram(name, "Total time to save a snapshot.", durations.snapshots)
    for name in (
        "etcd_debugging_snap_save_marshalling_duration_seconds",
        "etcd_snapshot_save_marshalling_durations_seconds",
    ):
        yield histogram(name, "Time spent encoding snapshots.", durations.encodings)
    for name in ("etcd_snap_fsync_duration_seconds", "etcd_snap_db_fsync_duration_seconds"):
        yield histogram(name, "Time until a snapshot is durable.", durations.commits)


def _process_metrics() -> Iterator[Metric]:
    """Yield the process metrics that the Prometheus client library does not provide."""
    if sys.platform == "win32":
        return
    with suppress(OSError):  # The directory is missing in a container without /proc.
        open_files = open_descriptors()
        for name in ("os_fd_used", "etcd_server_file_descriptors_used_total"):
            yield gauge(name, "File descriptors in use, to compare with os_fd_limit.", open_files)
    yield gauge("os_fd_limit", "The limit on open file descriptors.", descriptor_limit())
    memory = memory_limit()
    yield gauge("process_virtual_memory_max_bytes", "The limit on virtual memory.", memory)
    with suppress(OSError, KeyError):
        traffic = _network_traffic()
        received, sent = int(traffic["InOctets"]), int(traffic["OutOctets"])
        yield counter("process_network_receive_bytes_total", "Bytes the host received.", received)
        yield counter("process_network_transmit_bytes_total", "Bytes the host sent.", sent)


def _network_traffic() -> dict[str, str]:
    """Return the kernel's IP counters. Raises OSError if they cannot be read."""
    with open(_NETWORK) as file:
        lines = [line.split() for line in file]
    names, values = [line for line in lines if line[:1] == ["IpExt:"]] or ([], [])
    return dict(zip(names, values, strict=False))


def _peer_metrics(server: MemberServer) -> Iterator[Metric | Histogram]:
    transport = server.transport
    local = f"{server.member_id:x}"
    peers = transport.peer_ids
    names = "Local", "Remote"
    yield gauges(
        "etcd_network_known_peers",
        "1 for each member, including this one.",
        names,
        [((local, f"{member:x}"), 1) for member in sorted([server.member_id, *peers])],
    )
    yield gauges(
        "etcd_network_active_peers",
        "1 for each connected member.",
        names,
        [((local, f"{peer:x}"), int(transport.is_connected(peer))) for peer in peers],
    )
    yield gauges(
        "pyetcd_network_relayed_peers",
        "1 for each member to which messages are relayed, because the direct link is down.",
        names,
        [((local, f"{peer:x}"), int(transport.relay_to(peer) != 0)) for peer in peers],
    )
    yield gauges(
        "pyetcd_network_copied_peers",
        "1 for each member of which a copy, such as a cloned machine, tries to connect.",
        names,
        [((local, f"{peer:x}"), int(transport.copy_of(peer) is not None)) for peer in peers],
    )
    found = [(f"{peer:x}", transport.stats(peer)) for peer in peers]
    stats = [((name,), totals) for name, totals in found if totals is not None]
    for name, label in (
        ("etcd_rafthttp_message_sent_failed_total", "remoteID"),
        ("etcd_network_peer_sent_failures_total", "To"),
    ):
        yield counters(
            name,
            "Messages that could not be sent, by member.",
            (label,),
            [(peer, totals.messages_dropped) for peer, totals in stats],
        )
    yield counters(
        "etcd_network_peer_sent_bytes_total",
        "Bytes sent to peers, excluding snapshots.",
        ("To",),
        [(peer, totals.bytes_sent) for peer, totals in stats],
    )
    yield counters(
        "etcd_network_peer_received_bytes_total",
        "Bytes received from peers, excluding snapshots.",
        ("From",),
        [(peer, totals.bytes_received) for peer, totals in stats],
    )
    yield Histogram(
        "etcd_network_peer_round_trip_time_seconds",
        "Time until a follower has made a write durable, as measured by the leader.",
        ("To",),
        [
            ((f"{peer:x}",), latency.durations)
            for peer, latency in sorted(server.traffic.latencies.items())
        ],
    )
