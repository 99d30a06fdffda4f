"""Fails calls that require a leader while this member has none, or cannot keep up with it.

A client opts in with the `hasleader` metadata, so that it can fail over to another member. Watches
that do not opt in stay open, and resume automatically once there is a leader.
"""

from collections.abc import Callable
from typing import Final

from pyetcd.protocol.v3_errors import NO_LEADER, V3Error
from pyetcd.server.server import MemberServer
from pyetcd.server.serving import LEADERLESS
from pyetcd.v3.transport.call import Call

CHECK_SECONDS: Final = 1.0
# The number of consecutive checks without a leader after which streams fail. This leaves enough
# time for most elections to finish.
MAX_MISSES: Final = 3


class LeaderCheck:
    """Tracks the streams on this member that require a leader."""

    def __init__(self, server: MemberServer) -> None:
        self._server = server
        self._streams: dict[Call, Callable[[V3Error], None]] = {}
        self._misses = 0
        self._is_scheduled = False

    def check(self, call: Call) -> None:
        """Raise V3Error if the call needs a leader and there is none."""
        if self._server.reasons(LEADERLESS) and _needs_leader(call):
            raise V3Error(*NO_LEADER)

    def add(self, call: Call, fail: Callable[[V3Error], None]) -> None:
        """If the stream requires a leader, arrange for `fail` to be called when the leader is lost.

        Raises V3Error if the stream requires a leader and there is none now.
        """
        self.check(call)
        if _needs_leader(call):
            self._streams[call] = fail
            self._schedule()

    def remove(self, call: Call) -> None:
        self._streams.pop(call, None)

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._server.call_later(CHECK_SECONDS, self._check_streams)

    def _check_streams(self) -> None:
        self._is_scheduled = False
        self._misses = self._misses + 1 if self._server.reasons(LEADERLESS) else 0
        if self._misses >= MAX_MISSES:
            streams, self._streams = self._streams, {}
            for fail in streams.values():
                fail(V3Error(*NO_LEADER))
        if self._streams:
            self._schedule()
        else:
            self._misses = 0


def _needs_leader(call: Call) -> bool:
    return call.metadata("hasleader") == "true"
