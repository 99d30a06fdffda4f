"""HTTP/2 header compression (HPACK, RFC 7541).

Each end of a connection has a `Decoder` and an `Encoder`. Any header block can update the table of
earlier fields, so a decoder must read every block, even for a refused or cancelled request.
"""

from itertools import chain
from typing import Final, TypeAlias

from mypy_extensions import i64

from pyetcd.protocol.framing.header_memory import HEADER_FIELD_BYTES, SharedCharge

Field: TypeAlias = tuple[bytes, bytes]
# The decoder's representation of a field, compared by identity. It is declared with a variable
# length because mypyc would copy a fixed-length tuple, losing its identity.
_Entry: TypeAlias = tuple[bytes, ...]

# The header that carries a gRPC call's deadline. Its value differs in every request, so the decoder
# stores it outside the header dict. Consecutive requests can then share one dict.
TIMEOUT: Final = b"grpc-timeout"
# The maximum size of a dynamic table. A client may set a lower limit for response headers.
TABLE_BYTES: Final = 4096
# The limit on the decoded headers of one request. Limiting the encoded size is not enough, since a
# block of a few kilobytes can refer to the same long field a thousand times.
HEADER_BYTES: Final = 64 << 10
# The overhead that is added to the size of each field (RFC 7541 4.1)
_FIELD_OVERHEAD: Final = 32
# The maximum number and size of fields in the encoder's table, low enough to rule out evictions
_MAX_INDEXED_FIELDS: Final = 16
_MAX_INDEXED_BYTES: Final = 128
# The maximum number of bits in an integer's continuation bytes, which carry seven bits each
_MAX_SHIFT: Final = 28

_STATIC_TABLE: Final[tuple[_Entry, ...]] = (
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    (b":status", b"200"),
    (b":status", b"204"),
    (b":status", b"206"),
    (b":status", b"304"),
    (b":status", b"400"),
    (b":status", b"404"),
    (b":status", b"500"),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    *(
        (name, b"")
        for name in (
            b"accept-language accept-ranges accept access-control-allow-origin age allow"
            b" authorization cache-control content-disposition content-encoding content-language"
            b" content-length content-location content-range content-type cookie date etag expect"
            b" expires from host if-match if-modified-since if-none-match if-range"
            b" if-unmodified-since last-modified link location max-forwards proxy-authenticate"
            b" proxy-authorization range referer refresh retry-after server set-cookie"
            b" strict-transport-security transfer-encoding user-agent vary via www-authenticate"
        ).split()
    ),
)
_STATIC_COUNT: Final = len(_STATIC_TABLE)
# The byte that encodes a reference to the newest dynamic table entry, whose index is 62
_NEWEST: Final = 0x80 + 62
# Connection-specific HTTP/1 headers, which HTTP/2 forbids
_FORBIDDEN: Final = frozenset(
    (b"connection", b"proxy-connection", b"keep-alive", b"transfer-encoding", b"upgrade")
)

# Characters grouped by the length of their Huffman code. Codes are assigned in this order.
_HUFFMAN: Final[dict[int, bytes]] = {
    5: b"012aceiost",
    6: b" %-./3456789=A_bdfghlmnpru",
    7: b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    8: b"&*,;XZ",
    10: b'!"()?',
    11: b"'+|",
    12: b"#>",
    13: b"\x00$@[]~",
    14: b"^}",
    15: b"<`{",
    19: b"\\\xc3\xd0",
    20: b"\x80\x82\x83\xa2\xb8\xc2\xe0\xe2",
    21: b"\x99\xa1\xa7\xac\xb0\xb1\xb3\xd1\xd8\xd9\xe3\xe5\xe6",
    22: b"\x81\x84\x85\x86\x88\x92\x9a\x9c\xa0\xa3\xa4\xa9\xaa\xad\xb2\xb5\xb9\xba\xbb\xbd\xbe\xc4"
    b"\xc6\xe4\xe8\xe9",
    23: b"\x01\x87\x89\x8a\x8b\x8c\x8d\x8f\x93\x95\x96\x97\x98\x9b\x9d\x9e\xa5\xa6\xa8\xae\xaf\xb4"
    b"\xb6\xb7\xbc\xbf\xc5\xe7\xef",
    24: b"\t\x8e\x90\x91\x94\x9f\xab\xce\xd7\xe1\xec\xed",
    25: b"\xc7\xcf\xea\xeb",
    26: b"\xc0\xc1\xc8\xc9\xca\xcd\xd2\xd5\xda\xdb\xee\xf0\xf2\xf3\xff",
    27: b"\xcb\xcc\xd3\xd4\xd6\xdd\xde\xdf\xf1\xf4\xf5\xf6\xf7\xf8\xfa\xfb\xfc\xfd\xfe",
    28: b"\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x0f\x10\x11\x12\x13\x14\x15\x17\x18\x19\x1a\x1b"
    b"\x1c\x1d\x1e\x1f\x7f\xdc\xf9",
    30: b"\n\r\x16",
}


