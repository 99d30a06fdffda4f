"""The operations of the store have the rules and results of etcd 2.3.8."""

import json

import pytest

from pyetcd.protocol.v2_errors import (
    SMALL_CHARACTERS,
    CompareFailed,
    DirectoryNotEmpty,
    KeyExists,
    KeyNotFound,
    NotDirectory,
    NotFile,
    RootReadOnly,
)
from pyetcd.v2.store import Event, Expiration, Listing, Store
from tests.pyetcd.v2.store.expirations import at

NOW = 1_700_000_000_000_000_000
SECOND = 1_000_000_000


def refused(kind, do) -> tuple[str, int]:
    """Return cause and index of the refusal that must come."""
    with pytest.raises(kind) as caught:
        do()
    return caught.value.cause, caught.value.index


def read(store: Store, path: str, now: int = NOW) -> dict:
    """Return the node as a client sees it."""
    return json.loads(store.get(path, now).body())["node"]


@pytest.fixture
def store() -> Store:
    """Return a store with a file at index 1 and a directory with a file at index 2."""
    store = Store()
    store.set("/f", "one", NOW)
    store.set("/d/k", "two", NOW)
    return store


def test_get_returns_value_and_indexes(store):
    event = store.get("/f", NOW)
    assert isinstance(event, Event)
    assert event.etcd_index == 2
    assert not event.is_created
    expected = (
        b'{"action":"get","node":{"key":"/f","value":"one","modifiedIndex":1,"createdIndex":1}}\n'
    )
    assert event.body() == expected


def test_get_of_a_missing_path_names_its_first_missing_part(store):
    assert refused(KeyNotFound, lambda: store.get("/x", NOW)) == ("/x", 2)
    assert refused(KeyNotFound, lambda: store.get("/d/x/y/z", NOW)) == ("/d/x", 2)
    assert refused(NotDirectory, lambda: store.get("/f/x/y", NOW)) == ("/f", 2)


def test_set_of_an_existing_key_changes_its_created_index(store):
    event = store.set("/f", "new", NOW)
    assert not event.is_created
    assert event.body() == (
        b'{"action":"set","node":{"key":"/f","value":"new","modifiedIndex":3,"createdIndex":3},'
        b'"prevNode":{"key":"/f","value":"one","modifiedIndex":1,"createdIndex":1}}\n'
    )


def test_set_creates_missing_directories(store):
    event = store.set("/a/b/c", "x", NOW)
    assert event.is_created
    assert store.index == 3
    node = {"key": "/a/b", "dir": True, "modifiedIndex": 3, "createdIndex": 3}
    assert read(store, "/a")["nodes"] == [node]
    store.check()


def test_set_cannot_replace_a_directory(store):
    assert refused(NotFile, lambda: store.set("/d", "", NOW)) == ("/d", 2)
    assert refused(NotFile, lambda: store.set("/d", "", NOW, directory=True)) == ("/d", 2)
    assert refused(RootReadOnly, lambda: store.set("/", "", NOW)) == ("/", 2)
    assert refused(NotDirectory, lambda: store.set("/f/x/y", "", NOW)) == ("/f", 2)
    assert store.index == 2
    store.check()


def test_set_can_replace_a_file_by_a_directory(store):
    event = store.set("/f", "", NOW, directory=True)
    assert json.loads(event.body()) == {
        "action": "set",
        "node": {"key": "/f", "dir": True, "modifiedIndex": 3, "createdIndex": 3},
        "prevNode": {"key": "/f", "value": "one", "modifiedIndex": 1, "createdIndex": 1},
    }
    store.set("/f/k", "", NOW)
    store.check()


def test_set_with_refresh_keeps_the_value(store):
    event = store.set("/f", "", NOW, expiration=at(NOW + SECOND), refresh=True)
    assert event.action == "set"
    assert event.node.value == "one"
    assert event.node.created_index == 3
    cause = refused(KeyNotFound, lambda: store.set("/d/x/y", "", NOW, refresh=True))
    assert cause == ("/d/x", 3)


