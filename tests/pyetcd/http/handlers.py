"""Handlers that answer when the test calls them."""

from pyetcd.http.request import Request
from pyetcd.http.response import StreamedResponse
from tests.support.http import Wire


class Later:
    """Answers when `respond` is called."""

    def __init__(self) -> None:
        self.requests: list[Request] = []

    def __call__(self, got: Request) -> None:
        self.requests.append(got)

    def respond(self, index: int) -> None:
        """Answer a request with its own path."""
        self.requests[index].respond(200, b"", self.requests[index].path)

    @property
    def paths(self) -> list[bytes]:
        """The paths of the started requests."""
        return [got.path for got in self.requests]


class Streaming:
    """Answers each request with a stream."""

    def __init__(self) -> None:
        self.streams: list[StreamedResponse] = []
        self.gone: list[int] = []

    def __call__(self, got: Request) -> None:
        number = len(self.streams)
        self.streams.append(got.start_stream(200, b"X-A: 1\r\n", lambda: self.gone.append(number)))


def bodies(wire: Wire) -> list[bytes]:
    """Return the bodies of the received answers."""
    return [response.body for response in wire.responses()]
