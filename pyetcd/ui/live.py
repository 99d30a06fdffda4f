"""Streams a member's state to the web UI ten times per second.

`GET /ui/live` responds with server-sent events. Each event is a JSON object with the member's state
and counts of the Raft messages that the member has received since the previous event. Messages are
counted only while a page is open.
"""

import json
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from pyetcd.base.system import real_time as time
from pyetcd.http import Request, StreamedResponse, chunk, error
from pyetcd.monitoring.activity import Activity
from pyetcd.server.server import MemberServer
from pyetcd.version import VERSION
from raft import Durations, Envelope, Leadership, PreVoteResponse, VoteResponse

INTERVAL_SECONDS: Final = 0.1
# The maximum number of open streams, so that unauthenticated clients cannot slow the member down.
MAX_PAGES: Final = 32

# Tells the browser to reconnect after one second.
FIRST_LINE: Final = b"retry: 1000\n\n"
HEAD: Final = b"Content-Type: text/event-stream\r\nCache-Control: no-store\r\n"


class Live:
    """Streams one member's activity to all open pages. Implements `interfaces.RaftObserver`."""

    def __init__(self, server: MemberServer, apis: Sequence[Callable[[], Activity]]) -> None:
        self._server = server
        self._apis = apis
        self._pages: set[StreamedResponse] = set()
        # Counts of received messages, by sender and type.
        self._messages: Counter[tuple[int, str]] = Counter()
        # Vote responses and role changes, in the order in which they occurred
        self._steps: list[dict[str, object]] = []

    def on_envelopes(self, envelopes: list[Envelope]) -> None:
        for envelope in envelopes:
            message = envelope.message
            self._messages[envelope.sender, type(message).__name__] += 1
            if isinstance(message, PreVoteResponse | VoteResponse):
                self._add_step(
                    voter=f"{envelope.sender:x}",
                    granted=message.granted,
                    isPreVote=isinstance(message, PreVoteResponse),
                    term=envelope.term,
                )

    def on_leadership(self, leadership: Leadership) -> None:
        self._add_step(
            role=leadership.role, term=leadership.term, leader=_member(leadership.leader)
        )

    def _add_step(self, **step: object) -> None:
        self._steps.append({"milliseconds": _milliseconds(), **step})

    def open(self, request: Request) -> None:
        """Start the event stream for one page."""
        if len(self._pages) >= MAX_PAGES:
            error(request, 503, b"too many pages are open; close some of them")
            return
        stream = request.start_stream(200, HEAD, lambda: self._pages.discard(stream))
        stream.write(FIRST_LINE)
        self._pages.add(stream)
        if self._server.observer is None:
            self._server.observer = self
            self._messages.clear()
            self._steps.clear()
            self._send()

    def _send(self) -> None:
        """Send the state to all pages now and at every interval, until the last page is closed."""
        if not self._pages:
            self._server.observer = None
            return
        self._server.call_later(INTERVAL_SECONDS, self._send)
        data = chunk(b"data: %b\n\n" % json.dumps(self._state(), separators=(",", ":")).encode())
        self._messages.clear()
        self._steps.clear()
        for stream in self._pages:
            stream.write_chunk(data)

    def _state(self) -> dict[str, object]:
        server = self._server
        node, transport, pending = server.node, server.transport, server.pending
        status = node.core.status()
        writes, reads, watches = map(sum, zip(*(api() for api in self._apis), strict=True))
        return {
            "milliseconds": _milliseconds(),
            "members": [
                {
                    "id": _member(member.id),
                    "name": member.name,
                    "urls": member.client_urls,
                    "peerUrls": member.peer_urls,
                    "isLearner": member.is_learner,
                    "hasLostData": member.is_learner and member.id in server.cluster.replaced,
                }
                for member in server.cluster.in_order()
            ],
            "id": _member(server.member_id),
            "version": VERSION,
            "role": status.role,
            "term": status.term,
            "leader": _member(server.leader),
            "lastIndex": status.last_index,
            "commitIndex": status.commit_index,
            "appliedIndex": status.applied_index,
            "timeout": round(status.timeout_progress, 2),
            "connected": [
                _member(peer_id)
                for peer_id in transport.peer_ids
                if transport.is_connected(peer_id)
            ],
            "messages": [
                [_member(peer_id), kind, n] for (peer_id, kind), n in self._messages.items()
            ],
            "steps": self._steps,
            "waiting": pending.count,
            "diskFull": node.core.disk_full,
            "diskStalled": node.core.disk_stalled,
            "writes": writes,
            "reads": reads,
            "watches": watches,
            "latencies": _sum(pending.durations),
            "diskWrites": _sum(node.disk_durations.writes),
        }


def _member(member_id: int) -> str:
    """Format a member ID as the API does, or return "" for 0, which means no member."""
    return f"{member_id:x}" if member_id else ""


def _milliseconds() -> float:
    return round(time.monotonic() * 1000, 2)


def _sum(durations: Durations) -> list[float]:
    """Return the number of durations, and their sum in seconds."""
    return [sum(durations.counts), round(durations.total_seconds, 6)]
