"""Watchers receive the events that etcd 2.3.8 would send."""

from contextlib import suppress
from random import Random

import pytest

from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.v2.store import Event, Store
from tests.pyetcd.v2.store.expirations import at

NOW = 1_700_000_000_000_000_000
SECOND = 1_000_000_000


class Listener:
    """A client that notes what it is told."""

    def __init__(self, store: Store, path: str, **options) -> None:
        """Start to watch."""
        self.events: list[Event] = []
        self.lost = 0
        self.watcher = store.watch(path, self.events.append, on_lost=self.lose, **options)

    def lose(self) -> None:
        """Take note that events were lost."""
        self.lost += 1

    @property
    def seen(self) -> list[tuple[str, int]]:
        """Return actions and indexes."""
        return [(event.action, event.etcd_index) for event in self.events]


def test_watcher_is_removed_after_its_event():
    store = Store()
    listener = Listener(store, "/k")
    assert store.watcher_count == 1
    store.set("/k", "1", NOW)
    store.set("/k", "2", NOW)
    assert listener.seen == [("set", 1)]
    assert store.watcher_count == 0
    store.check()


def test_stream_receives_all_events_in_order():
    store = Store()
    listener = Listener(store, "/d", recursive=True, stream=True)
    store.set("/d/a", "1", NOW)
    store.create_in_order("/d/q", "2", NOW)
    store.set("/x", "3", NOW)
    store.compare_and_swap("/d/a", "4", NOW, prev_value="1")
    store.delete("/d", NOW, recursive=True)
    listener.watcher.remove()
    listener.watcher.remove()
    store.set("/d/a", "5", NOW)
    actions = [("set", 1), ("create", 2), ("compareAndSwap", 4), ("delete", 5), ("delete", 5)]
    assert listener.seen == actions
    assert store.watcher_count == 0
    store.check()


def test_plain_watcher_of_a_directory_ignores_its_children():
    store = Store()
    store.set("/d/a", "", NOW)
    listener = Listener(store, "/d")
    store.set("/d/a", "", NOW)
    assert listener.seen == []
    store.delete("/d", NOW, recursive=True)
    assert listener.seen == [("delete", 3)]


def test_recursive_watcher_ignores_paths_with_the_same_prefix():
    store = Store()
    listener = Listener(store, "/foo", recursive=True)
    store.set("/foobar", "", NOW)
    store.set("/foobar2/k", "", NOW)
    assert listener.seen == []


def test_watcher_with_an_event_in_history_is_not_registered():
    """As in etcd, a stream gets this event and no others."""
    store = Store()
    store.set("/k", "1", NOW)
    listener = Listener(store, "/k", stream=True, since_index=1)
    assert listener.watcher.history_event is not None
    assert listener.watcher.history_event.etcd_index == 1
    assert listener.watcher.start_index == 1
    store.set("/k", "2", NOW)
    listener.watcher.remove()
    assert listener.seen == []
    assert store.watcher_count == 0


def test_watcher_with_a_future_index_ignores_earlier_events():
    store = Store()
    listener = Listener(store, "/k", since_index=3)
    store.set("/k", "1", NOW)
    store.set("/k", "2", NOW)
    assert listener.seen == []
    store.set("/k", "3", NOW)
    assert listener.seen == [("set", 3)]


def test_removed_directory_notifies_watchers_of_its_content():
    store = Store()
    store.set("/d/a/k", "", NOW)
    inside = [
        Listener(store, "/d/a/k"),
        Listener(store, "/d/a"),
        Listener(store, "/d/a", recursive=True),
    ]
    absent = Listener(store, "/d/none")
    event = store.delete("/d", NOW, recursive=True)
    assert all(listener.events == [event] for listener in inside)
    assert absent.events == []


def test_removed_key_notifies_its_own_streams_twice():
    """As in etcd."""
    store = Store()
    store.set("/d/k", "x", NOW)
    key = Listener(store, "/d/k", stream=True)
    recursive = Listener(store, "/d/k", stream=True, recursive=True)
    above = Listener(store, "/d", stream=True, recursive=True)
    store.compare_and_delete("/d/k", NOW, prev_value="x")
    assert key.seen == [("compareAndDelete", 2)] * 2
    assert recursive.seen == [("compareAndDelete", 2)] * 2
    assert above.seen == [("compareAndDelete", 2)]


def test_expired_key_notifies_watchers():
    store = Store()
    store.set("/d/k", "x", NOW, expiration=at(NOW + SECOND))
    listeners = [Listener(store, "/d/k"), Listener(store, "/d", recursive=True)]
    store.expire(NOW + SECOND, 10)
    assert [listener.seen for listener in listeners] == [[("expire", 2)]] * 2