def test_event_shows_the_expiration_by_the_wall_clock(store):
    """The ttl depends on cluster time."""
    expiration = Expiration(NOW + 10 * SECOND, 1_800_000_000 * SECOND)
    event = store.set("/f", "", NOW, expiration=expiration)
    assert b'"expiration":"2027-01-15T08:00:00Z","ttl":10' in event.body()


def test_set_ignores_an_expiration_before_2000(store):
    """It comes from an overflow. `update` does not ignore it."""
    event = store.set("/f", "", NOW, expiration=at(946_684_799 * SECOND))
    assert event.node.expiration is None
    assert store.create("/new", "", NOW, expiration=at(-5)).node.expiration is None
    assert store.update("/f", "", NOW, expiration=at(-5)).node.expiration == at(-5)


def test_create_of_an_existing_key_is_refused(store):
    assert refused(KeyExists, lambda: store.create("/f", "", NOW)) == ("/f", 2)
    assert refused(KeyExists, lambda: store.create("/d", "", NOW, directory=True)) == ("/d", 2)
    assert refused(NotDirectory, lambda: store.create("/f/x", "", NOW)) == ("/f", 2)
    assert refused(RootReadOnly, lambda: store.create("/", "", NOW)) == ("/", 2)
    event = store.create("/new", "", NOW, directory=True)
    assert event.is_created
    assert event.node.value is None
    store.create("/brief", "", NOW, expiration=at(NOW + SECOND))
    assert store.next_expiration() == NOW + SECOND


def test_create_in_order_names_keys_by_the_index(store):
    assert store.create_in_order("/q", "a", NOW).key == f"/q/{3:020d}"
    store.set("/f", "", NOW)
    assert store.create_in_order("/q", "b", NOW).key == f"/q/{5:020d}"
    assert store.create_in_order("/", "c", NOW).key == f"/{6:020d}"
    assert refused(NotDirectory, lambda: store.create_in_order("/f", "", NOW)) == ("/f", 6)


def test_update_keeps_the_created_index_but_not_the_ttl(store):
    store.update("/f", "x", NOW, expiration=at(NOW + SECOND))
    event = store.update("/f", "y", NOW)
    assert event.action == "update"
    assert (event.node.created_index, event.node.modified_index) == (1, 4)
    assert event.node.expiration is None
    assert store.next_expiration() is None
    assert store.update("/f", "", NOW, expiration=at(5), refresh=True).node.value == "y"


def test_update_of_a_directory_changes_only_its_expiration(store):
    """As in etcd, the event has a new modifiedIndex, but not the directory."""
    event = store.update("/d", "", NOW, expiration=at(NOW + 100 * SECOND))
    assert json.loads(event.body())["node"] == {
        "key": "/d",
        "dir": True,
        "expiration": "2023-11-14T22:15:00Z",
        "ttl": 100,
        "modifiedIndex": 3,
        "createdIndex": 2,
    }
    assert read(store, "/d")["modifiedIndex"] == 2
    assert read(store, "/d")["ttl"] == 100
    store.check()


def test_update_needs_an_existing_file(store):
    assert refused(KeyNotFound, lambda: store.update("/x/y", "", NOW)) == ("/x", 2)
    assert refused(RootReadOnly, lambda: store.update("/", "", NOW)) == ("/", 2)
    assert refused(NotFile, lambda: store.update("/d", "x", NOW)) == ("/d", 2)


@pytest.mark.parametrize(
    ("condition", "cause"),
    [
        ({"prev_value": "bad"}, "[bad != one]"),
        ({"prev_index": 9}, "[9 != 1]"),
        ({"prev_value": "bad", "prev_index": 1}, "[bad != one]"),
        ({"prev_value": "one", "prev_index": 9}, "[9 != 1]"),
        ({"prev_value": "bad", "prev_index": 9}, "[bad != one] [9 != 1]"),
    ],
)
def test_failed_comparison_names_the_differences(store, condition, cause):
    swap = refused(CompareFailed, lambda: store.compare_and_swap("/f", "x", NOW, **condition))
    delete = refused(CompareFailed, lambda: store.compare_and_delete("/f", NOW, **condition))
    assert swap == delete == (cause, 2)
    assert store.index == 2
    assert read(store, "/f")["value"] == "one"


