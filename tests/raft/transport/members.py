"""Members that record all events, and helpers that fake one side of a connection.

In virtual time they all share a `MemoryNetwork`, and otherwise they use loopback.
"""

import asyncio
import random
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from itertools import count
from ssl import SSLContext

from raft.codec import unpack
from raft.errors import CorruptRecord, PeerRejected
from raft.messages import Envelope, Heartbeat, InstallSnapshot
from raft.testing import VirtualLoop
from raft.testing.network import Host, MemoryNetwork
from raft.transport import Transport, Tuning
from raft.transport.addresses import close_ports
from raft.transport.handshake import ACCEPTED, MAGIC, Hello, encode_answer
from raft.types import Configuration, SnapshotMeta
from tests.support.polling import time_limit, until

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Handle = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Coroutine[None, None, None]]

CLUSTER_ID = 0xC0FFEE

# Quick enough for a test on loopback, and slow enough for a busy machine.
QUICK = Tuning(
    tick_seconds=0.02,
    silent_ticks=100,
    dial_seconds=2.0,
    first_backoff_seconds=0.002,
    last_backoff_seconds=0.01,
    stall_seconds=5.0,
    commit_seconds=5.0,
    stop_seconds=0.5,
)

META = SnapshotMeta(7, 2, Configuration(voters=(1, 2)))


# A URL at which nothing listens in a `MemoryNetwork`
DEAD_URL = "http://127.0.0.1:999"
# The server ID of a test's own connections in a `MemoryNetwork`
OUTSIDER = 0

_network: ContextVar[MemoryNetwork] = ContextVar("network")


def shared_network() -> MemoryNetwork | None:
    """Return the network of a test in virtual time, or None if the test runs in real time."""
    if not isinstance(asyncio.get_running_loop(), VirtualLoop):
        return None
    if _network.get(None) is None:
        _network.set(MemoryNetwork(seed=1))
    return _network.get()


def frame(payload: bytes) -> bytes:
    return len(payload).to_bytes(4, "big") + payload


async def read_frame(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))


def hello(sender: int = 1, recipient: int = 2, cluster_id: int = CLUSTER_ID) -> Hello:
    return Hello(cluster_id, sender, recipient, "2.3.8", ())


def greeting(said: Hello) -> bytes:
    """The first bytes that a dialer sends."""
    return MAGIC + frame(said.encode())


def answer(code: int = ACCEPTED, text: str = "") -> bytes:
    """The first bytes that the dialed member sends."""
    return MAGIC + frame(encode_answer(code, text))


async def read_answer(reader: asyncio.StreamReader) -> tuple[int, str]:
    """Return code and text of the first answer."""
    async with time_limit():
        assert await reader.readexactly(len(MAGIC)) == MAGIC
        code, text = unpack(await read_frame(reader))
        return code, text.decode()


async def read_hello(reader: asyncio.StreamReader) -> None:
    """Read what `dial` sends."""
    await reader.readexactly(len(MAGIC))
    await read_frame(reader)


@asynccontextmanager
async def connection(
    member: Member, sent: bytes, host: str = "127.0.0.1"
) -> AsyncIterator[Streams]:
    """Connect to the peer port from `host` and send these bytes."""
    if network := shared_network():
        streams: asyncio.Future[Streams] = asyncio.Future()
        protocol = _protocol(lambda *pair: streams.set_result(pair))
        await Host(network, OUTSIDER).connect(protocol, "127.0.0.1", member.port, tls=None)
        reader, writer = await streams
    else:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", member.port, local_addr=(host, 0)
        )
    try:
        writer.write(sent)
        yield reader, writer
    finally:
        writer.transport.abort()


def _protocol(accept: Callable[..., None]) -> Callable[[], asyncio.StreamReaderProtocol]:
    return lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), accept)


def _free_port(network: MemoryNetwork, first: int) -> int:
    return next(port for port in count(first % 50_000) if not network.find("127.0.0.1", port))


