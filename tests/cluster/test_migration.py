"""Data moves from pyetcd to real etcd and back, and stays the same."""

import sys
from base64 import b64encode
from pathlib import Path
from typing import Any

import pytest

from scripts.harness.processes import OTHER_SERVER, Cluster, wait_for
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
    run,
    versions,
)

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="compares pyetcd with etcd"),
]


each_version = pytest.mark.parametrize("etcd", versions("3.4", "3.5"))


def etcd_cluster(directory: Path, etcd: Etcd) -> Cluster:
    directory.mkdir()
    # A small count, so that etcd has saved snapshots of its v2 store.
    cluster = Cluster(directory, size=1, flags=["-enable-v2", "-snapshot-count", "20"])
    cluster.members[0].command = [etcd.server]
    return cluster


def restore_by_etcd(etcd: Etcd, path: Path, cluster: Cluster) -> None:
    (member,) = cluster.members
    identity = ["--name", member.name, "--initial-cluster", f"{member.name}={member.peer_url}"]
    identity += ["--initial-advertise-peer-urls", member.peer_url]
    run(etcd.restorer, "snapshot", "restore", path, "--data-dir", member.data_dir, *identity)


@each_version
def test_etcd_serves_a_pyetcd_snapshot(tmp_path: Path, etcd: Etcd) -> None:
    path = tmp_path / "file"
    (tmp_path / "old").mkdir()
    with Cluster(tmp_path / "old", size=1) as old:
        (member,) = old.members
        compacted = fill(member)
        run(etcd.client, "--endpoints", member.client_url, "snapshot", "save", path)
        last = revision_of(member)
        history = {revision: contents(member, revision) for revision in range(compacted, last + 1)}
        old_leases = leases(member)
    assert f'"revision":{last}' in run(etcd.restorer, "snapshot", "status", path, "-w", "json")
    new = etcd_cluster(tmp_path / "new", etcd)
    restore_by_etcd(etcd, path, new)
    with new:
        (member,) = new.members
        assert revision_of(member) == last
        assert {revision: contents(member, revision) for revision in history} == history
        assert leases(member) == old_leases
        call(member, "kv/put", key=b"last", value=b"2")
        call(member, "lease/revoke", ID="77")
        call(member, "kv/compaction", revision=last + 2)
        assert len(contents(member)) == len(history[last]) - len(old_leases["77"][1])


def restore(source: Path, cluster: Cluster) -> None:
    """Create the data directories of a cluster of pyetcd."""
    initial_cluster = ",".join(f"{member.name}={member.peer_url}" for member in cluster.members)
    command = [sys.executable, "-m", "pyetcd.ctl", "snapshot", "restore", source]
    target = cluster.directory if len(cluster.members) > 1 else cluster.members[0].data_dir
    run(*command, "--initial-cluster", initial_cluster, "--data-dir", target)


@each_version
def test_pyetcd_serves_an_etcd_snapshot(tmp_path: Path, etcd: Etcd) -> None:
    path = tmp_path / "file"
    with etcd_cluster(tmp_path / "old", etcd) as old:
        (member,) = old.members
        fill(member)
        run(etcd.client, "--endpoints", member.client_url, "snapshot", "save", path)
        expected, old_leases, last = contents(member), leases(member), revision_of(member)
    (tmp_path / "new").mkdir()
    new = Cluster(tmp_path / "new")
    restore(path, new)
    with new:
        for member in new.members:
            assert contents(member) == expected
            assert leases(member) == old_leases
        assert revision_of(member) > last
        call(member, "kv/put", key=b"last", value=b"2")


