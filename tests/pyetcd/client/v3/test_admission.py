"""In every short queue, a candidate waits for exactly the older keys that conflict with it."""

from itertools import product

import pytest

from pyetcd.client.v3.admission import EXCLUSIVE, SHARED, up_to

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
            assert [kv.key for kv in blockers] == expected, (rule, keys, place)


@pytest.mark.parametrize("limit", [0, -1])
def test_semaphore_needs_a_slot(limit):
    with pytest.raises(ValueError, match="limit"):
        up_to(limit)
