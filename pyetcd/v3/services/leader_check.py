"""Refuses or ends calls that need a leader, while the cluster has none.

A client demands this with the metadata `hasleader`, so that it can connect to another member. Other
watches continue without a leader, because they resume by themselves.
"""

from collections.abc import Callable
from typing import Final

from pyetcd.server.server import MemberServer
from pyetcd.v3.errors import NO_LEADER, V3Error
from pyetcd.v3.transport.call import Call

CHECK_SECONDS: Final = 1.0
# Streams end after so many checks without a leader, because an election is usually shorter.
MAX_MISSES: Final = 3


class LeaderCheck:
    """The streams of one member that need a leader."""

    def __init__(self, server: MemberServer) -> None:
        self._server = server
        self._streams: dict[Call, Callable[[V3Error], None]] = {}
        self._misses = 0
        self._is_scheduled = False

    def check(self, call: Call) -> None:
        """Raise V3Error if the call needs a leader and there is none."""
        if not self._server.leader and _needs_leader(call):
            raise V3Error(*NO_LEADER)

    def add(self, call: Call, fail: Callable[[V3Error], None]) -> None:
        """Call `fail` when the leader is lost, if the stream needs one.

        Raises V3Error if there is none already.
        """
        self.check(call)
        if _needs_leader(call):
            self._streams[call] = fail
            self._schedule()

    def remove(self, call: Call) -> None:
        """Forget a stream that has ended."""
        self._streams.pop(call, None)

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._server.call_later(CHECK_SECONDS, self._check_streams)

    def _check_streams(self) -> None:
        self._is_scheduled = False
        self._misses = 0 if self._server.leader else self._misses + 1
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
