"""Injects faults into individual v3 writes when the server is an external process.

To find the writes, the relay parses client requests, both JSON over HTTP/1.1 and gRPC over HTTP/2.
"""

import json
from asyncio import StreamReader, TaskGroup
from collections.abc import Coroutine, Iterable
from typing import Any, Final, NamedTuple

from pyetcd.http.request_head import Headers, read_header
from pyetcd.protocol.framing import frames
from pyetcd.protocol.framing.hpack import Decoder, Encoder, Field
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.message import PREFIX_BYTES
from pyetcd.protocol.messages.services import SERVICES
from pyetcd.protocol.v3_errors import RESOURCE_EXHAUSTED, TIMED_OUT
from pyetcd.testing.next_write import WRITES, NextWrite, Plan
from pyetcd.testing.relay import Link, Relay, read, write

_HEAD_END: Final = b"\r\n\r\n"
_REFUSAL: Final = (
    b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n"
    b'{"code":8,"message":"etcdserver: too many requests"}'
)
# The request class for each write method, keyed by gRPC path and by JSON path without "/v3"
_REQUESTS: Final = {
    name: method.request
    for path, method in SERVICES.items()
    if method.name in WRITES
    for name in (path, *(http_path.removeprefix("/v3").encode() for http_path in method.http_paths))
}


class WriteRelay(Relay):
    """Forwards all traffic to a server, injecting the planned fault into a matching write."""

    def __init__(self, server_url: str, url: str, next_write: NextWrite) -> None:
        self._next_write = next_write
        super().__init__(server_url, url)

    async def directions(self, link: Link) -> Iterable[Coroutine[Any, Any, None]]:
        head = await link.requests.readuntil(_HEAD_END)
        if frames.PREFACE.startswith(head):
            rest = await link.requests.readexactly(len(frames.PREFACE) - len(head))
            await write(link.server, head + rest)
            connection: _Http1 | _Http2 = _Http2(self._next_write, link)
        else:
            connection = _Http1(self._next_write, link, head)
        return connection.forward(), connection.answer()


class _Http1:
    """An HTTP/1.1 connection, which carries one request at a time."""

    def __init__(self, next_write: NextWrite, link: Link, head: bytes) -> None:
        self._next_write = next_write
        self._link = link
        self._head = head
        # The fault for the request in flight
        self._plan: Plan | None = None

    async def forward(self) -> None:
        while True:
            # Forward the headers now: the client may await 100 Continue before it sends the body.
            await write(self._link.server, self._head)
            line, *lines = self._head.removesuffix(_HEAD_END).split(b"\r\n")
            headers = Headers(tuple(map(read_header, lines)))
            if headers.is_chunked:
                body, content = await _chunks(self._link.requests)
            else:
                body = content = await self._link.requests.readexactly(headers.length)
            path = line.split(b" ")[1]
            # Ignore the version prefix, which can be /v3 or /v3beta.
            kind = _REQUESTS.get(path[path.find(b"/", 1) :])
            if kind is not None:
                self._plan = _plan(self._next_write, kind, content, is_json=True)
            if self._plan is not None and self._plan.fault == "refused":
                await write(self._link.client, _REFUSAL)
                raise EOFError
            await write(self._link.server, body)
            self._head = await self._link.requests.readuntil(_HEAD_END)

    async def answer(self) -> None:
        while True:
            data = await read(self._link.answers)
            plan, self._plan = self._plan, None
            if plan is not None:
                await plan.disturb_answer()
            await write(self._link.client, data)


class _Frame(NamedTuple):
    kind: int
    flags: int
    stream: bytes
    content: bytes | tuple[Field, ...]


