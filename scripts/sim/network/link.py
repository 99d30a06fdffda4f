"""A TCP connection between a simulated client and a member, with delay, bandwidth and buffers."""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, NamedTuple, Protocol

from raft.sim import SECOND, World

# A fake TLS context, so that members identify v3 clients by their certificate's common name
_CONTEXT: Final = SimpleNamespace(names_users=True)
_EOF: Final = b""


class Capacity(NamedTuple):
    """A link's bandwidth and buffer sizes, which apply to each direction separately."""

    bytes_per_second: int = 1 << 40
    # The maximum number of bytes that one read returns.
    segment_bytes: int = 1 << 30
    # How much unread data the kernel buffers can hold. This is also the high-water mark at which
    # the member's transport pauses writing.
    buffer_bytes: int = 1 << 30


UNLIMITED: Final = Capacity()


class Process(Protocol):
    """The process of a member, such as a `raft.sim.Process`."""

    server_id: int

    @property
    def ended(self) -> bool: ...

    def later(self, delay: int, action: Callable[[], None]) -> None:
        """Run `action` in the process after `delay` microseconds."""


class _Pipe:
    def __init__(self, link: Link, on_arrival: Callable[[], None]) -> None:
        # Data that has been written, but that the kernel has not accepted yet.
        self.unsent = bytearray()
        self.arrived: deque[bytes] = deque()
        self._clock = link.world.clock
        self._delay_us = link.delay_us
        self._capacity = link.capacity
        self._on_arrival = on_arrival
        self._unread_bytes = 0
        self._busy_until = 0
        self._is_ending = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.unsent += data
        self._send()

    def end(self) -> None:
        """Send EOF after all pending data."""
        self._is_ending = True
        self._send()

    def read(self) -> bytes:
        """Return the next segment that has arrived, freeing buffer space for more."""
        data = self.arrived.popleft()
        self._unread_bytes -= len(data)
        self._send()
        return data

    def _send(self) -> None:
        capacity = self._capacity
        while self.unsent and self._unread_bytes < capacity.buffer_bytes:
            data = bytes(self.unsent[: capacity.segment_bytes])
            del self.unsent[: len(data)]
            self._unread_bytes += len(data)
            self._transmit(data)
        if self._is_ending and not self.unsent:
            self._is_ending = False
            self._transmit(_EOF)

    def _transmit(self, data: bytes) -> None:
        now = self._clock.now
        duration = len(data) * SECOND // self._capacity.bytes_per_second
        self._busy_until = max(self._busy_until, now) + duration
        self._clock.after(self._busy_until - now + self._delay_us, partial(self._arrive, data))

    def _arrive(self, data: bytes) -> None:
        self.arrived.append(data)
        self._on_arrival()


