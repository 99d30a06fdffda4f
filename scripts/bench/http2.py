"""gRPC clients that need little CPU time for each request.

Libraries need more time for a request than the servers. So these clients encode all headers ahead,
and look only at what they need of an answer: whether it has ended, and its status.
"""

import ssl
import struct
import time
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import cycle, islice
from typing import Final

import hpack

from pyetcd.protocol.framing import frames
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, WatchCreateRequest, WatchRequest
from scripts.bench.load import Address, Client, Refused

# The size of the payload, in two parts, the type, the flags, and the number of the stream
HEAD: Final = struct.Struct(">BHBBI")
# Many, because encoding them takes long, and a cycle begins with longer ones.
CYCLE: Final = 2_000
# The client accepts 1 GiB of answers on each stream, and tells the server in time that it has read
# them. Requests are small: all that are in flight fit into the window that each server has.
WINDOW: Final = 1 << 30
GREETING: Final = (
    frames.PREFACE
    + frames.frame(frames.SETTINGS, 0, frames.CONNECTION, b"\0\4" + frames.number(WINDOW))
    + frames.frame(frames.WINDOW_UPDATE, 0, frames.CONNECTION, frames.number(WINDOW))
)

# Leases live for 60 seconds. A response that has renewed one ends with this field.
TTL_SECONDS: Final = 60
RENEWED: Final = bytes([0x18, TTL_SECONDS])


def framed(message: Message) -> bytes:
    """Return a message as gRPC sends it."""
    data = message.encode()
    return b"\0" + frames.number(len(data)) + data


@cache
def headers(*paths: str, has_deadlines: bool = False) -> list[tuple[bytes, bytes]]:
    """Return the headers of many requests, which call some methods in turn.

    Each one has the beginning of its frame, and its payload. They are those of etcd's Go client.
    Deadlines differ from request to request. So each one changes the table of the connection, and
    servers cannot recognize the payload.
    """
    encoder = hpack.Encoder()
    # This empties the table when the headers are used again.
    encoder.header_table_size = 0
    encoder.header_table_size = 4096
    found = []
    for number, path in enumerate(islice(cycle(paths), CYCLE)):
        fields = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "127.0.0.1:2379"),
            ("content-type", "application/grpc"),
            ("user-agent", "grpc-go/1.71.1"),
            ("te", "trailers"),
        ]
        if has_deadlines:
            fields.append(("grpc-timeout", f"{4_999_999 - number}u"))
        block = encoder.encode(fields)
        found.append(
            (frames.frame_head(frames.HEADERS, frames.END_HEADERS, b"", len(block)), block)
        )
    return found


def data_frames(stream: bytes, data: bytes, *, is_last: bool) -> Iterator[bytes]:
    """Yield the frames of messages, which may be the last ones of a request."""
    for start in range(0, len(data), frames.MAX_PAYLOAD):
        part = data[start : start + frames.MAX_PAYLOAD]
        ends = is_last and start + len(part) == len(data)
        yield frames.frame(frames.DATA, frames.END_STREAM if ends else 0, stream, part)


@cache
def data_head(size: int) -> bytes:
    """Return the beginning of the only DATA frame of a request, without the stream."""
    return frames.frame_head(frames.DATA, frames.END_STREAM, b"", size)


