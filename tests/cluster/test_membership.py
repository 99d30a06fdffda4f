"""Members join, leave and return."""

from pathlib import Path

import pytest

from scripts.harness.processes import OTHER_SERVER, Cluster, Member, free_port, wait_for
from tests.cluster.membership import add, all_names, member_id

pytestmark = pytest.mark.slow

# Without this flag, etcd 3 refuses changes in the first seconds of a cluster.
FLAGS = ["-strict-reconfig-check=false"] if OTHER_SERVER else []


def test_added_member_has_all_keys(tmp_path: Path):
    with Cluster(tmp_path, flags=FLAGS) as cluster:
        cluster.members[0].put("before", "1")
        cluster.wait_connected()
        joining = cluster.new_member("infra3")
        added = add(cluster.members[0], joining)
        assert (added.status, added.json()["peerURLs"]) == (201, [joining.peer_url])
        joining.start()
        joining.wait_serving()
        cluster.wait_agreed()
        assert joining.value("before") == "1"
        assert joining.put("after", "1").status == 201
        names = wait_for(lambda: all_names(cluster.members[1], 4), 30, "all names")
        assert names == ["infra0", "infra1", "infra2", "infra3"]
        joining.kill()
        joining.start()
        joining.wait_serving()
        cluster.wait_agreed()


def test_member_that_lost_its_data_cannot_start_as_new(tmp_path: Path):
    """It has forgotten its votes."""
    with Cluster(tmp_path, flags=FLAGS) as cluster:
        member = cluster.followers()[0]
        member.terminate()
        member.data_dir.rename(tmp_path / "lost")
        member.start()
        assert member.wait_exit() != 0
        assert "has already been bootstrapped" in member.log.splitlines()[-1]
        assert "Traceback" not in member.log
        assert member.files() == []
        if member.data_dir.exists():
            member.data_dir.rename(tmp_path / "refused")
        (tmp_path / "lost").rename(member.data_dir)
        cluster.start()
        cluster.wait_agreed()


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_removed_member_exits(tmp_path: Path, role: str):
    with Cluster(tmp_path, flags=FLAGS) as cluster:
        removed = cluster.leader() if role == "leader" else cluster.followers()[0]
        other = next(member for member in cluster.members if member is not removed)
        cluster.wait_connected()
        answer = other.request("DELETE", f"/v2/members/{member_id(other, removed.name)}")
        assert answer.status == 204
        removed.wait_exit()
        assert "permanently removed from the cluster" in removed.log.splitlines()[-1]
        cluster.leader()
        assert other.put("after", "1").status == 201
        assert all_names(other, 2) == sorted(
            member.name for member in cluster.members if member is not removed
        )
        # It cannot return with its old data.
        removed.start()
        removed.wait_exit()
        assert "permanently removed from the cluster" in removed.log.splitlines()[-1]
        assert other.put("after", "2").status == 200


def test_removed_member_rejoins_as_a_new_member(tmp_path: Path):
    with Cluster(tmp_path, flags=FLAGS) as cluster:
        removed, other = cluster.followers()
        cluster.wait_connected()
        old_id = member_id(other, removed.name)
        assert other.request("DELETE", f"/v2/members/{old_id}").status == 204
        removed.wait_exit()
        removed.data_dir.rename(tmp_path / "old")
        added = wait_for(lambda: _added(other, removed), 30, "the member to be added again")
        assert added["id"] != old_id
        removed.flags[removed.flags.index("new")] = "existing"
        removed.start()
        removed.wait_serving()
        cluster.wait_agreed()


@pytest.mark.skipif(OTHER_SERVER, reason="etcd sometimes loses such changes")
def test_changes_through_a_follower_are_not_lost(tmp_path: Path):
    with Cluster(tmp_path, flags=FLAGS) as cluster:
        follower = cluster.followers()[0]
        cluster.wait_connected()
        for turn in range(5):
            absent = cluster.new_member(f"absent{turn}")
            added = add(follower, absent)
            assert added.status == 201, added.body
            removed = follower.request("DELETE", f"/v2/members/{added.json()['id']}")
            assert removed.status == 204, removed.body
        assert len(follower.request("GET", "/v2/members").json()["members"]) == 3


def test_member_responds_to_a_change_of_its_own_peer_url(tmp_path: Path):
    with Cluster(tmp_path, flags=FLAGS) as cluster:
        for turn in range(10):
            follower = cluster.followers()[turn % 2]
            url = f"/v2/members/{member_id(follower, follower.name)}"
            for peer_url in (
                follower.peer_url.replace("127.0.0.1", "127.0.0.9"),
                follower.peer_url,
            ):
                answer = follower.request("PUT", url, body={"peerURLs": [peer_url]})
                assert answer.status == 204, answer.body
        assert follower.put("after", "1").status == 201


def test_member_with_two_peer_urls_is_reached_through_one(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    several = cluster.members[0]
    dead_url = f"http://127.0.0.1:{free_port()}"
    for member in cluster.members:
        at = member.flags.index("-initial-cluster")
        member.flags[at + 1] += f",{several.name}={dead_url}"
    at = several.flags.index("-initial-advertise-peer-urls")
    several.flags[at + 1] += f",{dead_url}"
    with cluster:
        for member in cluster.members:
            assert member.put(member.name, "1").status == 201
        cluster.wait_agreed()
        for member in cluster.members:
            listed = member.request("GET", "/v2/members").json()["members"]
            urls = next(entry["peerURLs"] for entry in listed if entry["name"] == several.name)
            assert sorted(urls) == sorted([several.peer_url, dead_url])
        several.kill()
        several.start()
        several.wait_serving()
        assert several.value("infra1", quorum="true") == "1"


def _added(through: Member, joining: Member):
    answer = add(through, joining)
    return answer.json() if answer.status == 201 else None
