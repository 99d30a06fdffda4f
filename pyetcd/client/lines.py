"""`Lines` reads an answer that has no end."""

import socket
from collections.abc import Awaitable, Callable
from typing import Final

from pyetcd.system.socket_options import try_options

# A watch may be silent for hours, so keepalive probes check the connection. It ends after three
# probes without an answer.
_KEEPALIVE_OPTIONS: Final = {
    "SO_KEEPALIVE": 1,
    "TCP_KEEPIDLE": 10,
    "TCP_KEEPALIVE": 10,  # the name of TCP_KEEPIDLE on macOS
    "TCP_KEEPINTVL": 10,
    "TCP_KEEPCNT": 3,
}


class Lines:
    """The lines of an answer that has no end, such as the events of a watch."""

    def __init__(
        self, read: Callable[[], Awaitable[bytes]], close: Callable[[], None], endpoint: str
    ) -> None:
        """`read` returns the next bytes; none if the connection has ended."""
        self.endpoint = endpoint
        self.close = close
        self._read = read
        self._received = bytearray()

    @property
    def has_next(self) -> bool:
        """Whether the next line has arrived, so that `next` does not wait."""
        return b"\n" in self._received

    async def next(self) -> bytes | None:
        """Return the next line; None if the connection has ended.

        After a cancelled call, the next one returns the same line.
        """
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
    """Let the kernel detect that the member's machine is gone."""
    try_options(connection, _KEEPALIVE_OPTIONS)
