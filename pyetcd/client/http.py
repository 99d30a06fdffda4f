"""The HTTP/1.1 client shared by the Python clients, pyetcdctl, members and test servers.

Existing libraries are too slow for this: importing `http.client` takes half as long as a whole
pyetcdctl command, and a request through aiohttp needs twice the CPU time. This client also knows
exactly whether a request was sent, which determines whether a write can safely be retried.
"""

import socket
from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Final, Protocol

from pyetcd.base.system import real_time as time
from pyetcd.client.reasons import is_tls_error

_MAX_LINE_BYTES: Final = 1 << 16
_MAX_HEADERS: Final = 1000
# How long a connection may be idle and still be reused. The limit is needed because proxies
# silently drop idle connections, and a write sent on a dropped one would have an unknown outcome.
MAX_IDLE_SECONDS: Final = 15.0
# The list-valued headers that this client reads. Repeated occurrences are joined with commas.
_LIST_FIELDS: Final = ("connection", "transfer-encoding")
# A copy of `ssl.SSL_ERROR_WANT_READ`, because `ssl` is slow to import
_SSL_ERROR_WANT_READ: Final = 2


class BadAnswer(Exception):
    """The server does not speak HTTP, or closed the connection in the middle of a response."""


class ByteStream(Protocol):
    """A connection's underlying byte stream. The blocking implementation never suspends."""

    # Returns the timeout for the next wait, or raises TimeoutError if the deadline has passed. Each
    # request installs its own function.
    remaining: Callable[[], float | None]

    async def send(self, data: bytes) -> None:
        """Send or queue all of the data. Raises OSError."""

    async def receive(self) -> bytes:
        """Return the next bytes, or b"" at EOF. Safe to cancel. Raises OSError if I/O fails."""

    def is_idle(self) -> bool:
        """Return whether the stream is open and has no unread data.

        If not, the caller must close the stream, because the check may have consumed a byte.
        """

    def has_input(self) -> bool:
        """Return whether the kernel holds unread data or the connection's end. Consumes nothing."""

    def keep_alive(self) -> None:
        """Enable TCP keepalive, to detect a dead server while a response is idle."""

    def close(self) -> None:
        """Close the stream at once."""

    def interrupt(self) -> None:
        """Make a pending `receive` return, even if it is blocking another thread."""


class _Part(Enum):
    """What comes next in a response body."""

    NOTHING = auto()
    SIZED_BODY = auto()
    BODY_UNTIL_CLOSE = auto()
    CHUNK_SIZE = auto()
    CHUNK = auto()
    TRAILER = auto()


