"""Splits snapshot chunks that are too large for one frame of the snapshot file.

An example is the single chunk that holds all leases. A split chunk is written as a marker with the
number of parts, followed by the parts. Chunks that fit are left unchanged.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from raft import MAX_CHUNK_BYTES

# The prefix of a marker chunk. It is unambiguous because 0xC1 is not a valid msgpack type byte.
_MARKER: Final = b"\xc1parts "
_PART_BYTES: Final = 1 << 20


def split(chunks: Iterable[bytes], limit: int = MAX_CHUNK_BYTES) -> Iterator[bytes]:
    for chunk in chunks:
        if len(chunk) <= limit:
            yield chunk
            continue
        size = min(limit, _PART_BYTES)
        starts = range(0, len(chunk), size)
        yield b"%b%d" % (_MARKER, len(starts))
        for start in starts:
            yield chunk[start : start + size]


def join(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Reassemble the chunks that `split` divided. Raises ValueError if parts are missing."""
    remaining = iter(chunks)
    for chunk in remaining:
        if not chunk.startswith(_MARKER):
            yield chunk
            continue
        count = int(chunk[len(_MARKER) :])
        parts = list(islice(remaining, count))
        if len(parts) != count:
            raise ValueError(f"truncated chunk: expected {count} parts, found {len(parts)}")
        yield b"".join(parts)