def _huffman_codes() -> dict[int, int]:
    """Map Huffman codes to characters. Each code gets a leading 1 bit to mark its length."""
    codes: dict[int, int] = {}
    code = length = 0
    for bits, characters in _HUFFMAN.items():
        code <<= bits - length
        length = bits
        for character in characters:
            codes[1 << bits | code] = character
            code += 1
    return codes


_CODES: Final = _huffman_codes()
# The valid paddings after the last code: up to seven 1 bits, plus the marker bit used in `_CODES`
_PADDINGS: Final = frozenset((2 << count) - 1 for count in range(8))
_TOO_LONG: Final = 1 << max(_HUFFMAN)


class _HuffmanState:
    """A state of the Huffman decoder, identified by the bits of an incomplete code.

    For each possible next byte, it caches the decoded characters and the next state on first use.
    """

    __slots__ = ("bits", "characters", "successors")

    def __init__(self, bits: int) -> None:
        self.bits = bits
        self.characters = [b""] * 256
        self.successors: list[_HuffmanState | None] = [None] * 256


# The states reached so far, keyed by their bits. There can be at most 256.
_STATES: Final = {1: _HuffmanState(1)}


class HeaderError(Exception):
    """A header block cannot be decoded, which makes all later blocks undecodable too."""


class Decoder:
    """Decodes the header blocks of one client, which must be passed in order.

    Invariants:
    1. `_table_bytes` is the total size of the fields in `_table`, and at most `_limit`.
    """

    def __init__(self) -> None:
        # Whether the client has ever sent a forbidden header name. Until it does, `is_request` can
        # skip a slow check.
        self.has_forbidden_names = False
        # Whether the last block exceeded HEADER_BYTES, in which case its headers were dropped
        self.is_too_large = False
        # The number of pseudo-headers, such as `:path`, in the last block, or -1 if one of them was
        # duplicated or came after a regular field
        self.pseudo_fields = 0
        # The value of the `grpc-timeout` header in the last block, or None
        self.timeout: bytes | None = None
        # The memory of the last block's headers, shared by all requests that got the same dict
        self.charge = SharedCharge(0)
        # The dynamic table, oldest field first
        self._table: list[_Entry] = []
        self._table_bytes: i64 = 0
        self._limit: i64 = TABLE_BYTES
        # The previous request, cached because clients usually repeat a block or change only one
        # value, such as a deadline. A request that is large or has duplicate names is not cached.
        self._last_fields: list[_Entry] = []
        self._last_headers: dict[bytes, bytes] = {}
        self._last_bytes: i64 = 0
        # The cached request's encoded block. Empty if decoding the block changed the table, because
        # the same bytes would decode differently the next time.
        self._last_block = b""
        # Whether the last block has changed the table
        self.has_table_changed = False
        # The most recent `_last_headers` that `is_request` accepted
        self._valid_headers: dict[bytes, bytes] | None = None

    def decode(self, block: bytes) -> dict[bytes, bytes]:
        """Decode a complete header block. Raises HeaderError if it is malformed.

        The result omits TIMEOUT and must not be modified. A repeated name keeps its first value.
        """
        if block and block == self._last_block:
            return self._last_headers
        self.has_table_changed = False
        fields = self._read_fields(block)
        headers = self._update_last(fields)
        if headers is None:
            headers = self._collect(fields)
        total, count = self._last_bytes, len(headers) + (0 if self.timeout is None else 1)
        if headers is not self._last_headers:
            overhead = (HEADER_FIELD_BYTES - 2 * _FIELD_OVERHEAD) * count
            self.charge = SharedCharge(2 * total + overhead)
        # Cache only small blocks, because this memory is not charged to the connection's account.
        if total <= TABLE_BYTES and len(block) <= TABLE_BYTES and count == len(fields):
            self._last_fields, self._last_headers = fields, headers
            self._last_block = b"" if self.has_table_changed else block
        else:
            self._last_fields, self._last_headers, self._last_block = [], {}, b""
        return headers

    def _update_last(self, fields: list[_Entry]) -> dict[bytes, bytes] | None:
        """Derive the headers from the cached request, copying them only if a value has changed.

        Returns None if the field names differ from the cached ones, or if the headers are too
        large.
        """
        last = self._last_fields
        if not last or len(fields) != len(last):
            return None
        headers, total = self._last_headers, self._last_bytes
        for field, known in zip(fields, last):  # noqa: B905, because mypyc optimizes only this form
            if field is not known:
                name, value = field[0], field[1]
                if name != known[0]:
                    return None
                if name == TIMEOUT:
                    self.timeout = value
                elif value != known[1]:
                    if headers is self._last_headers:
                        headers = headers.copy()
                    headers[name] = value
                total += len(value) - len(known[1])
        self._last_bytes = total
        return headers if total <= HEADER_BYTES else None

    def _collect(self, fields: list[_Entry]) -> dict[bytes, bytes]:
        """Build the headers from a list of fields. The result is empty if they are too large."""
        total = sum(map(len, chain.from_iterable(fields))) + _FIELD_OVERHEAD * len(fields)
        self.is_too_large = total > HEADER_BYTES
        if self.is_too_large:
            fields, total = [], 0
        self._last_bytes = total
        self.pseudo_fields = _count_pseudo_fields([field[0] for field in fields])
        headers: dict[bytes, bytes] = {}
        for field in fields:
            headers.setdefault(field[0], field[1])
        self.timeout = headers.pop(TIMEOUT, None)
        return headers

    def _read_fields(self, block: bytes) -> list[_Entry]:
        """Return a block's fields and update the table. Raises HeaderError on malformed input."""
        fields: list[_Entry] = []
        table = self._table
        position: i64 = 0
        end: i64 = len(block)
        while position < end:
            first: i64 = block[position]
            if _NEWEST <= first < 0xFF and first - _NEWEST < len(table):
                # Most fields are recent table entries, so handle them inline to avoid a call.
                fields.append(table[_NEWEST - 1 - first])
                position += 1
            elif 0x80 < first < _NEWEST:
                fields.append(_STATIC_TABLE[first - 0x81])
                position += 1
            elif first >= 0x80:
                index, position = _read_prefixed(block, position, 0x7F)
                fields.append(self._field(index))
            elif first & 0xE0 == 0x20:  # dynamic table size update
                if fields:
                    raise HeaderError("table size update after a field")
                size, position = _read_prefixed(block, position, 0x1F)
                self._resize(size)
            else:  # literal field; bit 0x40 adds it to the table
                is_added = first >= 0x40
                index, position = _read_prefixed(block, position, 0x3F if is_added else 0x0F)
                if index:
                    name = self._field(index)[0]
                else:
                    name, position = _read_text(block, position)
                    if _is_forbidden(name):
                        self.has_forbidden_names = True
                value, position = _read_text(block, position)
                field: _Entry = (name, value)
                fields.append(field)
                if is_added:
                    self._add(field)
        return fields

    def is_request(self, headers: dict[bytes, bytes]) -> bool:
        """Return whether the headers just decoded form a valid request (RFC 9113 8.2 and 8.3)."""
        if headers is self._valid_headers:
            return True
        is_valid = (
            self.pseudo_fields == (4 if b":authority" in headers else 3)
            and b":method" in headers
            and b":scheme" in headers
            and headers.get(b":path", b"") != b""
            and headers.get(b"te", b"trailers") == b"trailers"
            and not (self.has_forbidden_names and any(map(_is_forbidden, headers)))
        )
        if is_valid and headers is self._last_headers:
            self._valid_headers = headers
        return is_valid

    def _field(self, index: i64) -> _Entry:
        if 0 < index <= _STATIC_COUNT:
            return _STATIC_TABLE[index - 1]
        position: i64 = len(self._table) + _STATIC_COUNT - index
        if index == 0 or position < 0:
            raise HeaderError(f"invalid header table index {index}")
        return self._table[position]

    def _add(self, field: _Entry) -> None:
        self._table.append(field)
        self._table_bytes += len(field[0]) + len(field[1]) + _FIELD_OVERHEAD
        self._shrink()

    def _resize(self, size: int) -> None:
        if size > TABLE_BYTES:
            raise HeaderError(f"table size {size} exceeds the limit of {TABLE_BYTES} bytes")
        self._limit = size
        self._shrink()

    def _shrink(self) -> None:
        self.has_table_changed = True
        while self._table_bytes > self._limit:
            field = self._table.pop(0)
            self._table_bytes -= len(field[0]) + len(field[1]) + _FIELD_OVERHEAD


