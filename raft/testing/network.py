"""An in-memory network. Like TCP, it loses no data as long as a connection stays open."""

import asyncio
import errno
import random
import socket
from collections.abc import Callable, Collection, Mapping
from ssl import SSLContext
from typing import Any, Final, cast

# The end-of-stream marker, which follows all data.
_END: Final = b""
# How often a bottleneck lets data through
_STEP_SECONDS: Final = 0.05


class MemoryNetwork:
    """The simulated network that connects all servers. Each server has its own address."""

    # The minimum and maximum one-way delay, in seconds.
    delay_seconds = (0.0005, 0.002)
    # The (source, target) directions whose bandwidth is limited
    bottlenecks: Mapping[tuple[int, int], Bottleneck] = {}

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._ports: dict[tuple[str, int], _Port] = {}
        self._ends: list[_End] = []
        # The sides of the current partition, which cannot reach each other.
        self._groups: list[set[int]] = []
        # The cut links, as (dialer, target) pairs.
        self._cut: set[tuple[int, int]] = set()
        self._random: dict[tuple[int, int], random.Random] = {}

    def partition(self, groups: Collection[Collection[int]]) -> None:
        """Hold back all traffic between the groups. Unlisted servers form one more group."""
        self._groups = [set(group) for group in groups]
        self._deliver()

    def cut(self, links: Collection[tuple[int, int]]) -> None:
        """Hold back the connections of each (dialer, target) pair, and repair all other links.

        Like a firewall rule, a pair leaves the connections that the target dials unaffected.
        """
        self._cut = set(links)
        self._deliver()

    def is_blocked(self, source: int, target: int) -> bool:
        """Return whether the connections that `source` dials to `target` carry no data."""
        return self._group(source) != self._group(target) or (source, target) in self._cut

    def disconnect(self, server_id: int, *, silently: bool) -> None:
        """Close a server's port and connections, as the kernel does for a killed process.

        If `silently` is true, the peers are not notified, which simulates a power failure.
        """
        for address, port in list(self._ports.items()):
            if port.server_id == server_id:
                del self._ports[address]
        for end in list(self._ends):
            if end.source == server_id:
                end.abort()
                if silently:
                    end.forget()

    def draw_delay(self, source: int, target: int) -> float:
        """Return a random delay for the next data sent on a link."""
        # Each direction has its own generator, so that traffic one way does not affect the other.
        link = (source, target)
        if link not in self._random:
            self._random[link] = random.Random(f"link {link} {self._seed}")
        return self._random[link].uniform(*self.delay_seconds)

    def open(self, port: _Port) -> None:
        self._ports[port.getsockname()] = port

    def close(self, port: _Port) -> None:
        if self._ports.get(port.getsockname()) is port:
            del self._ports[port.getsockname()]

    def find(self, host: str, port: int) -> _Port | None:
        return self._ports.get((host, port))

    def add(self, end: _End) -> None:
        self._ends.append(end)

    def remove(self, end: _End) -> None:
        if end in self._ends:
            self._ends.remove(end)

    def _deliver(self) -> None:
        for end in list(self._ends):
            end.deliver()

    def _group(self, server_id: int) -> int:
        return next((at for at, group in enumerate(self._groups) if server_id in group), -1)


class Host:
    """The network as one server sees it. Implements `raft.transport.Network`."""

    def __init__(self, network: MemoryNetwork, server_id: int) -> None:
        self._network = network
        self._server_id = server_id

    def bind(self, host: str, port: int) -> socket.socket:
        if self._network.find(host, port) is not None:
            raise OSError(errno.EADDRINUSE, f"listen {host}:{port}: address already in use")
        # A fake socket is enough, because the transport only passes it on to `serve`.
        return cast(socket.socket, _Port(self._network, self._server_id, (host, port)))

    async def serve(
        self,
        bound: socket.socket,
        make_protocol: Callable[[], asyncio.Protocol],
        *,
        tls: SSLContext | None,
        handshake_seconds: float,
    ) -> asyncio.Server:
        port = cast(_Port, bound)
        port.make_protocol = make_protocol
        self._network.open(port)
        return cast(asyncio.Server, port)

    async def connect[P: asyncio.Protocol](
        self, make_protocol: Callable[[], P], host: str, port: int, *, tls: SSLContext | None
    ) -> P:
        network, own = self._network, self._server_id
        found = network.find(host, port)
        while found is not None and network.is_blocked(own, found.server_id):
            # Hang until the partition heals or the caller times out.
            await asyncio.sleep(0.1)
            found = network.find(host, port)
        await asyncio.sleep(network.draw_delay(own, found.server_id if found else 0))
        if found is None or network.find(host, port) is not found:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "connection refused")
        protocol = make_protocol()
        near = _End(network, own, found.server_id, protocol)
        far = _End(network, found.server_id, own, found.make_protocol())
        near.join(far)
        return protocol


