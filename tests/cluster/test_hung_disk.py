"""A follower whose disk hangs says whether it can still serve writes."""

import pytest

from scripts.harness.bad_disk import HAS_STRACE, HUNG_SECONDS, delayed_flushes
from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="uses /health/cluster"),
    pytest.mark.skipif(not HAS_STRACE, reason="needs strace"),
]

# More than the 64 MiB that a follower keeps for its disk, plus the leader's flow-control window
MEGABYTES = 80


def verdict(member):
    return member.request("GET", "/health/cluster").json()


def test_follower_is_writable_only_while_it_still_receives_entries(tmp_path):
    with Cluster(tmp_path, flags=["--election-timeout=5000"]) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        with delayed_flushes(follower.process.pid, HUNG_SECONDS):
            assert follower.put("key", "first").status == 201
            assert verdict(follower)["writable"]
            for _ in range(MEGABYTES):
                assert leader.put("key", "x" * 1_000_000).status == 200
            wait_for(lambda: not verdict(follower)["writable"], 30, "the follower to notice")
            assert "is far behind the leader" in verdict(follower)["summary"]
            assert verdict(leader)["writable"]
        wait_for(lambda: verdict(follower)["writable"], 30, "the follower to catch up")
        assert follower.put("key", "last").status == 200
