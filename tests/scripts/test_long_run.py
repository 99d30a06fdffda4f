"""The checks of the long run fail when they should, and only then."""

import random
from collections.abc import Callable

import pytest

from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from scripts.long_run.cache import Cache, Version
from scripts.long_run.trends import TOLERANCES, Sample, still_growing


def samples(column: str, value_at: Callable[[int], float]) -> list[Sample]:
    return [dict.fromkeys(TOLERANCES, 100.0) | {column: value_at(number)} for number in range(60)]


@pytest.mark.parametrize(
    ("column", "value_at"),
    [
        ("memory infra0", lambda minute: 100 + 0.4 * minute),
        ("memory infra0", lambda minute: 100 + 0.5 * minute + 10 * (minute % 4)),
        ("memory infra0", lambda minute: 100 if minute < 45 else 120),
        ("files infra0", lambda minute: 30 + minute // 3),
        ("disk infra0", lambda minute: 100 + 10 * minute),
        ("disk infra1", lambda minute: 100 + 14 * (minute // 6)),
        ("disk backups", lambda minute: 7 * minute),
        ("latency p99", lambda minute: 5 * 1.05**minute),
    ],
)
def test_growth_is_reported(column, value_at):
    (problem,) = still_growing(samples(column, value_at))
    assert problem.startswith(f"{column} has not levelled off")


@pytest.mark.parametrize("column", TOLERANCES)
@pytest.mark.parametrize(
    "value_at",
    [
        pytest.param(lambda minute: min(5 * minute, 100), id="warm-up"),
        pytest.param(lambda minute: 100 + 10 * (minute % 4), id="sawtooth"),
        pytest.param(lambda minute: 1000 if minute > 55 else 100, id="spike"),
        pytest.param(lambda minute: random.Random(minute).uniform(97, 103), id="noise"),
        pytest.param(lambda minute: 200 - minute, id="decline"),
    ],
)
def test_flat_series_passes(column, value_at):
    assert still_growing(samples(column, value_at)) == []


FIRST = KeyValue(b"a", mod_revision=2, value=b"first")
SECOND = KeyValue(b"a", mod_revision=3, value=b"second")
OTHER = KeyValue(b"b", mod_revision=4, value=b"other")
EVENTS = [
    Event(EventType.PUT, FIRST),
    Event(EventType.PUT, SECOND, FIRST),
    Event(EventType.PUT, OTHER),
    Event(EventType.DELETE, KeyValue(b"a", mod_revision=5), SECOND),
]


def cache_of(events: list[Event]) -> Cache:
    cache = Cache([], revision=1)
    for event in events:
        cache.receive([event])
    return cache


def test_cache_matches_a_list_response_at_any_revision():
    cache = cache_of(EVENTS)
    cache.verify(3, {Version.of(SECOND)}, acknowledged={Version.of(FIRST)})
    cache.verify(5, {Version.of(OTHER)}, acknowledged={Version.of(SECOND), Version(b"a", 5, None)})


@pytest.mark.parametrize("missed", range(len(EVENTS)))
def test_any_missed_event_is_found(missed):
    cache = cache_of(EVENTS[:missed] + EVENTS[missed + 1 :])
    with pytest.raises(AssertionError, match=r"but the watch had|list and watch differ"):
        cache.verify(5, {Version.of(OTHER)}, acknowledged=set())


def test_repeated_event_is_found():
    with pytest.raises(AssertionError, match="out of order"):
        cache_of([*EVENTS, EVENTS[-1]])


def test_lost_write_is_found_although_list_and_watch_agree():
    with pytest.raises(AssertionError, match="lacks 1 acknowledged writes"):
        cache_of(EVENTS[:1]).verify(3, {Version.of(FIRST)}, acknowledged={Version.of(SECOND)})
