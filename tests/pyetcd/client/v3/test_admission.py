"""In every short queue, a candidate waits for exactly the older keys that conflict with it."""

from concurrent.futures import ThreadPoolExecutor
from itertools import product

import pytest

from pyetcd.client.v3.admission import EXCLUSIVE, SHARED, up_to
from scripts.harness.processes import wait_for

pytestmark = pytest.mark.slow

# Other keys sort before and after those of readers. The digits sort unlike the keys' ages.
TAGS = "a", "read-", "slots2-"
DIGITS = "2413"


def test_candidate_is_blocked_by_the_nearest_older_keys_that_conflict(etcd):
    client = etcd.client
    rules = {EXCLUSIVE: 1, SHARED: 1, up_to(1): 1, up_to(2): 2, up_to(3): 3}
    for tags in product(TAGS, repeat=3):
        name = "".join(tags)
        for neighbor in ("", ".done", "0"):
            client.put(name + neighbor, "")
        keys = [f"{name}/{tag}{digit}" for tag, digit in zip((*tags, "a"), DIGITS, strict=True)]
        tokens = [client.put(key, "") for key in keys]
        client.put(keys[0], "a new value keeps the place")
        for (rule, limit), (place, token) in product(rules.items(), enumerate(tokens)):
            older = [key for key in keys[:place] if rule is not SHARED or "/read-" not in key]
            listings = client.txn([], rule.reads(name, token)).listings
            assert all(len(listing.kvs) <= limit for listing in listings)
            blockers = rule.blockers(listings)
            assert not any(kv.value for kv in blockers)
            expected = older[-limit:] if len(older) >= limit else []
            if limit > 1 and (others := [key for key in older if "/slots" not in key]):
                expected = others[-1:]
            assert [kv.key for kv in blockers] == expected, (rule, keys, place)


@pytest.mark.parametrize("limit", [0, -1])
def test_semaphore_needs_a_slot(limit):
    with pytest.raises(ValueError, match="limit"):
        up_to(limit)


@pytest.mark.parametrize("kind", ["lock", "read_lock"])
def test_semaphore_waits_until_a_lock_of_its_name_is_released(etcd, kind):
    def take_slot():
        with etcd.client.semaphore("a", 2, wait_seconds=30):
            return etcd.client.count_prefix("a/")

    with ThreadPoolExecutor() as pool:
        with getattr(etcd.client, kind)("a"):
            with pytest.raises(TimeoutError), etcd.client.semaphore("a", 2, wait_seconds=0):
                pass
            wait_for(lambda: etcd.client.count_prefix("a/") == 1)
            holders = pool.submit(take_slot)
            wait_for(lambda: etcd.client.count_prefix("a/") == 2)
        assert holders.result() == 1


def test_semaphore_waits_for_a_key_that_sorts_after_its_slots(etcd):
    etcd.client.put("a/write-1", "")
    with pytest.raises(TimeoutError), etcd.client.semaphore("a", 2, wait_seconds=0):
        pass
