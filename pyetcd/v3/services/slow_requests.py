"""Reports a member's recent slow requests and leader changes. etcd has no such service."""

from datetime import UTC, datetime

from pyetcd.protocol.messages.slow_requests import (
    LeaderChange,
    SlowRequest,
    SlowRequestsRequest,
    SlowRequestsResponse,
)
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.transport.call import Call


class SlowRequestsService(WaitingService):
    async def list(self, request: SlowRequestsRequest, call: Call) -> SlowRequestsResponse:
        await self.confirm_caller(request, call)
        slow = self.server.pending.slow
        cluster = self.server.cluster
        names = cluster.former_names | {id: member.name for id, member in cluster.members.items()}
        requests = [
            SlowRequest(
                ended_at=_time_text(record.ended_at),
                seconds=round(record.seconds, 3),
                kind=record.kind,
                key=record.key,
                range_end=record.range_end,
                client=record.client,
                waited_for=record.cause.value,
            )
            for record in reversed(slow.latest)
        ]
        leaders = [
            LeaderChange(
                at=_time_text(change.at),
                term=change.term,
                leader=change.leader,
                name=names.get(change.leader, ""),
                seconds_without=round(change.seconds_without, 3),
                reason=change.reason,
            )
            for change in reversed(self.server.leaders.latest)
        ]
        return SlowRequestsResponse(requests, slow.count, leaders)


def _time_text(nanoseconds: int) -> str:
    time = datetime.fromtimestamp(nanoseconds / 1e9, UTC)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
