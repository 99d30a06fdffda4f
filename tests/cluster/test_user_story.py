"""Requests to the members of a healthy cluster."""

import json
from collections.abc import Iterator
from urllib.request import urlopen

import pytest

from scripts.harness.processes import NO_ANSWER, Cluster, wait_for

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """All tests share this cluster, and each one uses its own keys."""
    with Cluster(tmp_path_factory.mktemp("story")) as cluster:
        yield cluster


def test_write_is_the_same_event_on_all_members(cluster):
    for writer in cluster.members:
        written = writer.put(f"same/{writer.name}", "a b=c").json()
        assert written["action"] == "set"
        cluster.wait_agreed()
        for reader in cluster.members:
            read = reader.get(f"same/{writer.name}").json()
            assert read == {"action": "get", "node": written["node"]}


def test_every_member_accepts_writes(cluster):
    leader = cluster.leader()
    followers = cluster.followers()
    assert len(followers) == 2
    indexes = [
        member.put(f"through/{member.name}", "1").json()["node"]["modifiedIndex"]
        for member in (*followers, leader)
    ]
    assert indexes == sorted(set(indexes))


def test_second_compare_and_swap_of_a_value_fails(cluster):
    first, second = cluster.followers()
    first.put("swap", "old")
    won = first.put("swap", "new", prevValue="old")
    lost = second.put("swap", "newer", prevValue="old")
    assert (won.status, lost.status) == (200, 412)
    assert lost.json()["errorCode"] == 101


def test_quorum_read_sees_the_last_write(cluster):
    for turn in range(10):
        writer = cluster.members[turn % 3]
        writer.put("newest", str(turn))
        for reader in cluster.members:
            assert reader.value("newest", quorum="true") == str(turn)


def test_watch_sees_a_write_through_another_member(cluster):
    first, second = cluster.followers()
    index = first.put("watched", "1").json()["node"]["modifiedIndex"]
    second.put("watched", "2")
    event = first.get("watched", wait="true", waitIndex=index + 1).json()
    assert (event["action"], event["node"]["value"]) == ("set", "2")


def test_key_expires_on_all_members_at_the_same_index(cluster):
    written = cluster.members[0].put("fleeting", "1", ttl=1).json()
    assert written["node"]["ttl"] == 1
    for member in cluster.members:
        wait_for(
            lambda m=member: m.value("fleeting") is None, 10, f"the key to expire on {member.name}"
        )
    cluster.wait_agreed()
    events = [
        member.get("fleeting", wait="true", waitIndex=written["node"]["modifiedIndex"] + 1).json()
        for member in cluster.members
    ]
    assert events[0]["action"] == "expire"
    assert events.count(events[0]) == 3


def test_paused_follower_blocks_no_writes_and_catches_up(cluster):
    paused, other = cluster.followers()
    leader = cluster.leader()
    paused.stop()
    try:
        for turn in range(20):
            assert (leader, other)[turn % 2].put("delay", str(turn)).status in (200, 201)
    finally:
        paused.cont()
    cluster.wait_agreed()
    assert paused.value("delay") == "19"


def test_every_renewal_in_a_large_request_is_answered(tmp_path):
    with Cluster(tmp_path, size=1) as alone:
        (member,) = alone.members
        lease = member.request("POST", "/v3/lease/grant", body={"TTL": 600}).json()["ID"]
        renewals = json.dumps({"ID": lease}).encode() * 10_000
        with urlopen(f"{member.client_url}/v3/lease/keepalive", renewals, timeout=60) as response:
            ttls = [int(json.loads(line)["result"]["TTL"]) for line in response]
    assert len(ttls) == 10_000
    # A renewal that waits for the disk reports the time that the lease has left.
    assert 500 < min(ttls) <= max(ttls) <= 600


def test_resumed_leader_serves_no_stale_quorum_read(cluster):
    old = cluster.leader()
    old.put("stale", "old")
    old.stop()
    try:
        new = wait_for(lambda: next(iter(_leaders(cluster)), None), 30, "another leader")
        assert new is not old
        new.put("stale", "new")
    finally:
        old.cont()
    # The old leader may refuse the read until it knows the new one.
    answer = wait_for(lambda: _answered(old, "stale"), 30, "a quorum read through it")
    assert answer["node"]["value"] == "new"
    cluster.wait_agreed()


def _leaders(cluster):
    for member in cluster.answering():
        try:
            if member.stats()["state"] == "StateLeader":
                yield member
        except NO_ANSWER:
            continue


def _answered(member, key):
    answer = member.get(key, quorum="true")
    return answer.json() if answer.status == 200 else None
