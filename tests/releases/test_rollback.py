"""A cluster returns to the previous release without loss, until it has used a newer feature."""

import json
import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pyetcd.backup.reading import read
from pyetcd.ctl.main import run
from pyetcd.protocol.messages.rpc import RangeRequest
from pyetcd.version import PREVIOUS_RELEASE, VERSION, major_minor
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import (
    COMMAND,
    IMPORT_PATH,
    OTHER_SERVER,
    Cluster,
    Member,
    key_path,
    last_number,
    wait_for,
)
from scripts.harness.releases import PREVIOUS, RELEASES, extract, interpreter
from tests.cluster.clients import Clients
from tests.cluster.upgrades import NEXT_RELEASE, restart, use_during
from tests.releases.strangers import Strangers

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(OTHER_SERVER, reason="data of pyetcd"),
]

SNAPSHOTS = ["--snapshot-count=20", "--snapshot-catchup-entries=5"]
# A leader that is replaced during a stall catches up from a snapshot, because members keep so few
# entries. The outcome of its pending writes is then unknown, and their clients get errors.
LONG_ELECTION = "--election-timeout=3000"
BACKUPS = ["--backup-interval=3s", "--backup-changes-interval=0.3s"]
SAVED = r"saved the snapshot at index (\d+)"

Status = Callable[[Member], tuple[int, dict[str, Any]]]


@pytest.fixture(scope="module")
def old_python() -> list[str]:
    """The command for an interpreter that imports the previous release."""
    sources = extract(RELEASES[PREVIOUS])
    if sources is None:
        pytest.skip(f"git does not have release {PREVIOUS}")
    return interpreter(sources)


@pytest.fixture
def status(capsys: pytest.CaptureFixture[str]) -> Status:
    def ask(member: Member) -> tuple[int, dict[str, Any]]:
        capsys.readouterr()
        code = run(["--endpoints", member.client_url, "downgrade", "status", "-w", "json"])
        return code, json.loads(capsys.readouterr().out)

    return ask


