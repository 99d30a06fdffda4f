"""A simulated HTTP/2 client, which checks that the member respects flow control.

The client respects the windows of its streams. It ignores that of the connection, which the member
replenishes on receipt.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Final, TypeAlias

from pyetcd.http.streams import STREAM_WINDOW
from pyetcd.protocol.framing import frames
from pyetcd.protocol.framing.frames import CONNECTION, frame, number
from pyetcd.protocol.framing.hpack import Decoder, Encoder
from raft.sim import Unsafe, World
from scripts.sim.network.link import Capacity, Link

CANCEL: Final = 8
# The code that `on_reset` receives, in place of an RST_STREAM code, if the connection is lost
LOST: Final = -1

Headers: TypeAlias = dict[bytes, bytes]


@dataclass(slots=True)
class _Stream:
    on_data: Callable[[bytes], None]
    on_end: Callable[[Headers], None]
    on_reset: Callable[[int], None]
    # The response headers and trailers received so far
    headers: Headers = field(default_factory=dict)
    # Bytes received since the last WINDOW_UPDATE
    used_bytes: int = 0
    # If False, the client never sends window updates for this stream.
    is_read: bool = True
    # The part of the request that is waiting for `send_window`, and whether it is the last
    unsent: bytearray = field(default_factory=bytearray)
    is_complete: bool = False
    send_window: int = STREAM_WINDOW


class Http2Client(Link):
    """An HTTP/2 connection that carries any number of concurrent requests."""

    def __init__(
        self, world: World, delay_us: int, capacity: Capacity, user: str, window: int
    ) -> None:
        """Create a connection whose streams each have a flow-control window of `window` bytes."""
        super().__init__(world, delay_us, capacity, user)
        self._window = window
        self._random = world.stream(f"frame boundaries {world.clock.now}")
        self._used_bytes = 0
        self._streams: dict[bytes, _Stream] = {}
        self._ids = count(1, 2)
        self._encoder, self._decoder = Encoder(), Decoder()
        self._input = b""
        self._pings: deque[Callable[[], None]] = deque()

    def greet(self) -> None:
        """Send the connection preface and the initial SETTINGS frame."""
        settings = frames.INITIAL_WINDOW_SIZE.to_bytes(2, "big") + number(self._window)
        self.send(frames.PREFACE + frame(frames.SETTINGS, 0, CONNECTION, settings))

    def open(
        self,
        path: bytes,
        content_type: bytes,
        *,
        on_data: Callable[[bytes], None],
        on_end: Callable[[Headers], None],
        on_reset: Callable[[int], None],
    ) -> bytes:
        """Begin a POST request, and return the ID of its stream."""
        stream_id = number(next(self._ids))
        self._streams[stream_id] = _Stream(on_data, on_end, on_reset)
        fields = (
            (b":method", b"POST"),
            (b":scheme", b"https"),
            (b":path", path),
            (b":authority", b"member"),
            (b"content-type", content_type),
        )
        self.send(frames.header_frames(0, stream_id, self._encoder.encode(fields)))
        return stream_id

    def send_data(self, stream_id: bytes, data: bytes, *, is_last: bool) -> None:
        """Send part of a request, in frames whose boundaries are unrelated to its messages."""
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.unsent += data
            stream.is_complete = is_last
            self._send_frames(stream_id, stream)

    def _send_frames(self, stream_id: bytes, stream: _Stream) -> None:
        unsent = stream.unsent
        while unsent and stream.send_window:
            size = self._random.choice((self._random.randint(1, len(unsent)), len(unsent)))
            size = min(size, frames.MAX_PAYLOAD, stream.send_window)
            flags = frames.END_STREAM if stream.is_complete and size == len(unsent) else 0
            self.send(frame(frames.DATA, flags, stream_id, bytes(unsent[:size])))
            stream.send_window -= size
            del unsent[:size]

    def ping(self, on_pong: Callable[[], None]) -> None:
        self._pings.append(on_pong)
        self.send(frame(frames.PING, 0, CONNECTION, bytes(8)))

    def stop_reading(self, stream_id: bytes) -> None:
        """Stop consuming a stream's data, so that it stalls while other streams continue."""
        self._streams[stream_id].is_read = False

    def cancel(self, stream_id: bytes) -> None:
        """Reset a stream, unless it is already closed."""
        if self._streams.pop(stream_id, None) is not None:
            self.send(frame(frames.RST_STREAM, 0, stream_id, number(CANCEL)))

    def on_lost(self) -> None:
        while self._streams:
            self._streams.pop(next(iter(self._streams))).on_reset(LOST)

    def on_data(self, data: bytes) -> None:
        data = self._input + data
        start = 0
        while len(data) - start >= frames.HEAD_BYTES and not self.is_over:
            head = data[start : start + frames.HEAD_BYTES]
            size = int.from_bytes(head[:3], "big")
            if size > frames.MAX_PAYLOAD:
                raise Unsafe(f"a member sends a frame of {size} bytes")
            end = start + frames.HEAD_BYTES + size
            if end > len(data):
                break
            self._on_frame(head[3], head[4], head[5:], data[end - size : end])
            start = end
        self._input = data[start:]

    def _on_frame(self, kind: int, flags: int, stream_id: bytes, payload: bytes) -> None:
        stream = self._streams.get(stream_id)
        if kind == frames.HEADERS:
            # Decode headers even for cancelled streams, to keep the HPACK dynamic table in sync.
            headers = self._decoder.decode(payload)
            if stream is not None:
                stream.headers |= headers
        elif kind == frames.DATA:
            used = self._used_bytes + len(payload)
            self._used_bytes = self._replenish(CONNECTION, used, frames.DEFAULT_WINDOW)
            if stream is not None and stream.is_read:
                used = stream.used_bytes + len(payload)
                stream.used_bytes = self._replenish(stream_id, used, self._window)
                stream.on_data(payload)
        else:
            self._on_control_frame(kind, flags, stream_id, payload)
            return
        if flags & frames.END_STREAM and stream_id in self._streams:
            stream = self._streams.pop(stream_id)
            stream.on_end(stream.headers)

    def _on_control_frame(self, kind: int, flags: int, stream_id: bytes, payload: bytes) -> None:
        if kind == frames.RST_STREAM and stream_id in self._streams:
            self._streams.pop(stream_id).on_reset(int.from_bytes(payload, "big"))
        elif kind in (frames.SETTINGS, frames.PING) and not flags & frames.ACK:
            self.send(frame(kind, frames.ACK, CONNECTION, payload if kind == frames.PING else b""))
        elif kind == frames.PING:
            self._pings.popleft()()
        elif kind == frames.WINDOW_UPDATE and stream_id in self._streams:
            stream = self._streams[stream_id]
            stream.send_window += int.from_bytes(payload, "big")
            self._send_frames(stream_id, stream)
        elif kind == frames.GOAWAY and payload[4:8] != number(frames.NO_ERROR):
            raise Unsafe(f"a member rejects a valid connection: {payload[8:]!r}")

    def _replenish(self, stream_id: bytes, used: int, window: int) -> int:
        """Send WINDOW_UPDATE once a quarter of `window` is used, as Go's client does.

        Returns 0 if an update was sent, and `used` otherwise.
        """
        if used > window:
            raise Unsafe(f"a member sends {used} bytes into a window of {window}")
        if 4 * used < window:
            return used
        self.send(frame(frames.WINDOW_UPDATE, 0, stream_id, number(used)))
        return 0
