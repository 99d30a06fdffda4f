"""Computes digests of a captured state that do not depend on how the state was serialized.

Equal states can serialize to different bytes: sets iterate in a different order in each process, a
pickle depends on which objects are shared, and gzip stores a timestamp. Chunks in a common format
are therefore decompressed and decoded before hashing. Other chunks are treated as raw bytes.

The digests are stored in the log and compared during upgrades, so their algorithms must not change.
"""

import zlib
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from raft.server.divergence.state_formats import (
    MAX_DECODED_BYTES,
    Node,
    decompress,
    hash_value,
    is_worth_caching,
    parse,
)
from raft.server.divergence.state_records import RecordDigester

_MAX_DEPTH: Final = 100
_PRIME: Final = 2**61 - 1
_ADLER_PRIME: Final = 65521
# Bytes are mapped through these tables before they are summed, which makes collisions unlikely.
_TABLES: Final = [
    bytes(zlib.crc32(bytes([byte]), key) & 0xFF for byte in range(256)) for key in (0, 1)
]


class StateDigests(NamedTuple):
    """The digests of one state. Old log entries have only the first three."""

    # A digest that ignores only the order of set elements and dictionary keys.
    ordered: int
    # A digest of all values that ignores their order and which record they belong to.
    flat_sum: int
    # A digest of the raw bytes that ignores their order.
    byte_sum: int
    # Like `ordered`, but also ignores the order of lists and chunks, because a set is often written
    # as a list. Unlike `flat_sum`, this digest reflects which record each value belongs to.
    content: int | None = None
    # A hash of what the program's `digest` function returned, if it has one.
    exact: int | None = None
    # Whether `exact` comes from the digest of `raft.objects`, which differs from any program's.
    is_built_in: bool = False
    # False if the state was not captured, so that only `exact` has a meaning.
    is_captured: bool = True

    def differs(self, other: StateDigests) -> bool:
        """Return whether the states seem to differ in more than the order of their items."""
        if self.are_exact(other):
            return self.exact != other.exact
        return self.are_comparable(other) and (
            self.flat_sum != other.flat_sum or len({self.content, other.content} - {None}) > 1
        )

    def clearly_differs(self, other: StateDigests) -> bool:
        """Return whether the difference is certain enough to stop a server.

        `content` does not count, because numbering or grouping an unsorted set also changes it.
        """
        if self.are_exact(other):
            return self.exact != other.exact
        return self.are_comparable(other) and (
            self.flat_sum != other.flat_sum and self.byte_sum != other.byte_sum
        )

    def are_exact(self, other: StateDigests) -> bool:
        """Return whether both states have the program's own digest, which overrides the others."""
        return None not in (self.exact, other.exact) and self.is_built_in == other.is_built_in

    def are_comparable(self, other: StateDigests) -> bool:
        """Return whether both states have a digest of the same kind."""
        return self.are_exact(other) or (self.is_captured and other.is_captured)


class ByteSum:
    """A checksum that does not depend on the order of the bytes."""

    def __init__(self) -> None:
        self._sums = [0] * len(_TABLES)

    def add(self, data: bytes) -> None:
        for at, table in enumerate(_TABLES):
            # The low 16 bits of Adler-32 are the sum of all bytes, modulo _ADLER_PRIME.
            self._sums[at] += zlib.adler32(data.translate(table), 0) & 0xFFFF

    @property
    def value(self) -> int:
        first, second = (total % _ADLER_PRIME for total in self._sums)
        return first << 16 | second


class StateDigester:
    """Computes the `StateDigests` of one state from its chunks, which must arrive in order."""

    def __init__(self) -> None:
        self._ordered = 0
        self._flat_sum = 0
        self._records = RecordDigester()
        self._all_bytes = ByteSum()
        # Chunks that cannot be decoded individually, but may be pieces of one document.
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
            if self._piece_bytes <= MAX_DECODED_BYTES:
                for piece in self._pieces:
                    self._records.add_undecoded(piece)
        byte_sum = self._all_bytes.value
        return StateDigests(self._ordered, self._flat_sum, byte_sum, self._records.finish())

    def _decode(self, chunk: bytes) -> bool:
        """Add a chunk's values to the digests, or return False if its format is unknown."""
        if len(chunk) > MAX_DECODED_BYTES:
            return False
        data = decompress(chunk)
        try:
            value = parse(data)
            self._include(*_digest(value, _MAX_DEPTH, {}))
        except Exception:  # Parsers raise all kinds of errors on arbitrary input.
            if data is chunk:
                return False
            plain = ByteSum()
            plain.add(data)
            self._include(zlib.crc32(data), plain.value)
            self._records.add_undecoded(data)
        else:
            with suppress(RecursionError):  # On failure, the values still count in `flat_sum`.
                self._records.add(value)
        return True

    def _include(self, ordered: int, flat_sum: int) -> None:
        self._ordered = _combine(self._ordered, ordered)
        self._flat_sum = (self._flat_sum + flat_sum) % _PRIME


def _digest(value: object, depth: int, known: dict[int, tuple[int, int]]) -> tuple[int, int]:
    """Return a value's `ordered` and `flat_sum` digests. Raises ValueError if it is cyclic.

    `known` caches digests by `id`, because a pickle can refer to the same value many times.
    """
    if (found := known.get(id(value))) is not None:
        return found
    items: Iterable[object] = ()
    pairs: Iterable[tuple[object, object]] = ()
    is_set = False
    if isinstance(value, Node):
        items, pairs, is_set = value.items, value.pairs, value.opcode.endswith("SET")
    elif isinstance(value, dict):
        pairs = value.items()
    elif isinstance(value, list | tuple):
        items = value
    else:
        leaf = hash_value(value)
        if is_worth_caching(value):
            known[id(value)] = leaf, leaf
        return leaf, leaf
    if depth == 0:
        raise ValueError("the value is too deeply nested")
    # `flat_sum` is a plain sum, so it does not depend on how items are divided among chunks.
    ordered, flat_sum = 1, 0 if items or pairs else 1
    for key, item in pairs:
        key_ordered, key_sum = _digest(key, depth - 1, known)
        item_ordered, item_sum = _digest(item, depth - 1, known)
        ordered += _combine(key_ordered, item_ordered)
        flat_sum += (key_sum + 1) * item_sum
    for at, item in enumerate(items, 1):
        item_ordered, item_sum = _digest(item, depth - 1, known)
        ordered += _combine(0 if is_set else at, item_ordered)
        flat_sum += item_sum
    found = ordered % _PRIME, flat_sum % _PRIME
    if isinstance(value, Node):
        known[id(value)] = found
    return found


def _combine(first: int, second: int) -> int:
    """Mix two digests, so that a sum of such results still depends on which ones were paired."""
    mixed = (first * 0x9E3779B97F4A7C15 + second) % _PRIME
    return (mixed ^ mixed >> 29) * 0xBF58476D1CE4E5B9 % _PRIME
