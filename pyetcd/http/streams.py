"""The streams of an HTTP/2 connection, and how they share it.

All frames of one turn of the event loop are one write. Large answers take turns, one frame each, so
that they never hold up the small frames of other streams.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final, TypeAlias

from mypy_extensions import mypyc_attr

from pyetcd.certificates.tls import common_name
from pyetcd.http.frames import (
    DATA,
    DEFAULT_WINDOW,
    END_STREAM,
    FLOW_CONTROL_ERROR,
    MAX_PAYLOAD,
    MAX_WINDOW,
    NO_ERROR,
    RST_STREAM,
    Http2Error,
    frame,
    frame_head,
    header_frames,
    number,
)
from pyetcd.http.hpack import Encoder, Field
from pyetcd.step_size import StepSize
from raft.transport.addresses import address_text, host_of

# Frames of waiting data in one write. After that, other connections have their turn.
_FRAMES_PER_TURN: Final[StepSize] = 4
# Data beyond this size waits for the next turn, even if the client's windows are larger.
_BYTES_PER_TURN: Final[StepSize] = 16 << 20
# Large answers begin when the client has taken earlier ones except this size. Until then, only
# their small requests wait in memory.
MAX_UNREAD_BYTES: Final = 16 << 20
# Streams that are cancelled in one turn, when a client with many of them leaves.
_CANCELLED_PER_TURN: Final[StepSize] = 200
# The memory of an incomplete request, in addition to its data.
_STREAM_BYTES: Final = 1000

CallSoon: TypeAlias = Callable[[Callable[[], None]], object]


@mypyc_attr(allow_interpreted_subclasses=True)
class Stream:
    """One request and its answer. Applications derive a class that handles the `on_` methods.

    Invariants:
      1. `_unsent` has the data that waits for a window or the socket.
      2. The stream is in `Streams._ready` if it has such data and its own window is open.
    """

    def __init__(self, streams: "Streams", stream_id: bytes, headers: dict[bytes, bytes]) -> None:
        self.streams = streams
        self.id = stream_id
        self.headers = headers
        # The client has sent all of the request.
        self.is_complete = False
        # The answer is complete, or one side has given up.
        self.is_closed = False
        # The client has left, but the application still works on the request.
        self.is_abandoned = False
        self.is_ready = False
        # Data that the client's window does not have back yet.
        self.received_bytes = 0
        # The size of the incomplete request.
        self.held_bytes = 0
        # The difference between the window of this stream and that of a new one.
        self.window_change = 0
        # Data that is not sent yet.
        self.buffered_bytes = 0
        self._unsent: deque[bytes] | None = None
        # What is sent of the first item of `_unsent`.
        self._position = 0
        # Sent after `_unsent`.
        self._trailers: tuple[Field, ...] | None = None

    # --- implemented by applications ---

    def on_data(self, data: bytes) -> None:
        """Receive a part of the request's body."""
        raise NotImplementedError

    def on_end(self) -> None:
        """Handle the end of the request. This can be some turns of the event loop later."""
        raise NotImplementedError

    def on_reset(self) -> bool:
        """Handle a client that has cancelled the request, or disconnected.

        Returns whether the application continues to work on it until it calls `finish`.
        """
        raise NotImplementedError

    def on_shutdown(self) -> None:
        """End an answer that would have no end by itself."""
        raise NotImplementedError

    # --- called by applications; there is no effect after the stream is closed ---

    def hold(self, count: int) -> None:
        """Tell the size of the data that is kept until the request is complete; 0 for nothing."""
        if not self.is_closed:
            if count:
                count += _STREAM_BYTES
            self.streams.held_bytes += count - self.held_bytes
            self.held_bytes = count

    def send_headers(self, fields: tuple[Field, ...]) -> None:
        """Send the first headers of the answer."""
        if not self.is_closed:
            self.streams.send(header_frames(0, self.id, self.streams.encoder.encode(fields)))

    def send_data(self, data: bytes) -> None:
        """Send a part of the answer as soon as the client can take it."""
        if self.is_closed or self._trailers is not None or not data:
            return
        size = len(data)
        streams = self.streams
        if (
            self._unsent is None
            and size <= MAX_PAYLOAD
            and size <= streams.window
            and size <= streams.stream_window + self.window_change
            and streams.turn_bytes < _BYTES_PER_TURN
            and not streams.is_paused
        ):
            streams.turn_bytes += size
            streams.window -= size
            self.window_change -= size
            streams.send_data(self.id, data)
            return
        if self._unsent is None:
            self._unsent = deque()
        self._unsent.append(data)
        self._count_unsent(size)
        self.go_on()

    def prepare(self, count: int) -> None:
        """Count data of an answer that is not sent before it is complete; negative for less."""
        if not self.is_closed:
            self._count_unsent(count)
            self.streams.schedule()

    def _count_unsent(self, size: int) -> None:
        streams = self.streams
        self.buffered_bytes += size
        streams.buffered_bytes += size
        if streams.buffered_bytes >= MAX_UNREAD_BYTES:
            streams.has_room = False

    def finish(self, trailers: tuple[Field, ...]) -> None:
        """End the answer with these headers. They can be its only ones, or none."""
        if self.is_closed:
            self._end_abandoned()
            return
        if self._unsent is not None:
            if self._trailers is None:
                self._trailers = trailers
            return
        if trailers:
            block = self.streams.encoder.encode(trailers)
            self.streams.send(header_frames(END_STREAM, self.id, block))
        else:
            self.streams.send(frame(DATA, END_STREAM, self.id, b""))
        if not self.is_complete:
            # The client need not send the rest of its request.
            self.streams.send(frame(RST_STREAM, 0, self.id, number(NO_ERROR)))
        self.close()

    # --- called by `Streams` and the connection ---

    def reset(self, code: int) -> None:
        """Cancel the request because of its client's mistake."""
        self.streams.send(frame(RST_STREAM, 0, self.id, number(code)))
        self.cancel()

    def cancel(self) -> None:
        """Close the stream, and tell the application."""
        self.close()
        if self.on_reset():
            self.is_abandoned = True
            self.streams.abandoned += 1

    def close(self) -> None:
        """Forget the stream."""
        self.streams.buffered_bytes -= self.buffered_bytes
        self.buffered_bytes = 0
        self._unsent = None
        self.hold(0)
        self.is_closed = True
        self.streams.open.pop(self.id, None)

    def _end_abandoned(self) -> None:
        if self.is_abandoned:
            self.is_abandoned = False
            self.streams.abandoned -= 1
            # Other requests may wait for the end of this one.
            self.streams.schedule()

    def enlarge_window(self, size: int) -> None:
        """Let the client take more."""
        self.window_change += size
        if self.streams.stream_window + self.window_change > MAX_WINDOW:
            self.reset(FLOW_CONTROL_ERROR)
        else:
            self.go_on()

    def go_on(self) -> None:
        """Take part in sending if there is something to send."""
        if (
            not self.is_ready
            and self._unsent is not None
            and self.streams.stream_window + self.window_change > 0
        ):
            self.is_ready = True
            self.streams.add_ready(self)

    def send_next(self) -> None:
        """Send unsent data, at most the size of one frame."""
        self.is_ready = False
        unsent = self._unsent
        if unsent is None:
            return  # closed since it was ready
        streams = self.streams
        # Negative if the client has reduced the windows
        room = min(streams.window, streams.stream_window + self.window_change, MAX_PAYLOAD)
        while unsent and room > 0:
            data, start = unsent[0], self._position
            size = min(len(data) - start, room)
            streams.send_data(self.id, data[start : start + size])
            room -= size
            streams.window -= size
            self.window_change -= size
            self.buffered_bytes -= size
            streams.buffered_bytes -= size
            self._position += size
            if self._position == len(data):
                unsent.popleft()
                self._position = 0
        if unsent:
            self.go_on()
            return
        self._unsent = None
        if self._trailers is not None:
            self.finish(self._trailers)


