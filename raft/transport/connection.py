"""A connection that a single task reads and writes, used for handshakes and snapshots.

A connection that will carry messages is handed over to a `PeerStream` after its handshake. Both use
the same framing: a 4-byte length followed by the payload.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from ssl import SSLContext, SSLError
from typing import Final, Protocol, cast

from raft.errors import PeerRejected, name_server, noun_for
from raft.transport.addresses import describe, dialed, host_of, parse_url
from raft.transport.dialing import PEER_HANDSHAKE, begin_step
from raft.transport.handshake import (
    ACCEPTED,
    MAGIC,
    MAX_ANSWER_BYTES,
    Hello,
    check_answer,
    encode_answer,
)
from raft.transport.network import Network
from raft.transport.stream import HEADER_BYTES

# Reading from the socket is paused while more than this many bytes are buffered.
MAX_UNREAD_BYTES: Final = 256 * 1024


class Unanswered(OSError):
    """The peer closed the connection without responding to the `Hello`."""


class Successor(Protocol):
    """Takes over a connection after its handshake: a `PeerStream`, or one end of a `Splice`."""

    def take_over(self, transport: asyncio.Transport, received: bytes) -> None: ...

    def connection_lost(self, exc: Exception | None) -> None: ...


class Connection(asyncio.Protocol):
    """One end of a connection.

    Invariants:
      1. Only one task at a time waits on it.
      2. After `give_to`, it belongs to its successor, and `close` does nothing.
    """

    # Set by `connection_made`, before anything else is called.
    _transport: asyncio.Transport

    def __init__(self) -> None:
        self._unread = bytearray()
        self._changed = asyncio.Event()
        self._is_writable = True
        # The reason why the connection was closed, or "" while it is open.
        self._end = ""
        self._is_given = False
        # The text of the last response that was read.
        self.answer_text = ""

    @property
    def remote_host(self) -> str:
        return host_of(self._transport.get_extra_info("peername"))

    @property
    def has_answer(self) -> bool:
        """Whether the peer has responded or disconnected, so that sending more is pointless."""
        return bool(self._unread or self._end)

    async def read(self, size: int) -> bytes:
        """Return the next `size` bytes. Raises OSError if the connection closes first."""
        while len(self._unread) < size:
            await self._receive()
        data = bytes(self._unread[:size])
        del self._unread[:size]
        return data

    async def read_frame(self, max_bytes: int) -> bytes:
        """Return the next frame. Raises OSError if it is too large or the connection closes."""
        length = int.from_bytes(await self.read(HEADER_BYTES), "big")
        if length > max_bytes:
            raise OSError(f"frame of {length} bytes exceeds the limit of {max_bytes}")
        return await self.read(length)

    async def read_answer(self, *, peer_id: int, url: str) -> None:
        """Wait for a response. Raises PeerRejected or OSError unless the response is `ACCEPTED`."""
        data = await self.read_frame(MAX_ANSWER_BYTES)
        self.answer_text = check_answer(data, peer_id=peer_id, url=url)

    def write(self, data: bytes) -> None:
        """Send `data`, or drop it if the connection is closed."""
        # Check first, because uvloop raises an exception on writes to a closed connection.
        if not self._transport.is_closing():
            self._transport.write(data)

    def write_frame(self, payload: bytes) -> None:
        self.write(len(payload).to_bytes(HEADER_BYTES, "big") + payload)

    def write_answer(self, answer: int = ACCEPTED, text: str = "") -> None:
        self.write_frame(encode_answer(answer, text))

    async def drain(self) -> None:
        """Wait until the write buffer has mostly drained, or the peer has responded."""
        while not self._is_writable and not self.has_answer:
            self._changed.clear()
            await self._changed.wait()

    def give_to(self, stream: Successor) -> None:
        """Hand the connection over to `stream`, along with any bytes already received."""
        self._is_given = True
        if self._end:
            stream.connection_lost(None)  # the event loop won't report the loss again
            return
        stream.take_over(self._transport, bytes(self._unread))
        if not self._transport.is_closing():
            self._transport.resume_reading()

    async def finish(self, seconds: float) -> None:
        """Wait for the peer to close the connection, discarding anything that it still sends.

        Closing first would reset the connection if there were unread bytes, and the peer could then
        lose the final response.
        """
        try:
            async with asyncio.timeout(seconds):
                while True:
                    self._unread.clear()
                    await self._receive()
        except OSError:
            pass

    def close(self) -> None:
        """Close the connection immediately, discarding any unsent data."""
        if not self._is_given:
            self._transport.abort()

    async def _receive(self) -> None:
        """Wait for more data. Raises ConnectionError if the connection is closed."""
        if self._end:
            raise ConnectionError(self._end)
        self._changed.clear()
        if not self._transport.is_closing():
            self._transport.resume_reading()
        await self._changed.wait()

    # ------------------------------------------------------------------------ asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports implement asyncio.Transport's methods, but do not inherit from it.
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._unread += data
        if len(self._unread) > MAX_UNREAD_BYTES:
            self._transport.pause_reading()
        self._changed.set()

    def eof_received(self) -> None:
        self._ended("closed by peer")

    def connection_lost(self, exc: Exception | None) -> None:
        self._ended(str(exc) if exc is not None else "closed by peer")

    def pause_writing(self) -> None:
        self._is_writable = False

    def resume_writing(self) -> None:
        self._is_writable = True
        self._changed.set()

    def _ended(self, reason: str) -> None:
        self._end = self._end or reason
        self._changed.set()


async def dial(
    url: str, hello: Hello, *, tls: Callable[[], SSLContext] | None, network: Network
) -> Connection:
    """Connect to the member at `url`, perform the handshake, and return the connection.

    Raises PeerRejected or OSError on failure. Use `step_timeout` to limit how long this takes.
    """
    connection = await connect(url, tls=tls, network=network)
    await greet(connection, url, hello)
    return connection


async def connect(
    url: str, *, tls: Callable[[], SSLContext] | None, network: Network
) -> Connection:
    """Open a connection. Raises OSError on failure, including for an invalid URL."""
    host, port, context = resolve_url(url, tls)
    return await open_connection(host, port, context, network)


def resolve_url(
    url: str, tls: Callable[[], SSLContext] | None
) -> tuple[str, int, SSLContext | None]:
    """Return a URL's host, port and TLS context. Raises OSError if it cannot be dialed."""
    try:
        host, port, secure = parse_url(url)
    except ValueError as error:
        raise OSError(f"dial {url}: {error}") from None
    if secure and tls is None:
        raise OSError(f"dial {url}: no certificates are configured for https")
    return host, port, tls() if tls is not None and secure else None


