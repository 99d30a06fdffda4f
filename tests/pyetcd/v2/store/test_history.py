"""The search of watches in the history of events."""

import pytest

from pyetcd.protocol.v2_errors import EventIndexCleared
from pyetcd.v2.store import Store
from tests.pyetcd.v2.store.expirations import at

NOW = 1_700_000_000_000_000_000


def filled(count: int) -> Store:
    """Return a store in which /x was set so often."""
    store = Store()
    for turn in range(count):
        store.set("/x", str(turn), NOW)
    return store


def past(store: Store, path: str, since: int, *, recursive: bool = False) -> int | None:
    """Return the index of the event that history has for such a watch."""
    watcher = store.watch(path, print, recursive=recursive, since_index=since)
    watcher.remove()
    event = watcher.history_event
    return None if event is None else event.etcd_index


def test_history_returns_the_first_match_at_or_after_an_index():
    store = filled(3)
    store.set("/y", "", NOW)
    assert [past(store, "/x", since) for since in (1, 2, 3, 4)] == [1, 2, 3, None]
    assert past(store, "/y", 1) == 4


def test_history_returns_nothing_for_a_future_index():
    store = filled(3)
    assert past(store, "/x", 4) is None
    assert past(store, "/x", 400) is None


def test_history_has_the_last_1000_indexes():
    store = filled(1001)
    assert past(store, "/x", 2) == 2
    with pytest.raises(EventIndexCleared) as caught:
        past(store, "/x", 1)
    assert caught.value.cause == "the requested history has been cleared [2/1]"
    assert caught.value.index == 1001


def test_history_counts_invisible_changes():
    store = filled(1)
    store.set("/x", "", NOW, expiration=at(NOW + 1), refresh=True)
    assert store.advance_index() == 3
    assert past(store, "/x", 2) is None
    for _ in range(1000):
        store.advance_index()
    with pytest.raises(EventIndexCleared, match=r"\[4/3\]"):
        past(store, "/x", 3)


def test_recursive_search_finds_hidden_keys():
    """Unlike a live watch, as in etcd."""
    store = Store()
    store.set("/foobar/k", "", NOW)
    store.set("/foo/_h", "", NOW)
    assert past(store, "/foo", 1, recursive=True) == 2
    assert past(store, "/foo", 1) is None
    assert past(store, "/", 1, recursive=True) == 1


def test_removed_directory_matches_paths_with_the_same_prefix():
    """As in etcd, the removal of /foo also matches /foobar."""
    store = Store()
    store.set("/foo/bar", "", NOW)
    store.delete("/foo", NOW, recursive=True)
    assert past(store, "/foo/bar", 2) == 2
    assert past(store, "/foobar", 2) == 2
    assert past(store, "/fo", 2) is None


def test_removed_file_matches_only_itself():
    store = Store()
    store.set("/foo", "", NOW)
    store.delete("/foo", NOW)
    assert past(store, "/foo/bar", 1) is None
    assert past(store, "/foo", 2) == 2
