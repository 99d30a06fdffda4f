"""Joins two connections, so that each sends whatever the other receives.

A splice stops reading from one side while the other cannot keep up, which bounds its memory.
"""

import asyncio
from contextlib import suppress

from raft.transport.connection import Connection


class Splice:
    """Two joined connections. The splice is listed in `splices` until both are closed."""

    def __init__(
        self,
        members: tuple[int, int],
        inward: Connection,
        onward: Connection,
        splices: list[Splice],
    ) -> None:
        """Take over the connections, which lead from the first of `members` to the second."""
        self.members = members
        self.silent_ticks = 0
        self._splices = splices
        splices.append(self)
        near, far = self._ends = _End(self), _End(self)
        near.other, far.other = far, near
        onward.give_to(far)
        inward.give_to(near)
        if near.transport is None or far.transport is None:
            self.abort()

    def tick(self, max_silent_ticks: float) -> None:
        self.silent_ticks += 1
        if self.silent_ticks > max_silent_ticks:
            self.abort()

    def end_lost(self) -> None:
        """Close the remaining connection once it is flushed."""
        for end in self._ends:
            if end.open_transport is not None:
                end.open_transport.close()
        if all(end.transport is None for end in self._ends):
            self.abort()

    def abort(self) -> None:
        if self in self._splices:
            self._splices.remove(self)
        for end in self._ends:
            if end.transport is not None:
                end.transport.abort()


class _End(asyncio.Protocol):
    """One of a splice's connections, which writes whatever it receives to the other."""

    other: _End

    def __init__(self, splice: Splice) -> None:
        self.transport: asyncio.Transport | None = None
        self._splice = splice
        self._has_ended = False

    @property
    def open_transport(self) -> asyncio.Transport | None:
        # uvloop raises on the use of a closed connection, even before it has reported the loss.
        is_open = self.transport is not None and not self.transport.is_closing()
        return self.transport if is_open else None

    def take_over(self, transport: asyncio.Transport, received: bytes) -> None:
        self.transport = transport
        transport.set_protocol(self)
        if received:
            self.data_received(received)

    def data_received(self, data: bytes) -> None:
        self._splice.silent_ticks = 0
        if (transport := self.other.open_transport) is not None:
            transport.write(data)

    def eof_received(self) -> bool:
        """Pass a half-close on, and return whether this connection stays open for the response.

        After a full close, a keepalive from the other side would cause a reset, which can discard
        the last messages. TLS has no half-close, but flushes before it closes.
        """
        self._has_ended = True
        own, other = self.open_transport, self.other.open_transport
        if own is None or other is None or self.other._has_ended:
            return False
        if own.can_write_eof() and other.can_write_eof():
            with suppress(OSError):
                other.write_eof()
                return True
        return False

    def pause_writing(self) -> None:
        if (transport := self.other.open_transport) is not None:
            transport.pause_reading()

    def resume_writing(self) -> None:
        if (transport := self.other.open_transport) is not None:
            transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None
        self._splice.end_lost()
