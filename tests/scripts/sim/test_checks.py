"""The checks of the simulation find wrong responses, and accept right ones."""

import json

import pytest

from pyetcd.v2.store import Event, Store
from raft.sim import Unsafe
from scripts.sim.network.wire import Answer
from scripts.sim.records.v2 import History, Version
from scripts.sim.records.v2_rights import Rights, hash_of
from scripts.sim.v2.requests import KeyRequest
from scripts.sim.v2.watchers import Wanted, Watch
from tests.pyetcd.v2.store.expirations import at

NOW = 1_453_748_462_000_000_000


class Member:
    """As much of a member as a watch knows."""


def learned(*stores: Store) -> History:
    """A history that has learned from these."""
    history = History(lambda event: None)
    for store in stores:
        history.learn(store, None)
    return history


def filled() -> Store:
    """Three keys and a directory that was removed."""
    store = Store()
    store.set("/a", "1", NOW)
    store.set("/d/x", "2", NOW)
    store.set("/a", "3", NOW)
    store.delete("/d", NOW, recursive=True)
    store.set("/b", "4", NOW, expiration=at(NOW + 1))
    return store


def answer(status: int, index: int, document: object) -> Answer:
    """What a client reads."""
    return Answer(status, {"x-etcd-index": str(index)}, json.dumps(document).encode())


# ------------------------------------------------------------------------------------ history


def test_history_has_every_version_of_a_key() -> None:
    history = learned(filled())
    assert [history.version("/a", index) for index in (0, 1, 2, 3)] == [
        None,
        Version("1", 1, 1, None),
        Version("1", 1, 1, None),
        Version("3", 3, 3, None),
    ]
    assert set(history.below("/d", 3)) == {"/d/x"}
    assert history.below("/d", 4) == {}
    assert history.version("/b", 5) == Version("4", 5, 5, at(NOW + 1))


def test_event_from_a_diverged_history_is_unsafe() -> None:
    history = learned(filled())
    lagging = Store()
    for key in ("/a", "/x", "/y", "/z", "/b"):
        lagging.set(key, "0", NOW)
    lagging.set("/a", "9", NOW)
    with pytest.raises(Unsafe, match="the key was"):
        history.learn(lagging, None)


@pytest.mark.parametrize(
    ("prev_value", "problem"),
    [("9", "the key was"), (None, "it does not show the previous key")],
)
def test_event_with_a_wrong_previous_node_is_unsafe(prev_value: str | None, problem: str) -> None:
    store = filled()
    history = learned(store)
    event = store.set("/a", "5", NOW)
    assert event.prev_node is not None
    if prev_value is None:
        event.prev_node = None
    else:
        event.prev_node.value = prev_value
    with pytest.raises(Unsafe, match=problem):
        history.learn(store, None)


def test_key_that_expires_early_is_unsafe() -> None:
    store = filled()
    history = learned(store)
    store.expire(NOW + 1, 1)[0].now = NOW
    with pytest.raises(Unsafe, match="the key expires at"):
        history.learn(store, None)


# ------------------------------------------------------------------------------------- requests


@pytest.mark.parametrize(
    ("request_", "document", "index"),
    [
        (KeyRequest("GET", "/a"), {"errorCode": 100, "cause": "/a", "index": 3}, 3),
        (KeyRequest("PUT", "/c"), {"errorCode": 100, "cause": "/c", "index": 3}, 3),
        (
            KeyRequest("PUT", "/a", {"prevValue": "3", "value": "9"}),
            {"errorCode": 101, "cause": "[3 != 3]", "index": 3},
            3,
        ),
        (
            KeyRequest("PUT", "/a", {"prevValue": "1", "value": "9"}),
            {"errorCode": 101, "cause": "[1 != 2]", "index": 3},
            3,
        ),
        (
            KeyRequest("PUT", "/a", {"prevExist": "false", "value": "9"}),
            {"errorCode": 105, "cause": "/a", "index": 0},
            0,
        ),
        (KeyRequest("GET", "/x"), {"errorCode": 100, "cause": "/x", "index": 3}, 2),
    ],
)
def test_wrong_error_is_unsafe(
    request_: KeyRequest, document: dict[str, object], index: int
) -> None:
    with pytest.raises(Unsafe, match="is answered"):
        request_.check_error(answer(404, index, document), learned(filled()))


def test_correct_error_is_accepted() -> None:
    history = learned(filled())
    missing = {"errorCode": 100, "cause": "/b", "index": 3}
    assert KeyRequest("GET", "/b").check_error(answer(404, 3, missing), history) == 100
    failed = {"errorCode": 101, "cause": "[1 != 3]", "index": 3}
    swap = KeyRequest("PUT", "/a", {"prevValue": "1", "value": "9"})
    assert swap.check_error(answer(412, 3, failed), history) == 101


