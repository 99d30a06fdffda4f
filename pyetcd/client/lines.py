"""`Lines` reads a streaming response line by line."""

import socket
from collections.abc import Awaitable, Callable
from typing import Final

from pyetcd.base.system.socket_options import detect_lost_peer

# How long a stream may be idle before TCP keepalive starts to check its connection
_IDLE_SECONDS: Final = 10


class Lines:
    """The lines of a streaming response, such as the events of a watch."""

    def __init__(
        self, read: Callable[[], Awaitable[bytes]], close: Callable[[], None], endpoint: str
    ) -> None:
        """Wrap `read`, which returns the next bytes, or b"" once the connection is closed."""
        self.endpoint = endpoint
        self.close = close
        self._read = read
        self._received = bytearray()

    @property
    def has_next(self) -> bool:
        """Whether a complete line is buffered, in which case `next` returns immediately."""
        return b"\n" in self._received

    async def next(self) -> bytes | None:
        """Return the next line, or None once the connection is closed. Safe to cancel."""
        searched = 0
        while (end := self._received.find(b"\n", searched)) < 0:
            searched = len(self._received)
            data = await self._read()
            if not data:
                return None
            self._received += data
        line = bytes(self._received[:end])
        del self._received[: end + 1]
        return line


def keep_alive(connection: socket.socket) -> None:
    """Enable TCP keepalive, so that the kernel detects a dead peer."""
    detect_lost_peer(connection, _IDLE_SECONDS)
