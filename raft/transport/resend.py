"""Repeats unconfirmed frames on the next stream, without ever delivering one twice.

Raft repeats most messages, but not a forwarded proposal, whose client would wait for its timeout.
So both sides count the frames of a stream. The sender keeps those that no receipt has covered yet,
and labels them with their original stream and number when it switches streams.
"""

import os
from collections import deque
from typing import Final

# The first byte of a resent frame. In other frames, that byte is the protocol version.
RESENT: Final = 0
ID_BYTES: Final = 8
_ID_END: Final = 1 + ID_BYTES
_LABEL_BYTES: Final = _ID_END + 8
# How much a sender keeps. Older frames are lost if their stream fails.
MAX_BACKLOG_BYTES: Final = 4 * 1024 * 1024
# How many of a peer's streams a receiver remembers. Frames resent from older ones are dropped.
_MAX_STREAMS: Final = 8
# How many discarded frames a sender tracks, in case the peer never confirms them.
_MAX_DISCARDED_FRAMES: Final = 64 * 1024


class Backlog:
    """The frames sent on one stream that may not have arrived."""

    def __init__(self) -> None:
        # The ID that the receiver has given the stream, or b"" before the first receipt.
        self._stream_id = b""
        self._sent = 0
        # The latest frames, the last of which has the number `_sent`.
        self._frames: deque[bytes] = deque()
        # Positions in the stream, counting only payloads: the end of the last frame, the end of the
        # last confirmed one, and the start of `_frames`.
        self.sent_bytes = 0
        self.confirmed_bytes = 0
        self._start_bytes = 0
        # The end of each unconfirmed frame that precedes `_frames`.
        self._discarded_ends: deque[int] = deque(maxlen=_MAX_DISCARDED_FRAMES)

    @property
    def unconfirmed_bytes(self) -> int:
        return self.sent_bytes - self.confirmed_bytes

    def add(self, frame: bytes) -> None:
        self._sent += 1
        self._frames.append(frame)
        self.sent_bytes += len(frame)
        while self.sent_bytes - self._start_bytes > MAX_BACKLOG_BYTES:
            self._discard_oldest()

    def confirm(self, stream_id: bytes, arrived: int) -> None:
        """Forget the stream's first `arrived` frames."""
        self._stream_id = stream_id
        frames, ends = self._frames, self._discarded_ends
        while ends and self._sent - len(frames) - len(ends) < arrived:
            self.confirmed_bytes = ends.popleft()
        while frames and self._sent - len(frames) < arrived:
            self._start_bytes += len(frames.popleft())
            self.confirmed_bytes = self._start_bytes

    def take(self) -> list[bytes]:
        """Remove the frames, and return them labelled for another stream."""
        frames = list(self._frames)
        while self._frames:
            self._discard_oldest()
        if not self._stream_id:
            return []
        first = self._sent - len(frames) + 1
        return [
            # A frame that has a label keeps it, because that is how the receiver recognizes it.
            frame
            if frame[0] == RESENT
            else bytes([RESENT]) + self._stream_id + number.to_bytes(8, "big") + frame
            for number, frame in enumerate(frames, first)
        ]

    def _discard_oldest(self) -> None:
        self._start_bytes += len(self._frames.popleft())
        self._discarded_ends.append(self._start_bytes)


class Tally:
    """Counts the frames of one incoming stream."""

    def __init__(self) -> None:
        # Unpredictable even with a seeded generator, so that a restarted member cannot reuse it.
        self.stream_id = os.urandom(ID_BYTES)
        # The number of the last frame that arrived on the stream itself.
        self.arrived = 0
        # The number of the last frame that was delivered, whichever stream carried it.
        self.delivered = 0


class Tallies:
    """Recognizes repeated frames on the streams from one peer."""

    def __init__(self) -> None:
        self._by_stream: dict[bytes, Tally] = {}

    def add(self, tally: Tally) -> None:
        """Remember a stream, or make a known one the last to be forgotten."""
        self._by_stream.pop(tally.stream_id, None)
        if len(self._by_stream) >= _MAX_STREAMS:
            del self._by_stream[next(iter(self._by_stream))]
        self._by_stream[tally.stream_id] = tally

    def accept(self, tally: Tally, frame: bytes) -> bytes:
        """Count a frame, and return its payload, or b"" if it may have been delivered before."""
        tally.arrived += 1
        number = tally.arrived
        if frame[0] == RESENT:
            origin = self._by_stream.get(frame[1:_ID_END])
            if origin is None:
                return b""
            tally, number = origin, int.from_bytes(frame[_ID_END:_LABEL_BYTES], "big")
            frame = frame[_LABEL_BYTES:]
        if number <= tally.delivered:
            return b""
        tally.delivered = number
        return frame
