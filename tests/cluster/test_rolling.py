"""Members restart, join and leave under load."""

from pathlib import Path

import pytest

from scripts.harness.load import Load
from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for
from tests.cluster.membership import add, all_names, member_id

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.skipif(OTHER_SERVER, reason="etcd 3 answers some of these requests with errors"),
]


def test_rolling_restart_causes_no_errors(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster, Load(cluster.members, attempt_seconds=5.0) as load:
        leader = cluster.leader()
        for member in [*cluster.followers(), leader]:
            member.terminate()
            with load.throttled():
                member.start()
                member.wait_serving()
            load.wait_for_more(40)
        load.end()
        assert len(load) > 100
        assert load.errors == []
        cluster.wait_agreed()
        for member in cluster.members:
            assert load.lost(member) == []


def test_growing_and_shrinking_cluster_loses_no_write(tmp_path: Path) -> None:
    with Cluster(tmp_path, size=1) as cluster:
        (first,) = cluster.members
        with Load(cluster.members, writers=2) as load:
            for size in range(2, 6):
                added = cluster.new_member(f"infra{size - 1}")
                wait_for(lambda n=added: add(first, n).status == 201, 30, "a member to be added")
                with load.throttled():
                    added.start()
                    added.wait_serving()
                wait_for(lambda n=size: len(all_names(first, n)) == n, 30, "all names")
            cluster.wait_connected()
            written = len(load)
            assert written > 0
            for member in cluster.members[1:]:
                removed_id = member_id(first, member.name)
                assert first.request("DELETE", f"/v2/members/{removed_id}").status == 204
                assert member.wait_exit() == 0
                assert "permanently removed" in member.log
            wait_for(lambda: len(load) > written, 30, "writes after the last removal")
        assert load.lost(first) == []
        assert len(first.request("GET", "/v2/members").json()["members"]) == 1
