"""Computes digests of a captured state that do not depend on how the state was serialized.

Equal states can have different bytes: sets iterate in a different order in each process, a pickle
depends on which objects are shared, and gzip stores the time. So chunks in a common format are
decompressed and decoded, and the digests cover their values. Other chunks count as plain bytes.

A chunk may be a value that a user has stored, so decoding runs no code, and its cost is bounded.
"""

import json
import pickletools
import zlib
from collections.abc import Iterable
from hashlib import blake2b
from typing import Any, Final, NamedTuple

import msgpack

# Decoding holds the GIL, and needs several times the size of the chunk in memory.
MAX_DECODED_BYTES: Final = 16 * 1024 * 1024
_MAX_DEPTH: Final = 100
_SHORT_LENGTH: Final = 64
_PRIME: Final = 2**61 - 1
_ADLER_PRIME: Final = 65521
# Each one substitutes the bytes, so that equal sums of different bytes are unlikely.
_TABLES: Final = [bytes(zlib.crc32(bytes([it]), key) & 0xFF for it in range(256)) for key in (0, 1)]
_MSGPACK_CONTAINERS: Final = frozenset((*range(0x80, 0xA0), *range(0xDC, 0xE0)))


class StateDigests(NamedTuple):
    """Three digests of one state, from the strictest to the most tolerant."""

    # Ignores only the order of sets and of the keys of dictionaries.
    ordered: int
    # Also ignores the order of lists and chunks, because a set is often written as a list.
    content: int
    # Ignores the order of all bytes.
    byte_sum: int


class ByteSum:
    """A checksum that does not depend on the order of the bytes."""

    def __init__(self) -> None:
        self._sums = [0] * len(_TABLES)

    def add(self, data: bytes) -> None:
        for at, table in enumerate(_TABLES):
            # The lower half is the remainder of the sum of all bytes.
            self._sums[at] += zlib.adler32(data.translate(table), 0) & 0xFFFF

    @property
    def value(self) -> int:
        first, second = (it % _ADLER_PRIME for it in self._sums)
        return first << 16 | second


class StateDigester:
    """Receives the chunks of one state in their order."""

    def __init__(self) -> None:
        self._ordered = 0
        self._content = 0
        self._all_bytes = ByteSum()
        # The chunks that cannot be decoded one by one. They may be pieces of one document.
        self._pieces: list[bytes] = []
        self._piece_bytes = 0
        self._piece_sum = ByteSum()
        self._piece_checksum = 0

    def add(self, chunks: Iterable[bytes]) -> None:
        for chunk in chunks:
            self._all_bytes.add(chunk)
            if not self._decode(chunk):
                self._piece_sum.add(chunk)
                self._piece_checksum = zlib.crc32(chunk, self._piece_checksum)
                self._piece_bytes += len(chunk)
                if self._piece_bytes <= MAX_DECODED_BYTES:
                    self._pieces.append(chunk)

    def finish(self) -> StateDigests:
        can_join = len(self._pieces) > 1 and self._piece_bytes <= MAX_DECODED_BYTES
        if self._piece_bytes and not (can_join and self._decode(b"".join(self._pieces))):
            self._include(self._piece_checksum, self._piece_sum.value)
        return StateDigests(self._ordered, self._content, self._all_bytes.value)

    def _decode(self, chunk: bytes) -> bool:
        """Include the values of a chunk, or return False if its format is unknown."""
        if len(chunk) > MAX_DECODED_BYTES:
            return False
        data = _decompress(chunk)
        try:
            self._include(*_digest(_parse(data), _MAX_DEPTH, {}))
        except Exception:  # Parsers of arbitrary bytes raise many kinds.
            if data is chunk:
                return False
            plain = ByteSum()
            plain.add(data)
            self._include(zlib.crc32(data), plain.value)
        return True

    def _include(self, ordered: int, content: int) -> None:
        self._ordered = _combine(self._ordered, ordered)
        self._content = (self._content + content) % _PRIME


def _decompress(chunk: bytes) -> bytes:
    """Return the data in a compressed chunk, or else the chunk itself."""
    try:
        decompressor = _decompressor_for(chunk)
        if decompressor is None:
            return chunk
        data: bytes = decompressor.decompress(chunk, MAX_DECODED_BYTES)
    except Exception:  # Each library has its own error, and may be missing.
        return chunk
    return data if decompressor.eof and not decompressor.unused_data else chunk


