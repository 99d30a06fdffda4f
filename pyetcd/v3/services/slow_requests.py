"""Shows the recent slow requests of a member. etcd has no such service."""

from datetime import UTC, datetime

from pyetcd.v3.messages.slow_requests import (
    LeaderChange,
    SlowRequest,
    SlowRequestsRequest,
    SlowRequestsResponse,
)
from pyetcd.v3.services.service import Service
from pyetcd.v3.transport.call import Call


class SlowRequestsService(Service):
    async def list(self, request: SlowRequestsRequest, call: Call) -> SlowRequestsResponse:
        """Handle GET or POST `/v3/maintenance/slow`. Requires root if auth is enabled.

            {"requests": [{"ended_at": "2026-12-22T20:30:01.234Z", "seconds": 1.25, "kind": "Put",
                           "key": "Zm9v", "client": "127.0.0.1:40312", "waited_for": "disk"}],
             "count": "17",
             "leaders": [{"at": "2026-12-22T20:29:59.321Z", "term": "5", "leader": "11",
                          "name": "infra0", "seconds_without": 0.03,
                          "reason": "the last leader was not reachable"}]}

        The newest request comes first. `count` is the total since startup, but at most 100 requests
        are retained, and at most 5 per second. As everywhere in the JSON gateway,
        keys are base64, and empty fields are omitted.

        - `kind` is the v3 method ("Put", "Range", "DeleteRange", "Txn", ...) or, for the v2 API,
          the HTTP method ("PUT"), with the path as `key`.
        - `range_end` is as in the request. For a transaction, `key` and `range_end` are those of
          its first operation.
        - `client` is empty for a request that came through another member.
        - `waited_for` is "disk" (of this member), "majority" (the other members), "leader" (an
          election), "other requests", or "its own work".
        - `leaders` lists recent leader changes, how long the member was leaderless, and why.
        """
        slow = self.server.pending.slow
        cluster = self.server.cluster
        names = cluster.former_names | {id: it.name for id, it in cluster.members.items()}
        requests = [
            SlowRequest(
                ended_at=_time_text(it.ended_at),
                seconds=round(it.seconds, 3),
                kind=it.kind,
                key=it.key,
                range_end=it.range_end,
                client=it.client,
                waited_for=it.cause.value,
            )
            for it in reversed(slow.latest)
        ]
        leaders = [
            LeaderChange(
                at=_time_text(it.at),
                term=it.term,
                leader=it.leader,
                name=names.get(it.leader, ""),
                seconds_without=round(it.seconds_without, 3),
                reason=it.reason,
            )
            for it in reversed(self.server.leaders.latest)
        ]
        return SlowRequestsResponse(requests, slow.count, leaders)


def _time_text(nanoseconds: int) -> str:
    time = datetime.fromtimestamp(nanoseconds / 1e9, UTC)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