@pytest.mark.parametrize("index", [1, 2, 4])
def test_read_with_a_wrong_index_is_unsafe(index: int) -> None:
    node = {"key": "/a", "value": "3", "createdIndex": 3, "modifiedIndex": 3}
    read, history = KeyRequest("GET", "/a"), learned(filled())
    read.check_read(answer(200, 3, {"node": node}), history)
    shown = {**node, "value": "1"} if index == 4 else node
    with pytest.raises(Unsafe, match="shows"):
        read.check_read(answer(200, index, {"node": shown}), history)


@pytest.mark.parametrize(
    ("request_", "problem"),
    [
        (KeyRequest("PUT", "/b", {"value": "3"}), "the key was to be"),
        (KeyRequest("PUT", "/a", {"value": "3", "prevExist": "true"}), "it was to be update"),
        (KeyRequest("PUT", "/a", {"value": "4"}), "the value is"),
        (KeyRequest("PUT", "/a", {"value": "3", "ttl": "1"}), "it expires at None"),
        (KeyRequest("PUT", "/a", {"refresh": "true"}), "taken for a refresh"),
    ],
)
def test_event_that_differs_from_its_request_is_unsafe(request_: KeyRequest, problem: str) -> None:
    event = learned(filled()).events[3]
    assert event is not None
    KeyRequest("PUT", "/a", {"value": "3"}).check_event(event)
    with pytest.raises(Unsafe, match=problem):
        request_.check_event(event)


# --------------------------------------------------------------------------------------- watches


def watching(wanted: Wanted, start_index: int) -> tuple[Watch, list[Event | None]]:
    """A watch that has begun, and all that happens."""
    history = learned(filled())
    watch = Watch(wanted, Member(), history)
    watch.begin(start_index)
    return watch, history.events


def tell(watch: Watch, event: Event | None) -> None:
    """Let it be told of an event."""
    assert event is not None
    watch.tell(event.body())


def test_complete_watch_is_accepted() -> None:
    watch, events = watching(Wanted("/", True, True, 0), 0)
    for event in events[1:]:
        tell(watch, event)
    watch.require_told(5)


@pytest.mark.parametrize(
    ("told", "problem"),
    [([3], "was not told"), ([1, 1], "told again"), ([1, 2, 3, 2], "is told late")],
)
def test_watch_with_missing_or_repeated_events_is_unsafe(told: list[int], problem: str) -> None:
    watch, events = watching(Wanted("/", True, True, 0), 0)
    *before, last = told
    for index in before:
        tell(watch, events[index])
    with pytest.raises(Unsafe, match=problem):
        tell(watch, events[last])


def test_interrupted_watch_has_all_earlier_events() -> None:
    watch, events = watching(Wanted("/a", False, True, 0), 0)
    tell(watch, events[1])
    watch.require_told(2)
    with pytest.raises(Unsafe, match="was not told"):
        watch.require_told(3)


def test_watch_begins_with_the_first_match_in_history() -> None:
    watch, events = watching(Wanted("/a", False, False, 2), 5)
    tell(watch, events[3])
    watch, events = watching(Wanted("/a", False, False, 1), 5)
    with pytest.raises(Unsafe, match="first"):
        tell(watch, events[3])
    watch, events = watching(Wanted("/a", False, False, 2), 5)
    with pytest.raises(Unsafe, match="which was there"):
        watch.require_told(5)


def test_watch_with_an_unrelated_event_is_unsafe() -> None:
    watch, events = watching(Wanted("/c", False, True, 0), 0)
    with pytest.raises(Unsafe, match="does not watch"):
        tell(watch, events[1])
    watch.require_told(5)


def test_watch_with_a_changed_event_is_unsafe() -> None:
    watch, events = watching(Wanted("/a", False, True, 0), 0)
    assert events[1] is not None
    with pytest.raises(Unsafe, match="happened"):
        watch.tell(events[1].body().replace(b'"1"', b'"2"'))


# ---------------------------------------------------------------------------------------- rights


def test_permissions_follow_etcds_rules() -> None:
    rights = Rights(
        enabled=True,
        users={"u": (hash_of("p"), ("r",)), "root": (hash_of("p"), ())},
        roles={"r": (("/a", "/b/*"), ("/b/*",)), "guest": (("/a",), ())},
    )
    asked = [
        (("u", "p"), "/a", False, False),
        (("u", "p"), "/a", False, True),
        (("u", "p"), "/b/c", True, True),
        (("u", "wrong"), "/a", False, False),
        (("nobody", "p"), "/a", False, False),
        (("root", "p"), "/z", True, True),
        (None, "/a", False, True),
        (None, "/a", True, False),
    ]
    allowed = [
        rights.allows(who, key, write=write, recursive=recursive)
        for who, key, write, recursive in asked
    ]
    assert allowed == [True, False, True, False, False, True, True, False]
    assert Rights().allows(None, "/z", write=True, recursive=True)