class Connection(Client):
    """Reads the frames of the answers."""

    # Whether `on_data` is called; that needs time.
    reads_data = False

    def __init__(self, address: Address, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(address, tls)
        self.socket.sendall(GREETING)
        self._rest = b""
        self._unconfirmed = 0
        self._decoder = hpack.Decoder()
        # Blocks that contain no error, and that leave the table of the decoder as it is
        self._good_blocks: set[bytes] = set()

    def on_data(self, stream: int, data: bytes) -> None:
        """Use a part of an answer."""
        raise NotImplementedError

    def read_frames(self) -> list[int]:
        """Read what has arrived; return the streams on which the server has finished."""
        received = self.read()
        self._unconfirmed += len(received)
        if self._unconfirmed > WINDOW // 2:
            size = frames.number(self._unconfirmed)
            self.socket.sendall(frames.frame(frames.WINDOW_UPDATE, 0, frames.CONNECTION, size))
            self._unconfirmed = 0
        data = self._rest + received
        ended = []
        at, last = 0, len(data) - frames.HEAD_BYTES
        while at <= last:
            high, low, kind, flags, stream = HEAD.unpack_from(data, at)
            start = at + frames.HEAD_BYTES
            end = start + (high << 16 | low)
            if end > len(data):
                break
            at = end
            if kind == frames.HEADERS:
                if data[start:end] not in self._good_blocks:
                    self._check(data[start:end])
                if flags & frames.END_STREAM:
                    ended.append(stream)
            elif kind != frames.DATA:
                self._control(kind, flags, data[start:end])
            elif self.reads_data:
                self.on_data(stream, data[start:end])
        self._rest = data[at:]
        return ended

    def _check(self, block: bytes) -> None:
        """Raise Refused if these headers or trailers report an error."""
        fields = dict(self._decoder.decode(block, raw=True))
        if fields.get(b":status", b"200") != b"200" or fields.get(b"grpc-status", b"0") != b"0":
            raise Refused(f"the server has refused a request: {fields}")
        if min(block) >= 0x80:  # It has only numbers of fields that are in the table.
            self._good_blocks.add(block)
        else:
            self._good_blocks.clear()

    def _control(self, kind: int, flags: int, payload: bytes) -> None:
        # etcd can follow a complete response with a reset without an error (RFC 9113 8.1).
        is_reset = kind == frames.RST_STREAM and payload != frames.number(frames.NO_ERROR)
        if is_reset or kind == frames.GOAWAY:
            raise Refused(f"the server has ended a request or the connection: {payload!r}")
        if kind in (frames.PING, frames.SETTINGS) and not flags & frames.ACK:
            answer = payload if kind == frames.PING else b""
            self.socket.sendall(frames.frame(kind, frames.ACK, frames.CONNECTION, answer))


class Calls(Connection):
    """Calls methods. `streams` requests are in flight at the same time."""

    def __init__(
        self,
        address: Address,
        headers: Sequence[tuple[bytes, bytes]],
        messages: Iterator[bytes],
        streams: int = 1,
        *,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(address, tls)
        self._headers = cycle(headers)
        self._messages = messages
        self._streams = streams
        self._next_stream = 1
        # When the request of each stream was sent
        self._sent: dict[int, float] = {}

    def start(self) -> None:
        self._send(self._streams, time.perf_counter())

    def receive(self) -> None:
        ended = self.read_frames()
        if not ended:
            return
        now = time.perf_counter()
        self.latencies += [now - self._sent.pop(stream) for stream in ended]
        self.answers += len(ended)
        if now < self.end:
            self._send(len(ended), now)
        self.is_done = not self._sent

    def _send(self, count: int, now: float) -> None:
        parts: list[bytes] = []
        number = self._next_stream
        # The messages first: at their end, `zip` would drop headers that it has already taken.
        for message, (head, block) in zip(
            islice(self._messages, count), self._headers, strict=False
        ):
            stream = number.to_bytes(4, "big")
            parts += (head, stream, block)
            if len(message) <= frames.MAX_PAYLOAD:
                parts += (data_head(len(message)), stream, message)
            else:
                parts += data_frames(stream, message, is_last=True)
            self._sent[number] = now
            number += 2
        self._next_stream = number
        self.socket.sendall(b"".join(parts))


class Download(Calls):
    """Makes one call, whose response can exceed the initial window of its stream."""

    reads_data = True

    def __init__(self, address: Address, path: str, message: bytes) -> None:
        super().__init__(address, headers(path), iter([message]))
        self._unconfirmed_data = 0

    def on_data(self, stream: int, data: bytes) -> None:
        self._unconfirmed_data += len(data)
        if self._unconfirmed_data > WINDOW // 2:
            size = frames.number(self._unconfirmed_data)
            self.socket.sendall(frames.frame(frames.WINDOW_UPDATE, 0, frames.number(stream), size))
            self._unconfirmed_data = 0


class Streams(Connection):
    """Opens streams of one method, and sends some messages on each."""

    reads_data = True

    def __init__(
        self,
        address: Address,
        path: str,
        streams: Sequence[bytes],
        tls: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(address, tls)
        parts = []
        for number, (messages, (head, block)) in enumerate(
            zip(streams, headers(path), strict=False)
        ):
            stream = frames.number(2 * number + 1)
            parts += [head, stream, block, *data_frames(stream, messages, is_last=False)]
        self._first = b"".join(parts)

    def start(self) -> None:
        self.socket.sendall(self._first)
        self._first = b""

    def receive(self) -> None:
        if self.read_frames():
            raise Refused("the server has ended a stream")


class KeepAlives(Streams):
    """Renews leases. Each one has a stream, with one request in flight."""

    def __init__(self, address: Address, leases: Sequence[int]) -> None:
        requests = [framed(LeaseKeepAliveRequest(lease)) for lease in leases]
        super().__init__(address, "/etcdserverpb.Lease/LeaseKeepAlive", requests)
        self._requests = {
            2 * number + 1: frames.frame(frames.DATA, 0, frames.number(2 * number + 1), request)
            for number, request in enumerate(requests)
        }
        self._in_flight = 0
        # The streams that have just received a response, and when each request was sent
        self._answered: list[int] = []
        self._sent: dict[int, float] = {}

    def start(self) -> None:
        self._sent = dict.fromkeys(self._requests, time.perf_counter())
        super().start()
        self._in_flight = len(self._requests)
        # The next start finds open streams.
        self._first = b"".join(self._requests.values())

    def on_data(self, stream: int, data: bytes) -> None:
        if not data.endswith(RENEWED):
            raise Refused(f"a lease was not renewed: {data!r}")
        self._answered.append(stream)

    def receive(self) -> None:
        super().receive()
        now = time.perf_counter()
        answered, self._answered = self._answered, []
        self.answers += len(answered)
        self.latencies += [now - self._sent[stream] for stream in answered]
        if now < self.end:
            self._sent.update(dict.fromkeys(answered, now))
            self.socket.sendall(b"".join([self._requests[stream] for stream in answered]))
        else:
            self._in_flight -= len(answered)
            self.is_done = not self._in_flight


class Watches(Streams):
    """Watches a key range several times, on one stream.

    At first, it is done when all watches exist.
    """

    def __init__(
        self,
        address: Address,
        request: WatchCreateRequest,
        watches: int,
        *,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        message = framed(WatchRequest(create_request=request))
        super().__init__(address, "/etcdserverpb.Watch/Watch", [message * watches], tls)
        self._watches = watches
        self._created = 0
        self._expected = 0
        self._key = request.key
        self._rest_of_message = b""

    def expect(self, events: int) -> None:
        """Expect more events for each watch."""
        self._expected += events * self._watches

    def on_data(self, stream: int, data: bytes) -> None:
        data = self._rest_of_message + data
        at = 0
        while len(data) >= at + 5:
            end = at + 5 + int.from_bytes(data[at + 1 : at + 5], "big")
            if len(data) < end:
                break
            events = data.count(self._key, at, end)
            self.answers += events
            self._created += not events
            at = end
        self._rest_of_message = data[at:]

    def receive(self) -> None:
        super().receive()
        self.is_done = (self._created, self.answers) == (self._watches, self._expected)
