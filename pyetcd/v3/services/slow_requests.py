"""Reports a member's recent slow requests and leader changes. etcd has no such service."""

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
