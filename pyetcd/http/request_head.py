"""Pure functions that parse request heads.

They reject anything that a proxy in front of this server might interpret differently, because an
attacker could exploit the difference to smuggle a second request past the proxy.
"""

import re
import string
from functools import lru_cache
from typing import Final

from pyetcd.http.form import BadEscape, unquote
from pyetcd.http.request import Request, RequestConnection

# The maximum length of the request line. The head as a whole has a separate, higher limit.
LINE_BYTES: Final = 64 << 10
# The maximum number of headers in a request, which bounds the memory they can use
MAX_HEADERS: Final = 1000
# Header blocks longer than this are not cached, because they rarely repeat.
_CACHED_BYTES: Final = 1024
# The characters allowed in methods and header names, and those forbidden in targets and values
_TOKEN: Final = b"!#$%&'*+-.^_`|~" + string.digits.encode() + string.ascii_letters.encode()
_NOT_IN_TARGETS: Final = bytes((*range(0x21), 0x7F))
_NOT_IN_VALUES: Final = bytes((*range(0x09), *range(0x0A, 0x20), 0x7F))

# Matches the end of a head. Bare line feeds match too, so that `read` can reject them promptly.
_END = re.compile(rb"\n\r?\n")
_BLANK_LINES = re.compile(rb"[\r\n]*")
_VERSION = re.compile(rb"HTTP/\d\.\d")
_LENGTH = re.compile(rb"[0-9]{1,18}")
_ORIGIN = re.compile(rb"(?i:https?)://[^/]+")
_NOT_ASCII = re.compile(rb"[\x80-\xff]")
_ONCE: Final = (b"host", b"content-length", b"transfer-encoding", b"expect")


class Refused(Exception):
    """The request is malformed. The server responds with this status and disconnects."""

    def __init__(self, status: int, detail: bytes = b"") -> None:
        super().__init__(status, detail)
        self.status = status
        self.detail = detail


class Headers:
    """A request's headers, and what they specify about the body and the connection."""

    def __init__(self, items: tuple[tuple[bytes, bytes], ...]) -> None:
        """Interpret the headers. Raises Refused if they are invalid or unsupported."""
        self.items = items
        self.has_host = False
        self.length = 0
        self.is_chunked = False
        self.expects_continue = False
        # The tokens from all Connection headers, in lowercase
        self.connection: frozenset[bytes] = frozenset()
        seen: dict[bytes, bytes] = {}
        words: list[bytes] = []
        for name, value in items:
            if name == b"connection":
                words += value.lower().split(b",")
            elif name in _ONCE:
                if name in seen:
                    # Reject duplicates, as a proxy might pick the other value (RFC 9112 3.2, 6.3).
                    raise Refused(400)
                seen[name] = value
        if words:
            # Build the set only once, because a client can send a thousand of these headers.
            self.connection = frozenset(word.strip(b" \t") for word in words)
        if seen:
            self._read(seen)

    def _read(self, seen: dict[bytes, bytes]) -> None:
        self.has_host = b"host" in seen
        length, coding = seen.get(b"content-length"), seen.get(b"transfer-encoding")
        if length is not None:
            if coding is not None or _LENGTH.fullmatch(length) is None:
                raise Refused(400)
            self.length = int(length)
        if coding is not None:
            if coding.lower() != b"chunked":
                raise Refused(501)
            self.is_chunked = True
        expected = seen.get(b"expect")
        if expected is not None:
            if expected.lower() != b"100-continue":
                raise Refused(417)
            self.expects_continue = True


def begin(data: bytes, position: int) -> int:
    """Return the position of the next head, after any blank lines."""
    if data[position] in b"\r\n":
        found = _BLANK_LINES.match(data, position)
        assert found is not None, "the pattern matches the empty string"
        return found.end()
    return position


def find_end(data: bytes | bytearray, position: int) -> int:
    """Return the position just past the blank line that ends the head, or -1 if there is none."""
    found = _END.search(data, position)
    return -1 if found is None else found.end()


