"""Sets optional socket options on a best-effort basis."""

import socket
import sys
from collections.abc import Mapping
from typing import Final

# Fallback values for constants that are missing if Python was built against an old C library, as in
# the conda-forge and uv builds.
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
    """Enable TCP keepalive, which closes an idle connection after 30 s of unanswered probes.

    If `connection` is a listening socket, the sockets that it accepts inherit these options.
    """
    # Don't set TCP_USER_TIMEOUT: Linux would then also disconnect a live peer that stops reading.
    options = {
        "SO_KEEPALIVE": 1,
        "TCP_KEEPIDLE": idle_seconds,
        "TCP_KEEPALIVE": idle_seconds,  # the name of TCP_KEEPIDLE on macOS
        "TCP_KEEPINTVL": 10,
        "TCP_KEEPCNT": 3,
    }
    try_options(connection, options)
