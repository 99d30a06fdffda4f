"""Clients of the v2 API. Each connection has one request in flight."""

import time
from collections.abc import Iterator

import httptools

from scripts.bench.load import Address, Client, Refused


class Connection(Client):
    """Reads responses. httptools replaces the exceptions of its callbacks, so they raise none."""

    def __init__(self, address: Address) -> None:
        super().__init__(address)
        self._parser = httptools.HttpResponseParser(self)
        self._status = 200

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()

    def receive(self) -> None:
        self._parser.feed_data(self.read())
        if self._status not in (200, 201):
            raise Refused(f"the server has refused a request with status {self._status}")


class Requests(Connection):
    """Sends some requests, one after another."""

    def __init__(self, address: Address, requests: Iterator[bytes]) -> None:
        super().__init__(address)
        self._requests = requests
        self._is_answered = False
        self._sent_at = 0.0

    def on_message_complete(self) -> None:
        self._is_answered = True

    def start(self) -> None:
        self._send(time.perf_counter())

    def receive(self) -> None:
        super().receive()
        if not self._is_answered:
            return
        self._is_answered = False
        now = time.perf_counter()
        self.answers += 1
        self.latencies.append(now - self._sent_at)
        if now < self.end:
            self._send(now)
        else:
            self.is_done = True

    def _send(self, now: float) -> None:
        request = next(self._requests, None)
        if request is None:
            self.is_done = True
        else:
            self._sent_at = now
            self.socket.sendall(request)


class Events(Connection):
    """Receives a stream of events. At first, it is done when the stream has begun."""

    def __init__(self, address: Address, request: bytes) -> None:
        super().__init__(address)
        self._request = request
        self._expected = 0

    def start(self) -> None:
        self.socket.sendall(self._request)
        self._request = b""

    def expect(self, events: int) -> None:
        """Expect more events."""
        self._expected += events

    def on_body(self, data: bytes) -> None:
        """Count events: each one ends with the only line feed that it has."""
        self.answers += data.count(b"\n")

    def receive(self) -> None:
        super().receive()
        self.is_done = self.answers == self._expected
