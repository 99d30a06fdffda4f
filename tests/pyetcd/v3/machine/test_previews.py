"""The short values in the web UI's tables and lists of changes."""

import pytest

from pyetcd.protocol.messages.browse import ChildrenRequest, Preview
from pyetcd.protocol.messages.history import ChangesRequest, HistoryEvent
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.v3.machine import browse
from pyetcd.v3.machine.past import MAX_BYTES, Changes
from pyetcd.v3.machine.permissions import KeyRanges
from pyetcd.v3.machine.previews import PREVIEW_BYTES
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.store import Store


def store_with(*values: bytes | None) -> Store:
    """Write each value to one key, where None deletes it."""
    store = Store()
    for value in values:
        if value is None:
            store.delete_range(DeleteRangeRequest(b"k"))
        else:
            store.put(PutRequest(b"k", value))
    return store


def changes(store: Store, *, previews: bool = True) -> list[HistoryEvent]:
    request = ChangesRequest(b"k", b"l", keys_only=True, previews=previews)
    work = Changes(store, RevisionTimes(), request)
    for _ in work.steps():
        pass
    return work.found


def sides(store: Store) -> list[list[bytes | None]]:
    return [
        [side and side.part for side in (event.before, event.after)] for event in changes(store)
    ]


def test_change_has_its_old_and_new_value_unless_the_old_one_is_compacted() -> None:
    store = store_with(b"a", b"", None, b"b", b"c")
    assert sides(store) == [[b"b", b"c"], [None, b"b"], [b"", None], [b"a", b""], [None, b"a"]]
    store.compact(store.revision)
    assert sides(store) == [[None, b"c"]]


@pytest.mark.parametrize(("same", "offset"), [(0, 0), (60, 0), (61, 1), (8000, 7940), (9000, 0)])
def test_long_values_are_cut_around_an_early_difference(same: int, offset: int) -> None:
    values = [b"x" * same + end * 500 for end in (b"a", b"b")]
    event = changes(store_with(*values))[0]
    assert [event.before, event.after] == [
        Preview(value[offset:][:PREVIEW_BYTES], offset, same + 500) for value in values
    ]


def test_rewritten_value_is_shown_from_its_start() -> None:
    event = changes(store_with(b"x" * 500, b"x" * 500))[0]
    assert event.before == event.after == Preview(b"x" * PREVIEW_BYTES, 0, 500)


@pytest.mark.parametrize("previews", [False, True])
def test_values_that_are_left_out_do_not_shorten_the_history(previews: bool) -> None:
    found = changes(store_with(*[bytes(MAX_BYTES)] * 3), previews=previews)
    assert [event.after is not None for event in found] == [previews] * 3


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        (3, [(b"f/a", b"1"), (b"f/db/host", b"2"), (b"f/db/port", b"3" * PREVIEW_BYTES)]),
        (2, [(b"f/a", b"1"), (b"f/db/", None)]),
    ],
)
def test_subfolders_are_listed_by_their_readable_keys_if_all_fit_on_a_page(
    monkeypatch: pytest.MonkeyPatch, page: int, expected: list[tuple[bytes, bytes | None]]
) -> None:
    monkeypatch.setattr(browse, "PAGE_CHILDREN", page)
    store = Store()
    values = {b"f/a": b"1", b"f/db/host": b"2", b"f/db/port": b"3" * 500, b"f/secret": b"4"}
    for key, value in {b"e": b"", **values}.items():
        store.put(PutRequest(key, value))
    readable, request = KeyRanges([(b"a", b"f/s")]), ChildrenRequest(b"f/", previews=True)
    response = browse.children_with_previews(store.keys, RevisionTimes(), request, readable)
    found = [(child.key, child.preview and child.preview.part) for child in response.children]
    assert found == expected