async def closed_by(reader: asyncio.StreamReader) -> None:
    """Wait until the other side has closed."""
    async with time_limit():
        try:
            while await reader.read(1000):
                pass
        except OSError:
            pass


def heartbeat(sender: int, recipient: int, commit: int = 0) -> Envelope:
    """A message that is recognised by its commit index."""
    return Envelope(sender, recipient, 1, Heartbeat(commit, 0))


def install(sender: int, recipient: int, meta: SnapshotMeta = META) -> Envelope:
    """The message that makes the transport stream a snapshot."""
    return Envelope(sender, recipient, 2, InstallSnapshot(meta))


class Disk:
    """Snapshots in memory: `sent` is what this member streams, `received` what it was sent."""

    def __init__(self) -> None:
        self.sent: list[bytes] = [b"state"]
        # Raised by the reader after all of `sent`.
        self.read_error: Exception | None = None
        # Raised by `receive_snapshot`, `write` and `commit`, respectively.
        self.open_error: Exception | None = None
        self.write_error: Exception | None = None
        self.commit_error: Exception | None = None
        # Held back until set; for what happens in the midst of a snapshot.
        self.may_read = threading.Event()
        self.may_read.set()
        self.received: list[bytes] = []
        self.committed = 0
        self.aborted = 0
        self.closed_readers = 0

    def open_snapshot(self, meta: SnapshotMeta) -> Iterator[bytes]:
        if meta.index == 404:
            raise CorruptRecord("snap/404", 0, "bad checksum")
        return self._read()

    def _read(self) -> Iterator[bytes]:
        try:
            for chunk in self.sent:
                yield chunk
                assert self.may_read.wait(10), "held back for too long"
            if self.read_error is not None:
                raise self.read_error
        finally:
            self.closed_readers += 1

    def receive_snapshot(self, _: SnapshotMeta) -> Disk:
        if self.open_error is not None:
            raise self.open_error
        self.received = []
        return self

    def write(self, data: bytes) -> None:
        if self.write_error is not None:
            raise self.write_error
        self.received.append(data)

    def commit(self) -> None:
        if self.commit_error is not None:
            raise self.commit_error
        self.committed += 1

    def abort(self) -> None:
        self.aborted += 1


