"""The tree and the search of the web page."""

from itertools import groupby, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyetcd.protocol.messages.browse import ChildrenRequest, OutlineResponse
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.v3.machine import browse
from pyetcd.v3.machine.permissions import ALL_KEYS, KeyRange, KeyRanges
from pyetcd.v3.store import Store

_NAMES = st.sampled_from(
    ["".join(chars).encode() for size in range(1, 5) for chars in product("/ab", repeat=size)]
)


def store_of(*keys: bytes) -> Store:
    """Return a store whose first key has the revision 2, and so on."""
    store = Store()
    for key in keys:
        store.put(PutRequest(key))
    return store


def search(
    store: Store, text: bytes, *, deleted: bool = False, values: bool = False
) -> list[KeyValue]:
    """Search in all keys."""
    found = browse.Search([(b"", b"\0")], text, deleted=deleted, values=values)
    while found.step(store.keys, store.compact_revision):
        pass
    return found.found


@pytest.mark.slow
@pytest.mark.every_build
@given(st.sets(_NAMES), _NAMES | st.just(b""), st.none() | st.lists(st.tuples(_NAMES, _NAMES)))
def test_folder_lists_the_next_path_segment_of_each_readable_key(
    keys: set[bytes], folder: bytes, granted: list[KeyRange] | None
) -> None:
    readable = (
        ALL_KEYS
        if granted is None
        else KeyRanges(bounds for bounds in granted if bounds[0] < bounds[1])
    )

    def child(key: bytes) -> tuple[bytes, bool]:
        slash = key.find(b"/", len(folder) + 1)
        return (key, False) if slash < 0 else (key[: slash + 1], True)

    visible = sorted(key for key in keys if key.startswith(folder) and readable.contain(key))
    expected = [
        (name, len(list(group)) if is_folder else 0)
        for (name, is_folder), group in groupby(visible, child)
    ]
    response = browse.children(store_of(*keys).keys, ChildrenRequest(folder), readable)
    assert [(listed.key, listed.count) for listed in response.children] == expected


def test_outline_gives_the_bounds_of_each_page_of_a_folder() -> None:
    names = [b"/app/%04d" % number for number in range(500)]
    # Many keys, but only one child
    names[250:250] = [b"/app/0249/%04d" % number for number in range(1000)]
    keys = store_of(*names).keys
    outline, request = OutlineResponse(), ChildrenRequest(b"/app/")
    while following := browse.outline(keys, request, ALL_KEYS, outline):
        request.start = following
    assert outline.count == 501
    pages = []
    for start, end in zip(outline.starts, [*outline.starts[1:], b""], strict=True):
        response = browse.children(keys, ChildrenRequest(b"/app/", start, end), ALL_KEYS)
        assert response.next == b""
        pages.append([child.key for child in response.children])
    assert [len(page) for page in pages] == [200, 200, 101]
    assert [key for page in pages for key in page] == [*names[:250], b"/app/0249/", *names[1250:]]


def test_full_page_returns_the_start_of_the_next_one() -> None:
    keys = store_of(*(b"%03d" % number for number in range(201))).keys
    response = browse.children(keys, ChildrenRequest(), ALL_KEYS)
    assert (len(response.children), response.next) == (200, b"200")


def test_search_ignores_case_and_stops_at_its_limit() -> None:
    store = store_of(*(b"/App/%04d" % number for number in range(2 * browse.STEP_KEYS)), b"/b/app")
    assert [kv.key for kv in search(store, b"B/aPP")] == [b"/b/app"]
    assert [kv.key for kv in search(store, b" app B ")] == [b"/b/app"]
    found = search(store, b"app")
    assert len(found) == browse.MAX_FOUND
    assert (found[0].key, found[0].mod_revision) == (b"/App/0000", 2)
    assert found[-1].key == b"/App/%04d" % (browse.MAX_FOUND - 1)


def test_search_ignores_case_beyond_ascii_and_in_binary_names() -> None:
    names = ["Österreich".encode(), "Straße".encode() + b"\xff", "ΟΔΟΣ".encode()]
    store = store_of(*names)
    for text, name in zip(("öster", "STRASSE", "οδος"), names, strict=True):
        assert [kv.key for kv in search(store, text.encode())] == [name]


def test_search_matches_word_fragments_in_order() -> None:
    store = store_of(b"/shop/Cart.json", b"/json/cart", b"/cart")
    for text, expected in (
        (b"*cart*", [b"/cart", b"/json/cart", b"/shop/Cart.json"]),
        (b"cart*JSON", [b"/shop/Cart.json"]),
        (b"cart*art", []),
        (b"* json*cart", [b"/json/cart"]),
    ):
        assert [kv.key for kv in search(store, text)] == expected


def test_value_search_is_limited_in_bytes_per_step() -> None:
    store = Store()
    values = {b"a": b"Red", b"b": b"x" * browse.STEP_BYTES, b"c": b"red", b"red": b"", b"z": b""}
    for key, value in values.items():
        store.put(PutRequest(key, value))
    store.delete_range(DeleteRangeRequest(b"c"))
    assert [kv.key for kv in search(store, b"red")] == [b"red"]
    assert [kv.key for kv in search(store, b"red", values=True)] == [b"a", b"red"]
    assert [kv.key for kv in search(store, b"red", values=True, deleted=True)] == [b"c"]
    found = browse.Search([(b"", b"\0")], b"red", deleted=False, values=True)
    assert found.step(store.keys, store.compact_revision)
    assert [kv.key for kv in found.found] == [b"a"]


