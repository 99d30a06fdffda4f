"""JSON-only messages that list a member's recent slow requests. etcd has no such messages."""

from pyetcd.protocol.messages.message import INT64, UINT64
from pyetcd.protocol.messages.rare import RareMessage, field


class SlowRequestsRequest(RareMessage):
    """Asks for the recent slow requests."""


class SlowRequest(RareMessage):
    """One slow request. `pyetcd.server.requests.slow_requests.SlowRequest` explains the fields."""

    ended_at: str = field(1, str)  # such as "2026-12-22T20:30:01.234Z"
    seconds: float = field(2, float)
    kind: str = field(3, str)
    key: bytes = field(4, bytes)
    range_end: bytes = field(5, bytes)
    client: str = field(6, str)
    waited_for: str = field(7, str)  # a value of `Cause`, such as "disk"


class LeaderChange(RareMessage):
    """The start of a leader's term; see `pyetcd.server.leadership.leader_changes`."""

    at: str = field(1, str)
    term: int = field(2, UINT64)
    leader: int = field(3, UINT64)
    name: str = field(4, str)  # the leader's name
    seconds_without: float = field(5, float)  # how long the member had no leader
    reason: str = field(6, str)


class SlowRequestsResponse(RareMessage):
    """Recent slow requests and leader changes, newest first.

    `requests` holds only some of the slow requests, whereas `count` is the total since startup.
    """

    requests: list[SlowRequest] = field(1, [SlowRequest])
    count: int = field(2, INT64)
    leaders: list[LeaderChange] = field(3, [LeaderChange])