class Encoder:
    """Encodes header blocks for one client.

    The first few fields are added to the client's table, so that later blocks can refer to each
    with a single byte. Blocks must therefore be sent in the order in which they were encoded.
    """

    def __init__(self) -> None:
        # The dynamic table, kept small enough that the client never has to evict a field
        self._table: list[Field] = []
        self._max_fields = _MAX_INDEXED_FIELDS
        # Caches blocks that consist only of table references, until the table changes.
        self._blocks: dict[tuple[Field, ...], bytes] = {}
        # Bytes to send at the start of the next block
        self._prefix = b""

    def limit_table(self, size: int) -> None:
        """Apply the client's table size limit. Any limit below TABLE_BYTES disables the table."""
        if size < TABLE_BYTES:
            self._max_fields = 0
            self._table.clear()
            self._blocks.clear()
            self._prefix = b"\x20"  # a dynamic table size update to 0

    def encode(self, fields: tuple[Field, ...]) -> bytes:
        block = self._blocks.get(fields)
        if block is not None:
            return block
        is_repeatable = not self._prefix
        parts = [self._prefix]
        self._prefix = b""
        for field in fields:
            name, value = field
            if field in _STATIC_TABLE:
                parts.append(bytes((0x81 + _STATIC_TABLE.index(field),)))
            elif field in self._table:
                index = _STATIC_COUNT + len(self._table) - self._table.index(field)
                parts.append(bytes((0x80 + index,)))
            elif len(self._table) < self._max_fields and len(name + value) < _MAX_INDEXED_BYTES:
                self._table.append(field)
                self._blocks.clear()  # the indices of all fields have changed
                is_repeatable = False
                parts.append(b"\x40" + _text(name) + _text(value))
            else:
                is_repeatable = False
                parts.append(b"\x00" + _text(name) + _text(value))
        block = b"".join(parts)
        if is_repeatable:
            self._blocks[fields] = block
        return block