class Member:
    """One transport and everything it told."""

    def __init__(
        self,
        member_id: int,
        *,
        tuning: Tuning = QUICK,
        cluster_id: int = CLUSTER_ID,
        server_tls: SSLContext | None = None,
        client_tls: SSLContext | None = None,
        command_version: int = 0,
        network: MemoryNetwork | None = None,
    ) -> None:
        network = network or shared_network()
        self._network = network
        self._host = network and Host(network, member_id)
        self.member_id = member_id
        # The peers that have said their command versions.
        self.introduced: list[int] = []
        self._command_version = command_version
        self.disk = Disk()
        self.envelopes: list[Envelope] = []
        self.batches: list[int] = []
        self.unreachable: list[int] = []
        self.reachable: list[int] = []
        self.streams_lost: list[int] = []
        self.rejections: list[tuple[int, PeerRejected]] = []
        self.snapshots: list[tuple[int, bool]] = []
        self.addresses: list[tuple[str, int]] = []
        self._cluster_id = cluster_id
        self._tuning = tuning
        self._server_tls = server_tls
        self._client_tls = client_tls
        self.transport = self._make()

    def _make(self, port: int = 0) -> Transport:
        # Only a fixed port can be told to strangers before it is known.
        urls = [f"http://127.0.0.1:{port}"] if port else []
        return Transport(
            self.member_id,
            self._cluster_id,
            events=self,
            files=self.disk,
            random=random.Random(self.member_id),
            peer_urls=urls,
            server_version="2.3.8",
            command_version=self._command_version,
            on_command_version=self.introduced.append,
            tuning=self._tuning,
            server_tls=self._server_tls,
            client_tls=None if self._client_tls is None else lambda: self._client_tls,
            network=self._host,
        )

    @property
    def port(self) -> int:
        return self.addresses[0][1]

    @property
    def url(self) -> str:
        return f"{'https' if self._server_tls else 'http'}://127.0.0.1:{self.port}"

    @property
    def commits(self) -> list[int]:
        """What recognises the heartbeats that came."""
        return [e.message.commit for e in self.envelopes if isinstance(e.message, Heartbeat)]

    async def start(self) -> None:
        port = _free_port(self._network, self.member_id) if self._network else 0
        self.addresses = await self.transport.start([("127.0.0.1", port)])

    async def restart(self) -> None:
        """Begin anew on the same port, after `transport.stop`, knowing no peer."""
        self.transport = self._make(self.port)
        self.addresses = await self.transport.start([("127.0.0.1", self.port)])

    def add(self, *others: Member) -> None:
        for other in others:
            self.transport.add_peer(other.member_id, [other.url])

    async def reach(self, *others: Member) -> None:
        """Wait until there is a stream to all of these."""
        for other in others:
            await until(lambda id_=other.member_id: self.transport.active_since(id_) is not None)

    def on_envelopes(self, envelopes: list[Envelope]) -> None:
        self.envelopes.extend(envelopes)
        self.batches.append(len(envelopes))

    def on_unreachable(self, peer_id: int) -> None:
        self.unreachable.append(peer_id)

    def on_reachable(self, peer_id: int) -> None:
        self.reachable.append(peer_id)

    def on_stream_lost(self, peer_id: int) -> None:
        self.streams_lost.append(peer_id)

    def on_rejected(self, peer_id: int, error: PeerRejected) -> None:
        self.rejections.append((peer_id, error))

    def on_snapshot_sent(self, peer_id: int, *, delivered: bool) -> None:
        self.snapshots.append((peer_id, delivered))


@asynccontextmanager
async def cluster(*members: Member, connect: bool = True) -> AsyncIterator[None]:
    """Start these, connect each with each, and leave nothing behind."""
    before = asyncio.all_tasks()
    try:
        for member in members:
            await member.start()
        if connect:
            for member in members:
                others = [other for other in members if other is not member]
                member.add(*others)
            for member in members:
                await member.reach(*[other for other in members if other is not member])
        yield
    finally:
        for member in members:
            member.disk.may_read.set()
            await member.transport.stop()
        # asyncio itself may still be busy with a connection that failed during its handshake.
        if left := asyncio.all_tasks() - before:
            _, left = await asyncio.wait(left, timeout=1 if shared_network() else 10)
        assert not left, f"tasks left behind: {left}"


@asynccontextmanager
async def stranger(handle: Handle, tls: SSLContext | None = None) -> AsyncIterator[str]:
    """A server that is no member of ours: `handle` gets each connection. Yields its URL."""
    tasks: set[asyncio.Task[None]] = set()
    is_open = True

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if is_open:
            tasks.add(asyncio.ensure_future(_handle(handle, reader, writer)))
        else:
            writer.transport.abort()

    if network := shared_network():
        host, port = Host(network, OUTSIDER), _free_port(network, 1000)
        bound = host.bind("127.0.0.1", port)
        server = await host.serve(bound, _protocol(accept), tls=None, handshake_seconds=0)
    else:
        server = await asyncio.start_server(accept, "127.0.0.1", 0, ssl=tls)
        port = server.sockets[0].getsockname()[1]
    try:
        yield f"{'https' if tls else 'http'}://127.0.0.1:{port}"
    finally:
        is_open = False
        await close_ports([server])
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)


async def _handle(
    handle: Handle, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    try:
        await handle(reader, writer)
    except OSError, EOFError:
        pass
    finally:
        writer.transport.abort()
        try:
            await writer.wait_closed()
        except OSError:
            pass
