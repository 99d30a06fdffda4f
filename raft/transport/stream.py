"""Streams, which carry frames from one member to another once the handshake is complete.

A frame is a 4-byte big-endian length followed by the payload. Both sides send empty frames as
keepalives when idle, so that each can detect a failure of the other side or of the network.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from raft.transport.resend import Backlog, Tally

HEADER_BYTES: Final = 4
_ALIVE: Final = bytes(HEADER_BYTES)
# The payload size above which a separate write for the header is cheaper than concatenating.
_LARGE_BYTES: Final = 256 << 10


class FrameError(Exception):
    """The received bytes are not a valid frame."""


class FrameReader:
    """Splits a byte stream into frames.

    Invariants:
      1. It buffers less than one frame, and never allocates memory for bytes that have not arrived.
    """

    __slots__ = ("_max_bytes", "_rest", "_wanted_bytes")

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        # The partial frame received so far, and the size it must reach before parsing can resume.
        self._rest = bytearray()
        self._wanted_bytes = 0

    def is_inside_frame(self) -> bool:
        """Return whether part of a frame's payload has arrived."""
        return len(self._rest) > HEADER_BYTES

    def feed(self, data: bytes) -> list[bytes]:
        """Return the non-empty frames completed by `data`. Raises FrameError if one is too big."""
        if self._rest:
            self._rest += data
            if len(self._rest) < self._wanted_bytes:
                return []
            if HEADER_BYTES < self._wanted_bytes == len(self._rest):
                # Fast path: `data` exactly completes the frame, so copy the payload only once.
                frame = bytes(memoryview(self._rest)[HEADER_BYTES:])
                self._rest = bytearray()
                return [frame]
            data = bytes(self._rest)
            self._rest.clear()
        frames: list[bytes] = []
        size = len(data)
        start = 0
        wanted = HEADER_BYTES
        while size - start >= HEADER_BYTES:
            begin = start + HEADER_BYTES
            length = int.from_bytes(data[start:begin], "big")
            if length > self._max_bytes:
                raise FrameError(f"frame of {length} bytes exceeds the limit of {self._max_bytes}")
            if size - begin < length:
                wanted += length
                break
            start = begin + length
            if length:
                frames.append(data[begin:start])
        if start < size:
            self._rest += data[start:]
            self._wanted_bytes = wanted
        return frames