def test_compare_and_swap_keeps_the_created_index(store):
    event = store.compare_and_swap("/f", "x", NOW, prev_value="one", prev_index=1)
    assert event.action == "compareAndSwap"
    assert (event.node.value, event.node.created_index, event.node.modified_index) == ("x", 1, 3)
    event = store.compare_and_swap(
        "/f", "", NOW, prev_value="x", expiration=at(NOW + SECOND), refresh=True
    )
    assert event.node.value == "x"
    assert store.next_expiration() == NOW + SECOND


def test_compare_and_swap_needs_an_existing_file(store):
    assert refused(RootReadOnly, lambda: store.compare_and_swap("/", "", NOW)) == ("/", 2)
    assert refused(NotFile, lambda: store.compare_and_swap("/d", "", NOW)) == ("/d", 2)
    assert refused(KeyNotFound, lambda: store.compare_and_swap("/x", "", NOW)) == ("/x", 2)
    assert refused(NotDirectory, lambda: store.compare_and_swap("/f/x", "", NOW)) == ("/f", 2)


def test_values_are_compared_as_bytes(store):
    """Both values are shown as U+FFFD."""
    store.set("/f", b"\xff".decode("utf-8", "surrogateescape"), NOW)
    other = b"\xfe".decode("utf-8", "surrogateescape")
    with pytest.raises(CompareFailed) as caught:
        store.compare_and_swap("/f", "", NOW, prev_value=other)
    assert rb'"cause":"[\ufffd != \ufffd]"' in caught.value.body()


def test_compare_and_delete_needs_an_existing_file(store):
    assert refused(NotFile, lambda: store.compare_and_delete("/", NOW)) == ("", 2)
    assert refused(NotFile, lambda: store.compare_and_delete("/d", NOW)) == ("/d", 2)
    assert refused(KeyNotFound, lambda: store.compare_and_delete("/x", NOW)) == ("/x", 2)


def test_compare_and_delete_removes_the_key(store):
    event = store.compare_and_delete("/f", NOW, prev_index=1)
    assert event.body() == (
        b'{"action":"compareAndDelete","node":{"key":"/f","modifiedIndex":3,"createdIndex":1},'
        b'"prevNode":{"key":"/f","value":"one","modifiedIndex":1,"createdIndex":1}}\n'
    )
    assert refused(KeyNotFound, lambda: store.get("/f", NOW)) == ("/f", 3)


def test_delete_of_a_directory_needs_flags(store):
    """An empty one needs `directory`, others need `recursive`."""
    store.set("/e", "", NOW, directory=True)
    assert refused(NotFile, lambda: store.delete("/e", NOW)) == ("/e", 3)
    assert refused(NotFile, lambda: store.delete("/d", NOW)) == ("/d", 3)
    full = refused(DirectoryNotEmpty, lambda: store.delete("/d", NOW, directory=True))
    assert full == ("/d", 3)
    assert refused(KeyNotFound, lambda: store.delete("/x", NOW)) == ("/x", 3)
    assert refused(RootReadOnly, lambda: store.delete("/", NOW, recursive=True)) == ("/", 3)
    assert store.delete("/e", NOW, directory=True).etcd_index == 4
    assert store.delete("/f", NOW, directory=True).etcd_index == 5
    assert store.delete("/d", NOW, recursive=True).etcd_index == 6
    assert b"nodes" not in store.get("/", NOW, recursive=True).body()
    store.check()


def test_deleted_directory_is_shown_without_its_content(store):
    event = store.delete("/d", NOW, recursive=True)
    node = {"key": "/d", "dir": True, "modifiedIndex": 3, "createdIndex": 2}
    prev_node = {**node, "modifiedIndex": 2}
    expected = {"action": "delete", "node": node, "prevNode": prev_node}
    assert json.loads(event.body()) == expected


def test_directory_with_hidden_keys_is_not_empty(store):
    store.set("/h/_x", "", NOW)
    assert "nodes" not in read(store, "/h")
    full = refused(DirectoryNotEmpty, lambda: store.delete("/h", NOW, directory=True))
    assert full == ("/h", 3)


