"""The documents of `/v2/stats/self` and `/v2/stats/leader`, in etcd 2.3.8's format.

The store has its own counters, which `/v2/stats/store` shows.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pyetcd.errors import go_json
from pyetcd.parsers.go_duration import to_text
from pyetcd.server.traffic import Latency, Traffic
from pyetcd.v2.store.go_json import time_text
from raft.transport import PeerStats


@dataclass(slots=True)
class KeyRequests:
    """Counters of key requests, for `/metrics`."""

    # Only valid, authorized requests are counted. `gets` includes HEAD requests but not watches.
    gets: int = 0
    quorum_gets: int = 0
    watches: int = 0
    # Writes by HTTP method
    writes: Counter[bytes] = field(default_factory=Counter)
    # Error responses by HTTP method and status
    refused: dict[tuple[str, int], int] = field(default_factory=dict)

    def count_refused(self, method: bytes, status: int) -> None:
        # The router accepts only known methods, so clients cannot grow this dict without bound.
        key = method.decode(), status
        self.refused[key] = self.refused.get(key, 0) + 1


class Standing(NamedTuple):
    """A member's identity and its view of the leader. Times are nanoseconds since the epoch."""

    name: str
    member_id: int
    started_at: int
    # The leader's ID, or 0 if it is unknown
    leader: int
    # Equal to `started_at` until there has been a leader
    leader_since: int
    now: int


def self_document(standing: Standing, traffic: Traffic, *, loop_now: float) -> bytes:
    """Return the body of `/v2/stats/self`. As in etcd, rates of 0 are omitted."""
    leads = standing.leader == standing.member_id
    fields: dict[str, object] = {
        "name": standing.name,
        "id": f"{standing.member_id:x}",
        "state": "StateLeader" if leads else "StateFollower",
        "startTime": time_text(standing.started_at),
        "leaderInfo": {
            "leader": f"{standing.leader:x}" if standing.leader else "",
            "uptime": to_text(standing.now - standing.leader_since),
            "startTime": time_text(standing.leader_since),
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
    return _encode(fields)


def leader_document(leader: int, followers: Mapping[int, PeerStats], traffic: Traffic) -> bytes:
    documents: dict[str, object] = {}
    # Sort by the hexadecimal ID, because Go sorts map keys as strings.
    for name, follower, stats in sorted((f"{it:x}", it, stats) for it, stats in followers.items()):
        latency = traffic.latencies.get(follower, _NO_LATENCY)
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
    return _encode({"leader": f"{leader:x}", "followers": documents})


def _number(value: float) -> float | int:
    """Convert a whole number to an int, because Go writes it to JSON without ".0"."""
    return int(value) if value.is_integer() else value


def _encode(fields: Mapping[str, object]) -> bytes:
    return go_json(fields).encode()


_NO_LATENCY: Final = Latency()