class PeerStream(asyncio.Protocol):
    """One end of a connection, from the end of the handshake until it is closed.

    Invariants:
      1. `on_lost` is called exactly once, with the reason, and is the last callback.
      2. After `close`, no more frames are delivered, and `on_lost` is called within
         `max_silent_ticks` ticks.
    """

    def __init__(
        self,
        *,
        on_frames: Callable[[PeerStream, list[bytes]], None],
        on_lost: Callable[[PeerStream, str], None],
        max_frame_bytes: int,
        max_silent_ticks: int,
        streams: set[PeerStream],
        on_partial_frame: Callable[[], None] | None = None,
    ) -> None:
        """Create a stream, which adds itself to `streams` for as long as it is connected.

        `on_partial_frame` is called when data arrives that does not complete the current frame.
        """
        self.age_ticks = 0
        # Set whenever data arrives. The stream's owner may clear it.
        self.has_received = False
        # How many times data has arrived.
        self.read_count = 0
        # What an outgoing stream has sent, if its peer sends receipts, and what an incoming one has
        # received.
        self.backlog: Backlog | None = None
        self.tally = Tally()
        # When the stream connected, according to the event loop's clock.
        self.connected_at = 0.0
        self.lost = asyncio.get_running_loop().create_future()
        self._on_frames = on_frames
        self._on_partial_frame = on_partial_frame
        self._on_lost = on_lost
        self._frames = FrameReader(max_frame_bytes)
        self._max_silent_ticks = max_silent_ticks
        self._streams = streams
        self._transport: asyncio.Transport | None = None
        self._silent_ticks = 0
        self._has_written = False
        self._is_closing = False
        self._reason = ""

    def take_over(self, transport: asyncio.Transport, received: bytes) -> None:
        """Take over a connection after its handshake, along with any bytes already received."""
        self._transport = transport
        self.connected_at = asyncio.get_running_loop().time()
        self._streams.add(self)
        transport.set_protocol(self)
        if received:
            self.data_received(received)

    @property
    def is_lively(self) -> bool:
        """Whether the stream is open, and has not missed a whole tick's keepalives."""
        return self._silent_ticks <= 1 and not self.lost.done()

    @property
    def write_buffer_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    def write(self, payload: bytes) -> None:
        """Send one frame without blocking, or drop it if the connection is closed."""
        assert self._transport is not None, "written to before the handshake"
        assert payload, "an empty frame carries no message"
        self._has_written = True
        if self.backlog is not None:
            self.backlog.add(payload)
        # uvloop raises on writes to a closed connection, even before it has reported the loss.
        if not self._is_closing and not self._transport.is_closing():
            header = len(payload).to_bytes(HEADER_BYTES, "big")
            if len(payload) < _LARGE_BYTES:
                self._transport.write(header + payload)
            else:
                self._transport.write(header)
                self._transport.write(payload)

    def write_keepalives(self, count: int = 1) -> None:
        """Send empty frames in a single write, or drop them if the connection is closed."""
        transport = self._transport
        if transport is not None and not self._is_closing and not transport.is_closing():
            self._has_written = True
            transport.write(_ALIVE * count)

    def close(self, reason: str) -> None:
        """Close the stream once the peer has received everything that was written.

        This half-closes the connection and lets the peer finish closing it. After a full close, an
        incoming keepalive would cause a reset, and data that was already written could be lost.
        """
        self._reason = self._reason or reason
        if self._transport is None or self._is_closing:
            return
        self._is_closing = True
        self._silent_ticks = 0
        if self._transport.can_write_eof() and not self._transport.is_closing():
            try:
                self._transport.write_eof()
            except OSError:
                self._transport.abort()  # the peer has disconnected, but asyncio hasn't noticed yet
        else:
            self._transport.close()

    def abort(self, reason: str) -> None:
        """Close the connection immediately, discarding any unsent data."""
        self._reason = self._reason or reason
        if self._transport is not None:
            self._transport.abort()

    def tick(self) -> None:
        """Send a keepalive if the stream is idle, or close it if the peer has gone silent.

        This counts ticks instead of measuring time, because a process that was suspended for a
        while would otherwise close all its connections when it resumes.
        """
        self.age_ticks += 1
        self._silent_ticks += 1
        if self._silent_ticks > self._max_silent_ticks:
            self.abort(f"nothing received for {self._max_silent_ticks} ticks")
        elif not self._has_written and not self.write_buffer_bytes:
            self.write_keepalives()
        self._has_written = False

    def data_received(self, data: bytes) -> None:
        data = bytes(data)  # The default loop on Windows can pass a bytearray.
        if self._is_closing:
            return
        self._silent_ticks = 0
        self.has_received = True
        self.read_count += 1
        try:
            frames = self._frames.feed(data)
        except FrameError as error:
            self.abort(str(error))
            return
        if frames:
            self._on_frames(self, frames)
        elif self._on_partial_frame is not None and self._frames.is_inside_frame():
            self._on_partial_frame()

    def connection_lost(self, exc: Exception | None) -> None:
        self._streams.discard(self)
        if not self.lost.done():
            self.lost.set_result(None)
        # Drop the callbacks, whose owner may refer to this stream and would keep its buffers alive.
        on_lost, self._on_lost, self._on_frames = self._on_lost, _ignore, _ignore
        on_lost(self, self._reason or (str(exc) if exc is not None else "closed by peer"))


def _ignore(_stream: PeerStream, _value: object) -> None:
    pass
