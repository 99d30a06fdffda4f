"""Writes a complete database sequentially, page by page."""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from itertools import chain
from typing import Final, TypeAlias

from pyetcd.base.bbolt.page import (
    BRANCH,
    BRANCH_ITEM,
    BUCKET,
    CHECKSUM,
    IS_BUCKET,
    LEAF,
    LEAF_ITEM,
    MAGIC,
    META,
    META_FIELDS,
    NO_FREE_LIST,
    PAGE,
    VERSION,
    Row,
    fnv_1a,
)
from pyetcd.base.step_size import StepSize

PAGE_BYTES: Final = 4096
# The size of the chunks that `chunks` yields, each of which takes about 1 ms to encode
CHUNK_BYTES: Final = 8 * PAGE_BYTES
_MEASURED_AT_ONCE: Final[StepSize] = 8
# Rows are added to a page, overflowing into the following pages, until padding makes up at most
# 1/16 of its size. Otherwise, rows of just over 4 KiB would double the file size.
_PADDING_DIVISOR: Final = 16

# An item of a page: (key, value, flags) in a leaf, or (first key, b"", page number) in a branch
_Item: TypeAlias = tuple[bytes, bytes, int]


class DatabaseWriter:
    """Encodes a database without ever holding all of it in memory.

    The meta pages come first but refer to the last page, so the pages are generated twice. The
    first pass, `measure`, only counts them.
    """

    def __init__(self, buckets: Mapping[bytes, Callable[[], Iterable[Row]]]) -> None:
        """Create a writer. `buckets` maps each name to a function that returns rows in key order.

        Each function is called twice, and must return the same rows both times.
        """
        self.buckets = dict(buckets)
        # The file size in bytes, or 0 until `measure` has finished
        self.size = 0
        self._root = 0
        # The number of pages encoded so far
        self._page_count = 0

    def measure(self) -> Iterator[None]:
        """Compute `size` in steps, each of which takes about as long as encoding a chunk."""
        for count, _ in enumerate(self._encode()):
            if count % _MEASURED_AT_ONCE == 0:
                yield
        self.size = self._page_count * PAGE_BYTES

    def chunks(self) -> Iterator[bytes]:
        """Yield the content of the file. `measure` must have run to completion first."""
        assert self.size, "the size is not measured"
        metas = [self._encode_meta(transaction) for transaction in (0, 1)]
        return _in_chunks(chain(metas, self._encode()))

    def _encode(self) -> Iterator[bytes]:
        """Yield all pages after the meta pages."""
        self._page_count = 2
        roots: list[_Item] = []
        for name, rows in sorted(self.buckets.items()):
            root = yield from self._encode_tree((key, value, 0) for key, value in rows())
            roots.append((name, BUCKET.pack(root, 0), IS_BUCKET))
        self._root = yield from self._encode_tree(roots)

    def _encode_tree(self, rows: Iterable[_Item]) -> Generator[bytes, None, int]:
        """Yield the pages of a bucket, and return the number of its root page."""
        pages = yield from self._encode_level(LEAF, rows)
        while len(pages) > 1:
            pages = yield from self._encode_level(BRANCH, pages)
        return pages[0][2]

    def _encode_level(
        self, kind: int, items: Iterable[_Item]
    ) -> Generator[bytes, None, list[_Item]]:
        """Yield pages that contain `items`, and return the branch items that point to them."""
        above: list[_Item] = []
        page: list[_Item] = []
        size = PAGE.size
        # A branch page needs at least two items. Otherwise, long keys would add levels forever.
        min_items = 2 if kind == BRANCH else 1
        for item in items:
            item_size = LEAF_ITEM.size + len(item[0]) + len(item[1])
            padding = -size % PAGE_BYTES
            if (
                item_size > padding
                and padding * _PADDING_DIVISOR <= size
                and len(page) >= min_items
            ):
                above.append((page[0][0], b"", self._page_count))
                yield self._encode_page(kind, page, size)
                page, size = [], PAGE.size
            page.append(item)
            size += item_size
        above.append((page[0][0] if page else b"", b"", self._page_count))
        yield self._encode_page(kind, page, size)
        return above

    def _encode_page(self, kind: int, items: list[_Item], size: int) -> bytes:
        count = -(-size // PAGE_BYTES)
        parts = [PAGE.pack(self._page_count, kind, len(items), count - 1)]
        self._page_count += count
        if not self.size:
            return b""  # `measure` needs only the number of pages.
        offset = len(items) * LEAF_ITEM.size
        for key, value, number in items:
            if kind == LEAF:
                parts.append(LEAF_ITEM.pack(number, offset, len(key), len(value)))
            else:
                parts.append(BRANCH_ITEM.pack(offset, len(key), number))
            offset += len(key) + len(value) - LEAF_ITEM.size
        for key, value, _ in items:
            parts.append(key)
            parts.append(value)
        parts.append(bytes(count * PAGE_BYTES - size))
        return b"".join(parts)

    def _encode_meta(self, transaction: int) -> bytes:
        page_count = self.size // PAGE_BYTES
        fields = META_FIELDS.pack(
            MAGIC, VERSION, PAGE_BYTES, 0, self._root, 0, NO_FREE_LIST, page_count, transaction
        )
        page = PAGE.pack(transaction, META, 0, 0) + fields + CHECKSUM.pack(fnv_1a(fields))
        return page.ljust(PAGE_BYTES, b"\0")


def _in_chunks(pages: Iterable[bytes]) -> Iterator[bytes]:
    waiting = bytearray()
    for page in pages:
        waiting += page
        while len(waiting) >= CHUNK_BYTES:
            yield bytes(waiting[:CHUNK_BYTES])
            del waiting[:CHUNK_BYTES]
    if waiting:
        yield bytes(waiting)
