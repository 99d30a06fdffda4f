"""Clusters for tests: members fail and lose each other when a test says so."""

import urllib.request
from collections.abc import Iterator

import pytest

from pyetcd.client import Unavailable
from pyetcd.testing import Cluster, Server
from pyetcd.testing.gateway import call
from tests.pyetcd.testing.calls import put_for

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        yield cluster


def test_cluster_keeps_working_without_its_leader(cluster: Cluster) -> None:
    old = cluster.leader
    old.client.put("k", "1")
    old.kill()
    new = cluster.leader
    assert new is not old
    assert old not in cluster.followers
    assert new.client.get("k").value == b"1"
    new.client.put("k", "2")
    cluster.start()
    assert old.client.get("k").value == b"2"


def test_cluster_keeps_working_while_its_leader_is_paused(cluster: Cluster) -> None:
    old = cluster.leader
    old.pause()
    cluster.leader.client.put("k", "v")
    old.resume()
    assert old.client.get("k").value == b"v"


def test_majority_of_a_partitioned_cluster_elects_a_leader(cluster: Cluster) -> None:
    old = cluster.leader
    cluster.partition([cluster.members.index(old)])
    new = cluster.leader
    assert new is not old
    new.client.put("k", "v")
    cluster.heal()
    assert old.client.get("k").value == b"v"


def test_cluster_without_quorum_has_no_leader(cluster: Cluster) -> None:
    cluster.partition([0], [1], [2])
    with pytest.raises(TimeoutError, match=r"no leader after 0\.1 s"):
        cluster.wait_leader(seconds=0.1)


def test_failed_member_does_not_keep_the_others_running() -> None:
    cluster = Cluster(2)
    cluster.start()
    cluster.members[0]._backend._fail(ZeroDivisionError())  # type: ignore[attr-defined]
    with pytest.raises(ZeroDivisionError):
        cluster.close()
    assert not any(member.is_running for member in cluster.members)


def test_cluster_can_be_reset_and_its_time_advanced(cluster: Cluster) -> None:
    follower = cluster.followers[0]
    put_for(follower, "k", ttl=30)
    cluster.advance(30)
    assert follower.client.get("k") is None
    follower.client.put("k", "v")
    cluster.reset()
    assert follower.client.get("k") is None


def test_time_advances_in_full_right_after_an_election(cluster: Cluster) -> None:
    cluster.advance(5)
    follower = cluster.followers[0]
    cluster.leader.kill()
    put_for(follower, "k", ttl=5)
    cluster.advance(5)
    assert follower.client.get("k") is None


def test_injected_faults_drop_responses_and_change_the_leader(cluster: Cluster) -> None:
    first = cluster.leader
    cluster.inject_faults(seed=1)
    lost = 0
    while not lost or cluster.leader is first:
        try:
            call(cluster.members[0].url, "kv/put", key="aw==")
        except OSError:
            lost += 1
    cluster.end_faults()
    call(cluster.members[0].url, "kv/put", key="aw==")


def is_available(member: Server) -> bool:
    try:
        member.client.get("k")
    except Unavailable:
        return False
    return True


def test_member_can_be_removed(cluster: Cluster) -> None:
    leader, follower = cluster.leader, cluster.followers[0]
    url = f"{leader.url}/v2/members/{follower.member_id:x}"
    urllib.request.urlopen(urllib.request.Request(url, method="DELETE")).close()
    while is_available(follower):
        pass
    leader.client.put("k", "v")


def test_majority_accepts_writes_before_the_last_member_has_started() -> None:
    cluster = Cluster(3)
    for member in cluster.members[:2]:
        member.start()
    cluster.leader.client.put("k", "v")
    cluster.start()
    assert cluster.members[2].client.get("k")
    cluster.close()


@pytest.mark.sources_only
def test_leadership_transfer_fails_if_a_third_member_takes_over() -> None:
    def redirect(leader: Server, winner: Server) -> None:
        node = leader._backend._member.server.node
        transfer = node.transfer_leadership
        node.transfer_leadership = lambda _, __: transfer(winner.member_id, 30)

    with Cluster(3, "--election-timeout=10000") as cluster:
        first, (second, third) = cluster.leader, cluster.followers
        redirect(first, third)
        with pytest.raises(RuntimeError, match=f"{third.member_id:x} became the leader instead"):
            first.transfer_leadership(second)
        redirect(third, first)
        with pytest.raises(OSError, match="leader transfer took too long"):
            call(third.url, "maintenance/transfer-leadership", targetID=str(second.member_id))
        assert cluster.leader is first
