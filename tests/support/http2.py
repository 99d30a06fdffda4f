"""Servers and a client for tests of HTTP/2, with and without sockets."""

import asyncio
import socket
import ssl
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from io import BytesIO
from types import TracebackType
from typing import BinaryIO, NamedTuple, Self

from pyetcd.http import TEXT_PLAIN, Limits, Listener, Request, bind
from pyetcd.http.flushes import Flushes
from pyetcd.http.http2 import Http2Connection, OpenStream
from pyetcd.http.pipeline import Handler, Shared
from pyetcd.http.protocol import Connections
from pyetcd.protocol.framing import frames as f
from tests.support.event_loops import server_loop
from tests.support.http import FakeTransport, never

# Far longer than anything takes on a busy machine
WAIT_SECONDS = 20.0


# ":method: POST", ":scheme: http" and ":path: /"
REQUEST = b"\x83\x86\x84"


def head(stream: int, fields: bytes = REQUEST, *, end: bool = True) -> bytes:
    """Return the HEADERS frame of a request."""
    flags = f.END_HEADERS | (f.END_STREAM if end else 0)
    return f.frame(f.HEADERS, flags, f.number(stream), fields)


def field(name: bytes, value: bytes, first: bytes = b"\x00") -> bytes:
    """Return a short header field; with a first byte of 0x40, it enters the table."""
    return first + bytes([len(name)]) + name + bytes([len(value)]) + value


class Frame(NamedTuple):
    """A frame as the client receives it."""

    kind: int
    flags: int
    stream: int
    payload: bytes


def read_frame(reader: BinaryIO) -> Frame | None:
    """Return the next frame; None at the end."""
    head = reader.read(f.HEAD_BYTES)
    if len(head) < f.HEAD_BYTES:
        return None
    payload = reader.read(int.from_bytes(head[:3], "big"))
    return Frame(head[3], head[4], int.from_bytes(head[5:], "big"), payload)


class OneConnection:
    """A connection without sockets, with an event loop that the test drives."""

    def __init__(
        self,
        open_stream: OpenStream,
        handler: Handler = never,
        connections: Connections | None = None,
    ) -> None:
        self.crashes: list[BaseException] = []
        self.callbacks: list[Callable[[], None]] = []
        self.timers = timers = list[tuple[float, Callable[[], None]]]()
        self.connections = connections or Connections()
        shared = Shared(
            handler,
            self.crashes.append,
            Limits(),
            b"",
            self.callbacks.append,
            lambda seconds, callback: timers.append((seconds, callback)),
            flushes=Flushes(self.callbacks.append, lambda: 0.0),
        )
        self.flushes = shared.flushes
        self.connection = Http2Connection(shared, self.connections, open_stream)
        self.transport = FakeTransport({})
        self.transport.protocol = self.connection  # type: ignore[assignment]
        self.connection.connection_made(self.transport)

    def receive(self, data: bytes) -> None:
        """Receive data in one read, and finish the turn of the event loop."""
        if not self.transport.closing:
            self.connection.data_received(data)
        self.turn()

    def turn(self) -> None:
        """Run the callbacks until there are no more."""
        while self.callbacks:
            callbacks, self.callbacks[:] = list(self.callbacks), []
            for callback in callbacks:
                callback()

    def take(self) -> bytes:
        """Return what was sent since the last call."""
        sent = bytes(self.transport.sent)
        self.transport.sent.clear()
        return sent

    def frames(self) -> list[Frame]:
        """Return the frames that were sent since the last call."""
        reader = BytesIO(self.take())
        return list(iter(partial(read_frame, reader), None))


class ServerThread:
    """A listener in a thread of its own. Requests of HTTP/1.1 receive "hello NAME"."""

    def __init__(
        self,
        open_stream: OpenStream,
        *,
        limits: Limits | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.crashes: list[BaseException] = []
        self._started: Future[int] = Future()
        self._stop: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, args=(open_stream, limits, tls))
        self._thread.start()
        self.port = self._started.result()

    def _run(self, *args: object) -> None:
        with asyncio.Runner(loop_factory=server_loop) as runner:
            runner.run(self._serve(*args))  # type: ignore[arg-type]

    async def _serve(
        self, open_stream: OpenStream, limits: Limits | None, tls: ssl.SSLContext | None
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.listener = Listener(
            _hello,
            clock=time.time,
            on_crash=self.crashes.append,
            limits=limits,
            open_stream=open_stream,
        )
        bound = bind("127.0.0.1", 0)
        await self.listener.start(bound, ssl=tls)
        self._started.set_result(bound.getsockname()[1])
        await asyncio.wrap_future(self._stop)
        await self.listener.close(grace_seconds=5)

    def run[T](self, function: Callable[[], T]) -> T:
        """Call a function in the thread of the server."""
        result: Future[T] = Future()
        self._loop.call_soon_threadsafe(lambda: result.set_result(function()))
        return result.result(WAIT_SECONDS)

    def close(self) -> None:
        """Stop the listener, and wait for its end."""
        if not self._stop.done():
            self._stop.set_result(None)
        self._thread.join()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _hello(request: Request) -> None:
    request.respond(200, TEXT_PLAIN, b"hello " + request.common_name.encode())


class RawClient:
    """A client with a socket, that sends any bytes."""

    def __init__(self, port: int, settings: bytes = b"") -> None:
        self._socket = socket.socket()
        self._socket.settimeout(WAIT_SECONDS)
        # Small, so that the server notices soon when the client reads nothing
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        self._socket.connect(("127.0.0.1", port))
        self._reader = self._socket.makefile("rb")
        self.send(f.PREFACE + f.frame(f.SETTINGS, 0, f.CONNECTION, settings))

    def send(self, data: bytes) -> None:
        self._socket.sendall(data)

    def flood(self, data: bytes, is_enough: Callable[[], bool]) -> None:
        """Send the same data again and again; afterwards, no other method works."""
        self._socket.setblocking(False)
        rest = b""
        while not is_enough():
            rest = rest or data
            with suppress(BlockingIOError):
                rest = rest[self._socket.send(rest) :]

    def receive(self) -> Frame | None:
        """Return the next frame; None at the end of the connection."""
        return read_frame(self._reader)

    def receive_until(self, kind: int, stream: int = 0) -> list[Frame]:
        """Return all frames up to the first one of this type and stream."""
        frames = []
        while frame := self.receive():
            frames.append(frame)
            if (frame.kind, frame.stream) == (kind, stream):
                return frames
        raise AssertionError(f"the connection ended with {frames[-1:]}")

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType
    ) -> None:
        self._reader.close()
        self._socket.close()