async def open_connection(
    host: str, port: int, tls: SSLContext | None, network: Network
) -> Connection:
    """Open a connection to an address. Raises OSError on failure."""
    try:
        return await network.connect(Connection, host, port, tls=tls)
    except (OSError, ValueError) as error:
        # A ValueError means that the host name cannot be looked up.
        raise describe(error, dialed(host, port)) from None


async def greet(
    connection: Connection, url: str, hello: Hello, *, suspect_certificate: bool = True
) -> None:
    """Perform the handshake. On failure, close the connection and raise PeerRejected or OSError.

    If the URL uses TLS, an `Unanswered` error includes a hint that the peer may have rejected our
    certificate. Pass `suspect_certificate=False` to get the hint only after a TLS error.
    """
    begin_step(PEER_HANDSHAKE)
    noun, (_, _, secure) = noun_for(hello.sender), parse_url(url)
    try:
        connection.write(MAGIC)
        try:
            connection.write_frame(hello.encode())
        except ValueError as error:
            raise OSError(f"dial {url}: {error}") from None
        try:
            magic = await connection.read(len(MAGIC))
        except OSError as error:
            # A rejected certificate shows up here as a plain disconnect: with TLS 1.3, the peer
            # checks it only after our side of the TLS handshake is complete, and asyncio then
            # closes the connection without an error.
            hint = f", which happens if it does not accept this {noun}'s certificate"
            has_hint = secure and (suspect_certificate or isinstance(error, SSLError))
            raise Unanswered(f"{url}: {error}{hint if has_hint else ''}") from None
        if magic != MAGIC:
            hint = "is it the URL of a raft.Server?"
            if noun == "member":
                hint = "is it the URL of a peer port? check --initial-cluster"
            name = name_server(hello.recipient)
            raise PeerRejected(f"{url} does not respond like {name}: {hint}")
        await connection.read_answer(peer_id=hello.recipient, url=url)
    except BaseException:
        connection.close()
        raise


@asynccontextmanager
async def limit(seconds: float, what: str) -> AsyncIterator[None]:
    """Raise an OSError that names the operation if the block takes longer than `seconds`."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise OSError(f"{what}: no progress for {seconds:g} s") from None
