"""HTTP/2 streams, and how they share a connection.

All frames produced in one event-loop iteration go out in a single write. Large responses are sent
round-robin, one frame at a time, so that they never hold up the small frames of other streams.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from itertools import islice
from typing import Final, TypeAlias

from mypy_extensions import mypyc_attr

from pyetcd.base.certificates.tls import certificate_serial, common_name
from pyetcd.base.step_size import StepSize
from pyetcd.http.budget import LARGE_BYTES, Account
from pyetcd.http.flushes import Flushes
from pyetcd.http.outbox import ABORTED, OPEN, Outbox
from pyetcd.http.reminders import Reminders
from pyetcd.http.request import FORWARDING_HEADERS
from pyetcd.http.uploads import Upload, Uploads
from pyetcd.protocol.framing.frames import (
    DATA,
    DEFAULT_WINDOW,
    END_STREAM,
    FLOW_CONTROL_ERROR,
    INTERNAL_ERROR,
    MAX_PAYLOAD,
    MAX_WINDOW,
    NO_ERROR,
    RST_STREAM,
    WINDOW_UPDATE,
    Http2Error,
    frame,
    frame_head,
    header_frames,
    number,
)
from pyetcd.protocol.framing.hpack import Decoder, Encoder, Field
from raft.transport.addresses import address_text, host_of

# How much a client may send on a new stream, and so what a queued upload holds per wait. The window
# is first replenished when half of it is used, by which time a large request has asked for a slot.
STREAM_WINDOW: Final = 2 * LARGE_BYTES
# The number of queued frames sent per write before other connections are served
_FRAMES_PER_ITERATION: Final[StepSize] = 16
# How many bytes may bypass the stream queues per iteration, even if the windows allow more
_BYTES_PER_ITERATION: Final[StepSize] = 16 << 20
# The number of streams cancelled per iteration when a client disconnects
_CANCELLED_PER_ITERATION: Final[StepSize] = 200

CallSoon: TypeAlias = Callable[[Callable[[], None]], object]


@mypyc_attr(allow_interpreted_subclasses=True)
class Http2Stream(Outbox):
    """One request and its response. Applications subclass it and implement the `on_` methods.

    Invariants:
    1. The stream is in `Streams.open` until it is delivered or aborted.
    2. It is in `Streams._ready` if it has queued data and its own window is open.
    """

    __slots__ = (
        "headers",
        "id",
        "is_abandoned",
        "is_complete",
        "is_ready",
        "receive_window",
        "streams",
        "timeout",
        "trailers",
        "window_change",
    )

    def __init__(self, streams: Streams, stream_id: bytes, headers: dict[bytes, bytes]) -> None:
        Outbox.__init__(self, streams.account)
        self.streams = streams
        self.id = stream_id
        self.headers = headers
        # The `grpc-timeout` header, which is not in `headers`. The decoder still has this request's
        # value, because a stream is created right after its header block has been decoded.
        self.timeout = streams.decoder.timeout
        # Whether the client has sent the whole request
        self.is_complete = False
        # Whether the client has cancelled the request while the application is still working on it
        self.is_abandoned = False
        self.is_ready = False
        # How many more bytes the client may send on this stream
        self.receive_window = STREAM_WINDOW
        # This stream's send window, relative to the initial window size
        self.window_change = 0
        self.trailers: tuple[Field, ...] = ()

    @property
    def remote_address(self) -> str:
        return self.streams.remote_address

    @property
    def certificate_serial(self) -> str:
        return certificate_serial(self.streams.transport)

    @property
    def common_name(self) -> str:
        is_direct = FORWARDING_HEADERS.isdisjoint(self.headers)
        return common_name(self.streams.transport) if is_direct else ""

    @property
    def has_certificate(self) -> bool:
        return FORWARDING_HEADERS.isdisjoint(self.headers) and self.certificate_serial != ""

    @property
    def has_left(self) -> bool:
        return self.state == ABORTED

    # --- implemented by applications ---

    def on_data(self, data: bytes) -> None:
        raise NotImplementedError

    def on_end(self) -> None:
        """Handle the end of the request, possibly a few event-loop iterations after it arrived."""
        raise NotImplementedError

    def on_reset(self) -> bool:
        """Handle a cancelled request or a client disconnect.

        Returns True if the application keeps working on the request and will call `finish` later.
        """
        raise NotImplementedError

    def on_shutdown(self) -> None:
        """Close a response that would otherwise continue indefinitely."""
        raise NotImplementedError

    # --- called by applications; these do nothing once the stream is closed ---

    def count_upload(self, received: int, size: int) -> bool:
        """Record how much of a large request has arrived. Return False if it must be refused."""
        if self.upload is None:
            self.upload = Upload(self.streams.uploads, self.account, size, self.replenish_window)
        return self.is_complete or self.upload.receive(received)

    def replenish_window(self) -> None:
        """Let the client send more, unless the request is waiting for an upload slot."""
        size, upload = STREAM_WINDOW, self.upload
        if upload is not None:
            if upload.is_queued:
                return
            # Allow the rest of the request at once, so that it takes a single round trip.
            size = max(size, upload.missing)
        # Batch window updates, because sending one per message would double the writes.
        if self.receive_window < size // 2 and self.state == OPEN and not self.is_complete:
            change, self.receive_window = size - self.receive_window, size
            self.streams.send(frame(WINDOW_UPDATE, 0, self.id, number(change)))

    def send_headers(self, fields: tuple[Field, ...]) -> None:
        """Send the initial headers of the response."""
        if self.state == OPEN:
            self.streams.send(header_frames(0, self.id, self.streams.encoder.encode(fields)))

    def finish(self, trailers: tuple[Field, ...]) -> None:
        """Finish the response. `trailers` may be empty, or be the response's only header block."""
        if self.state == OPEN:
            self.trailers = trailers
            self.end_output()
        elif self.is_abandoned:
            self.is_abandoned = False
            self.streams.abandoned -= 1
            # New requests may have been blocked by the limit on abandoned requests.
            self.streams.schedule()

    # --- called by the outbox ---

    def write_now(self, data: bytes) -> bool:
        size = len(data)
        streams = self.streams
        if (
            size > MAX_PAYLOAD
            or size > streams.window
            or size > streams.stream_window + self.window_change
            or streams.direct_bytes >= _BYTES_PER_ITERATION
            or streams.is_paused
        ):
            return False
        streams.direct_bytes += size
        streams.window -= size
        self.window_change -= size
        streams.send_data(self.id, data)
        return True

    def on_queued(self) -> None:
        if not self.is_ready and self.queued_bytes and self.has_own_window():
            self.is_ready = True
            self.streams.add_ready(self)

    def has_own_window(self) -> bool:
        return self.streams.stream_window + self.window_change > 0

    def window_bytes(self) -> int:
        # Anything beyond the client's window would only sit in memory.
        return min(self.streams.stream_window, self.account.budget.window)

    def on_delivered(self) -> None:
        streams = self.streams
        if self.trailers:
            streams.send(header_frames(END_STREAM, self.id, streams.encoder.encode(self.trailers)))
        else:
            streams.send(frame(DATA, END_STREAM, self.id, b""))
        if not self.is_complete:
            # The client need not send the rest of its request.
            streams.send(frame(RST_STREAM, 0, self.id, number(NO_ERROR)))
        streams.open.pop(self.id, None)

    def reset(self) -> None:
        self.reset_with(INTERNAL_ERROR)

    # --- called by `Streams` and the connection ---

    def reset_with(self, code: int) -> None:
        self.streams.send(frame(RST_STREAM, 0, self.id, number(code)))
        self.cancel()

    def cancel(self) -> None:
        """Abort the stream, and tell the application."""
        self.streams.open.pop(self.id, None)
        if self.abort() and self.on_reset():
            self.is_abandoned = True
            self.streams.abandoned += 1

    def enlarge_window(self, size: int) -> None:
        self.window_change += size
        if self.streams.stream_window + self.window_change > MAX_WINDOW:
            self.reset_with(FLOW_CONTROL_ERROR)
        else:
            self.on_queued()

    def send_next(self) -> None:
        """Send up to one frame's worth of queued data."""
        self.is_ready = False
        streams = self.streams
        # `room` can be negative if the client has reduced the window size.
        room = min(streams.window, streams.stream_window + self.window_change, MAX_PAYLOAD)
        while self.queued_bytes and room > 0:
            data = self.take(room)
            streams.send_data(self.id, data)
            room -= len(data)
            streams.window -= len(data)
            self.window_change -= len(data)
        self.on_queued()
        self.after_take()


