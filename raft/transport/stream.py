"""A stream: a connection after its handshake, which carries frames from one member to another.

A frame is a length (4 bytes, big-endian) and that many bytes. Both sides send empty frames when
they are idle, so that each notices a failure of the other side or of the network.
"""

import asyncio
from collections.abc import Callable
from typing import Final

HEADER_BYTES: Final = 4
_ALIVE: Final = bytes(HEADER_BYTES)
# A copy of a larger frame would take longer than a second call of the transport.
_LARGE_BYTES: Final = 256 << 10


class FrameError(Exception):
    """The received bytes are not a valid frame."""


class FrameReader:
    """Cuts the received bytes into frames.

    Invariants:
      1. It keeps less than one frame, and no more memory than bytes have arrived.
    """

    __slots__ = ("_max_bytes", "_rest", "_wanted_bytes")

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        # The beginning of a frame, and the size that it needs before it is worth another look.
        self._rest = bytearray()
        self._wanted_bytes = 0

    def is_inside_frame(self) -> bool:
        """Return whether a part of a frame's payload has arrived."""
        return len(self._rest) > HEADER_BYTES

    def feed(self, data: bytes) -> list[bytes]:
        """Return the frames that `data` completes, except empty ones. Raises FrameError."""
        if self._rest:
            self._rest += data
            if len(self._rest) < self._wanted_bytes:
                return []
            if HEADER_BYTES < self._wanted_bytes == len(self._rest):
                # The usual end of a large frame, which is copied only once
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
                raise FrameError(f"a frame of {length} bytes, more than {self._max_bytes}")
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
    """One end of a connection, from the end of its handshake to its loss.

    Invariants:
      1. `on_lost` is called exactly once, with the reason, and no callback follows it.
      2. A closed stream delivers no more frames, and is lost after `max_silent_ticks` ticks at the
         latest.
    """

    def __init__(
        self,
        *,
        on_frames: Callable[["PeerStream", list[bytes]], None],
        on_lost: Callable[["PeerStream", str], None],
        max_frame_bytes: int,
        max_silent_ticks: int,
        streams: set["PeerStream"],
        on_partial_frame: Callable[[], None] | None = None,
    ) -> None:
        """The stream is in `streams` while it has a connection.

        `on_partial_frame` is called for bytes that continue a frame without completing it.
        """
        self.age_ticks = 0
        # In the event loop's clock.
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
        """Take the connection after its handshake, with the bytes that followed the handshake."""
        self._transport = transport
        self.connected_at = asyncio.get_running_loop().time()
        self._streams.add(self)
        transport.set_protocol(self)
        if received:
            self.data_received(received)

    @property
    def write_buffer_bytes(self) -> int:
        """The number of written bytes that are not sent yet."""
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    def write(self, payload: bytes) -> None:
        """Send one frame, or drop it if the connection is closed; never waits."""
        assert self._transport is not None, "written to before the handshake"
        assert payload, "an empty frame carries no message"
        self._has_written = True
        # uvloop raises for a write to a closed connection, also before it has reported the loss.
        if not self._is_closing and not self._transport.is_closing():
            header = len(payload).to_bytes(HEADER_BYTES, "big")
            if len(payload) < _LARGE_BYTES:
                self._transport.write(header + payload)
            else:
                self._transport.write(header)
                self._transport.write(payload)

    def close(self, reason: str) -> None:
        """Close once the other side has received everything that was written.

        This side ends its own direction, and the other side then closes the connection. To close
        both directions would reset the connection if an empty frame arrived, and written data could
        be lost.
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
                self._transport.abort()  # the peer has left, and asyncio has not noticed it yet
        else:
            self._transport.close()

    def abort(self, reason: str) -> None:
        """Close at once; data that was not sent yet is lost."""
        self._reason = self._reason or reason
        if self._transport is not None:
            self._transport.abort()

    def tick(self) -> None:
        """Count one tick: send an empty frame if idle, close the connection if it is silent.

        Ticks are counted instead of measuring time, because a process that was stopped for a while
        would otherwise close its connections when it continues.
        """
        self.age_ticks += 1
        self._silent_ticks += 1
        if self._silent_ticks > self._max_silent_ticks:
            self.abort(f"nothing received for {self._max_silent_ticks} ticks")
        elif not self._has_written and not self._is_closing and not self.write_buffer_bytes:
            if self._transport is not None and not self._transport.is_closing():
                self._transport.write(_ALIVE)
        self._has_written = False

    def data_received(self, data: bytes) -> None:
        """Deliver the frames that these bytes complete."""
        if self._is_closing:
            return
        self._silent_ticks = 0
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
        """Report the loss."""
        self._streams.discard(self)
        if not self.lost.done():
            self.lost.set_result(None)
        self._on_lost(self, self._reason or (str(exc) if exc is not None else "closed by peer"))
