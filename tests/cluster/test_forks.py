"""Deleted directories and old copies never make real members serve two histories."""

import shutil
import subprocess
import sys

import pytest

from scripts.harness.processes import OTHER_SERVER, Cluster, Member, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.skipif(OTHER_SERVER, reason="etcd loses these writes without noticing"),
]

KEEP = "may hold the only copy of acknowledged writes"


def write(member: Member, *keys: str) -> None:
    for key in keys:
        assert member.put(key, "written").status in (200, 201)


def start(*members: Member) -> None:
    for member in members:
        member.start()
    for member in members:
        member.wait_serving()


def stop(*members: Member) -> None:
    for member in members:
        member.terminate()


def test_one_deleted_directory_loses_none_of_the_writes_that_a_peer_has_missed(tmp_path):
    keys = [f"/key{number}" for number in range(5)]
    with Cluster(tmp_path, size=3) as cluster:
        first, second, third = cluster.members
        cluster.wait_connected()
        stop(third)
        write(first, *keys)
        stop(first, second)
        shutil.rmtree(second.data_dir)
        before = second.log.count("starting member")
        second.start()
        wait_for(lambda: second.log.count("starting member") > before, 60, "a lone start")
        third.start()
        assert second.wait_exit() == 1
        assert "has already been bootstrapped" in second.log.splitlines()[-1]
        start(first)
        third.wait_serving()
        assert [third.value(key, quorum="true") for key in keys] == ["written"] * 5


@pytest.mark.parametrize("harm", ["deleted", "old copies"])
def test_member_with_the_lost_writes_stops_and_can_recover_them(tmp_path, harm):
    flags = ["--snapshot-count=10", "--snapshot-catchup-entries=2"]
    with Cluster(tmp_path, size=3, flags=flags) as cluster:
        *harmed, intact = cluster.members
        stop(*harmed)
        for member in harmed:
            shutil.copytree(member.data_dir, tmp_path / f"{member.name}.copy")
        start(*harmed)
        write(intact, "/unique")
        stop(intact, *harmed)
        for member in harmed:
            shutil.rmtree(member.data_dir)
            if harm == "old copies":
                shutil.move(tmp_path / f"{member.name}.copy", member.data_dir)
        start(*harmed)
        write(harmed[0], *(f"/other{number}" for number in range(40)))
        # After this, only the snapshots and the samples beside them describe the other history.
        stop(*harmed)
        start(*harmed)

        intact.set_cluster(cluster.members, "auto", cluster.token, flags)
        for _ in range(2):
            intact.start()
            assert intact.wait_exit() == 1
            assert KEEP in intact.log.splitlines()[-1]
            assert "Choose between two histories" in intact.log.splitlines()[-1]
        assert not (intact.data_dir / "set-aside").exists()
        doctor = [sys.executable, "-m", "pyetcd.ctl", "doctor", intact.data_dir]
        assert KEEP in subprocess.run(doctor, capture_output=True, text=True).stdout
        write(harmed[0], "/unharmed")

        stop(*harmed)
        intact.set_cluster(cluster.members, "new", cluster.token, ["--force-new-cluster"])
        start(intact)
        assert (intact.value("/unique"), intact.value("/other0")) == ("written", None)
        stop(intact)
        intact.set_cluster(cluster.members, "new", cluster.token, [])
        start(intact)
