"""An application for tests of HTTP/2."""

from typing import Final

from pyetcd.http.streams import Http2Stream, Streams

HEAD: Final = ((b":status", b"200"), (b"content-type", b"text/plain"))
TRAILERS: Final = ((b"result", b"0"),)


class Application:
    """Answers requests with their own bodies, and keeps all streams."""

    def __init__(self) -> None:
        self.opened: list[Echo] = []
        self.started: list[Echo] = []

    def open(self, streams: Streams, stream_id: bytes, headers: dict[bytes, bytes]) -> Http2Stream:
        """Create a stream."""
        return Echo(self, streams, stream_id, headers)


class Echo(Http2Stream):
    """Repeats the body as often as the header `repeat` says.

    With the header `later`, it answers when the test calls `respond`.
    """

    def __init__(
        self, app: Application, streams: Streams, stream_id: bytes, headers: dict[bytes, bytes]
    ) -> None:
        super().__init__(streams, stream_id, headers)
        self.app = app
        self.body = b""
        self.is_started = False
        self.is_reset = False
        app.opened.append(self)

    def on_data(self, data: bytes) -> None:
        self.body += data
        if not self.hold(len(data)):
            self.on_refused()

    def on_end(self) -> None:
        self.is_started = True
        self.app.started.append(self)
        if b"later" not in self.headers:
            self.respond()

    def respond(self) -> None:
        """Send the answer."""
        self.send_headers(HEAD)
        self.write_data(self.body * int(self.headers.get(b"repeat", b"1")))
        self.finish(TRAILERS)

    def on_refused(self) -> None:
        self.finish(((b":status", b"429"),))

    def on_reset(self) -> bool:
        self.is_reset = True
        return self.is_started

    def on_shutdown(self) -> None:
        """Do nothing, because the answer is complete soon."""