def check_size(head: bytes | bytearray, limit: int) -> None:
    """Raise Refused if a possibly incomplete head is too long or is not HTTP."""
    if head[0] not in _TOKEN:
        raise Refused(400)  # for example, a TLS handshake
    if len(head) > limit or (len(head) > LINE_BYTES and head.find(b"\n", 0, LINE_BYTES) == -1):
        raise Refused(431)


def read(head: bytes, limit: int, connection: RequestConnection) -> tuple[Request, Headers]:
    """Parse a complete request head. Raises Refused if it is invalid or too long."""
    check_size(head, limit)
    line, _, block = head.partition(b"\r\n")
    method, _, rest = line.partition(b" ")
    target, _, version = rest.partition(b" ")
    if version != b"HTTP/1.1" and version != b"HTTP/1.0":
        raise Refused(505 if _VERSION.fullmatch(version) else 400)
    headers = _read_headers(block)
    request = create(connection, method, target, headers)
    if version == b"HTTP/1.1":
        if not headers.has_host:
            raise Refused(400, b"missing required Host header")
        if b"close" in headers.connection:
            request.close_after_answer()
    else:
        if headers.is_chunked:
            raise Refused(400)  # RFC 9112 6.1
        request.set_http10()
        if b"keep-alive" not in headers.connection or b"close" in headers.connection:
            request.close_after_answer()
    return request, headers


def create(
    connection: RequestConnection, method: bytes, target: bytes, headers: Headers
) -> Request:
    """Validate the method and target, and build the request. Raises Refused."""
    if not (method and target) or method.translate(None, _TOKEN):
        raise Refused(400)
    if target.translate(None, _NOT_IN_TARGETS) != target:
        raise Refused(400)
    if not target.isascii():
        # Escape non-ASCII bytes instead of rejecting them, because curl sends them unescaped.
        target = _NOT_ASCII.sub(lambda byte: b"%%%02X" % byte[0][0], target)
    path, _, query = target.partition(b"?")
    if target[0] != 0x2F or 0x25 in path or method == b"CONNECT":  # "/", "%"
        path = _read_path(method, path)
    return Request(connection, method, target, path, query, headers.items)


def _read_headers(block: bytes) -> Headers:
    """Parse header lines that end with a blank line. Raises Refused if they are invalid."""
    if len(block) > _CACHED_BYTES or b"authorization" in block.lower():
        return _parse_headers(block)  # keep passwords out of the cache
    return _cached_headers(block)


def _parse_headers(block: bytes) -> Headers:
    if block.count(b"\n") > MAX_HEADERS:
        raise Refused(431)
    lines = block.split(b"\r\n")
    if lines[-2:] != [b"", b""]:
        raise Refused(400)  # a bare line feed
    return Headers(tuple(map(read_header, lines[:-2])))


# Parsing is cached because a client usually sends the same headers with every request.
_cached_headers = lru_cache(maxsize=1024)(_parse_headers)


def read_header(line: bytes) -> tuple[bytes, bytes]:
    """Parse a header or trailer line into (lowercase name, value). Raises Refused if invalid."""
    name, colon, value = line.partition(b":")
    if not colon:
        raise Refused(400)
    check_header(name, value)
    # Keep a trailing tab, so that "chunked\t" is rejected: some proxies treat it as not chunked.
    return name.lower(), value.lstrip(b" \t").rstrip(b" ")


def check_header(name: bytes, value: bytes) -> None:
    """Raise Refused if a header contains characters that are not allowed."""
    if not _is_token(name) or value.translate(None, _NOT_IN_VALUES) != value:
        raise Refused(400)


def _is_token(text: bytes) -> bool:
    return bool(text) and not text.translate(None, _TOKEN)


def _read_path(method: bytes, target: bytes) -> bytes:
    """Return a request target's decoded path (RFC 9112 3.2). Raises Refused if it is invalid."""
    if method == b"CONNECT":
        raise Refused(405)
    if not target.startswith(b"/"):
        if target == b"*" and method == b"OPTIONS":
            return target
        origin = _ORIGIN.match(target)
        if origin is None:
            raise Refused(400)
        target = target[origin.end() :] or b"/"
    try:
        return unquote(target)
    except BadEscape:
        raise Refused(400) from None
