"""Killed members lose no acknowledged write."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from scripts.harness.load import OFTEN, Load, compact_logs
from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]

# Ample for a leadership transfer, but well below START_SECONDS, because a start can wait for it
ELECTION_SECONDS = 10
LONG_ELECTION = ["-election-timeout", str(ELECTION_SECONDS * 1000)]
SHORT_ELECTION = ["-heartbeat-interval", "50", "-election-timeout", "500"]
REQUESTS = 20


def test_killed_leaders_lose_no_acknowledged_write(tmp_path: Path):
    with Cluster(tmp_path) as cluster, Load(cluster.members) as load:
        for _ in range(5):
            victim = cluster.leader()
            load.wait_for_more(20)
            victim.kill()
            cluster.leader()
            load.wait_for_more(50)
            with load.throttled():
                victim.start()
                victim.wait_serving()
            target = cluster.leader().raft_index()
            wait_for(lambda v=victim, t=target: v.raft_index() >= t, 30, "the member to catch up")
        load.end()
        cluster.wait_agreed()
        for member in cluster.members:
            assert load.lost(member) == []


def test_members_killed_at_once_lose_no_acknowledged_write(tmp_path: Path):
    with Cluster(tmp_path) as cluster:
        loads = []
        for turn in range(3):
            with Load(cluster.members, writers=8, prefix=f"load{turn}") as load:
                load.wait_for_more(200)
                for member in cluster.members:
                    member.kill()
            loads.append(load)
            cluster.start()
            cluster.leader()
        cluster.wait_agreed()
        for load in loads:
            for member in cluster.members:
                assert load.lost(member) == []


@pytest.mark.skipif(OTHER_SERVER, reason="etcd keeps entries regardless of their size")
def test_member_that_missed_compacted_entries_gets_a_snapshot(tmp_path: Path):
    with Cluster(tmp_path, flags=OFTEN) as cluster:
        victim = cluster.followers()[0]
        leader = cluster.leader()
        leader.put("kept/before", "1")
        victim.kill()
        leader.put("kept/fleeting", "1", ttl=600)
        compact_logs(*cluster.answering())
        victim.start()
        victim.wait_serving()
        wait_for(lambda: "received the snapshot" in victim.log, 30, "the snapshot")
        cluster.wait_agreed()
        assert victim.value("kept/before") == "1"
        assert 500 < victim.get("kept/fleeting").json()["node"]["ttl"] <= 600
        assert len(victim.request("GET", "/v2/members").json()["members"]) == 3
        victim.kill()
        victim.start()
        victim.wait_serving()
        cluster.wait_agreed()


def test_restart_after_snapshots_keeps_everything(tmp_path: Path):
    with Cluster(tmp_path, size=1, flags=["-snapshot-count", "50"]) as cluster:
        (member,) = cluster.members
        for number in range(220):
            assert member.put(f"key{number % 40}", str(number)).status in (200, 201)
        index, keys = member.contents()
        member.kill()
        cluster.start()
        # The index may differ, because the member publishes its URLs after each start.
        assert member.contents()[1] == keys
        member.terminate()
        cluster.start()
        assert member.contents()[1] == keys
        assert member.put("next", "1").json()["node"]["modifiedIndex"] > index


def test_terminated_leader_transfers_its_leadership(tmp_path: Path):
    with Cluster(tmp_path, flags=LONG_ELECTION) as cluster, Load(cluster.members) as load:
        leader = cluster.leader()
        load.wait_for_more(20)
        leader.terminate()
        load.wait_for_more(50)
        assert OTHER_SERVER or "transferred the leadership" in leader.log
        load.end()
        for member in cluster.answering():
            assert load.lost(member) == []


def test_request_without_quorum_is_refused_with_the_reason(tmp_path: Path):
    with Cluster(tmp_path, flags=SHORT_ELECTION) as cluster:
        survivor, second = cluster.followers()
        survivor.put("calm", "1")
        descriptors = len(survivor.descriptors())
        second.kill()
        cluster.leader().kill()
        # Only local reads work without a quorum.
        assert survivor.value("calm") == "1"
        with ThreadPoolExecutor(REQUESTS + 1) as pool:
            requests = [pool.submit(survivor.put, "unconfirmed", str(n)) for n in range(REQUESTS)]
            requests.append(pool.submit(survivor.get, "calm", quorum="true"))
            answers = [future.result() for future in requests]
        for refused in answers:
            assert (refused.status, refused.json()["errorCode"]) == (500, 300)
            assert "has no connection to a majority" in refused.json()["cause"]
        cluster.start()
        cluster.leader()
        assert survivor.put("calm", "2").status == 200
        cluster.wait_agreed()
        # The number of connections to the other members can differ by a few.
        wait_for(
            lambda: len(survivor.descriptors()) < descriptors + REQUESTS // 2,
            30,
            "descriptors to be closed",
        )


def test_killed_single_member_loses_no_acknowledged_write(tmp_path: Path):
    with Cluster(tmp_path, size=1) as cluster:
        (member,) = cluster.members
        with Load(cluster.members, writers=8) as load:
            load.wait_for_more(200)
            member.kill()
        cluster.start()
        assert load.lost(member) == []
