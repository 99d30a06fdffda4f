"""What a member reports about the changes that are shipped."""

import pytest

from tests.pyetcd.maintenance.archive.simulated import BackedUpCluster

COVERED = "changes_last_success_timestamp_seconds"


@pytest.mark.slow
def test_follower_reports_only_writes_that_were_shipped() -> None:
    """It leaves the shipping to the leader, so it has applied more than the location holds."""
    with BackedUpCluster(2) as cluster:
        [follower] = cluster.followers
        cluster.write(2)
        worker = cluster.workers[cluster.leader][1]
        for _ in range(2):
            worker.seconds, began_at = 2, cluster.now
            for _ in range(8):
                shipped = cluster.storage.changes
                cluster.write(0.2)
                if cluster.storage.changes != shipped:
                    began_at = cluster.now
                assert cluster.metric(follower, COVERED) <= began_at
            worker.seconds = 0.01
            cluster.write(3)
            assert cluster.metric(follower, COVERED) > began_at
