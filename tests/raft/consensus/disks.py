"""Helpers for the tests of full, slow and hung disks."""

from raft.lab.server import LabServer
from raft.messages import Envelope, Heartbeat, HeartbeatResponse, Message
from raft.types import NORMAL, Entry

SECOND, THIRD = Entry(2, 1, NORMAL, b"a"), Entry(3, 1, NORMAL, b"b")


def sent(envelopes: list[Envelope], recipient: int = 2) -> list[Message]:
    return [envelope.message for envelope in envelopes if envelope.recipient == recipient]


# With ticks of 100 ms
STALL_TICKS, OVERDUE_TICKS = 31, 62


def follow(server: LabServer, ticks: int) -> HeartbeatResponse:
    """Let time pass with heartbeats, and return the last response."""
    for _ in range(ticks):
        server.tick(1)
        (response,) = sent(server.receive(2, Heartbeat(1, 0)))
    assert isinstance(response, HeartbeatResponse)
    return response