class Bottleneck:
    """Shares its bandwidth equally among the connections that have data to send."""

    def __init__(self, bytes_per_second: float) -> None:
        self.bytes_per_second = bytes_per_second
        self._queues: dict[_End, bytearray] = {}
        self._ended: set[_End] = set()

    @property
    def queued_bytes(self) -> int:
        return sum(map(len, self._queues.values()))

    def add(self, end: _End, data: bytes) -> None:
        if not self._queues:
            asyncio.get_running_loop().call_later(_STEP_SECONDS, self._step)
        self._queues.setdefault(end, bytearray()).extend(data)
        if data == _END:
            self._ended.add(end)

    def flush(self) -> None:
        """Send all queued data now, so that the bottleneck can be removed without reordering."""
        self._send(self.queued_bytes * len(self._queues))

    def _step(self) -> None:
        self._send(int(self.bytes_per_second * _STEP_SECONDS))
        if self._queues:
            asyncio.get_running_loop().call_later(_STEP_SECONDS, self._step)

    def _send(self, budget: int) -> None:
        waiting = sorted(self._queues.items(), key=lambda item: len(item[1]))
        for served, (end, queue) in enumerate(waiting):
            if end.is_closing():
                del queue[16 * 1024 :]  # Only what the kernel has accepted is still sent.
            if size := min(len(queue), budget // (len(waiting) - served)):
                end.transmit(bytes(queue[:size]))
                del queue[:size]
                budget -= size
            if not queue:
                del self._queues[end]
                if end in self._ended:
                    end.transmit(_END)


class _Port:
    """A stand-in for both a listening socket and its `asyncio.Server`."""

    make_protocol: Callable[[], asyncio.Protocol]
    # Always empty, because there are no real sockets for `close_ports` to unregister.
    sockets: tuple[socket.socket, ...] = ()

    def __init__(self, network: MemoryNetwork, server_id: int, address: tuple[str, int]) -> None:
        self.server_id = server_id
        self._network = network
        self._address = address

    def getsockname(self) -> tuple[str, int]:
        return self._address

    def close(self) -> None:
        self._network.close(self)


class _End(asyncio.Transport):
    """One end of a connection.

    Invariants:
      1. The other end receives all data in order, followed by the end of the stream.
      2. `connection_lost` is called exactly once.
    """

    _other: _End
    # The dialer and the target of the connection.
    _link: tuple[int, int]

    def __init__(
        self, network: MemoryNetwork, source: int, target: int, protocol: asyncio.BaseProtocol
    ) -> None:
        super().__init__({"peername": (f"server{target}", 0)})
        self.source = source
        self._target = target
        self._network = network
        self._loop = asyncio.get_running_loop()
        self._protocol = cast(asyncio.Protocol, protocol)
        # The data in flight to the other end, as (arrival time, data) pairs.
        self._sent: list[tuple[float, bytes]] = []
        self._is_closing = False
        self._is_lost = False
        self._is_reading = True

    def join(self, other: _End) -> None:
        """Connect this end, which has dialed, to the other."""
        self._other, other._other = other, self
        self._link = other._link = (self.source, self._target)
        for end in (self, other):
            self._network.add(end)
            end._protocol.connection_made(end)

    def write(self, data: Any) -> None:
        if not self._is_closing and data:
            self._send(bytes(data))

    def write_eof(self) -> None:
        self._send(_END)

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._send(_END)
            self._loop.call_soon(self._lose)

    def abort(self) -> None:
        self.close()

    def is_closing(self) -> bool:
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        return sum(len(data) for _, data in self._sent)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast(asyncio.Protocol, protocol)

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._other.deliver()

    def forget(self) -> None:
        """Drop everything that the other end has not received."""
        self._sent.clear()

    def deliver(self) -> None:
        """Deliver the data that is due, unless a partition is holding it back."""
        # Allow for rounding errors in the loop's clock.
        other, now = self._other, self._loop.time() + 1e-6
        while self._sent and self._sent[0][0] <= now and other._is_reading:
            if self._network.is_blocked(*self._link):
                return
            if other._is_lost:
                self._sent.clear()
                break
            _, data = self._sent.pop(0)
            if data != _END:
                other._protocol.data_received(data)
            elif not other._protocol.eof_received():
                other.close()
        self._forget_if_done()

    def _send(self, data: bytes) -> None:
        if bottleneck := self._network.bottlenecks.get((self.source, self._target)):
            bottleneck.add(self, data)
        else:
            self.transmit(data)

    def transmit(self, data: bytes) -> None:
        """Send data that has passed the link's bottleneck, if there is one."""
        arrival = self._loop.time() + self._network.draw_delay(self.source, self._target)
        if self._sent:
            arrival = max(arrival, self._sent[-1][0])
        self._sent.append((arrival, data))
        self._loop.call_at(arrival, self.deliver)

    def _lose(self) -> None:
        if not self._is_lost:
            self._is_lost = True
            self._forget_if_done()
            self._protocol.connection_lost(None)

    def _forget_if_done(self) -> None:
        # Stay registered while data is pending, so that it is delivered when a partition heals.
        if self._is_lost and not self._sent:
            self._network.remove(self)
