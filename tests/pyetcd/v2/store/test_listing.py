"""Listings of directories, whatever their size and depth."""

import json
from contextlib import suppress
from random import Random

import pytest

import pyetcd.v2.store.listing as listing_module
from pyetcd.protocol.v2_errors import EtcdError, InvalidField
from pyetcd.v2.store import Store
from pyetcd.v2.store.listing import PIECE_BYTES
from pyetcd.v2.store.tree import MAX_DEPTH

NOW = 1_700_000_000_000_000_000


def keys(listing) -> list[str]:
    """Return the keys of the first level."""
    return [node["key"] for node in json.loads(listing.body())["node"].get("nodes", [])]


def test_lazily_rendered_listing_shows_the_state_at_the_time_of_the_get():
    store = Store()
    for name in "abc":
        store.set(f"/d/{name}", name * PIECE_BYTES, NOW)
    listing = store.get("/d", NOW, recursive=True, sort=True)
    pieces = listing.chunks()
    first = next(pieces)
    store.delete("/d", NOW, recursive=True)
    store.set("/d/new", "", NOW)
    document = json.loads(first + b"".join(pieces))
    assert [node["value"][0] for node in document["node"]["nodes"]] == ["a", "b", "c"]


def test_listing_is_rendered_in_chunks():
    store = Store()
    for number in range(1000):
        store.set(f"/d/{number:03d}", "x" * 1000, NOW)
    pieces = list(store.get("/", NOW, recursive=True).chunks())
    assert len(json.loads(b"".join(pieces))["node"]["nodes"][0]["nodes"]) == 1000
    assert max(map(len, pieces)) < PIECE_BYTES + 1300
    assert len(pieces) > 10


@pytest.mark.parametrize("seed", range(5))
def test_listings_stay_consistent_while_the_store_changes(seed, monkeypatch):
    monkeypatch.setattr(listing_module, "PIECE_BYTES", 100)
    random = Random(seed)
    store = Store()
    # The rest of each listing, its text so far, and the expected text
    running = []
    for _ in range(2000):
        path = "".join(f"/{random.randrange(4)}" for _ in range(random.randint(1, 4)))
        with suppress(EtcdError):
            match random.randrange(10):
                case 0:
                    store.delete(path, NOW, recursive=True)
                case 1:
                    listing = store.get(path[:2], NOW, recursive=random.random() < 0.9, sort=True)
                    expected = listing.body()
                    pieces = listing.chunks()
                    running.append((pieces, [next(pieces)], expected))
                case _:
                    store.set(path, str(random.random()), NOW, directory=random.random() < 0.2)
        if running and random.random() < 0.7:
            pieces, texts, expected = running[random.randrange(len(running))]
            texts.append(next(pieces, b""))
            if not texts[-1]:
                assert b"".join(texts) == expected
                running = [other for other in running if other[0] is not pieces]
    for pieces, texts, expected in running:
        assert b"".join([*texts, *pieces]) == expected
    assert store._tree._loans == 0
    store.check()


@pytest.mark.slow
@pytest.mark.every_build
def test_sorting_a_large_directory_yields_periodically():
    store = Store()
    names = [f"/d/{number * 7919 % 8999:04d}" for number in range(8999)]
    for name in names:
        store.set(name, "", NOW)
    listing = store.get("/d", NOW, sort=True)
    chunks = list(listing.chunks())
    assert len(chunks[0]) < 100
    assert keys(listing) == sorted(names)


def test_sorted_listing_compares_bytes():
    store = Store()
    names = [raw.decode("utf-8", "surrogateescape") for raw in (b"/\xff", "/é".encode(), b"/z")]
    names.append("/\U0001f600")
    for name in names:
        store.set(name, "", NOW)
    assert keys(store.get("/", NOW, sort=True)) == ["/z", "/é", "/\U0001f600", "/\ufffd"]


def test_unsorted_listing_is_in_creation_order():
    store = Store()
    for name in "cab":
        store.set(f"/{name}", "", NOW)
    store.set("/c", "again", NOW)
    assert keys(store.get("/", NOW)) == ["/c", "/a", "/b"]
    restored = Store.restore(store.capture().encode())
    assert keys(restored.get("/", NOW)) == ["/c", "/a", "/b"]


def test_listing_of_empty_store_has_no_nodes():
    store = Store()
    assert store.get("/", NOW).body() == b'{"action":"get","node":{"dir":true}}\n'
    assert store.get("/", NOW, sort=True).body() == b'{"action":"get","node":{"dir":true}}\n'


def test_deepest_key_is_listed_and_deeper_ones_are_refused():
    store = Store()
    path = "/a" * MAX_DEPTH
    store.set(path, "x", NOW)
    body = store.get("/", NOW, recursive=True, sort=True).body()
    assert body.count(b'"nodes":[') == MAX_DEPTH
    for write in (store.set, store.create, store.create_in_order):
        with pytest.raises(InvalidField, match="at most 256 parts"):
            write("/b" * (MAX_DEPTH + 1), "x", NOW)
    assert keys(store.get("/", NOW)) == ["/a"]
    store.check()
