"""Readers are interrupted once the old nodes that they may retain exceed the limit."""

import pytest

from pyetcd.v2.store import Store

NOW = 1_700_000_000_000_000_000
VALUE = "x" * 10_000


def filled() -> Store:
    store = Store()
    store.set("/d/large", VALUE, NOW)
    store.pins.limit = len(VALUE)
    return store


CHANGES = {
    "overwrite": lambda store: store.set("/d/large", "", NOW),
    "deletion": lambda store: store.delete("/d", NOW, recursive=True),
    "snapshot": lambda store: store.install(Store()),
}


@pytest.mark.parametrize("change", CHANGES)
def test_reader_is_interrupted_only_after_its_nodes_are_displaced(change):
    store, reasons = filled(), []
    store.pin().interrupt = lambda reason, _: reasons.append(reason)
    store.pins.enforce_limit()
    assert not reasons
    CHANGES[change](store)
    newer = store.pin()
    assert (len(reasons), [*store.pins.active]) == (1, [newer])


def test_finished_readers_do_not_count_towards_the_limit():
    store = filled()
    store.pins.limit = 2 * len(VALUE)
    store.pin().release()
    pin = store.pin()
    for _ in range(3):
        store.set("/d/large", VALUE, NOW)
    store.pins.enforce_limit()
    assert [*store.pins.active] == [pin]


@pytest.mark.parametrize("path", ["/d/{}", "/{}/key"], ids=["files", "directories"])
def test_directories_that_are_copied_for_listings_count_towards_the_limit(path):
    store = Store()
    for number in range(1000):
        store.set(path.format(number), "", NOW)
    store.pins.limit = 5_000
    store.pin()
    chunks = store.get("/", NOW, recursive=True).chunks()
    next(chunks)
    store.set(path.format(0), "new", NOW)
    store.pins.enforce_limit()
    assert not store.pins.active
