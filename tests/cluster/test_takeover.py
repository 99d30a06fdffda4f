"""pyetcd takes over the data directory of real etcd, with the same flags and addresses."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from scripts.harness.go_programs import build
from scripts.harness.processes import COMMAND, OTHER_SERVER, Member, wait_for
from scripts.harness.real_etcd import ETCD, needs_etcd
from scripts.harness.small_disk import small_disk
from tests.cluster.migration import (
    Control,
    Etcd,
    add_users,
    call,
    check_users,
    contents,
    fill,
    leases,
    revision_of,
    versions,
)
from tests.pyetcd.backup.etcd_files import digests

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="compares pyetcd with etcd"),
    needs_etcd,
]

each_version = pytest.mark.parametrize("etcd", versions("3.4", "3.5", "3.7"))
TAKE_OVER = [*COMMAND, "--take-over-data-dir"]


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    with closing(Member("single", tmp_path)) as member:
        member.set_cluster([member], "new", "test", ["--bcrypt-cost=4"])
        yield member


def start(member: Member, *command: object) -> None:
    member.command = [*map(str, command)]
    member.start()
    member.wait_serving()


def refusal(member: Member, *command: object) -> str:
    """Run a server that must exit without changing any file, and return its log."""
    before, logged = digests(member.data_dir), len(member.log)
    member.command = [*map(str, command)]
    member.start()
    assert member.wait_exit() != 0
    assert digests(member.data_dir) == before
    return member.log[logged:]


def state_of(member: Member, first: int) -> object:
    revisions = range(first, revision_of(member) + 1)
    return [contents(member, revision) for revision in revisions], leases(member)


def kill(member: Member) -> None:
    # Before 3.5.5, a sole etcd responds while it is still saving a write, so send one more.
    call(member, "kv/deleterange", key=b"missing")
    member.kill()


@each_version
def test_stopped_etcd_is_taken_over_and_can_return(member: Member, etcd: Etcd) -> None:
    control = Control(etcd, member)
    start(member, etcd.server, "--snapshot-count=20")
    compacted = fill(member)
    add_users(control)
    read = ("get", "", "--prefix", f"--rev={compacted}", "--hex")
    expected = control.run(*read, user="root:secret")
    member.terminate()
    original = digests(member.data_dir)
    assert "--take-over-data-dir" in refusal(member, *COMMAND)

    start(member, *TAKE_OVER)
    assert control.run(*read, user="root:secret") == expected
    check_users(control)
    assert member.put("v2", "1").status == 401
    member.kill()
    refusal(member, etcd.server)

    current, kept = member.data_dir / "member", member.data_dir / "etcd-original" / "member"
    for name in ("snap", "wal"):
        assert f"the files in {current / name} with those in {kept / name}" in member.log
    assert digests(kept.parent) == original
    shutil.rmtree(current)
    kept.rename(current)
    start(member, etcd.server)
    control.run("put", "returned", "1", user="root:secret")
    member.terminate()
    start(member, *TAKE_OVER)
    assert control.run("get", "returned", user="root:secret") == "returned\n1\n"


@each_version
def test_killed_etcd_loses_no_write_that_only_its_log_has(member: Member, etcd: Etcd) -> None:
    start(member, etcd.server, "--backend-batch-interval=1h")
    compacted = fill(member)
    call(member, "lease/grant", ID="79", TTL=600)
    call(member, "kv/put", key=b"only in the log", lease="79")
    expected = state_of(member, compacted)
    kill(member)
    assert b"only in the log" not in (member.data_dir / "member/snap/db").read_bytes()
    start(member, *TAKE_OVER)
    assert state_of(member, compacted) == expected


@each_version
def test_write_that_an_alarm_rejected_stays_rejected(member: Member, etcd: Etcd) -> None:
    start(member, etcd.server, "--backend-batch-interval=1h")
    call(member, "kv/put", key=b"key", value=b"acknowledged")
    call(member, "maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID="1")
    with pytest.raises(AssertionError, match="space exceeded"):
        call(member, "kv/put", key=b"key", value=b"rejected")
    expected = contents(member)
    kill(member)
    start(member, *TAKE_OVER)
    assert contents(member) == expected


@each_version
def test_running_etcd_and_larger_cluster_are_refused(member: Member, etcd: Etcd) -> None:
    start(member, etcd.server, "--snapshot-count=5")
    with closing(Member(member.name, member.directory, TAKE_OVER)) as second:
        second.start()
        assert second.wait_exit() == 1
    assert "a running member uses it" in second.log
    call(member, "cluster/member/add", peerURLs=[second.peer_url], isLearner=True)
    fill(member)
    member.terminate()
    assert "other members" in refusal(member, *TAKE_OVER)


def test_v2_keys_survive_on_mount_points_that_were_full(member: Member, tmp_path: Path) -> None:
    wal_dir = tmp_path / "wal"
    with (
        small_disk(member.data_dir, megabytes=200) as data_disk,
        small_disk(wal_dir, megabytes=200) as wal_disk,
        closing(member),
    ):
        start(member, ETCD, "--enable-v2", "--snapshot-count=20")
        for number in range(30):
            member.put(f"key{number}", "1")
        _, expected = member.contents()
        kill(member)
        # etcd cannot create its log at a mount point.
        for path in (member.data_dir / "member" / "wal").iterdir():
            shutil.move(path, wal_dir)
        member.flags += ["--wal-dir", str(wal_dir)]
        member.command = TAKE_OVER
        for disk in (data_disk, wal_disk):
            disk.fill()
            member.start()
            assert member.wait_exit() == 1
            assert "free some space" in member.log.splitlines()[-1]
            disk.free()
        start(member, *TAKE_OVER)
        assert member.contents()[1] == expected
        member.put("later", "1")
        member.kill()
        refusal(member, ETCD)
        start(member, *TAKE_OVER)
        assert member.value("later") == "1"


@pytest.mark.timeout(900)
@pytest.mark.skipif(not shutil.which("go"), reason="needs Go, to build a program on etcd's client")
def test_go_client_keeps_its_watch_and_lease(member: Member, tmp_path: Path) -> None:
    command, output = [build("holder", tmp_path), member.client_url], tmp_path / "output"
    start(member, ETCD)
    with output.open("w") as file, subprocess.Popen(command, stdout=file) as holder:

        def expect(line: str) -> None:
            wait_for(lambda: holder.poll() or line in output.read_text(), 90, line)
            assert holder.poll() is None

        try:
            expect("PUT first")
            member.terminate()
            start(member, *TAKE_OVER)
            put = call(member, "kv/put", key=b"held", value=b"second", ignore_lease=True)
            expect("PUT second")
            expect(f"renewed by {put['header']['cluster_id']}")
        finally:
            holder.kill()
    assert output.read_text().count("PUT") == 2
