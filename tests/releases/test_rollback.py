"""A cluster returns to the previous release without loss, until it has used a newer feature."""

import asyncio
import json
import re
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pyetcd.client import Client
from pyetcd.ctl.main import run
from pyetcd.maintenance.reading import read
from pyetcd.version import PREVIOUS_RELEASE, VERSION, major_minor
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
from scripts.harness.releases import PREVIOUS, RELEASES, extract
from tests.cluster.clients import COUNTER, Clients
from tests.cluster.upgrades import NEXT_RELEASE, hash_keys, restart, use_during

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(OTHER_SERVER, reason="data of pyetcd"),
]

SNAPSHOTS = ["--snapshot-count=20", "--snapshot-catchup-entries=5"]
# A leader that is replaced during a stall catches up from a snapshot, because members keep so few
# entries. The outcome of its pending writes is then unknown, and their clients get errors.
LONG_ELECTION = "--election-timeout=3000"
SAVED = r"saved the snapshot at index (\d+)"

Status = Callable[[Member], tuple[int, dict[str, Any]]]


@pytest.fixture(scope="module")
def old_python() -> list[str]:
    """The command for an interpreter that imports the previous release."""
    sources = extract(RELEASES[PREVIOUS])
    if sources is None:
        pytest.skip(f"git does not have release {PREVIOUS}")
    # With bytecode, restarts are faster.
    return ["env", "-u", "PYTHONDONTWRITEBYTECODE", f"PYTHONPATH={sources}", sys.executable]


@pytest.fixture
def status(capsys: pytest.CaptureFixture[str]) -> Status:
    def ask(member: Member) -> tuple[int, dict[str, Any]]:
        capsys.readouterr()
        code = run(["--endpoints", member.client_url, "downgrade", "status", "-w", "json"])
        return code, json.loads(capsys.readouterr().out)

    return ask


def test_upgrade_and_rollback_under_load_lose_nothing(
    tmp_path: Path, old_python: list[str], status: Status
) -> None:
    location, old = tmp_path / "backups", [*old_python, "-m", "pyetcd"]
    location.mkdir()
    flags = [f"--backup-dir={location}", "--backup-interval=2s", "--backup-changes-interval=0.2s"]
    cluster = Cluster(tmp_path, flags=[*SNAPSHOTS, LONG_ELECTION, *flags], command=old)
    first, second, third = members = cluster.members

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
                catch_up_from_snapshot(cluster, member, command)
            else:
                restart(member, command)
            member.wait_serving()

    def change(clients: Clients) -> None:
        switch(clients, first, COMMAND, by_snapshot=True)
        expect(VERSION, PREVIOUS, PREVIOUS)
        assert "scheduled backups (--max-backups=" in first.log
        switch(clients, second, COMMAND, by_snapshot=False)
        switch(clients, third, COMMAND, by_snapshot=False)
        expect(VERSION, VERSION, VERSION)
        # From here on, the newest snapshots and backups are those of this release.
        backups = set(location.glob("*.db"))
        wait_for(lambda: set(location.glob("*.db")) - backups, 30, "a full backup")
        write_until_snapshots(members)
        check_restore(cluster, clients, old_python, "old-during", is_loaded=True)

        switch(clients, first, old, by_snapshot=True)
        expect(PREVIOUS, VERSION, VERSION)
        switch(clients, second, old, by_snapshot=False)
        expect(PREVIOUS, PREVIOUS, VERSION)
        switch(clients, third, old, by_snapshot=False)
        clients.wait_for_events()

    with cluster:
        clients = asyncio.run(use_during(cluster, change))
        cluster.wait_agreed()
        wait_for(lambda: len(set(map(hash_keys, members))) == 1, 30, "equal hashes")
        with Client(first.client_url) as client:
            assert clients.written["v3"] <= {kv.key for kv in client.get_prefix("load/").kvs}
            counter = client.get(COUNTER)
        assert counter is not None
        assert 0 < clients.counted <= int(counter.value) <= clients.counted + clients.uncertain
        assert clients.written["v2"] <= set(
            re.findall(r"load/\w+/\d+", str(first.get("load", recursive="true").body))
        )
        check_restore(cluster, clients, old_python, "old-after")
        check_restore(cluster, clients, [sys.executable], "new-after")
    for api, written in clients.written.items():
        events, *others = clients.events[api]
        assert len(set(events)) == len(events)
        assert written < set(events)
        assert others == [events, events]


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


def check_restore(
    cluster: Cluster, clients: Clients, python: list[str], name: str, *, is_loaded: bool = False
) -> None:
    """Restore the backups with a release, and look for all writes acknowledged so far."""
    written = {api: set(keys) for api, keys in clients.written.items()}
    cluster.leader().wait_backed_up()
    command = [*python, "-m", "pyetcd.ctl", "snapshot", "restore", "backups", "--data-dir", name]
    done = subprocess.run(
        command, cwd=cluster.directory, capture_output=True, text=True, check=False
    )
    # While clients write, the newest changes can be shipped out of order, which leaves a brief gap.
    has_new_gap = is_loaded and "before this gap" in done.stderr
    assert done.returncode == 0 or has_new_gap, done.stderr
    _, v2, v3 = read(cluster.directory / name)
    assert written["v2"] <= {node.path.removeprefix("/") for node in v2.store.nodes()}
    assert all(v3.store.keys.get(key.encode()) for key in written["v3"])