def test_hidden_keys_do_not_notify_ancestor_watchers():
    store = Store()
    root = Listener(store, "/", recursive=True, stream=True)
    directory = Listener(store, "/d", recursive=True, stream=True)
    hidden = Listener(store, "/d/_h", recursive=True, stream=True)
    exact = Listener(store, "/_k")
    store.set("/d/_h/k", "", NOW)
    store.set("/_k", "", NOW)
    store.delete("/d/_h", NOW, recursive=True)
    assert root.seen == []
    assert directory.seen == []
    assert hidden.seen == [("set", 1), ("delete", 3), ("delete", 3)]
    assert exact.seen == [("set", 2)]
    store.delete("/d", NOW, recursive=True)
    assert root.seen == [("delete", 4)]


def test_refresh_notifies_no_watcher():
    store = Store()
    store.set("/k", "x", NOW, expiration=at(NOW + SECOND))
    listeners = [Listener(store, "/k"), Listener(store, "/", recursive=True)]
    store.set("/k", "", NOW, expiration=at(NOW + 2 * SECOND), refresh=True)
    store.update("/k", "", NOW, expiration=at(NOW + 3 * SECOND), refresh=True)
    store.compare_and_swap("/k", "", NOW, prev_index=3, expiration=at(NOW + SECOND), refresh=True)
    assert all(listener.seen == [] for listener in listeners)
    store.set("/k", "y", NOW)
    assert all(listener.seen == [("set", 5)] for listener in listeners)


def test_watcher_removed_by_a_callback_gets_no_event():
    store = Store()
    victims = []
    store.watch("/k", lambda event: victims[0].watcher.remove(), stream=True)
    victims.append(Listener(store, "/k", stream=True))
    store.set("/k", "", NOW)
    assert victims[0].seen == []
    assert store.watcher_count == 1


def test_watchers_share_one_rendered_event():
    store = Store()
    listeners = [Listener(store, "/", recursive=True) for _ in range(3)]
    store.set("/k", "x", NOW)
    bodies = [listener.events[0].body() for listener in listeners]
    assert all(body is bodies[0] for body in bodies)


def test_snapshot_notifies_watchers_of_missed_events():
    behind, ahead = Store(), Store()
    for store in (behind, ahead):
        store.set("/d/k", "0", NOW)
    once = Listener(behind, "/d/k")
    stream = Listener(behind, "/d", recursive=True, stream=True)
    root = Listener(behind, "/", recursive=True, stream=True)
    future = Listener(behind, "/d/k", since_index=5)
    elsewhere = Listener(behind, "/da", recursive=True)
    ahead.set("/d/k", "1", NOW)
    ahead.set("/d/_h", "1", NOW)
    ahead.set("/d/k", "1", NOW, expiration=at(NOW + SECOND), refresh=True)
    ahead.advance_index()
    ahead.delete("/d", NOW, recursive=True)
    behind.install(Store.restore(ahead.capture().encode()))
    behind.check()
    assert once.seen == [("set", 2)]
    assert stream.seen == [("set", 2), ("delete", 6)]
    assert root.seen == stream.seen
    assert future.seen == [("delete", 6)]
    assert elsewhere.seen == []
    behind.set("/d/k", "2", NOW)
    assert stream.seen[2:] == [("set", 7)]


def test_snapshot_closes_watches_if_history_is_too_short():
    behind, ahead = Store(), Store()
    listener = Listener(behind, "/k", stream=True)
    silent = behind.watch("/k", print)
    for _ in range(1001):
        ahead.set("/k", "", NOW)
    behind.install(ahead)
    assert listener.lost == 1
    assert listener.seen == []
    assert silent.hub.count == 0


def test_snapshot_notifies_watchers_inside_a_removed_directory():
    behind, ahead = Store(), Store()
    listener = Listener(behind, "/d/k")
    ahead.set("/d/other", "", NOW)
    ahead.delete("/d", NOW, recursive=True)
    behind.install(ahead)
    assert listener.seen == [("delete", 2)]


@pytest.mark.parametrize("seed", range(5))
def test_snapshot_notifies_streams_like_the_changes_themselves(seed):
    random = Random(seed)

    def random_path() -> str:
        return "".join(f"/{random.choice('ab_')}" for _ in range(random.randint(1, 3)))

    behind, ahead = Store(), Store()
    watches = [(random_path(), random.random() < 0.5) for _ in range(20)] + [("/", True)]
    streams = [
        [Listener(store, path, recursive=recursive, stream=True) for store in (behind, ahead)]
        for path, recursive in watches
    ]
    for _ in range(200):
        with suppress(EtcdError):
            if random.random() < 0.3:
                ahead.delete(random_path(), NOW, recursive=True)
            else:
                ahead.set(random_path(), "", NOW)
    behind.install(ahead)
    for late, live in streams:
        # Some changes are reported twice, and late ones also for nodes that did not exist.
        assert [event for event in late.seen if event in live.seen] == list(
            dict.fromkeys(live.seen)
        )
        assert {action for action, _ in set(late.seen) - set(live.seen)} <= {"delete"}
