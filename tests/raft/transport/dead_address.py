"""An address that never responds."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def dead_address(host: str, port: int = 0) -> Iterator[int]:
    """Yield a port whose backlog is full, so that it drops packets as a firewall does."""
    with (
        socket.create_server((host, port), backlog=0) as server,
        socket.create_connection(server.getsockname()),
    ):
        yield server.getsockname()[1]