@each_version
def test_killed_etcd_member_is_replaced_by_pyetcd(tmp_path: Path, etcd: Etcd) -> None:
    """etcd writes its database every 100 ms, so the last writes are only in the log."""
    with etcd_cluster(tmp_path / "old", etcd) as old:
        (member,) = old.members
        fill(member)
        expected, old_leases = contents(member), leases(member)
        new_keys = [b64encode(b"z%02d" % number).decode() for number in range(20)]
        for key in new_keys:
            call(member, "kv/put", key=key)
        member.kill()
    (tmp_path / "new").mkdir()
    new = Cluster(tmp_path / "new", size=1)
    restore(member.data_dir, new)
    with new:
        (member,) = new.members
        found = contents(member)
        assert found[: len(expected)] == expected
        assert [kv["key"] for kv in found[len(expected) :]] == new_keys
        assert leases(member) == old_leases


@each_version
def test_users_migrate_in_both_directions(tmp_path: Path, etcd: Etcd) -> None:
    path = tmp_path / "file"
    (tmp_path / "pyetcd").mkdir()
    # On a busy machine, a login at the default cost can exceed etcdctl's dial timeout.
    with Cluster(tmp_path / "pyetcd", size=1, flags=["--bcrypt-cost=4"]) as first:
        control = Control(etcd, first.members[0])
        add_users(control)
        control.run("snapshot", "save", path, user="root:secret")
    second = etcd_cluster(tmp_path / "etcd", etcd)
    restore_by_etcd(etcd, path, second)
    with second:
        (member,) = second.members
        check_users(Control(etcd, member))
        member.terminate()
    (tmp_path / "again").mkdir()
    third = Cluster(tmp_path / "again", size=1)
    restore(member.data_dir, third)
    with third:
        check_users(Control(etcd, third.members[0]))


def v2_keys(node: dict[str, Any]) -> dict[str, tuple[object, ...]]:
    """Return the values and indexes of all keys below a node."""
    found = {}
    for child in node.get("nodes", ()):
        found[child["key"]] = child.get("value"), child["createdIndex"], child["modifiedIndex"]
        found |= v2_keys(child)
    return found


@each_version
@pytest.mark.parametrize(
    "writes", [pytest.param(5, marks=pytest.mark.extended), 40], ids=["log", "snapshot-and-log"]
)
def test_v2_keys_and_users_migrate_from_etcd_to_pyetcd(
    tmp_path: Path, etcd: Etcd, writes: int
) -> None:
    with etcd_cluster(tmp_path / "old", etcd) as old:
        (member,) = old.members
        user = {"user": "root", "password": "secret"}
        assert member.request("PUT", "/v2/auth/users/root", body=user).status == 201
        assert member.request("PUT", "/v2/auth/enable").status == 200
        assert member.put("ttl", "1", ttl="600").status == 201
        assert member.put("short", "1", ttl="1").status == 201
        for number in range(writes):
            member.put(f"dir/{number % 30}", f"ü{number}")
        wait_for(lambda: member.value("short") is None, 10, "the key to expire")
        member.request("DELETE", "/v2/keys/dir/3")
        member.request("POST", "/v2/keys/queue", form={"value": "job"})
        index = member.get("dir/4").json()["node"]["modifiedIndex"]
        assert member.put("dir/4", "swapped", prevIndex=index).status == 200
        expected = v2_keys(member.get("/", recursive="true").json()["node"])
        last = int(member.get("/").headers["X-Etcd-Index"])
        # Before 3.5.5, a sole etcd responds to a write while it is still saving it. It handles the
        # next request of its log only afterwards.
        assert member.get("dir/4", quorum="true").status == 200
        member.kill()
    (tmp_path / "new").mkdir()
    new = Cluster(tmp_path / "new")
    restore(member.data_dir, new)
    with new:
        new.wait_agreed()
        (member, *_) = new.members
        assert v2_keys(member.get("/", recursive="true").json()["node"]) == expected
        assert 500 < member.get("ttl").json()["node"]["ttl"] <= 600
        assert int(member.get("/").headers["X-Etcd-Index"]) > last
        # A watch that would miss events is told so.
        assert member.get("dir", wait="true", waitIndex=last + 1).json()["errorCode"] == 401
        assert member.request("GET", "/v2/auth/enable").json() == {"enabled": True}
        assert member.request("GET", "/v2/auth/users").status == 401
