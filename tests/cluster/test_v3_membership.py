"""etcdctl of etcd 3 changes the members of a cluster that is in use."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from scripts.harness.load import Load
from scripts.harness.processes import Cluster, Member, wait_for
from scripts.harness.real_etcd import ETCDCTL, needs_etcd

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180), needs_etcd]


def etcdctl(member: Member, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run etcdctl with one member as its endpoint."""
    return subprocess.run(
        [ETCDCTL, "--endpoints", member.client_url, *arguments],
        env={"ETCDCTL_API": "3"},
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )


def answer(member: Member, *arguments: str) -> Any:
    """Run etcdctl, and return the response of the member."""
    ended = etcdctl(member, *arguments, "--write-out", "json")
    assert ended.returncode == 0, ended.stderr
    return json.loads(ended.stdout)


def test_learner_replaces_the_leader_without_lost_writes(tmp_path: Path) -> None:
    # A stall must neither replace the leader nor make the transfer of its leadership time out.
    with Cluster(tmp_path, flags=["--election-timeout=5000"]) as cluster:
        old_leader, other = cluster.leader(), cluster.followers()[0]
        cluster.wait_connected()
        ids = {entry["name"]: entry["ID"] for entry in answer(other, "member", "list")["members"]}
        with Load(cluster.members) as load, load.throttled():
            joining = cluster.new_member("infra3")
            arguments = "member", "add", "infra3", "--peer-urls", joining.peer_url, "--learner"
            learner_id = f"{answer(other, *arguments)['member']['ID']:x}"
            not_ready = etcdctl(other, "member", "promote", learner_id)
            assert "can only promote a learner member which is in sync" in not_ready.stderr
            joining.start()
            joining.wait_serving()
            assert "rpc not supported for learner" in etcdctl(joining, "put", "a", "1").stderr
            assert answer(joining, "get", "a", "--consistency", "s")["header"]

            def is_promoted() -> bool:
                return etcdctl(other, "member", "promote", learner_id).returncode == 0

            wait_for(is_promoted, 30, "the learner to be promoted")

            def is_promotion_applied() -> bool:
                return all(
                    etcdctl(peer, "get", "a").returncode == 0 for peer in (old_leader, joining)
                )

            # Both sides of the transfer must know that the successor is a voter.
            wait_for(is_promotion_applied, 30, "linearizable reads after the promotion")
            moved = etcdctl(old_leader, "move-leader", learner_id)
            assert moved.returncode == 0, moved.stderr
            assert cluster.leader() is joining
            answer(other, "member", "remove", f"{ids[old_leader.name]:x}")
            assert old_leader.wait_exit() == 0
            load.wait_for_more(1)
        for member in (joining, *cluster.followers()):
            assert load.lost(member) == []
        members = answer(joining, "member", "list")["members"]
        assert sorted(entry["name"] for entry in members) == sorted(
            {*ids, "infra3"} - {old_leader.name}
        )
