"""`-force-new-cluster` turns one member into a new cluster."""

from pathlib import Path

import pytest

from scripts.harness.load import Load
from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for
from tests.cluster.membership import add, all_names, member_id

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="checks the messages of pyetcd"),
]


@pytest.mark.parametrize("flags", [[], ["-snapshot-count", "10"]], ids=["log", "snapshot"])
def test_force_new_cluster_keeps_all_keys(tmp_path: Path, flags: list[str]) -> None:
    with Cluster(tmp_path, flags=flags) as cluster:
        survivor, lost = cluster.followers()
        with Load(cluster.members) as load:
            wait_for(lambda: len(load) > 100, 30, "a hundred writes")
        # With one member down, a write succeeds only once the survivor has stored the whole log.
        lost.kill()
        assert survivor.put("ttl", "1", ttl="3600").status == 201
        assert survivor.value("ttl", quorum="true") == "1"
        old_id = member_id(survivor, survivor.name)
        survivor.kill()
        survivor.flags.append("-force-new-cluster")
        survivor.start()
        assert survivor.wait_exit() == 1
        assert "another member of the cluster is running" in survivor.log
        for member in cluster.members:
            member.kill()
        # At the second start, the flag has no effect.
        for _ in range(2):
            survivor.start()
            survivor.wait_serving()
            assert load.lost(survivor) == []
            assert survivor.get("ttl").json()["node"]["ttl"] > 3000
            (only,) = survivor.request("GET", "/v2/members").json()["members"]
            assert (only["id"], only["name"]) == (old_id, survivor.name)
            assert survivor.put("alone", "1").status in (200, 201)
            survivor.kill()
        # The cluster refuses former members.
        survivor.flags.remove("-force-new-cluster")
        survivor.start()
        survivor.wait_serving()
        returned = next(member for member in cluster.members if member is not survivor)
        returned.start()
        assert returned.wait_exit() == 0
        assert "permanently removed" in returned.log
        # New members can join.
        joining = cluster.new_member("infra3")
        at = joining.flags.index("-initial-cluster")
        joining.flags[at + 1] = (
            f"{survivor.name}={survivor.peer_url},{joining.name}={joining.peer_url}"
        )
        assert add(survivor, joining).status == 201
        joining.start()
        joining.wait_serving()
        assert load.lost(joining) == []
        assert all_names(joining, 2) == sorted([survivor.name, joining.name])


def test_force_new_cluster_keeps_the_last_write(tmp_path: Path) -> None:
    """The last entry in the log is committed, although the log does not say so yet."""
    with Cluster(tmp_path) as cluster:
        leader = cluster.leader()
        # Two followers could commit the write before it is on the leader's disk.
        next(member for member in cluster.members if member is not leader).kill()
        assert leader.put("last", "1").status == 201
        for member in cluster.members:
            member.kill()
        leader.flags.append("-force-new-cluster")
        leader.start()
        leader.wait_serving()
        assert leader.value("last") == "1"


def test_only_one_of_the_members_that_are_forced_together_serves(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        ahead = cluster.leader()
        behind, third = cluster.followers()
        behind.kill()
        assert ahead.put("key", "1").status == 201
        ahead.kill()
        # Both wait for this unresponsive member, so their starts overlap even on a busy machine.
        third.stop()
        for member in (behind, ahead):
            member.flags.append("--force-new-cluster")
            member.start()
        assert behind.wait_exit() == 1
        assert "is also starting with this flag" in behind.log
        third.kill()
        ahead.wait_serving()
        assert ahead.value("key") == "1"
        ahead.kill()
        behind.start()  # as a supervisor would, even while the forced member is down
        assert behind.wait_exit() == 1
        assert "an earlier start was refused" in behind.log
        behind.flags.remove("--force-new-cluster")
        behind.start()
        assert behind.wait_exit() == 1
        # Its data is intact, so the operator can still decide to return to the old cluster.
        (behind.data_dir / "member" / "yielded").unlink()
        for member in (behind, third):
            member.start()
        behind.wait_serving()
        assert len(all_names(behind, 3)) == 3
        # The flag works again in the next outage.
        for member in (behind, third):
            member.kill()
        behind.flags.append("--force-new-cluster")
        behind.start()
        behind.wait_serving()
        assert len(all_names(behind, 1)) == 1