class Connection[S: ByteStream]:
    """Sends requests to one server, one at a time."""

    def __init__(self, stream: S, host: str, max_bytes: int = 0) -> None:
        """Wrap an open stream. `host` is the value of the Host header.

        Reads raise OSError once more than `max_bytes` have been received in total, including
        headers. 0 means no limit.
        """
        self.stream = stream
        self._host = host
        self._max_bytes = max_bytes
        self._total_bytes = 0
        # Whether the connection can carry another request
        self.is_open = True
        # Whether the server may have started to execute the last request
        self.has_sent = False
        self._used_at = time.monotonic()
        self._received = bytearray()
        self._next = _Part.NOTHING
        # The size of the body or of the current chunk, and how much of it is still unread
        self._size = self._unread = 0
        self._is_last = False

    def close(self) -> None:
        self.is_open = False
        self.stream.close()

    @property
    def is_expired(self) -> bool:
        """Whether the connection has been idle for too long to be reused."""
        return time.monotonic() - self._used_at > MAX_IDLE_SECONDS

    def is_usable(self) -> bool:
        """Return whether the connection is open, has not expired and has no unread data."""
        return self.is_open and not (self.is_expired or self._received) and self.stream.is_idle()

    async def request(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: bytes,
        on_continue: Callable[[], None] | None = None,
    ) -> tuple[int, dict[str, str]]:
        """Send a request, and return the response's status and headers (with lower-case names).

        Call `read` for the response body. With an Expect header, the request body is withheld until
        the server asks for it, at which point `on_continue` is called. Raises ValueError if a
        header contains a line break, BadAnswer for a malformed response, and OSError if I/O fails.
        """
        self.has_sent = False
        lines = [f"{method} {target} HTTP/1.1", f"Host: {self._host}"]
        lines += (f"{name}: {value}" for name, value in headers.items())
        if body or method not in ("GET", "CONNECT"):
            lines.append(f"Content-Length: {len(body)}")
        if any("\r" in line or "\n" in line for line in lines):
            raise ValueError("a header contains a line break")
        head = "\r\n".join([*lines, "", ""]).encode("latin-1")
        self.has_sent = "Expect" not in headers
        await self._send(head + body if self.has_sent else head)
        status, fields = await self._head()
        while status // 100 == 1:
            if not self.has_sent:
                self.has_sent = True
                if on_continue is not None:
                    on_continue()
                await self._send(body)
            status, fields = await self._head()
        self._begin_body(status, fields)
        return status, fields

    async def read(self) -> bytes:
        """Return the next piece of the response body, or b"" once the body is complete.

        Safe to cancel, because data is consumed only after a wait has completed. Raises BadAnswer
        if the body is malformed or truncated, and OSError if I/O fails.
        """
        while self._next is not _Part.NOTHING:
            if self._unread:
                return await self._sized_piece()
            if self._next is _Part.SIZED_BODY:
                self._end_body()
            elif self._next is _Part.BODY_UNTIL_CLOSE:
                if self._received or await self._receive():
                    return self._take(len(self._received))
                self._end_body()
            else:
                self._read_chunk_line(await self._line())
        return b""

    async def read_all(self, on_piece: Callable[[], None] | None = None) -> bytes:
        """Return the rest of the body, calling `on_piece` after each piece if more may follow."""
        pieces = []
        while piece := await self.read():
            pieces.append(piece)
            if on_piece is not None and (self._unread or self._next is not _Part.SIZED_BODY):
                on_piece()
        return b"".join(pieces)

    async def _send(self, data: bytes) -> None:
        try:
            await self.stream.send(data)
        except ConnectionError:
            # Read the response anyway: the server may have rejected the body early (RFC 9112, 9.5).
            self._is_last = True

    async def _head(self) -> tuple[int, dict[str, str]]:
        if not self._received and not await self._receive():
            raise ConnectionResetError
        line = await self._line()
        version, _, rest = line.partition(b" ")
        if not version.startswith(b"HTTP/1.") or not rest[:3].isdigit():
            raise BadAnswer(f"malformed HTTP response {line[:80]!r}")
        fields = await self._fields()
        self._is_last |= version == b"HTTP/1.0" or "close" in _tokens(fields, "connection")
        return int(rest[:3]), fields

    async def _fields(self) -> dict[str, str]:
        fields: dict[str, str] = {}
        name = ""
        for _count in range(_MAX_HEADERS + 1):
            line = (await self._line()).decode("latin-1")
            if not line:
                return fields
            if name and line[0] in " \t":  # a folded header line (RFC 9112, 5.2)
                fields[name] = f"{fields[name]} {line.strip()}".strip()
                continue
            name, _colon, value = line.partition(":")
            name, value = name.lower(), value.strip()
            if name == "content-length" and fields.get(name, value) != value:
                raise BadAnswer("the HTTP response has conflicting Content-Length headers")
            if name in _LIST_FIELDS and name in fields:
                value = f"{fields[name]}, {value}"
            fields[name] = value
        raise BadAnswer("the HTTP response has too many headers")

    def _begin_body(self, status: int, fields: Mapping[str, str]) -> None:
        # If the request body was withheld, don't reuse the connection: the server would mistake the
        # next request for that body.
        self._is_last |= not self.has_sent
        codings = [
            coding for coding in _tokens(fields, "transfer-encoding") if coding != "identity"
        ]
        if status in (204, 304):
            self._end_body()
        elif codings == ["chunked"]:
            self._next = _Part.CHUNK_SIZE
            # Don't reuse the connection if there is also a Content-Length: a proxy may disagree
            # about where the response ends (RFC 9112, 6.3).
            self._is_last |= "content-length" in fields
        elif codings:
            raise BadAnswer(f"unsupported Transfer-Encoding {fields['transfer-encoding'][:80]!r}")
        elif "content-length" in fields:
            self._size = self._unread = _number(fields["content-length"].encode(), 10)
            self._next = _Part.SIZED_BODY
        else:
            self._next, self._is_last = _Part.BODY_UNTIL_CLOSE, True

    def _read_chunk_line(self, line: bytes) -> None:
        if self._next is _Part.CHUNK:  # Expect the line break that follows the chunk's data.
            if line:
                raise BadAnswer("a chunk of the HTTP response is longer than its declared size")
            self._next = _Part.CHUNK_SIZE
        elif self._next is _Part.CHUNK_SIZE:
            self._size = self._unread = _number(line.partition(b";")[0].strip(), 16)
            self._next = _Part.CHUNK if self._size else _Part.TRAILER
        elif not line:
            self._end_body()

    def _end_body(self) -> None:
        self._next = _Part.NOTHING
        self._used_at = time.monotonic()
        if self._is_last:
            self.close()

    async def _sized_piece(self) -> bytes:
        if not self._received and not await self._receive():
            done = self._size - self._unread
            raise BadAnswer(f"the connection ended after {done} of {self._size} bytes")
        piece = self._take(self._unread)
        self._unread -= len(piece)
        return piece

    async def _line(self) -> bytes:
        while (end := self._received.find(b"\n", 0, _MAX_LINE_BYTES)) < 0:
            if len(self._received) >= _MAX_LINE_BYTES or not await self._receive():
                raise BadAnswer("the HTTP response header is truncated, or a line is too long")
        return self._take(end + 1).rstrip(b"\r\n")

    async def _receive(self) -> bool:
        data = await self.stream.receive()
        self._total_bytes += len(data)
        if 0 < self._max_bytes < self._total_bytes:
            raise OSError(f"responded with more than {self._max_bytes} bytes")
        self._received += data
        return bool(data)

    def _take(self, size: int) -> bytes:
        data = bytes(self._received[:size])
        del self._received[:size]
        return data