def test_expire_removes_due_keys_up_to_its_limit(store):
    for name, seconds in (("c", 2), ("a", 2), ("b", 1), ("later", 3)):
        store.set(f"/t/{name}", "", NOW, expiration=at(NOW + seconds * SECOND))
    assert store.next_expiration() == NOW + SECOND
    assert store.expire(NOW + SECOND - 1, 10) == []
    events = store.expire(NOW + 2 * SECOND, 2)
    events += store.expire(NOW + 2 * SECOND, 2)
    assert [(event.key, event.etcd_index) for event in events] == [
        ("/t/b", 7),
        ("/t/a", 8),
        ("/t/c", 9),
    ]
    assert store.next_expiration() == NOW + 3 * SECOND
    store.check()


def test_expired_directory_is_removed_with_its_content(store):
    moment = NOW + SECOND
    store.set("/t", "", NOW, directory=True, expiration=at(moment))
    store.set("/t/k", "", NOW, expiration=at(moment))
    events = store.expire(moment, 10)
    assert [event.key for event in events] == ["/t"]
    document = json.loads(events[0].body())
    assert document["node"] == {"key": "/t", "modifiedIndex": 5, "createdIndex": 3}
    assert document["prevNode"]["dir"] is True
    assert "ttl" not in document["prevNode"]
    assert store.next_expiration() is None
    store.check()


def test_replaced_key_has_only_its_new_expiration(store):
    store.set("/f", "", NOW, expiration=at(NOW + SECOND))
    store.set("/f", "", NOW, expiration=at(NOW + 5 * SECOND))
    store.set("/g", "", NOW, expiration=at(NOW + SECOND))
    store.delete("/g", NOW)
    store.set("/g", "", NOW)
    assert store.expire(NOW + 4 * SECOND, 10) == []
    assert store.next_expiration() == NOW + 5 * SECOND


def test_ttl_is_computed_when_the_key_is_read(store):
    store.set("/f", "", NOW, expiration=at(NOW + 10 * SECOND))
    event = store.set("/f", "", NOW + 3 * SECOND, expiration=at(NOW + 3 * SECOND))
    assert b'"prevNode":{"key":"/f","value":"","expiration":' in event.body()
    assert b'"ttl":7' in event.body()
    assert "ttl" not in read(store, "/f", NOW + 3 * SECOND)
    assert read(store, "/f", NOW + 1)["ttl"] == 3


@pytest.mark.parametrize("path", ["/", "/late", "/late/small", "/late/large"])
@pytest.mark.parametrize("recursive", [False, True])
def test_read_shows_no_ttl_for_an_overdue_node(store, path, recursive):
    expiration = at(NOW + SECOND)
    store.set("/late", "", NOW, directory=True, expiration=expiration)
    store.set("/late/small", "v", NOW, expiration=expiration)
    store.set("/late/large", "v" * (SMALL_CHARACTERS + 1), NOW, expiration=expiration)
    body = b"".join(store.get(path, NOW + 9 * SECOND, recursive=recursive).chunks())
    assert b'"expiration"' in body
    assert b'"ttl"' not in body


def test_invisible_change_has_an_index(store):
    assert store.advance_index() == 3
    assert store.index == 3
    assert store.set("/f", "", NOW).etcd_index == 4
    store.check()


def test_listing_excludes_hidden_keys(store):
    store.set("/_h/k", "", NOW)
    store.set("/d/_h", "", NOW)
    listing = store.get("/", NOW, sort=True)
    assert isinstance(listing, Listing)
    assert listing.etcd_index == 4
    directory = {"key": "/d", "dir": True, "modifiedIndex": 2, "createdIndex": 2}
    file = {"key": "/f", "value": "one", "modifiedIndex": 1, "createdIndex": 1}
    expected = {"action": "get", "node": {"dir": True, "nodes": [directory, file]}}
    assert json.loads(listing.body()) == expected
    inner = {"key": "/d/k", "value": "two", "modifiedIndex": 2, "createdIndex": 2}
    listing = store.get("/", NOW, sort=True, recursive=True)
    assert json.loads(listing.body())["node"]["nodes"] == [{**directory, "nodes": [inner]}, file]
    hidden = {"key": "/_h/k", "value": "", "modifiedIndex": 3, "createdIndex": 3}
    assert read(store, "/_h")["nodes"] == [hidden]