def _decompressor_for(chunk: bytes) -> Any:
    """Return None for an unknown format. Raises ImportError, as Python may lack bz2 and lzma."""
    if chunk.startswith((b"\x1f\x8b", b"\x78\x01", b"\x78\x5e", b"\x78\x9c", b"\x78\xda")):
        return zlib.decompressobj(zlib.MAX_WBITS | 32)  # gzip or zlib
    if chunk.startswith(b"BZh"):
        import bz2

        return bz2.BZ2Decompressor()
    if chunk.startswith(b"\xfd7zXZ"):
        import lzma

        return lzma.LZMADecompressor(memlimit=8 * MAX_DECODED_BYTES)
    return None


def _parse(data: bytes) -> object:
    """Decode JSON, a pickle or msgpack. Raises an exception for anything else."""
    if data.startswith((b"{", b"[")):
        return json.loads(data)
    if data.startswith(b"\x80") and data.endswith(b"."):
        return _read_pickle(data)
    if data and data[0] in _MSGPACK_CONTAINERS:
        # Check the lengths first, because unpacking allocates what they claim.
        unpacker = msgpack.Unpacker()
        unpacker.feed(data)
        unpacker.skip()
        return msgpack.unpackb(data, use_list=False, strict_map_key=False, raw=True)
    raise ValueError("unknown format")


class _Node:
    """A container or an object in a pickle."""

    def __init__(self, items: list[object], *, is_set: bool) -> None:
        self.items = items
        self.is_set = is_set
        self.pairs: list[tuple[object, object]] = []


def _read_pickle(data: bytes) -> object:
    """Return the structure of a pickle without creating its objects, as `pickle.loads` would."""
    stack: list[Any] = []
    marks: list[int] = []
    memo: dict[object, object] = {}
    for opcode, argument, position in pickletools.genops(data):
        name = opcode.name
        if name == "MARK":
            marks.append(len(stack))
        elif name == "MEMOIZE" or name.endswith("PUT"):
            memo[len(memo) if argument is None else argument] = stack[-1]
        elif name.endswith("GET"):
            stack.append(memo[argument])
        elif name == "STOP":
            if position != len(data) - 1:
                raise ValueError("other data follows the pickle")
        elif opcode.stack_after:
            extends = name.startswith(("APPEND", "SETITEM", "ADDITEMS", "BUILD"))
            if pickletools.markobject in opcode.stack_before:
                start = marks.pop()
            else:
                start = len(stack) - len(opcode.stack_before) + extends
            items, stack[start:] = stack[start:], []
            if name.startswith("SETITEM"):
                stack[-1].pairs += zip(items[::2], items[1::2], strict=True)
            elif extends:
                stack[-1].items += items
            elif items or name.startswith("EMPTY"):
                stack.append(_Node(items, is_set=name.endswith("SET")))
            else:
                stack.append(name if argument is None else argument)
    [value] = stack
    return value


def _digest(value: object, depth: int, known: dict[int, tuple[int, int]]) -> tuple[int, int]:
    """Return the `ordered` and `content` digests. Raises ValueError for a cyclic value.

    `known` caches the digests of values by their `id`, since a pickle can share them many times.
    """
    if (found := known.get(id(value))) is not None:
        return found
    items: Iterable[object] = ()
    pairs: Iterable[tuple[object, object]] = ()
    is_set = False
    if isinstance(value, _Node):
        items, pairs, is_set = value.items, value.pairs, value.is_set
    elif isinstance(value, dict):
        pairs = value.items()
    elif isinstance(value, list | tuple):
        items = value
    else:
        text = ascii(value).encode()
        leaf = int.from_bytes(blake2b(text, digest_size=7).digest())
        if len(text) > _SHORT_LENGTH:
            known[id(value)] = leaf, leaf
        return leaf, leaf
    if depth == 0:
        raise ValueError("the value is too deeply nested")
    # `content` is a plain sum, so that it does not matter how items are divided among chunks.
    ordered, content = 1, 0 if items or pairs else 1
    for key, item in pairs:
        key_ordered, key_content = _digest(key, depth - 1, known)
        item_ordered, item_content = _digest(item, depth - 1, known)
        ordered += _combine(key_ordered, item_ordered)
        content += (key_content + 1) * item_content
    for at, item in enumerate(items, 1):
        item_ordered, item_content = _digest(item, depth - 1, known)
        ordered += _combine(0 if is_set else at, item_ordered)
        content += item_content
    found = ordered % _PRIME, content % _PRIME
    if isinstance(value, _Node):
        known[id(value)] = found
    return found


def _combine(first: int, second: int) -> int:
    """Mix two digests so that sums of the results still tell which ones were paired."""
    mixed = (first * 0x9E3779B97F4A7C15 + second) % _PRIME
    return (mixed ^ mixed >> 29) * 0xBF58476D1CE4E5B9 % _PRIME
