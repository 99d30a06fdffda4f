"""Real members follow `--leader-priority` through shutdowns and manual moves."""

import time
from pathlib import Path

import pytest

from scripts.harness.processes import OTHER_SERVER, Cluster, Member, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.skipif(OTHER_SERVER, reason="etcd has no leader priority"),
]


def test_leadership_follows_the_priorities(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, flags=["--heartbeat-interval=50", "--election-timeout=500"])
    low, middle, high = cluster.members
    middle.flags.append("--leader-priority=1")
    high.flags.append("--leader-priority=2")

    def wait_for_leader(member: Member) -> None:
        wait_for(lambda: cluster.leader() is member or None, 60, f"{member.name} to lead")

    with cluster:
        wait_for_leader(high)
        # After a transfer has timed out, any member may lead, so each attempt starts from `high`.
        wait_for(lambda: cluster.move_leader(high) and cluster.move_leader(low), 30, "the move")
        logged = len(low.log)
        time.sleep(4)  # longer than the wait of `middle`
        since_move = low.log[logged:]
        # On an overloaded machine, an election can end the suspension.
        assert "moving the leadership" not in since_move.partition("became follower")[0]
        high.terminate()
        wait_for_leader(middle)
        high.start()
        wait_for_leader(high)
