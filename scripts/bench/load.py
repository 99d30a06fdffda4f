"""Runs clients that send the next request as soon as a server has answered the last one.

The clients share the processors with the servers. So one thread waits for all connections, reads
everything that has arrived, and sends all following requests at once.
"""

import math
import select
import socket
import ssl
import time
from collections.abc import Iterable, Sequence
from typing import Final

# No server needs that long for anything that is measured.
PATIENCE_SECONDS: Final = 60.0
READ_BYTES: Final = 1 << 16

Address = tuple[str, int]


class Refused(Exception):
    """A server has refused a request or given a wrong answer, so its speed means nothing."""


class Client:
    """One connection."""

    def __init__(self, address: Address, tls: ssl.SSLContext | None = None) -> None:
        self.answers = 0
        self.received_bytes = 0
        # The seconds that each request took; empty for a client that only receives events
        self.latencies: list[float] = []
        self.is_done = False
        # The time.perf_counter() after which it sends nothing more
        self.end = math.inf
        self.socket = socket.create_connection(address, PATIENCE_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            # Each read returns a whole TLS record, so no data waits where epoll cannot see it.
            self.socket = tls.wrap_socket(self.socket, server_hostname=address[0])

    @property
    def longest_seconds(self) -> float:
        """The latency of the slowest request."""
        return max(self.latencies, default=0.0)

    def start(self) -> None:
        """Send the first requests."""
        raise NotImplementedError

    def receive(self) -> None:
        """Read what has arrived, and send the next requests."""
        raise NotImplementedError

    def read(self) -> bytes:
        """Return what has arrived."""
        data = self.socket.recv(READ_BYTES)
        if not data:
            raise Refused("the server has closed a connection")
        self.received_bytes += len(data)
        return data


def run(clients: Sequence[Client], seconds: float = math.inf) -> float:
    """Run clients until all requests are answered, and close them; return the seconds it took.

    The clients end by themselves, or send nothing more after `seconds`.
    """
    try:
        return run_part(clients, seconds)
    finally:
        close(clients)


def close(clients: Iterable[Client]) -> None:
    """Close the connections."""
    for client in clients:
        client.socket.close()


def run_part(clients: Sequence[Client], seconds: float = math.inf) -> float:
    """Do the same as `run`, but leave the connections open for another run."""
    by_descriptor = {client.socket.fileno(): client for client in clients}
    started = time.perf_counter()
    with select.epoll() as poll:
        for descriptor, client in by_descriptor.items():
            poll.register(descriptor, select.EPOLLIN)
            client.is_done = False
            client.end = started + seconds
            client.start()
        while by_descriptor:
            ready = poll.poll(PATIENCE_SECONDS)
            if not ready:
                raise Refused(f"no answer for {PATIENCE_SECONDS:.0f} seconds")
            for descriptor, _ in ready:
                client = by_descriptor[descriptor]
                client.receive()
                if client.is_done:
                    poll.unregister(descriptor)
                    del by_descriptor[descriptor]
    return time.perf_counter() - started