class Streams:
    """The open streams of one connection, and what they send."""

    def __init__(
        self, transport: asyncio.Transport, call_soon: CallSoon, on_turn: Callable[[], None]
    ) -> None:
        """`on_turn` is called when there is something to send; it has to call `write`."""
        self._transport = transport
        self._call_soon = call_soon
        self._on_turn = on_turn
        self.open: dict[bytes, Stream] = {}
        self.encoder = Encoder()
        # What the client still accepts on the whole connection, and on a new stream.
        self.window = DEFAULT_WINDOW
        self.stream_window = DEFAULT_WINDOW
        # `stream_window` has changed in this turn.
        self._has_new_windows = False
        # The client reads too slowly: the socket is full.
        self.is_paused = False
        # The unsent data of all streams, and the size of their incomplete requests.
        self.buffered_bytes = 0
        self.held_bytes = 0
        # Whether large answers can begin. The connection sets it again.
        self.has_room = True
        # The size of the input of this turn, and what applications add to it.
        self.read_bytes = 0
        # Cancelled requests on which the application still works.
        self.abandoned = 0
        # Called with their names each `reminder_seconds` while the connection is open
        self.reminders: dict[str, Callable[[str], None]] = {}
        self.reminder_seconds = 0
        self.seconds = 0
        # Streams that can send, in the order of their turns.
        self._ready: deque[Stream] = deque()
        # The frames of the next write.
        self._frames: list[bytes] = []
        # The DATA frame at their end, while more data can join it: its stream (empty if there is no
        # such frame), its size, and the position of its head, which is written last.
        self._data_stream = b""
        self._data_size = 0
        self._data_at = 0
        # The size of the data that was added to them without waiting.
        self.turn_bytes = 0
        # `_run` is going to be called. Only once, because each call does the work of a turn.
        self._is_scheduled = False
        # `write` is going to be called in this turn.
        self._is_held = False

    @property
    def remote_address(self) -> str:
        """The client's `host:port`; empty for a unix socket or a lost connection."""
        name = self._transport.get_extra_info("peername")
        return address_text(host_of(name), name[1]) if isinstance(name, tuple) else ""

    @property
    def common_name(self) -> str:
        """The common name of the client's certificate; empty without a verified one."""
        return common_name(self._transport)

    def count_second(self) -> None:
        """Call the reminders when it is time."""
        self.seconds += 1
        if self.reminders and self.seconds >= self.reminder_seconds:
            self.seconds = 0
            for name, callback in [*self.reminders.items()]:
                callback(name)

    def send(self, data: bytes) -> None:
        """Send a frame with the next write."""
        self._end_data()
        self._frames.append(data)
        self.schedule()

    def send_data(self, stream_id: bytes, data: bytes) -> None:
        """Send data with the next write, in one frame with what the stream has just sent."""
        size = self._data_size + len(data)
        if stream_id != self._data_stream or size > MAX_PAYLOAD:
            self._end_data()
            self._data_at = len(self._frames)
            self._data_stream = stream_id
            self._frames.append(b"")
            size = len(data)
        self._data_size = size
        # Not joined, because thousands of watchers can share the data.
        self._frames.append(data)
        self.schedule()

    def _end_data(self) -> None:
        """Complete the frame that more data could have joined."""
        if self._data_stream:
            head = frame_head(DATA, 0, self._data_stream, self._data_size)
            self._frames[self._data_at] = head
            self._data_stream = b""

    def send_first(self, data: bytes) -> None:
        """Send a frame before all others of the next write."""
        self._end_data()
        self._frames.insert(0, data)
        self.schedule()

    def add_ready(self, stream: Stream) -> None:
        """Let a stream with unsent data take its turns."""
        self._ready.append(stream)
        self.schedule()

    def schedule(self) -> None:
        """Write in the next turn of the event loop."""
        if not self._is_scheduled and not self._is_held:
            self._is_scheduled = True
            self._call_soon(self._run)

    def _run(self) -> None:
        self._is_scheduled = False
        self._on_turn()

    def hold(self) -> None:
        """Schedule nothing, because the caller is going to call `write`."""
        self._is_held = True

    def write(self) -> None:
        """Send the frames of this turn, and a part of the waiting data."""
        if self._has_new_windows:
            self._has_new_windows = False
            for stream in list(self.open.values()):
                stream.go_on()
        count = 0
        ready = self._ready
        while ready and count < _FRAMES_PER_TURN and self.window > 0 and not self.is_paused:
            ready.popleft().send_next()
            count += 1
        if self._frames:
            self._end_data()
            data = b"".join(self._frames)
            self._frames.clear()
            self.turn_bytes = 0
            self._transport.write(data)
        self._is_held = False
        if ready and self.window > 0 and not self.is_paused:
            self.schedule()

    def enlarge_window(self, size: int) -> None:
        """Let the client take more on the whole connection. Raises Http2Error."""
        self.window += size
        if self.window > MAX_WINDOW:
            raise Http2Error(FLOW_CONTROL_ERROR, "the connection's window is too large")

    def resize_windows(self, size: int) -> None:
        """Apply the client's INITIAL_WINDOW_SIZE, also to open streams. Raises Http2Error."""
        if size > MAX_WINDOW:
            raise Http2Error(FLOW_CONTROL_ERROR, "INITIAL_WINDOW_SIZE is too large")
        if size != self.stream_window:
            self.stream_window = size
            # Later, because one read can have thousands of changes for thousands of streams.
            self._has_new_windows = True

    def cancel_all(self, done: Callable[[], None]) -> None:
        """Handle a lost connection, and call `done`: later if there are thousands of streams."""
        # Otherwise, a cycle of references would keep the connection in memory.
        self._on_turn = do_nothing
        self._ready.clear()
        self._cancel_next(done)

    def _cancel_next(self, done: Callable[[], None]) -> None:
        self._end_data()
        self._frames.clear()
        for stream in list(islice(self.open.values(), _CANCELLED_PER_TURN)):
            stream.cancel()
        if self.open:
            self._call_soon(partial(self._cancel_next, done))
        else:
            done()


def do_nothing() -> None:
    """Take the place of a callback."""
