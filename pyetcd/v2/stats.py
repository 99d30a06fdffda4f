"""Builds the responses for `/v2/stats/self` and `/v2/stats/leader`, in etcd 2.3.8's format.

The counters for `/v2/stats/store` are kept by the store itself.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from pyetcd.base.parsers.go_duration import to_text
from pyetcd.protocol.v2_errors import go_json
from pyetcd.server.server import MemberServer
from pyetcd.server.traffic import Latency, Traffic
from pyetcd.v2.store.go_json import time_text
from raft.transport import PeerStats


@dataclass(slots=True)
class KeyRequests:
    """Counts requests to `/v2/keys`. The counts are exported at `/metrics`."""

    # Only valid, authorized requests are counted. `gets` includes HEAD requests but not watches.
    gets: int = 0
    quorum_gets: int = 0
    watches: int = 0
    # Writes by HTTP method
    writes: Counter[bytes] = field(default_factory=Counter)
    # Error responses by HTTP method and status. The router accepts only known methods, so clients
    # cannot add an unbounded number of entries.
    refused: Counter[tuple[str, int]] = field(default_factory=Counter)


def self_document(server: MemberServer, loop_now: float) -> bytes:
    """Return the body of `/v2/stats/self`. As in etcd, rates of 0 are omitted."""
    now, traffic = server.wall_clock(), server.traffic
    leader_since = server.started_at
    if server.leader_since > 0:
        leader_since = now - round((loop_now - server.leader_since) * 1e9)
    fields: dict[str, object] = {
        "name": server.name,
        "id": f"{server.member_id:x}",
        "state": "StateLeader" if server.leader == server.member_id else "StateFollower",
        "startTime": time_text(server.started_at),
        "leaderInfo": {
            "leader": f"{server.leader:x}" if server.leader else "",
            "uptime": to_text(now - leader_since),
            "startTime": time_text(leader_since),
        },
    }
    for name, count, rate in (
        ("recv", traffic.received, traffic.received_rate),
        ("send", traffic.sent, traffic.sent_rate),
    ):
        fields[f"{name}AppendRequestCnt"] = count
        messages, size_bytes = rate.per_second(loop_now)
        if messages > 0:
            fields[f"{name}PkgRate"] = _number(messages)
        if size_bytes > 0:
            fields[f"{name}BandwidthRate"] = _number(size_bytes)
    return go_json(fields).encode()


def leader_document(leader: int, followers: Mapping[int, PeerStats], traffic: Traffic) -> bytes:
    documents: dict[str, object] = {}
    # Sort by the hexadecimal ID, because Go sorts map keys as strings.
    for name, follower, stats in sorted(
        (f"{member_id:x}", member_id, stats) for member_id, stats in followers.items()
    ):
        latency = traffic.latencies.get(follower, Latency())
        documents[name] = {
            "latency": {
                "current": _number(latency.current),
                "average": _number(latency.average),
                "standardDeviation": _number(latency.standard_deviation),
                "minimum": _number(latency.minimum),
                "maximum": _number(latency.maximum),
            },
            "counts": {"fail": stats.messages_dropped, "success": stats.messages_sent},
        }
    return go_json({"leader": f"{leader:x}", "followers": documents}).encode()


def _number(value: float) -> float | int:
    """Return an int if `value` is a whole number, because Go's JSON encoder omits the ".0"."""
    return int(value) if value.is_integer() else value
