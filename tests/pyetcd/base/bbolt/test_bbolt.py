"""Databases are read as they were written, and damaged ones are refused."""

from collections.abc import Mapping
from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.bbolt import CorruptDatabase, Database, DatabaseWriter, is_database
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
    fnv_1a,
)
from pyetcd.base.bbolt.writer import CHUNK_BYTES, PAGE_BYTES

Rows = dict[bytes, bytes]

# They need two levels of branches.
MANY_ROWS = {b"%0300d" % number: b"v" * (number % 50) for number in range(3000)}


def write(buckets: Mapping[bytes, Rows]) -> bytes:
    writer = DatabaseWriter({name: partial(sorted, rows.items()) for name, rows in buckets.items()})
    for _ in writer.measure():
        pass
    chunks = list(writer.chunks())
    assert {len(chunk) for chunk in chunks[:-1]} <= {CHUNK_BYTES}
    data = b"".join(chunks)
    assert len(data) == writer.size
    return data


def read(data: bytes, bucket: bytes = b"a") -> list[tuple[bytes, bytes]]:
    return list(Database(lambda at, size: data[at : at + size], len(data)).rows(bucket))


sizes = st.sampled_from([0, 1, 100, 2000, PAGE_BYTES, 3 * PAGE_BYTES])
rows = st.dictionaries(st.binary(min_size=1, max_size=300), sizes.map(bytes), max_size=40)


@pytest.mark.slow
@settings(deadline=None)
@given(st.dictionaries(st.binary(min_size=1, max_size=9), rows, max_size=5))
def test_database_is_read_as_written(buckets: dict[bytes, Rows]) -> None:
    data = write(buckets)
    assert is_database(data[:20])
    for name, content in buckets.items():
        assert read(data, name) == sorted(content.items())
    assert read(data, b"another one") == []


def test_large_bucket_is_read_in_order() -> None:
    assert read(write({b"a": MANY_ROWS})) == sorted(MANY_ROWS.items())


@pytest.mark.parametrize("size", [100, 2100, PAGE_BYTES, 3 * PAGE_BYTES])
def test_file_is_hardly_larger_than_its_rows(size: int) -> None:
    rows = {b"%09d" % number: bytes(size) for number in range(1_000_000 // size)}
    assert len(write({b"a": rows})) < 1.15 * len(rows) * (size + 25)


def test_last_row_is_found_in_a_few_pages() -> None:
    data, offsets = write({b"a": MANY_ROWS, b"b": {}}), []
    database = Database(lambda at, size: offsets.append(at) or data[at : at + size], len(data))
    assert database.last_row(b"a") == max(MANY_ROWS.items())
    assert len(offsets) < 10
    assert database.last_row(b"b") is database.last_row(b"c") is None


def test_keys_larger_than_a_page_are_read_in_order() -> None:
    """The name of a user can be such a key."""
    long_keys = {b"%0*d" % (PAGE_BYTES, number): b"v" for number in range(9)}
    assert read(write({b"a": long_keys})) == sorted(long_keys.items())


def test_truncated_file_is_rejected() -> None:
    data = write({b"a": {b"k": b"v"}})
    for size in (0, 20, PAGE_BYTES, len(data) - 1):
        with pytest.raises(CorruptDatabase):
            read(data[:size])
    assert not is_database(b"etcd")


def test_damaged_meta_page_falls_back_to_the_other_one() -> None:
    damaged = bytearray(write({b"a": {b"k": b"v"}}))
    damaged[30] ^= 1
    assert read(bytes(damaged)) == [(b"k", b"v")]
    damaged[30 + PAGE_BYTES] ^= 1
    with pytest.raises(CorruptDatabase, match="no valid meta"):
        read(bytes(damaged))


def assemble(*pages: bytes) -> bytes:
    """Return a database with these pages. They begin with page 2, the root."""
    count = 2 + len(pages)
    fields = META_FIELDS.pack(MAGIC, VERSION, PAGE_BYTES, 0, 2, 0, NO_FREE_LIST, count, 0)
    meta = PAGE.pack(0, META, 0, 0) + fields + CHECKSUM.pack(fnv_1a(fields))
    return b"".join(page.ljust(PAGE_BYTES, b"\0") for page in (meta, meta, *pages))


def root(bucket: bytes) -> bytes:
    """Return page 2 with the bucket `a`."""
    item = LEAF_ITEM.pack(IS_BUCKET, LEAF_ITEM.size, 1, len(bucket))
    return PAGE.pack(2, LEAF, 1, 0) + item + b"a" + bucket


def branch(page: int, *children: int) -> bytes:
    items = b"".join(BRANCH_ITEM.pack(0, 0, child) for child in children)
    return PAGE.pack(page, BRANCH, len(children), 0) + items


def test_inline_bucket_is_read() -> None:
    """etcd writes small buckets like this."""
    leaf = PAGE.pack(0, LEAF, 1, 0) + LEAF_ITEM.pack(0, LEAF_ITEM.size, 1, 1) + b"kv"
    bucket = BUCKET.pack(0, 0) + leaf
    assert read(assemble(root(bucket))) == [(b"k", b"v")]
    for size in (0, BUCKET.size, BUCKET.size + PAGE.size, len(bucket) - 1):
        with pytest.raises(CorruptDatabase):
            read(assemble(root(bucket[:size])))


def test_page_cycle_is_rejected() -> None:
    bucket = root(BUCKET.pack(3, 0))
    # The last one would have a billion leaves.
    for pages in (
        [branch(3, 3)],
        [branch(3, 4), branch(4, 3)],
        [branch(page, page + 1, page + 1) for page in range(3, 33)] + [PAGE.pack(33, LEAF, 0, 0)],
    ):
        with pytest.raises(CorruptDatabase, match="used twice"):
            read(assemble(bucket, *pages))


@pytest.mark.parametrize(
    ("page", "problem"),
    [
        (PAGE.pack(4, LEAF, 0, 0), "invalid header"),
        (PAGE.pack(3, LEAF, 0, 1), "invalid header"),
        (PAGE.pack(3, META, 0, 0), "unknown kind"),
        (PAGE.pack(3, LEAF, 9999, 0), "too small for its 9999 items"),
        (PAGE.pack(3, LEAF, 1, 0) + LEAF_ITEM.pack(0, 0, 1, 9999), "extends beyond its page"),
        (PAGE.pack(3, LEAF, 2, 0) + 2 * LEAF_ITEM.pack(0, 0, 1, 1), "not in order"),
        (branch(3, 0), "page number 0 is out of range"),
        (branch(3, 4), "page number 4 is out of range"),
    ],
)
def test_damaged_page_is_refused(page: bytes, problem: str) -> None:
    with pytest.raises(CorruptDatabase, match=problem):
        read(assemble(root(BUCKET.pack(3, 0)), page))


DATABASE = write({b"a": dict(list(MANY_ROWS.items())[:500]), b"b": {b"k": b"v"}})
# Most damage is in the heads and items of pages, because the rest is only text.
positions = st.builds(
    lambda page, offset: page * PAGE_BYTES + offset,
    st.integers(2, len(DATABASE) // PAGE_BYTES - 1),
    st.integers(0, 100),
)


@pytest.mark.slow
@settings(deadline=None)
@given(st.dictionaries(positions, st.integers(0, 255), min_size=1, max_size=5))
def test_any_damage_is_refused_or_harmless(damage: dict[int, int]) -> None:
    damaged = bytearray(DATABASE)
    for position, byte in damage.items():
        damaged[position] = byte
    try:
        assert len(read(bytes(damaged))) <= 10_000
    except CorruptDatabase:
        pass
