"""Serves `/v2/stats` and `/v2/machines` in etcd 2.3.8's format.

The counters for `/v2/stats/store` are kept by the store itself.
"""

from collections.abc import Mapping

from pyetcd.base.parsers.go_duration import to_text
from pyetcd.http import JSON_HEAD, TEXT_PLAIN, Request
from pyetcd.http.json_body import answer_message
from pyetcd.protocol.v2_errors import go_json
from pyetcd.server.server import MemberServer
from pyetcd.server.traffic import Latency, Traffic
from pyetcd.v2.store import Store
from pyetcd.v2.store.go_json import time_text
from raft.transport import PeerStats


class Statistics:
    def __init__(self, server: MemberServer, store: Store) -> None:
        self._server = server
        self._store = store

    def machines(self, request: Request) -> None:
        """Handle `/v2/machines`, the etcd 0.4 endpoint that lists all client URLs."""
        urls = ", ".join(self._server.cluster.client_urls())
        request.respond(200, TEXT_PLAIN, urls.encode("utf-8", "replace"))

    def of_member(self, request: Request) -> None:
        """Handle `/v2/stats/self`."""
        request.respond(200, JSON_HEAD, self_document(self._server))

    def of_leader(self, request: Request) -> None:
        """Handle `/v2/stats/leader`. Followers reject it, because only the leader has the data."""
        server = self._server
        if not server.is_leader:
            answer_message(request, 403, "not current leader")
            return
        transport = server.transport
        followers = {
            follower: stats
            for follower in transport.peer_ids
            if (stats := transport.stats(follower)) is not None
        }
        document = leader_document(server.member_id, followers, server.traffic)
        request.respond(200, JSON_HEAD, document)

    def of_store(self, request: Request) -> None:
        request.respond(200, JSON_HEAD, self._store.stats_body())


def self_document(server: MemberServer) -> bytes:
    """Return the body of `/v2/stats/self`. As in etcd, rates of 0 are omitted."""
    now, loop_now, traffic = server.wall_clock(), server.loop_time(), server.traffic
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