class _Http2:
    """An HTTP/2 connection, which multiplexes concurrent requests."""

    def __init__(self, next_write: NextWrite, link: Link) -> None:
        self._next_write = next_write
        self._link = link
        self._decoder = Decoder()
        # The header block received so far, which may span several frames
        self._block = b""
        # Maps each stream that carries a write to its request class and the bytes received so far.
        self._writes: dict[bytes, tuple[type[Message], bytearray]] = {}
        self._plans: dict[bytes, Plan] = {}
        # The frames of late responses. The other calls on the connection overtake them.
        self._held: dict[bytes, list[_Frame]] = {}
        self._answer_decoder = Decoder()
        self._encoder = Encoder()
        self._encoder.limit_table(0)

    async def forward(self) -> None:
        while True:
            head, payload = await _frame(self._link.requests)
            kind, flags, stream = head[3], head[4], head[5:]
            if kind in (frames.HEADERS, frames.CONTINUATION):
                self._read_headers(kind, flags, stream, payload)
            elif kind == frames.DATA and stream in self._writes:
                self._read_data(stream, payload)
                if stream in self._plans and self._plans[stream].fault == "refused":
                    del self._plans[stream]
                    await self._refuse(stream, len(payload))
                    continue
            await write(self._link.server, head + payload)

    def _read_headers(self, kind: int, flags: int, stream: bytes, payload: bytes) -> None:
        if kind == frames.HEADERS and flags & frames.HAS_PRIORITY:
            payload = payload[5:]
        self._block += payload
        if flags & frames.END_HEADERS:
            path = self._decoder.decode(self._block).get(b":path", b"")
            self._block = b""
            if path in _REQUESTS:
                self._writes[stream] = _REQUESTS[path], bytearray()

    def _read_data(self, stream: bytes, payload: bytes) -> None:
        """Buffer request data, and check for a planned fault once the request is complete."""
        kind, received = self._writes[stream]
        received += payload
        size = int.from_bytes(received[1:PREFIX_BYTES], "big")
        if len(received) >= PREFIX_BYTES + size:
            del self._writes[stream]
            content = bytes(received[PREFIX_BYTES:])
            plan = _plan(self._next_write, kind, content, is_json=False)
            if plan is not None:
                self._plans[stream] = plan

    async def _refuse(self, stream: bytes, size: int) -> None:
        """Refuse a write, and reset its stream before the server has the whole request."""
        reset = frames.frame(frames.RST_STREAM, 0, stream, frames.number(frames.CANCEL))
        await write(self._link.server, reset)
        # The server never sees the last DATA frame, so refund that frame's flow-control credit.
        update = frames.frame(frames.WINDOW_UPDATE, 0, frames.CONNECTION, frames.number(size))
        await write(self._link.client, update)
        await self._fail(stream, RESOURCE_EXHAUSTED, "etcdserver: too many requests")

    async def _lose(self, frame: _Frame) -> None:
        """Drop a frame of a response, and fail its call without affecting the other calls."""
        if frame.kind == frames.DATA and frame.content:
            # The client never sees this frame, so refund its flow-control credit.
            credit = frames.number(len(frame.content))
            for window in (frames.CONNECTION, frame.stream):
                await write(
                    self._link.server, frames.frame(frames.WINDOW_UPDATE, 0, window, credit)
                )
        if frame.flags & frames.END_STREAM:
            del self._plans[frame.stream]
            await self._fail(frame.stream, *TIMED_OUT)

    async def _fail(self, stream: bytes, code: int, message: str) -> None:
        fields = (
            (b":status", b"200"),
            (b"content-type", b"application/grpc"),
            (b"grpc-status", b"%d" % code),
            (b"grpc-message", message.encode()),
        )
        await self._send(_Frame(frames.HEADERS, frames.END_STREAM, stream, fields))

    async def answer(self) -> None:
        async with TaskGroup() as delays:
            while True:
                frame = await self._next_answer()
                if frame.kind in (frames.HEADERS, frames.DATA) and frame.stream in self._plans:
                    if self._plans[frame.stream].fault == "lost":
                        await self._lose(frame)
                        continue
                    self._held[frame.stream] = []
                    delays.create_task(self._disturb(frame.stream, self._plans.pop(frame.stream)))
                if frame.stream in self._held:
                    self._held[frame.stream].append(frame)
                else:
                    await self._send(frame)

    async def _disturb(self, stream: bytes, plan: Plan) -> None:
        await plan.disturb_answer()
        held = self._held[stream]
        while held:
            await self._send(held.pop(0))
        del self._held[stream]

    async def _next_answer(self) -> _Frame:
        """Read a frame of the server. Headers are decoded, so that they can be reordered."""
        head, payload = await _frame(self._link.answers)
        kind, flags, stream = head[3], head[4], head[5:]
        if kind != frames.HEADERS:
            return _Frame(kind, flags, stream, payload)
        while not head[4] & frames.END_HEADERS:
            head, more = await _frame(self._link.answers)
            payload += more
        fields = (*self._answer_decoder.decode(payload).items(),)
        return _Frame(kind, flags & frames.END_STREAM, stream, fields)

    async def _send(self, frame: _Frame) -> None:
        kind, flags, stream, content = frame
        if isinstance(content, bytes):
            data = frames.frame(kind, flags, stream, content)
        else:
            data = frames.header_frames(flags, stream, self._encoder.encode(content))
        await write(self._link.client, data)


def _plan(
    next_write: NextWrite, kind: type[Message], content: bytes, *, is_json: bool
) -> Plan | None:
    try:
        request = kind.from_json(json.loads(content)) if is_json else kind.decode(content)
    except ValueError:
        return None  # The server will reject the malformed request.
    return next_write.take(request)


async def _chunks(source: StreamReader) -> tuple[bytes, bytes]:
    """Read a chunked body, and return both its raw bytes and its decoded content."""
    body = content = b""
    size = 1
    while size:
        line = await source.readuntil(b"\r\n")
        size = int(line.partition(b";")[0], 16)
        chunk = await source.readexactly(size + 2)
        body += line + chunk
        content += chunk[:-2]
    return body, content


async def _frame(source: StreamReader) -> tuple[bytes, bytes]:
    """Read the next HTTP/2 frame, and return its header and payload."""
    head = await source.readexactly(frames.HEAD_BYTES)
    return head, await source.readexactly(int.from_bytes(head[:3], "big"))
