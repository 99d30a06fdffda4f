"""TLS on top of a plain transport, without buffers of its own for each connection.

The TLS transports of asyncio and uvloop give each connection a read buffer of 256 KiB and two
OpenSSL buffers, which grow to the largest message and never shrink. An idle client would thus keep
hundreds of kilobytes that no budget counts. Here, the connections of a port share one pair of
buffers, and unsent data waits in the plain transport, which frees it once it has been sent.
"""

import asyncio
import ssl
from typing import Any, Final, cast

# The most plaintext in one TLS record
_RECORD_BYTES: Final = 16 << 10
# The most plaintext encrypted at once, which limits the size of the shared output buffer
_PIECE_BYTES: Final = 512 << 10


class TlsBuffers:
    """OpenSSL's input and output buffers, shared by connections on the same event loop.

    Invariant: a connection empties both before it calls its protocol or its socket, or returns.
    That loses nothing, because OpenSSL keeps an incomplete record in the connection's own state.
    """

    def __init__(self) -> None:
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()


class TlsTransport:
    """The protocol of a plain transport, and the transport of an application's protocol.

    Await `handshake`, and then call `start`. This implements asyncio.Protocol and the part of
    asyncio.Transport that we use without subclassing them, which mypyc could not compile.
    """

    def __init__(
        self,
        context: ssl.SSLContext,
        buffers: TlsBuffers,
        *,
        shutdown_seconds: float,
        server_name: str | None = None,
    ) -> None:
        """Create the server side of a connection, or the client side if `server_name` is given.

        `shutdown_seconds` is how long `close` waits for the other side.
        """
        self._incoming = buffers.incoming
        self._outgoing = buffers.outgoing
        self._tls = context.wrap_bio(
            buffers.incoming, buffers.outgoing, server_name is None, server_name
        )
        self._extra: dict[str, Any] = {"sslcontext": context}
        self._loop = asyncio.get_running_loop()
        self._shutdown_seconds = shutdown_seconds
        self._shutdown_timer: asyncio.TimerHandle | None = None
        # None unless the connection is open
        self._socket: asyncio.Transport | None = None
        # None before `start`, and after the connection is lost
        self._protocol: asyncio.Protocol | None = None
        # None once the handshake has succeeded or failed
        self._handshake: asyncio.Future[None] | None = self._loop.create_future()
        self._error: Exception | None = None
        # Encrypted input that arrived while the protocol was not reading
        self._unread = b""
        self._is_reading = False
        self._is_write_paused = False
        self._is_closing = False

    async def handshake(self) -> None:
        """Wait for the handshake, and drop the connection if the wait is cancelled.

        Raises OSError if the handshake fails, or if the connection is lost.
        """
        if self._handshake is not None:
            try:
                await self._handshake
            except asyncio.CancelledError:
                self.abort()
                raise
        if self._error is not None or self.is_closing():
            try:
                raise self._error or ConnectionResetError("the connection was closed")
            finally:
                self._error = None  # Its traceback refers to this object.

    def start(self, protocol: asyncio.Protocol) -> None:
        """Hand the open connection to `protocol`. No data is decrypted before this call."""
        self._protocol, was_paused = protocol, self._is_write_paused
        self.resume_reading()
        protocol.connection_made(cast(asyncio.Transport, self))
        if was_paused:
            protocol.pause_writing()

    # --- called by the plain transport ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast(asyncio.Transport, transport)
        if not self._tls.server_side:
            self.data_received(b"")

    def data_received(self, data: bytes) -> None:
        if self._unread:
            data, self._unread = self._unread + data, b""
        try:
            if self._handshake is not None:
                self._continue_handshake(data)
            elif self._is_reading:
                self._receive(data)
            else:
                self._hold(data)
        except BaseException:
            self._drop()
            raise

    def eof_received(self) -> bool:
        """Close without `eof_received`, because anyone on the network can forge a TCP shutdown."""
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        protocol, self._protocol, self._socket = self._protocol, None, None
        self._is_closing, self._unread = True, b""
        self._error = self._error or exc
        if self._shutdown_timer is not None:
            self._shutdown_timer.cancel()
            self._shutdown_timer = None
        self._end_handshake()
        if protocol is not None:
            error, self._error = self._error, None
            protocol.connection_lost(error)

    def pause_writing(self) -> None:
        self._is_write_paused = True
        if self._protocol is not None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._is_write_paused = False
        if self._protocol is not None:
            self._protocol.resume_writing()

    # --- called by the application ---

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name in self._extra:
            return self._extra[name]
        return default if self._socket is None else self._socket.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.Protocol) -> None:
        self._protocol = protocol

    def is_closing(self) -> bool:
        return self._is_closing or self._socket is None or self._socket.is_closing()

    def pause_reading(self) -> None:
        if self._socket is not None and not self._is_closing:
            self._is_reading = False
            self._socket.pause_reading()

    def resume_reading(self) -> None:
        self._is_reading = True
        if self._unread:
            self._loop.call_soon(self._read_held)
        if self._socket is not None:
            self._socket.resume_reading()

    def write(self, data: bytes) -> None:
        """Encrypt and send `data`, or drop it if the connection is closing."""
        if self._is_closing or not data:
            return
        assert not self._outgoing.pending, "another connection is using the buffers"
        try:
            if len(data) > _PIECE_BYTES:
                encrypted = self._encrypt_in_pieces(data)
            else:
                count = self._tls.write(data)
                encrypted = self._outgoing.read()
                if count < len(data):
                    encrypted += self._encrypt_in_pieces(data[count:])
        except ssl.SSLError as error:
            self._fail(error)
        except BaseException:
            self._drop()
            raise
        else:
            self._send(encrypted)

    def get_write_buffer_size(self) -> int:
        return 0 if self._socket is None else self._socket.get_write_buffer_size()

    def can_write_eof(self) -> bool:
        return False

    def close(self) -> None:
        """Send the remaining output, and discard the input until the other side has closed too."""
        if self._is_closing:
            return
        self._is_closing = True
        self._shutdown_timer = self._loop.call_later(self._shutdown_seconds, self.abort)
        self.resume_reading()
        assert not self._outgoing.pending, "another connection is using the buffers"
        try:
            self._shut_down()
        except BaseException:
            self._drop()
            raise

    def abort(self) -> None:
        self._is_closing = True
        self._is_reading = False
        if self._socket is not None:
            self._socket.abort()

    # --- OpenSSL and the socket ---

    def _continue_handshake(self, data: bytes) -> None:
        is_complete = False
        self._incoming.write(data)
        try:
            self._tls.do_handshake()
            is_complete = True
        except ssl.SSLWantReadError:
            pass
        except Exception as error:  # The context's own checks run in this call too.
            self._fail(error)
            return
        rest = self._incoming.read()
        self._send(self._outgoing.read())
        if is_complete:
            self._extra["ssl_object"] = self._tls
            self._extra["peercert"] = self._tls.getpeercert()
            self._end_handshake()
            if rest:
                self._hold(rest)

    def _shut_down(self) -> None:
        try:
            self._tls.unwrap()
        except ssl.SSLWantReadError:
            self._send(self._outgoing.read())
        except ssl.SSLError as error:
            self._fail(error)
        else:
            self._send(self._outgoing.read())
            self._close_socket()

    def _end_handshake(self) -> None:
        waiter, self._handshake = self._handshake, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    def _hold(self, data: bytes) -> None:
        self._unread = bytes(data)
        if self._socket is not None:
            self._socket.pause_reading()

    def _read_held(self) -> None:
        if self._unread and self._is_reading:
            try:
                self.data_received(b"")
            except Exception as bug:
                # Drop the connection, as the event loop does when it delivers the data itself.
                self._fail(bug)
                raise

    def _receive(self, data: bytes) -> None:
        incoming = self._incoming
        records: list[bytes] = []
        has_ended = False
        incoming.write(data)
        try:
            while incoming.pending and not has_ended:
                record = self._tls.read(_RECORD_BYTES)
                records.append(record)
                has_ended = not record
        except ssl.SSLWantReadError:
            pass  # The last record is incomplete, or is not for the application.
        except ssl.SSLZeroReturnError:
            has_ended = True
        except ssl.SSLError as error:
            self._fail(error)
            return
        finally:
            if incoming.pending:
                incoming.read()
        if self._outgoing.pending:
            self._send(self._outgoing.read())
        plain = b"".join(records)
        if plain and self._protocol is not None and not self._is_closing:
            self._protocol.data_received(plain)
        if has_ended:
            if self._protocol is not None and not self._is_closing:
                self._protocol.eof_received()
            self.close()
            self._close_socket()

    def _encrypt_in_pieces(self, data: bytes) -> bytes:
        pieces: list[bytes] = []
        view, position = memoryview(data), 0
        while position < len(data):
            position += self._tls.write(view[position : position + _PIECE_BYTES])
            pieces.append(self._outgoing.read())
        return b"".join(pieces)

    def _send(self, encrypted: bytes) -> None:
        # Check first, because uvloop raises an exception on writes to a closed connection.
        if self._socket is not None and not self._socket.is_closing():
            self._socket.write(encrypted)

    def _close_socket(self) -> None:
        if self._socket is not None:
            self._socket.close()

    def _fail(self, error: Exception) -> None:
        self._error = self._error or error
        self._drop()

    def _drop(self) -> None:
        """Abort after any exception, even one from a signal handler, and restore the invariant."""
        self._incoming.read()
        self._outgoing.read()
        self.abort()