def test_secure_cluster_upgrades_and_rolls_back_under_load(
    tmp_path: Path, old_python: list[str], status: Status, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The previous release creates the cluster with `pyetcd init`."""
    if reason := hosts.why_not():
        pytest.skip(reason)
    old = [*old_python, "-m", "pyetcd"]
    flags = [*SNAPSHOTS, *BACKUPS, LONG_ELECTION, "--enable-v2", "--bcrypt-cost=4"]
    cluster = InitCluster(tmp_path, flags=flags, command=old)
    first, second, third = members = cluster.members
    admin = cluster.admin
    for name, path in (
        ("CACERT", admin.ca_file),
        ("CERT", admin.cert_file),
        ("KEY", admin.key_file),
    ):
        monkeypatch.setenv(f"ETCDCTL_{name}", str(path))

    def expect(*versions: str) -> None:
        """Every member, whatever its release, leads to the same answer."""

        def is_right(member: Member) -> bool:
            code, page = status(member)
            found = tuple(entry["version"] for entry in page["members"])
            return (code, page["release"], found) == (0, PREVIOUS_RELEASE, versions)

        def agree_on_etcd_version() -> bool:
            pages = [member.request("GET", "/version").json() for member in members]
            lowest = min(major_minor(page["etcdserver"]) for page in pages)
            return all(page["etcdcluster"] == f"{lowest}.0" for page in pages)

        for member in cluster.answering():
            wait_for(partial(is_right, member), 30, f"the versions {versions}")
        wait_for(agree_on_etcd_version, 30, "the lowest etcd version as the cluster version")

    def switch(clients: Clients, member: Member, command: list[str], *, by_snapshot: bool) -> None:
        clients.wait_for_events()
        with clients.without(member):
            if by_snapshot:
                catch_up_from_snapshot(cluster, member, cluster.hosts.enter(command))
            else:
                restart(member, cluster.hosts.enter(command))
            member.wait_serving()
        strangers.check(member)

    def change(clients: Clients) -> None:
        clients.wait_for_events()
        check_restores(cluster, clients, [sys.executable], "new-before")

        switch(clients, first, COMMAND, by_snapshot=True)
        expect(VERSION, PREVIOUS, PREVIOUS)
        switch(clients, second, COMMAND, by_snapshot=False)
        switch(clients, third, COMMAND, by_snapshot=False)
        expect(VERSION, VERSION, VERSION)
        # From here on, the newest snapshots and backups are those of this release.
        backups = {member: set(member.backup_dir.glob("*.db")) for member in members}
        wait_for(
            lambda: all(
                set(member.backup_dir.glob("*.db")) - backups[member] for member in members
            ),
            30,
            "full backups",
        )
        write_until_snapshots(members)
        check_restores(cluster, clients, old_python, "old-during")

        switch(clients, first, old, by_snapshot=True)
        expect(PREVIOUS, VERSION, VERSION)
        switch(clients, second, old, by_snapshot=False)
        expect(PREVIOUS, PREVIOUS, VERSION)
        switch(clients, third, old, by_snapshot=False)
        clients.wait_for_events()

    with cluster:
        # Issuing a certificate adopts the folders.
        strangers = Strangers(cluster)
        with strangers.trying():
            clients = use_during(cluster, change, cluster.deployment.root_password)
        cluster.leader().wait_backed_up()
        locations = [member.backup_dir for member in members]
        for name, python in (("old-after", old_python), ("new-after", [sys.executable])):
            restore(python, locations, tmp_path / name, clients.written)


def test_new_feature_locks_out_earlier_releases_and_loses_nothing(
    tmp_path: Path, old_python: list[str], status: Status, capsys: pytest.CaptureFixture[str]
) -> None:
    """The stand-in for the next release has a new command for deleting a v2 key."""
    old, later = [*old_python, "-m", "pyetcd"], [sys.executable, "-c", NEXT_RELEASE]
    cluster = Cluster(tmp_path, size=1, flags=SNAPSHOTS, command=later)
    (member,) = cluster.members
    member.environment["PYTHONPATH"] = IMPORT_PATH

    def refuses(command: list[str], message: str) -> None:
        seen = len(member.log)
        restart(member, command)
        assert member.wait_exit() == 1
        assert message in member.log[seen:]
        member.command = later
        cluster.start()
        assert (member.value("kept"), member.value("deleted")) == ("v", None)
        assert status(member) == (2, verdict)

    with cluster:
        member.put("kept", "v")
        write_until_snapshots([member])
        assert status(member)[0] == 0
        # So that at first, only the log has the new command
        member.flags.append("--snapshot-count=1000")
        for command in (old, later):
            restart(member, command)
            member.wait_serving()
        member.flags.pop()

        member.put("deleted", "v")
        assert member.request("DELETE", key_path("deleted")).status == 200
        code, verdict = status(member)
        assert (code, verdict["status"]) == (2, "impossible")
        assert re.fullmatch(r"log entry \d+ used Delete \(.*\)", verdict["reason"])
        assert run(["--endpoints", member.client_url, "downgrade", "status"]) == 2
        expected = f"cannot roll back to pyetcd {PREVIOUS_RELEASE}: {verdict['reason']}."
        assert expected in capsys.readouterr().out
        refuses(old, "install the release of pyetcd that the other members run")

        write_until_snapshots([member])
        for command in (old, COMMAND):
            refuses(command, f"needs a newer release of pyetcd, because {verdict['reason']}")


def write_until_snapshots(members: list[Member], after: int = 0) -> None:
    """Write until each member has a snapshot that is `after` entries newer than this moment."""
    index = max(member.raft_index() for member in members) + after

    def have_saved() -> bool:
        # This makes the log grow, but not the state.
        members[0].request("POST", "/v3/kv/deleterange", body={"key": "eHh4" * 2000})
        return all(last_number(SAVED, member.log) > index for member in members)

    wait_for(have_saved, 60, "snapshots")


def catch_up_from_snapshot(cluster: Cluster, member: Member, command: list[str]) -> None:
    """Kill a member, and start another release once it needs a snapshot from the leader."""
    member.kill()
    write_until_snapshots(cluster.answering(), after=20)
    seen, member.command = len(member.log), command
    member.start()
    wait_for(lambda: "received the snapshot" in member.log[seen:], 30, "a snapshot")


def check_restores(cluster: InitCluster, clients: Clients, python: list[str], name: str) -> None:
    """Restore a snapshot, the latest backups and a point in time with a release, under load."""
    member, directory = cluster.members[0], cluster.directory / name
    directory.mkdir()
    # A point in time needs an earlier full backup.
    wait_for(lambda: any(Path(member.backup_dir).glob("*.db")), 60, "a full backup")
    written = {api: set(keys) for api, keys in clients.written.items()}
    # Restores count in whole seconds, and the times in the log may be off by another.
    moment = int(time.time()) + 1
    assert run(["--endpoints", member.client_url, "snapshot", "save", f"{directory}/saved"]) == 0
    restore(python, [directory / "saved"], directory / "snapshot", written)

    wait_for(lambda: time.time() > moment + 2, 10, "a later second")
    later = f"{name}/later"
    assert run(["--endpoints", member.client_url, "put", later, ""]) == 0
    cluster.leader().wait_backed_up()
    locations = [member.backup_dir for member in cluster.members]
    # While clients write, the newest changes can be shipped out of order, which leaves a brief gap.
    gap = "before this gap"
    assert later in restore(python, locations, directory / "latest", written, tolerated=gap)
    at = f"--at={datetime.fromtimestamp(moment, UTC).isoformat()}"
    assert later not in restore(python, [*locations, at], directory / "earlier", written)


def restore(
    python: list[str],
    arguments: Sequence[Path | str],
    target: Path,
    written: dict[str, set[str]],
    *,
    tolerated: str = "",
) -> set[str]:
    """Restore with a release, check that the result has these writes, and return its v3 keys."""
    command = [*python, "-m", "pyetcd.ctl", "snapshot", "restore", *arguments, "--data-dir", target]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0 or (tolerated and tolerated in done.stderr), done.stderr
    _, v2, v3 = read(target)
    keys = {kv.key.decode() for kv in v3.store.range(RangeRequest(b"\0", b"\0")).kvs}
    assert written["v2"] <= {node.path.removeprefix("/") for node in v2.store.nodes()}
    assert written["v3"] <= keys
    assert v2.auth.enabled
    assert v3.auth.enabled
    return keys
