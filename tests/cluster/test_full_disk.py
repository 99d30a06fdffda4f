"""Members with a full disk answer reads, go on if a majority has space, and lose nothing."""

import subprocess
from pathlib import Path

import pytest

from scripts.harness.processes import OTHER_SERVER, Cluster, Member, wait_for
from scripts.harness.small_disk import KEY_NUMBERS, MEGABYTES, MOST, VALUE, fill_log, small_disk

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="etcd exits if its disk is full"),
]


def assert_kept(member: Member, acknowledged: dict[str, str]) -> None:
    for key, value in acknowledged.items():
        assert member.value(key) == value, f"{key} is lost"


def metric(member: Member) -> str:
    text = member.request("GET", "/metrics").body.decode()
    (line,) = (line for line in text.splitlines() if line.startswith("etcd_wal_no_space "))
    return line.split()[1]


def is_ready_but_unhealthy(member: Member) -> bool:
    return [member.request("GET", path).status for path in ("/health", "/readyz")] == [503, 200]


def wait_writable(member: Member) -> None:
    wait_for(
        lambda: member.put("again", "1").status in (200, 201), 30, "the member to accept writes"
    )


def test_member_with_full_disk_refuses_only_writes(tmp_path: Path) -> None:
    with (
        small_disk(tmp_path / "infra0.etcd", megabytes=MEGABYTES) as disk,
        Cluster(tmp_path, size=1) as cluster,
    ):
        (member,) = cluster.members
        member_id = member.stats()["id"]
        assert metric(member) == "0"
        disk.fill()
        acknowledged, refusal = fill_log(member)
        assert len(acknowledged) > 50
        assert refusal.status == 500
        assert refusal.json() == {
            "errorCode": 300,
            "message": "Raft Internal Error",
            "cause": f"etcdserver: no space left on the disk of member {member_id}",
            "index": 0,
        }
        assert member.put("small", "1").status == 500
        assert member.request("DELETE", "/v2/keys/key0").status == 500
        assert member.get("key0").status == 200
        assert member.get("key0", quorum="true").status == 200
        health = member.request("GET", "/health")
        assert (health.status, health.json()["health"]) == (503, "false")
        assert member.request("GET", "/readyz").status == 200
        assert metric(member) == "1"
        assert_kept(member, acknowledged)

        member.kill()
        member.start()
        wait_for(lambda: answers(member), 30, "reads from a member with a full disk")
        assert_kept(member, acknowledged)
        wait_for(lambda: member.put("small", "1").status == 500, 30, "the member to refuse writes")

        disk.free()
        wait_writable(member)
        assert member.put("after", "1").status == 201
        assert member.request("GET", "/health").status == 200
        directory = tmp_path / "infra0.etcd" / "member" / "wal"
        text = f"no space left for the log in {directory}: new entries stay in memory"
        # Again after half a minute
        assert member.log.count(text) >= 2
        assert member.log.count("disk space is available again") == 1
        member.kill()
        member.start()
        member.wait_serving()
        assert_kept(member, acknowledged | {"after": "1"})
        assert member.value("small") is None


def answers(member: Member) -> bool:
    try:
        return member.get("key0", quorum="true").status in (200, 404)
    except OSError:
        return False


def test_backups_leave_the_space_that_the_log_needs(tmp_path: Path) -> None:
    # The disk has room for two log files, and for the backups of an empty member many times over.
    with small_disk(disk := tmp_path / "disk", megabytes=20):
        (disk / "backups").mkdir()
        flags = [f"--backup-dir={disk / 'backups'}", "--backup-changes-interval=200ms"]
        with Cluster(disk, size=1, flags=flags) as cluster:
            (member,) = cluster.members
            wait_for(lambda: "could not save a backup" in member.log, 30, "the refusal")
            assert member.put("key", "value").status == 201
            subprocess.run(["mount", "-o", "remount,size=40m", disk], check=True)
            member.wait_backed_up()


def test_full_disk_of_one_member_stops_no_clients(tmp_path: Path) -> None:
    """Also clients that know only this member, and if it leads when its disk fills."""
    with (
        small_disk(tmp_path / "infra0.etcd", megabytes=MEGABYTES) as disk,
        Cluster(tmp_path) as cluster,
    ):
        full, *others = cluster.members
        wait_for(lambda: cluster.move_leader(full), 30, "the transfer of the leadership")
        disk.fill()
        acknowledged: dict[str, str] = {}

        def write(count: int) -> None:
            for _ in range(count):
                key, value = f"key{next(KEY_NUMBERS)}", VALUE + str(len(acknowledged))
                answer = full.put(key, value)
                assert answer.status == 201, answer.body
                acknowledged[key] = value
                assert full.get(key, quorum="true").json()["node"]["value"] == value

        write(MOST)
        assert metric(full) == "1"
        assert cluster.leader() in others
        full.kill()
        full.start()
        wait_for(lambda: answers(full), 30, "reads from the full member")
        write(10)
        # Stop the follower, because a new leader could not commit the no-op that reads wait for.
        others.sort(key=lambda member: member is cluster.leader())
        others[0].kill()
        wait_for(lambda: full.put("x", "1").status == 500, 30, "a refusal")
        # Both the leader and its follower stay ready, although writes have stopped.
        wait_for(lambda: is_ready_but_unhealthy(others[1]), 30, "a ready member with space")
        wait_for(lambda: is_ready_but_unhealthy(full), 30, "a ready member without space")
        others[0].start()
        others[0].wait_serving()
        write(10)
        disk.free()
        wait_for(lambda: metric(full) == "0", 30, "the member to notice the space")
        cluster.wait_agreed()
        full.kill()
        full.start()
        full.wait_serving()
        assert_kept(full, acknowledged)
