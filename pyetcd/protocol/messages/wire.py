"""The protobuf wire format primitives that all messages share.

A message is a sequence of fields. Each field begins with a tag, which holds the field number and
the wire type. etcd's messages use only two wire types: varint and length-delimited. Strings,
messages and packed lists are length-delimited.
"""

from typing import Final

from mypy_extensions import i64


def _pairs(second_bytes: range) -> list[bytes]:
    """Return all pairs of a byte above 127 and a second byte, in ascending order of the second.

    Splitting one long string is much faster than a loop, which would delay the start of pyetcdctl.
    """
    text = bytearray(3 * 128 * len(second_bytes))
    text[::3] = bytes(range(128, 256)) * len(second_bytes)
    text[1::3] = b"".join([bytes([second]) * 128 for second in second_bytes])
    return bytes(text[:-1]).split(b"\0")


# The maximum nesting depth of messages, which matches that of Google's decoders
MAX_DEPTH: Final = 100
UINT64_MASK: Final = 2**64 - 1
UINT32_MASK: Final = 2**32 - 1
# The maximum length of a packed list. This is enough because only short lists of enums are packed.
MAX_PACKED: Final = 1000

_SIGN: Final = 2**63
_VARINT: Final = 0
_BYTES: Final = 2
_FIXED_SIZES: Final = {1: 8, 5: 4}
_WIRE_TYPES: Final = {_VARINT, _BYTES, *_FIXED_SIZES}
_ONE_BYTE: Final = [bytes([number]) for number in range(256)]
# Lookup tables for the varints below `SHORT_LIMIT`, and for the first two bytes of larger ones. The
# tables take 2 MB, and halve the time needed to encode a list of keys in an uncompiled build.
SHORT_LIMIT: Final = 1 << 14
SHORT: Final = _ONE_BYTE[:128] + _pairs(range(1, 128))
_LOW_BITS: Final = _pairs(range(128, 256))
# For each byte value, whether it is a complete tag of a varint or length-delimited field
_IS_USUAL: Final = [7 < tag < 128 and tag & 7 in (_VARINT, _BYTES) for tag in range(256)]
# A cache of large or negative varints. Most are IDs, which repeat in every response.
_LONG: Final[dict[int, bytes]] = {}
_MAX_LONG: Final = 1024


class DecodeError(ValueError):
    """The input is not a valid message."""


def varint(number: int) -> bytes:
    """Encode an integer as a varint: seven bits per byte, least significant first."""
    if number >= 0:
        if number < SHORT_LIMIT:
            return SHORT[number]
        if number < 1 << 28:
            return _LOW_BITS[number & 0x3FFF] + SHORT[number >> 14]
        if number < 1 << 53:
            # The revisions of a restored cluster are too many to cache, but share their high bits.
            return _LOW_BITS[number & 0x3FFF] + _cached_varint(number >> 14)
    return _cached_varint(number)


def varint_size(number: int) -> int:
    if number < SHORT_LIMIT:
        return 2 if number > 127 else 1 if number >= 0 else 10
    return 3 if number < 1 << 21 else (number.bit_length() + 6) // 7


def add_number(parts: list[bytes], tag: bytes, number: int) -> int:
    """Append an integer field to `parts`, and return its size."""
    data = varint(number)
    parts.append(tag)
    parts.append(data)
    return len(tag) + len(data)


def add_bytes(parts: list[bytes], tag: bytes, data: bytes) -> int:
    """Append a length-delimited field to `parts`, and return its size."""
    size = len(data)
    head = SHORT[size] if size < SHORT_LIMIT else varint(size)
    parts.append(tag)
    parts.append(head)
    parts.append(data)
    return len(tag) + len(head) + size


def _cached_varint(number: int) -> bytes:
    data = _LONG.get(number)
    if data is None:
        if len(_LONG) == _MAX_LONG:
            _LONG.clear()
        data = _LONG[number] = _long_varint(number & UINT64_MASK)
    return data


def _long_varint(number: int) -> bytes:
    data = b""
    while number > 127:
        data += _ONE_BYTE[number & 127 | 128]
        number >>= 7
    return data + _ONE_BYTE[number]


def read_field(data: bytes, at: int) -> tuple[int, int, int]:
    """Read the field at `at`, and return its tag, its value or length, and its end offset.

    Values are signed 64-bit integers. A length-delimited payload ends at the returned offset.
    """
    end = len(data)
    behind = at + 2
    if behind <= end and _IS_USUAL[tag := data[at]]:
        number = data[at + 1]
        if number > 127:
            if behind < end and data[behind] < 128:  # Most value lengths are two-byte varints.
                number += (data[behind] << 7) - 128
                behind += 1
            else:
                number, behind = read_varint(data, at + 1)
        if tag & 7 == _VARINT:
            return tag, number, behind
        if number >= 0 and behind + number <= end:
            return tag, number, behind + number
    tag, at = read_varint(data, at)
    wire_type = tag & 7
    if tag >> 3 <= 0 or wire_type not in _WIRE_TYPES:
        raise DecodeError(f"invalid tag {tag}")
    if wire_type in _FIXED_SIZES:
        number = _FIXED_SIZES[wire_type]
    else:
        number, at = read_varint(data, at)
        if wire_type == _VARINT:
            return tag, number, at
    if not 0 <= number <= end - at:
        raise DecodeError(f"a field of {number} bytes extends beyond the end of its message")
    return tag, number, at + number


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """Read a signed 64-bit varint at `at`, and return it with its end offset."""
    position: i64 = at
    end: i64 = len(data)
    number: i64 = 0
    shift: i64 = 0
    while position < end and shift < 63:
        byte: i64 = data[position]
        position += 1
        number |= (byte & 127) << shift
        if byte < 128:
            return number, position
        shift += 7
    if position >= end:
        raise DecodeError("the message is truncated")
    if data[position] > 127:
        raise DecodeError("an integer has more than 10 bytes")
    # The tenth byte holds only the sign.
    return (int(number) - _SIGN if data[position] & 1 else int(number)), position + 1


def read_packed(data: bytes) -> list[int]:
    if len(data) > MAX_PACKED:
        raise DecodeError(f"a packed list has more than {MAX_PACKED} bytes")
    numbers = []
    at = 0
    while at < len(data):
        number, at = read_varint(data, at)
        numbers.append(number)
    return numbers


def read_text(data: bytes) -> str:
    """Decode a string field, falling back to Latin-1 if it is not valid UTF-8."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        # etcd accepts arbitrary bytes, such as a user name typed in a Latin-1 terminal.
        return data.decode("latin-1")