class Link(asyncio.Transport):
    """A connection that the member sees as an asyncio transport. Subclasses implement the client.

    As with a real socket, bytes that the kernel has accepted are delivered even if the member exits
    in the meantime.
    """

    # Set by `connect`.
    _process: Process
    _protocol: asyncio.Protocol

    def __init__(self, world: World, delay_us: int, capacity: Capacity, user: str) -> None:
        """Create a link for a client whose certificate has the common name `user`."""
        super().__init__()
        self.world = world
        self.delay_us = delay_us
        self.capacity = capacity
        # Whether the client has closed the connection or has noticed its loss.
        self.is_over = False
        # Whether the network is holding back all data
        self.is_held = False
        # Called whenever the client is about to send data
        self.on_send: Callable[[], object] = do_nothing
        self._certificate = {"subject": ((("commonName", user),),)}
        self._up = _Pipe(self, self._wake_member)
        self._down = _Pipe(self, self._read_as_client)
        self._on_closed: Callable[[], object] = do_nothing
        self._is_stalled = False
        self._sends_reset = False
        self._is_accepted = False
        self._is_reading = True
        self._is_writing_paused = False
        self._is_closing = False
        self._is_closed = False

    # ------------------------------------------------------------------------ the client's end

    def connect(
        self, process: Process, protocol: asyncio.Protocol, on_closed: Callable[[], object]
    ) -> None:
        """Connect to a running member. Calls `on_closed` when the member's end is closed."""
        self._process = process
        self._protocol = protocol
        self._on_closed = on_closed
        process.later(self.delay_us, self._accept)

    def on_data(self, data: bytes) -> None:
        """Handle the next bytes from the member."""
        raise NotImplementedError

    def on_lost(self) -> None:
        """Handle the loss of the connection. Not called after the client's own `hang_up`."""
        raise NotImplementedError

    def send(self, data: bytes) -> None:
        if not self.is_over:
            self.on_send()
            self._up.write(data)

    def stall(self, *, is_stalled: bool) -> None:
        """Pause or resume the client's reading from the connection."""
        self._is_stalled = is_stalled
        self._read_as_client()

    def hold(self, *, is_held: bool) -> None:
        """Black-hole the connection, or deliver everything that TCP has been retransmitting."""
        was_held, self.is_held = self.is_held, is_held
        if was_held and not is_held:
            self._wake_member()
            self._read_as_client()

    def hang_up(self, *, reset: bool = True) -> None:
        """Discard unsent data and close the client's end. Sends FIN, or RST if `reset` is true."""
        if not self.is_over:
            self.is_over = True
            self._sends_reset = reset
            self._up.unsent.clear()
            self._up.end()

    def cut(self, *, reset: bool = True) -> None:
        """Break the connection in a way that both ends notice."""
        if not self.is_over:
            self.hang_up(reset=reset)
            self.on_lost()

    def _read_as_client(self) -> None:
        down = self._down
        while down.arrived and not (self._is_stalled or self.is_held):
            data = down.read()
            if data == _EOF:
                self.cut()
            elif not self.is_over:
                self.on_data(data)
            elif not self._sends_reset:
                # Data has arrived for a closed socket, so the client's kernel responds with RST.
                self._sends_reset = True
                self._up.end()
        if (self._is_writing_paused or self._is_closing) and not down.unsent:
            self._process.later(0, self._on_drained)

    # ------------------------------------------------------------------------ the member's end

    def _accept(self) -> None:
        self._is_accepted = True
        self._protocol.connection_made(self)

    def _wake_member(self) -> None:
        self._process.later(0, self._read_as_member)

    def _read_as_member(self) -> None:
        if self.is_held or not self._is_accepted:
            return
        up = self._up
        if self._sends_reset and _EOF in up.arrived and not self._is_readable:
            self.abort()
        while up.arrived and self._is_readable:
            data = up.read()
            if data != _EOF:
                self._protocol.data_received(data)
            elif self._sends_reset:
                self._discard_output()
                self._lose_connection()
            elif not self._protocol.eof_received():
                self.close()

    @property
    def _is_readable(self) -> bool:
        return self._is_reading and not self._is_closing

    def _on_drained(self) -> None:
        if self._down.unsent:
            return
        if self._is_closing:
            self._lose_connection()
        elif self._is_writing_paused:
            self._is_writing_paused = False
            self._protocol.resume_writing()

    def _discard_output(self) -> None:
        self._is_closing = True
        self._down.unsent.clear()
        self._down.end()

    def _lose_connection(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._on_closed()
            self._protocol.connection_lost(None)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closing:
            return
        self._down.write(data)
        if len(self._down.unsent) > self.capacity.buffer_bytes and not self._is_writing_paused:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self._down.end()

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._down.end()
            self._process.later(0, self._on_drained)

    def abort(self) -> None:
        self._discard_output()
        self._process.later(0, self._lose_connection)

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._wake_member()

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol  # type: ignore[assignment]

    def get_write_buffer_size(self) -> int:
        return len(self._down.unsent)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        info = {
            "peername": ("10.0.0.1", 4711),
            "peercert": self._certificate,
            "sslcontext": _CONTEXT,
        }
        return info.get(name, default)


def do_nothing(*_: object) -> None: ...
