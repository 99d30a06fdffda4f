"""python-etcd works with pyetcd. The calls are those of its own integration tests."""

import threading
from typing import Any

import pytest

from pyetcd.testing import Cluster, Server
from scripts.harness.processes import wait_for

etcd = pytest.importorskip("etcd", reason="python-etcd is not installed")
# Not imported by `etcd` itself.
auth = pytest.importorskip("etcd.auth")

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::DeprecationWarning"),
    # The library does not close its connections.
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]


def connect(*members: Server, **options: Any) -> Any:
    addresses = tuple((member.host, member.port) for member in members)
    return etcd.Client(host=addresses, allow_reconnect=True, **options)


def test_python_etcd_reads_and_writes(etcd_cluster: Cluster) -> None:
    client = connect(*etcd_cluster.members)
    assert client.set("/d/k", "v").newKey
    with pytest.raises(etcd.EtcdAlreadyExist):
        client.write("/d/k", "w", prevExist=False)
    assert client.test_and_set("/d/k", "w", "v").value == "w"
    with pytest.raises(etcd.EtcdCompareFailed):
        client.test_and_set("/d/k", "x", "v")
    with pytest.raises(etcd.EtcdKeyNotFound):
        client.read("/nope")
    with pytest.raises(etcd.EtcdNotFile):
        client.write("/d", "x")
    with pytest.raises(etcd.EtcdNotDir):
        client.write("/d/k/below", "x")
    with pytest.raises(etcd.EtcdRootReadOnly):
        client.write("/", "x")
    with pytest.raises(etcd.EtcdDirNotEmpty):
        client.delete("/d", dir=True)
    appended = [client.write("/queue", str(turn), append=True).key for turn in range(3)]
    assert appended == sorted(appended)
    leaves = [leaf.value for leaf in client.read("/queue", recursive=True, sorted=True).leaves]
    assert leaves == ["0", "1", "2"]
    result = client.read("/d/k")
    result.value = "updated"
    assert client.update(result).value == "updated"
    assert 70 < client.write("/t", "1", ttl=100).ttl <= 100
    assert 170 < client.refresh("/t", ttl=200).ttl <= 200
    assert client.read("/t").value == "1"
    assert client.pop("/t").value == "1"
    assert client.delete("/d", recursive=True).action == "delete"


def test_python_etcd_watches(etcd_cluster: Cluster) -> None:
    writer, reader = connect(etcd_cluster.members[0]), connect(etcd_cluster.members[1])
    first = writer.set("/w/k", "0").modifiedIndex
    writer.set("/w/k", "1")
    assert reader.read("/w/k", wait=True, waitIndex=first).value == "0"
    assert reader.read("/w", recursive=True, wait=True, waitIndex=first + 1).value == "1"
    seen: list[str] = []

    def watch() -> None:
        for event in reader.eternal_watch("/w", index=first + 2, recursive=True):
            seen.append(event.value)
            if len(seen) == 3:
                return

    thread = threading.Thread(target=watch)
    thread.start()
    for turn in range(3):
        writer.set(f"/w/{turn}", str(turn))
    thread.join(20)
    assert seen == ["0", "1", "2"]


def test_python_etcd_locks(etcd_cluster: Cluster) -> None:
    one, two = (etcd.Lock(connect(member), "job") for member in etcd_cluster.members[:2])
    assert one.acquire(blocking=True, lock_ttl=60)
    assert not two.acquire(blocking=False, lock_ttl=60)
    one.release()
    assert two.acquire(blocking=True, lock_ttl=60)
    two.release()


def test_python_etcd_reads_members_and_statistics(etcd_cluster: Cluster) -> None:
    client = connect(etcd_cluster.members[0])
    assert sorted(client.machines) == sorted(member.url for member in etcd_cluster.members)
    assert {member["name"] for member in client.members.values()} == {"etcd0", "etcd1", "etcd2"}
    assert client.leader["name"] == etcd_cluster.leader.name
    assert client.stats["name"] == "etcd0"
    assert connect(etcd_cluster.leader).leader_stats["followers"]
    assert client.store_stats["setsSuccess"] >= 0
    assert client.version == "3.7.5"


def test_python_etcd_tries_another_member(etcd_cluster: Cluster) -> None:
    leader = etcd_cluster.leader
    client = connect(leader, *etcd_cluster.followers)
    client.set("/k", "before")
    leader.kill()

    def write() -> bool:
        try:
            return bool(client.set("/k", "after").value == "after")
        except etcd.EtcdException:
            return False

    wait_for(write, 30, "a write after the leader has gone")
    assert client.read("/k", quorum=True).value == "after"


def test_python_etcd_manages_users(etcd_cluster: Cluster) -> None:
    client = connect(etcd_cluster.members[0])
    for name in ("root", "u"):
        user = auth.EtcdUser(client, name)
        user.password = "pw"
        user.write()
    role = auth.EtcdRole(client, "r")
    role.grant("/p/*", "RW")
    role.write()
    user = auth.EtcdUser(client, "u")
    user.read()
    user.roles = ["r"]
    user.write()
    auth.Auth(client).active = True
    root = connect(etcd_cluster.members[0], username="root", password="pw")
    try:
        guest = auth.EtcdRole(root, "guest")
        guest.read()
        guest.revoke("/*", "RW")
        guest.write()
        permitted = connect(etcd_cluster.members[1], username="u", password="pw")
        wait_for(lambda: _may_not_read(connect(etcd_cluster.members[1])), 10, "the guest's loss")
        assert permitted.set("/p/k", "v").value == "v"
        with pytest.raises(etcd.EtcdInsufficientPermissions):
            permitted.set("/other", "v")
    finally:
        auth.Auth(root).active = False


def _may_not_read(client: Any) -> bool:
    try:
        client.read("/p")
    except etcd.EtcdInsufficientPermissions:
        return True
    except etcd.EtcdKeyNotFound:
        pass
    return False
