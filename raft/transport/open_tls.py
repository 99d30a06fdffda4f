"""Keeps track of open TLS connections, so that they can be closed once they are not trusted.

A TLS context sees the handshakes of its connections, but cannot close them, because it never learns
of their transports. Code that opens a long-lived connection therefore calls `report_open`.
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import Final

# How many closed connections may accumulate while few are open
_SPARE: Final = 16
# How long `close_if` takes, and the most connections that it examines per event-loop iteration
SPREAD_SECONDS: Final = 1.5
_MAX_PER_ITERATION: Final = 100


class TrackedTls(ssl.SSLObject):
    """The base for the `sslobject_class` of a context that tracks its connections."""

    def on_open(self, transport: asyncio.Transport) -> None:
        """Handle a completed handshake. May be called repeatedly for one connection."""
        raise NotImplementedError


def report_open(transport: asyncio.Transport) -> None:
    """Pass a connection to its TLS context. Does nothing unless that context tracks connections."""
    tls = None if transport.is_closing() else transport.get_extra_info("ssl_object")
    if isinstance(tls, TrackedTls):
        tls.on_open(transport)


class OpenTransports(set[asyncio.Transport]):
    """A set of transports that forgets closed ones, because each of them holds large buffers."""

    _limit = _SPARE

    def add(self, transport: asyncio.Transport) -> None:
        if len(self) >= self._limit:
            self.prune()
        super().add(transport)

    def prune(self) -> None:
        self.difference_update([transport for transport in self if transport.is_closing()])
        self._limit = 2 * len(self) + _SPARE

    def close_if(self, is_invalid: Callable[[asyncio.Transport], bool]) -> None:
        """Start closing the invalid connections, spread evenly over `SPREAD_SECONDS`.

        At the end of a CA rotation, most connections are closed and opened again. If that happened
        at once, the leader would lose its quorum, and all clients would reconnect together.
        """
        loop, remaining = asyncio.get_running_loop(), list(self)
        end, gap = loop.time() + SPREAD_SECONDS, SPREAD_SECONDS / max(len(remaining), 1)

        def due() -> float:
            return end - gap * len(remaining)

        def step() -> None:
            for _ in range(_MAX_PER_ITERATION):
                transport = remaining.pop()
                if not transport.is_closing() and is_invalid(transport):
                    transport.abort()
                if not remaining:
                    return
                if due() > loop.time():
                    break
            loop.call_at(due(), step)

        if remaining:
            step()