def is_silent(sock: socket.socket) -> bool:
    """Return whether a non-blocking socket is open and has nothing to read.

    If not, the caller must close it, because the check may have consumed a byte (TLS cannot peek).
    """
    try:
        sock.recv(1)
    except BlockingIOError:
        return True
    except OSError as error:
        return is_tls_error(error) and error.errno == _SSL_ERROR_WANT_READ
    return False


def is_readable(sock: socket.socket) -> bool:
    """Return whether reading a non-blocking socket, beneath any TLS, would not have to wait."""
    try:
        # An SSLSocket refuses to peek, so its base class has to do that.
        kind = socket.socket if hasattr(sock, "cipher") else type(sock)
        kind.recv(sock, 1, socket.MSG_PEEK)
    except BlockingIOError:
        return False
    except OSError:
        pass
    return True


def etcd_index(fields: Mapping[str, str]) -> int:
    """Return the X-Etcd-Index header, or 0 if it is missing."""
    text = fields.get("x-etcd-index", "")
    return int(text) if text.isascii() and text.isdigit() else 0


def _tokens(fields: Mapping[str, str], name: str) -> list[str]:
    """Split a comma-separated header into lower-case tokens, skipping empty items."""
    return [token for item in fields.get(name, "").split(",") if (token := item.strip().lower())]


def _number(text: bytes, base: int) -> int:
    # Check the digits first, because int() also accepts signs and underscores.
    if text and set(text) <= set(b"0123456789abcdefABCDEF"[: 10 if base == 10 else None]):
        return int(text, base)
    raise BadAnswer(f"malformed size {text[:80]!r} in an HTTP response")
