"""Splits the chunks of a snapshot that are too large for one frame of its file.

All leases, for example, are one chunk. A split chunk is a marker with the number of parts, followed
by the parts. Chunks that fit stay unchanged, so earlier releases read every snapshot that they
could have written themselves.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from raft import MAX_CHUNK_BYTES

# No other chunk begins like this, because msgpack never uses the first byte.
_MARKER: Final = b"\xc1parts "
_PART_BYTES: Final = 1 << 20


def split(chunks: Iterable[bytes], limit: int = MAX_CHUNK_BYTES) -> Iterator[bytes]:
    """Yield the chunks, those above the limit in parts."""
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
    """Yield the chunks that `split` has received. Raises ValueError."""
    remaining = iter(chunks)
    for chunk in remaining:
        if not chunk.startswith(_MARKER):
            yield chunk
            continue
        count = int(chunk[len(_MARKER) :])
        parts = list(islice(remaining, count))
        if len(parts) != count:
            raise ValueError("a split chunk ends too early")
        yield b"".join(parts)