def test_search_for_many_words_examines_fewer_keys_in_a_step() -> None:
    key = bytes(range(ord("a"), ord("z")))
    words = [key[first:] for first in range(browse.MAX_SEARCH_WORDS)]
    store = store_of(*(key + b"%04d" % number for number in range(200)))
    found = browse.Search([(b"", b"\0")], b" ".join(words), deleted=False)
    assert found.step(store.keys, store.compact_revision)
    assert len(found.found) * len(words) <= browse.STEP_KEYS
    assert len(search(store, b" ".join(words))) == 200


def test_search_finds_newest_deletions_that_can_be_undone() -> None:
    store = store_of(*(b"/a/%04d" % number for number in range(browse.MAX_FOUND)), b"b", b"c")
    for key in (b"b", b"/a/0007", b"c"):
        store.delete_range(DeleteRangeRequest(key))
    last = store.revision
    assert [(kv.key, kv.mod_revision) for kv in search(store, b"", deleted=True)] == [
        (b"c", last),
        (b"/a/0007", last - 1),
        (b"b", last - 2),
    ]
    store.compact(last - 1)
    assert [kv.key for kv in search(store, b"", deleted=True)] == [b"c"]
    store.put(PutRequest(b"c"))
    assert search(store, b"", deleted=True) == []
    store.delete_range(DeleteRangeRequest(b"/a/", b"/a0"))
    store.delete_range(DeleteRangeRequest(b"c"))
    found = search(store, b"", deleted=True)
    assert (len(found), found[0].key) == (browse.MAX_FOUND, b"c")


def test_deleted_keys_of_expired_leases_come_last_and_name_their_lease() -> None:
    store = Store()
    store.grant_lease(7, 60, 0)
    store.grant_lease(8, 60, 0)
    for key, lease in ((b"a", 0), (b"living", 8), (b"lock/7", 7)):
        store.put(PutRequest(key, lease=lease))
        store.delete_range(DeleteRangeRequest(key))
    store.revoke_lease(7)
    found = browse.Search(
        [(b"", b"\0")], b"", deleted=True, has_lease=lambda id: store.leases.get(id) is not None
    )
    while found.step(store.keys, store.compact_revision):
        pass
    assert [(kv.key, kv.lease) for kv in found.found] == [(b"living", 0), (b"a", 0), (b"lock/7", 7)]


@pytest.mark.parametrize(
    ("compacted", "expected"),
    [(-1, [5, 4, 3, 2]), (3, [5, 4, 3]), (4, [5]), (5, [5])],
)
def test_history_has_each_version_that_can_be_read(compacted: int, expected: list[int]) -> None:
    store = store_of(b"a", b"a")
    store.delete_range(DeleteRangeRequest(b"a"))
    store.put(PutRequest(b"a", b"new"))
    versions = browse.history(store.keys, b"a", compacted)
    assert [version.mod_revision for version in versions] == expected
    assert {version.value for version in versions} == {b""}


@pytest.mark.slow
@pytest.mark.every_build
@given(st.sets(_NAMES), _NAMES | st.just(b""), st.none() | st.lists(st.tuples(_NAMES, _NAMES)))
def test_usage_counts_each_readable_key_once(
    keys: set[bytes], folder: bytes, granted: list[KeyRange] | None
) -> None:
    readable = (
        ALL_KEYS
        if granted is None
        else KeyRanges(bounds for bounds in granted if bounds[0] < bounds[1])
    )
    store = store_of(*keys)
    usage = browse.Usage(readable, folder)
    while usage.step(store.keys):
        pass
    visible = [key for key in keys if key.startswith(folder) and readable.contain(key)]
    shown = browse.children(store.keys, ChildrenRequest(folder), readable).children
    found = usage.response
    assert found.count == len(visible)
    assert found.size == sum(store.keys.get(key).size for key in visible)
    assert len(found.largest) == min(len(shown), browse.MAX_LARGEST)
    assert {(child.key, child.count) for child in found.largest} <= {
        (child.key, child.count) for child in shown
    }
    if len(shown) <= browse.MAX_LARGEST:
        assert sum(child.size for child in found.largest) == found.size


def test_usage_names_the_largest_children_first() -> None:
    store = Store()
    for number in range(browse.STEP_KEYS + 10):
        store.put(PutRequest(b"/many/%d" % number))
    store.put(PutRequest(b"/large", bytes(1_000_000)))
    store.put(PutRequest(b"/small"))
    usage = browse.Usage(ALL_KEYS, b"")
    while usage.step(store.keys):
        pass
    assert [child.key for child in usage.response.largest] == [b"/large", b"/many/", b"/small"]


def test_usage_omits_the_smallest_children_above_its_limit() -> None:
    store = Store()
    for size in range(browse.MAX_LARGEST + 1):
        store.put(PutRequest(b"/%04d" % size, bytes(size)))
    usage = browse.Usage(ALL_KEYS, b"")
    while usage.step(store.keys):
        pass
    sizes = [int(child.key[1:]) for child in usage.response.largest]
    assert sizes == list(range(browse.MAX_LARGEST, 0, -1))
