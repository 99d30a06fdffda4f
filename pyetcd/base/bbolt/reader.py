"""Reads a database from a file that may be corrupt or malicious."""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final, NamedTuple

from pyetcd.base.bbolt.page import (
    BRANCH,
    BRANCH_ITEM,
    BUCKET,
    CHECKSUM,
    LEAF,
    LEAF_ITEM,
    MAGIC,
    META_FIELDS,
    PAGE,
    VERSION,
    Row,
    fnv_1a,
)

_META_BYTES: Final = PAGE.size + META_FIELDS.size + CHECKSUM.size
_PAGE_SIZES: Final = tuple(1024 << shift for shift in range(7))


class CorruptDatabase(ValueError):
    """The file is not a bbolt database, or it is corrupt."""


class _Meta(NamedTuple):
    transaction: int
    page_size: int
    root: int
    page_count: int


class _Page(NamedTuple):
    kind: int
    item_count: int
    data: bytes


def is_database(beginning: bytes) -> bool:
    """Return whether a file is a bbolt database, based on its first 20 bytes."""
    return beginning[PAGE.size : PAGE.size + 4] == MAGIC.to_bytes(4, "little")


class Database:
    """A database that is read page by page, so it need not fit in memory."""

    def __init__(self, read: Callable[[int, int], bytes], size: int) -> None:
        """Open a file of `size` bytes, which is accessed through `read(offset, length)`.

        Raises CorruptDatabase if the file is truncated or has no valid meta page.
        """
        self._read = read
        self._meta = self._find_meta()
        if self.size > size:
            raise CorruptDatabase(f"it is truncated to {size} of {self.size} bytes")

    @property
    def size(self) -> int:
        """The size of the database in bytes. The file can be larger."""
        return self._meta.page_count * self._meta.page_size

    def buckets(self) -> Iterator[bytes]:
        """Yield the names of all buckets. Raises CorruptDatabase if a page is invalid."""
        return (name for page in self._leaves(self._load_page(self._meta.root)) for name, _ in page)

    def rows(self, bucket: bytes) -> Iterator[Row]:
        """Yield a bucket's rows, if any, in key order. Raises CorruptDatabase on a bad page."""
        return chain.from_iterable(self.pages(bucket))

    def pages(self, bucket: bytes) -> Iterator[list[Row]]:
        """Yield a bucket's rows page by page, which is faster than `rows` for large buckets."""
        if (root := self._find_root(bucket)) is not None:
            yield from self._leaves(root)

    def last_row(self, bucket: bytes) -> Row | None:
        """Return a bucket's last row without a full scan. Raises CorruptDatabase on a bad page."""
        if (root := self._find_root(bucket)) is None:
            return None
        rows = next(self._leaves(root, backwards=True), None)
        return rows[-1] if rows else None

    def _find_root(self, bucket: bytes) -> _Page | None:
        for name, value in chain.from_iterable(self._leaves(self._load_page(self._meta.root))):
            if name == bucket:
                return self._load_root(value)
        return None

    def _find_meta(self) -> _Meta:
        first = self._load_meta(0)
        # The second meta page starts one page in. If the page size is unknown, try every size.
        sizes = _PAGE_SIZES if first is None else (first.page_size,)
        metas = [first, *(self._load_meta(size) for size in sizes)]
        valid = [meta for meta in metas if meta is not None]
        if not valid:
            raise CorruptDatabase("it has no valid meta page")
        return max(valid)

    def _load_meta(self, offset: int) -> _Meta | None:
        data = self._read(offset, _META_BYTES)
        if len(data) < _META_BYTES:
            return None
        fields = data[PAGE.size : -CHECKSUM.size]
        magic, version, page_size, _, root, _, _, page_count, transaction = META_FIELDS.unpack(
            fields
        )
        is_valid = (
            (magic, version) == (MAGIC, VERSION)
            and CHECKSUM.unpack(data[-CHECKSUM.size :]) == (fnv_1a(fields),)
            and page_size in _PAGE_SIZES
            and offset in (0, page_size)
        )
        return _Meta(transaction, page_size, root, page_count) if is_valid else None

    def _load_page(self, number: int) -> _Page:
        size = self._meta.page_size
        if not 2 <= number < self._meta.page_count:
            raise CorruptDatabase(f"page number {number} is out of range")
        data = self._read(number * size, size)
        page_number, kind, count, overflow = PAGE.unpack_from(data)
        if page_number != number or number + overflow >= self._meta.page_count:
            raise CorruptDatabase(f"page {number} has an invalid header")
        if overflow:
            data += self._read((number + 1) * size, overflow * size)
        return _Page(kind, count, data)

    def _load_root(self, value: bytes) -> _Page:
        if len(value) < BUCKET.size:
            raise CorruptDatabase("a bucket has no root page")
        root, _ = BUCKET.unpack_from(value)
        if root:
            return self._load_page(root)
        data = value[BUCKET.size :]
        if len(data) < PAGE.size:
            raise CorruptDatabase("a bucket has an incomplete page")
        _, kind, count, _ = PAGE.unpack_from(data)
        return _Page(kind, count, data)

    def _leaves(self, root: _Page, *, backwards: bool = False) -> Iterator[list[Row]]:
        """Yield the rows of each leaf below a page."""
        last = b""
        left = self._meta.page_count
        pages = [iter((root,))]
        while pages:
            page = next(pages[-1], None)
            if page is None:
                pages.pop()
                continue
            # Bound the traversal, because a page that references itself would loop forever.
            left -= max(1, len(page.data) // self._meta.page_size)
            if left < 0:
                raise CorruptDatabase("some pages are used twice")
            if page.kind == BRANCH:
                pages.append(map(self._load_page, _children(page)[:: -1 if backwards else 1]))
            elif page.kind == LEAF:
                if rows := _leaf_rows(page, last):
                    last = b"" if backwards else rows[-1][0]
                    yield rows
            else:
                raise CorruptDatabase(f"a page has the unknown kind {page.kind}")


def _children(page: _Page) -> list[int]:
    end = _end_of_items(page)
    return [number for _, _, number in BRANCH_ITEM.iter_unpack(page.data[PAGE.size : end])]


def _leaf_rows(page: _Page, last: bytes) -> list[Row]:
    """Return the rows of a leaf, whose keys must all be greater than `last`."""
    data, start, size = page.data, PAGE.size, len(page.data)
    rows = []
    for _, offset, key_size, value_size in LEAF_ITEM.iter_unpack(data[start : _end_of_items(page)]):
        key_end = start + offset + key_size
        end = key_end + value_size
        if end > size:
            raise CorruptDatabase("a key or value extends beyond its page")
        key = data[start + offset : key_end]
        if key <= last:
            raise CorruptDatabase("the keys are not in order")
        last = key
        rows.append((key, data[key_end:end]))
        start += LEAF_ITEM.size
    return rows


def _end_of_items(page: _Page) -> int:
    end = PAGE.size + page.item_count * LEAF_ITEM.size
    if end > len(page.data):
        raise CorruptDatabase(f"a page is too small for its {page.item_count} items")
    return end
