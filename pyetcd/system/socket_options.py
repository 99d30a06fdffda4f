"""Sets optional socket options on a best-effort basis."""

import socket
import sys
from collections.abc import Mapping
from typing import Final

# Fallbacks for constants that Python lacks if it was built against an old C library, as the builds
# of conda-forge and uv are.
_NUMBERS: Final = {"TCP_NOTSENT_LOWAT": 25} if sys.platform == "linux" else {}


def try_options(connection: socket.socket, options: Mapping[str, int]) -> None:
    """Set options such as `TCP_NODELAY`. Skip those that the system lacks or a sandbox refuses."""
    for name, value in options.items():
        number = getattr(socket, name, _NUMBERS.get(name))
        if number is not None:
            level = socket.SOL_SOCKET if name.startswith("SO_") else socket.IPPROTO_TCP
            try:
                connection.setsockopt(level, number, value)
            except OSError:
                pass


def detect_lost_peer(connection: socket.socket, idle_seconds: int = 30) -> None:
    """Make the kernel probe an idle connection, and close it after 30 s without a response.

    Sockets that are accepted on `connection` inherit the options.
    """
    # TCP_USER_TIMEOUT is left out, because Linux also applies it to a live peer that reads nothing.
    options = {
        "SO_KEEPALIVE": 1,
        "TCP_KEEPIDLE": idle_seconds,
        "TCP_KEEPALIVE": idle_seconds,  # the name of TCP_KEEPIDLE on macOS
        "TCP_KEEPINTVL": 10,
        "TCP_KEEPCNT": 3,
    }
    try_options(connection, options)
