"""Sorted, filtered, serializable and paginated reads."""

from collections.abc import Iterable
from typing import Any

import pytest

from pyetcd.client import Client, Get, KeyValue, Refused, Unavailable
from pyetcd.testing import Cluster
from tests.pyetcd.client.v3.relay import Relay
from tests.pyetcd.client.v3.servers import SERVERS, command_of


def keys(kvs: Iterable[KeyValue]) -> str:
    return "".join(kv.key for kv in kvs)


@pytest.mark.slow
def test_range_is_sorted_before_it_is_limited(any_client: Client) -> None:
    for key, value in [
        "d1",
        "c4",
        "a2",
        "b3",
        "a2",
        "a2",
        "b3",
        "b3",
        "b3",
        "c4",
        "d1",
        "d1",
        "d1",
        "d1",
        "b3",
        "b3",
        "a2",
    ]:
        any_client.put(key, value)
    orders: dict[Any, str] = {
        "key": "abcd",
        "value": "dabc",
        "version": "cadb",
        "create_revision": "dcab",
        "mod_revision": "cdba",
    }
    for sort_by, order in orders.items():
        first = any_client.get_prefix("", sort_by=sort_by, limit=1, keys_only=True)
        assert (keys(first.kvs), first.kvs[0].value, first.more) == (order[0], b"", True)
        every = any_client.get_range("a", "e", sort_by=sort_by, descending=True)
        assert (keys(every.kvs), every.more) == (order[::-1], False)


@pytest.mark.slow
def test_range_is_filtered_by_revision(any_client: Client) -> None:
    _, b, c, a = (any_client.put(key, "") for key in "abca")
    assert keys(any_client.get_prefix("", min_mod_revision=c).kvs) == "ac"
    assert keys(any_client.get_prefix("", max_mod_revision=a - 1).kvs) == "bc"
    assert keys(any_client.get_range("a", "z", min_create_revision=b).kvs) == "bc"
    assert keys(any_client.get_range("a", "z", max_create_revision=b).kvs) == "ab"


@pytest.mark.sampled
def test_leader_is_the_oldest_of_many_candidates(any_client: Client) -> None:
    for name in "dcba":
        any_client.put(f"election/{name}", name)
    assert any_client.leader("election").value == b"d"  # type: ignore[union-attr]


@pytest.mark.sampled
@pytest.mark.parametrize("page_size", [1, 2, 5, 6])
def test_scan_sees_one_revision(any_client: Client, page_size: int) -> None:
    names = ["a/", "a/\0", "a/b", "a/\udcff", "a/\udcff\udcff"]
    for key in ["a", *names, "a0"]:
        revision = any_client.put(key, "old")
    expected = any_client.get_prefix("a/").kvs
    scan = any_client.scan_prefix("a/", page_size=page_size)
    first = next(scan)
    any_client.delete("a/b")
    any_client.put("a/c", "new")
    any_client.put(names[-1], "new")
    assert (first, *scan) == expected
    past = any_client.scan_range(
        "a/b", "\0", page_size=page_size, revision=revision, keys_only=True
    )
    assert [(kv.key, kv.value) for kv in past] == [(name, b"") for name in [*names[2:], "a0"]]
    assert [*any_client.scan_prefix("none")] == []


@pytest.mark.sampled
def test_scan_fails_instead_of_changing_its_revision(any_client: Client) -> None:
    for key in "ab":
        any_client.put(key, "")
    scan = any_client.scan_prefix("", page_size=1)
    next(scan)
    any_client.compact(any_client.put("c", ""))
    with pytest.raises(Refused, match="has been compacted"):
        next(scan)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_scan_continues_after_an_error(etcd: Any) -> None:
    async with Relay(etcd.url) as relay, relay.client() as client:
        client._endpoints.replace([relay.url])
        for key in "abc":
            await client.put(key, "")
        scan = client.scan_prefix("", page_size=1)
        await anext(scan)
        relay.lose_answer()
        with pytest.raises(Unavailable):
            await anext(scan)
        assert keys([kv async for kv in scan]) == "bc"


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS)
def test_serializable_reads_need_no_quorum(server: str) -> None:
    with Cluster(2, command=command_of(server)) as cluster:
        survivor, other = cluster.members
        survivor.client.put("k", "v")
        other.kill()
        with Client(cluster.endpoints) as client:
            assert client.get_value("k", serializable=True) == b"v"
            assert keys(client.get_prefix("", serializable=True).kvs) == "k"
            assert client.count_prefix("", serializable=True) == 1
            assert client.txn([], [Get("k", serializable=True)]).found[0] is not None
        with Client(survivor.url, timeout_seconds=0.1) as client, pytest.raises(Unavailable):
            client.get("k")


@pytest.mark.slow
def test_listing_that_is_converted_in_steps_is_complete(etcd: Any, monkeypatch) -> None:
    monkeypatch.setattr("pyetcd.client.v3.kv.DEFAULT_PAGE_SIZE", 2)
    for key in "abcde":
        etcd.client.put(key, "")
    assert [kv.key for kv in etcd.client.get_prefix("").kvs] == [*"abcde"]