class Streams:
    """The open streams of one connection and their pending output."""

    def __init__(
        self,
        transport: asyncio.Transport,
        account: Account,
        uploads: Uploads,
        call_soon: CallSoon,
        flushes: Flushes,
        on_iteration: Callable[[], None],
    ) -> None:
        """`on_iteration` is called whenever there is something to send, and must call `write`."""
        self.transport = transport
        self.remote_address = peer_address(transport)
        self.account = account
        self.uploads = uploads
        self._call_soon = call_soon
        self._flushes = flushes
        self._on_iteration = on_iteration
        self.open: dict[bytes, Http2Stream] = {}
        self.encoder = Encoder()
        self.decoder = Decoder()
        # The connection's send window, and the initial send window of a stream
        self.window = DEFAULT_WINDOW
        self.stream_window = DEFAULT_WINDOW
        # Whether `stream_window` has changed in this iteration
        self._has_new_windows = False
        # Whether the socket's write buffer is full
        self.is_paused = False
        # The work done in this iteration, measured as bytes read plus any extra processing cost
        self.read_bytes = 0
        # The number of cancelled requests that the application is still working on
        self.abandoned = 0
        self.reminders = Reminders()
        # Streams that can send, in round-robin order.
        self._ready: deque[Http2Stream] = deque()
        self._frames: list[bytes] = []
        # The last DATA frame, as long as more data can be appended to it: its stream ID (empty if
        # there is no such frame), its size, and the index in `_frames` reserved for its header
        self._data_stream = b""
        self._data_size = 0
        self._data_at = 0
        # The number of bytes in the next write that bypassed the streams' queues
        self.direct_bytes = 0
        # Whether `_run` is scheduled. Scheduling it twice would exceed the per-iteration limits.
        self._is_scheduled = False
        # Whether `_flush` is scheduled. It may not run until several iterations later.
        self._awaits_flush = False
        # Whether `write` will be called later in this iteration
        self._is_held = False

    @property
    def has_output(self) -> bool:
        return bool(self._frames or self._ready)

    def send(self, data: bytes) -> None:
        """Send a frame with the next write."""
        if self._data_stream:
            self._end_data()
        self._frames.append(data)
        if not self._is_scheduled and not self._is_held:
            self.schedule()

    def send_data(self, stream_id: bytes, data: bytes) -> None:
        """Send data with the next write, extending the stream's last DATA frame if possible."""
        size = self._data_size + len(data)
        if stream_id != self._data_stream or size > MAX_PAYLOAD:
            if self._data_stream:
                self._end_data()
            self._data_at = len(self._frames)
            self._data_stream = stream_id
            self._frames.append(b"")
            size = len(data)
        self._data_size = size
        # Don't concatenate yet, as that would copy data that thousands of watchers may share.
        self._frames.append(data)
        if self.direct_bytes > MAX_PAYLOAD:
            # Flush soon, because the data in `_frames` is not charged to any budget.
            self.schedule()
        elif not (self._awaits_flush or self._is_scheduled or self._is_held):
            self._awaits_flush = True
            self._flushes.add(self._flush)

    def _flush(self) -> None:
        self._awaits_flush = False
        if self._frames and not self._is_scheduled:
            self._on_iteration()

    def _end_data(self) -> None:
        """Fill in the header of the DATA frame that was being extended."""
        if self._data_stream:
            self._frames[self._data_at] = frame_head(DATA, 0, self._data_stream, self._data_size)
            self._data_stream = b""

    def add_ready(self, stream: Http2Stream) -> None:
        self._ready.append(stream)
        self.schedule()

    def schedule(self) -> None:
        """Write in the next event-loop iteration."""
        if not self._is_scheduled and not self._is_held:
            self._is_scheduled = True
            self._call_soon(self._run)

    def _run(self) -> None:
        self._is_scheduled = False
        self._on_iteration()

    def hold(self) -> None:
        """Suppress scheduling, because the caller is about to call `write`."""
        self._is_held = True

    def write(self) -> None:
        """Send this iteration's frames and some of the queued data."""
        if self._has_new_windows:
            self._has_new_windows = False
            for stream in list(self.open.values()):
                stream.on_queued()
        count = 0
        ready = self._ready
        while ready and count < _FRAMES_PER_ITERATION and self.window > 0 and not self.is_paused:
            ready.popleft().send_next()
            count += 1
        if self._frames:
            self._end_data()
            data = b"".join(self._frames)
            self._frames.clear()
            self.direct_bytes = 0
            self.transport.write(data)
            if self.is_paused:
                self.account.count_socket(self.transport.get_write_buffer_size())
        self._is_held = False
        if ready and self.window > 0 and not self.is_paused:
            self.schedule()

    def enlarge_window(self, size: int) -> None:
        """Apply a connection-level WINDOW_UPDATE. Raises Http2Error if the window overflows."""
        self.window += size
        if self.window > MAX_WINDOW:
            raise Http2Error(FLOW_CONTROL_ERROR, "the connection's window is too large")

    def resize_windows(self, size: int) -> None:
        """Apply a new INITIAL_WINDOW_SIZE to all streams. Raises Http2Error if it is too large."""
        if size > MAX_WINDOW:
            raise Http2Error(FLOW_CONTROL_ERROR, "INITIAL_WINDOW_SIZE is too large")
        if size != self.stream_window:
            self.stream_window = size
            # Leave it to `write` to find the streams that can now send, because a single read can
            # change the size thousands of times.
            self._has_new_windows = True

    def cancel_all(self) -> None:
        """Cancel all streams after the connection is lost, one batch per event-loop iteration."""
        # Break the reference cycle that would keep the connection in memory.
        self._on_iteration = _do_nothing
        self._ready.clear()
        self._end_data()
        self._frames.clear()
        for stream in list(islice(self.open.values(), _CANCELLED_PER_ITERATION)):
            stream.cancel()
        if self.open:
            self._call_soon(self.cancel_all)


def peer_address(transport: asyncio.Transport) -> str:
    """Return the client's `host:port`; empty for a unix socket or a lost connection."""
    name = transport.get_extra_info("peername")
    return address_text(host_of(name), name[1]) if isinstance(name, tuple) else ""


def _do_nothing() -> None: ...