def _count_pseudo_fields(names: list[bytes]) -> int:
    pseudo = [name for name in names if name.startswith(b":")]
    is_valid = names[: len(pseudo)] == pseudo and len(set(pseudo)) == len(pseudo)
    return len(pseudo) if is_valid else -1


def _is_forbidden(name: bytes) -> bool:
    """Return whether this header name makes a request malformed (RFC 9113 8.2)."""
    return not name or name in _FORBIDDEN or name != name.lower()


def _text(text: bytes) -> bytes:
    """Encode a length-prefixed string without Huffman coding."""
    length = len(text)
    if length < 0x7F:
        return bytes((length,)) + text
    parts = bytearray(b"\x7f")
    length -= 0x7F
    while length >= 0x80:
        parts.append(length & 0x7F | 0x80)
        length >>= 7
    parts.append(length)
    return bytes(parts) + text


def _read_prefixed(data: bytes, position: i64, mask: i64) -> tuple[i64, i64]:
    """Read an integer that begins in the low bits of a byte; return it and the next position."""
    if position >= len(data):
        raise HeaderError("incomplete header block")
    value: i64 = data[position] & mask
    if value < mask:
        return value, position + 1
    return _read_integer(data, position + 1, value)


def _read_integer(data: bytes, position: i64, value: i64) -> tuple[i64, i64]:
    """Read the continuation bytes of an integer; return it and the next position."""
    shift: i64 = 0
    while position < len(data):
        byte: i64 = data[position]
        position += 1
        value += (byte & 0x7F) << shift
        if byte < 0x80:
            return value, position
        shift += 7
        if shift >= _MAX_SHIFT:
            raise HeaderError("integer too long")
    raise HeaderError("incomplete header block")


def _read_text(data: bytes, position: i64) -> tuple[bytes, i64]:
    """Read a name or a value; return it and the next position."""
    length, start = _read_prefixed(data, position, 0x7F)
    end = start + length
    if end > len(data):
        raise HeaderError("incomplete header block")
    text = data[start:end]
    return (decode_huffman(text) if data[position] >= 0x80 else text), end


def decode_huffman(data: bytes) -> bytes:
    """Decode a Huffman-coded string. Raises HeaderError if a code or the padding is invalid."""
    text: list[bytes] = []
    state = _STATES[1]
    for position in range(len(data)):
        byte = data[position]
        successor = state.successors[byte]
        if successor is None:
            state.characters[byte], bits = _huffman_step(state.bits, byte)
            if bits not in _STATES:
                _STATES[bits] = _HuffmanState(bits)
            successor = state.successors[byte] = _STATES[bits]
        text.append(state.characters[byte])
        state = successor
    if state.bits not in _PADDINGS:
        raise HeaderError("invalid Huffman code")
    return b"".join(text)


def _huffman_step(pending: int, byte: int) -> tuple[bytes, int]:
    """Append a byte to the `pending` bits; return the decoded characters and the leftover bits."""
    characters: list[int] = []
    for shift in range(7, -1, -1):
        pending = pending << 1 | byte >> shift & 1
        if pending in _CODES:
            characters.append(_CODES[pending])
            pending = 1
        elif pending >= _TOO_LONG:
            raise HeaderError("invalid Huffman code")
    return bytes(characters), pending
