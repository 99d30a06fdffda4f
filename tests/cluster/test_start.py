"""Starts of members: their defaults, their IDs, and the reasons not to start."""

import os
import socket
import sys
from pathlib import Path

import pytest

from scripts.harness.processes import OTHER_SERVER, Cluster, Member, port_is_free, request, wait_for

pytestmark = pytest.mark.slow

DEFAULT_CLIENT_PORTS = (2379, 4001)
DEFAULT_PEER_PORTS = (2380, 7001)
# The peer ports of etcd's guide, and the member IDs that result from these URLs.
GUIDE_IDS = {2380: "bf9071f4639c75cc", 3380: "df13fa9bb8a2ccdb", 4380: "a53e1491ca0be23a"}


def need_ports(*ports: int) -> None:
    """Skip the test if another program uses one of these ports."""
    taken = [port for port in ports if not port_is_free(port)]
    if taken:
        pytest.skip(f"ports in use: {taken}")


@pytest.fixture
def member(tmp_path: Path):
    """A member that is not started yet."""
    member = Member("solo", tmp_path)
    member.flags += ["-initial-cluster", f"solo={member.peer_url}"]
    yield member
    member.close()


@pytest.mark.skipif(OTHER_SERVER, reason="the default ports and ids are those of etcd 2")
def test_start_without_flags_has_etcds_defaults(member: Member):
    need_ports(*DEFAULT_CLIENT_PORTS, *DEFAULT_PEER_PORTS)
    member.flags = []
    for port in DEFAULT_CLIENT_PORTS * 2:
        member.client_url = f"http://localhost:{port}"
        if not member.running:
            member.start()
        member.wait_serving()
        (listed,) = member.request("GET", "/v2/members").json()["members"]
        assert (listed["name"], listed["id"]) == ("default", "ce2a822cea30bfca")
        cluster_id = member.request("GET", "/v2/members").headers["X-Etcd-Cluster-Id"]
        assert cluster_id == "7e27652122e8b2ae"
        for peer_port in DEFAULT_PEER_PORTS:
            assert request(f"http://localhost:{peer_port}/version").status == 200
        member.put("lasting", str(port))
        if port == DEFAULT_CLIENT_PORTS[-1]:
            member.terminate()
    assert (member.directory / "default.etcd").is_dir()


def test_member_ids_match_etcd(tmp_path: Path):
    need_ports(*GUIDE_IDS)
    cluster = Cluster(tmp_path, token="etcd-cluster-1")
    for member, port in zip(cluster.members, GUIDE_IDS, strict=True):
        member.peer_url = f"http://127.0.0.1:{port}"
    cluster._flag(cluster.members, state="new")
    with cluster:
        answer = cluster.members[0].request("GET", "/v2/members")
    assert answer.headers["X-Etcd-Cluster-Id"] == "8a0d90c0afa94997"
    assert {tuple(listed["peerURLs"]): listed["id"] for listed in answer.json()["members"]} == {
        (f"http://127.0.0.1:{port}",): member_id for port, member_id in GUIDE_IDS.items()
    }


@pytest.mark.parametrize("which", ["client_url", "peer_url"])
def test_start_with_port_in_use_names_the_port(member: Member, which: str):
    with socket.socket() as other:
        port = int(getattr(member, which).rpartition(":")[2])
        other.bind(("127.0.0.1", port))
        other.listen()
        assert f"127.0.0.1:{port}" in refusal(member)
    member.start()
    member.wait_serving()


@pytest.mark.skipif(OTHER_SERVER, reason="etcd waits for the lock instead")
def test_second_start_with_the_same_data_dir_is_refused(member: Member):
    member.start()
    member.wait_serving()
    second = Member("solo", member.directory)
    second.flags += ["-initial-cluster", f"solo={second.peer_url}"]
    second.log_path = member.directory / "second.log"
    try:
        assert str(second.data_dir) in refusal(second)
        assert member.put("fine", "1").status == 201
    finally:
        second.close()


def test_restart_ignores_bootstrap_flags(member: Member):
    member.start()
    member.wait_serving()
    member.put("k", "v")
    member.kill()
    flags = ["-initial-cluster-token", "other", "-initial-cluster", "new=http://127.0.0.1:1"]
    member.flags += ["-name", "new", *flags]
    member.start()
    member.wait_serving()
    assert member.value("k") == "v"


def test_member_with_data_of_another_cluster_stays_separate(tmp_path: Path):
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()
    with Cluster(tmp_path / "a") as cluster, Cluster(tmp_path / "b", size=1, token="b") as other:
        (foreigner,) = other.members
        foreigner.put("foreign", "1")
        foreigner.terminate()
        guest = next(member for member in cluster.members if member.name == foreigner.name)
        guest.terminate()
        guest.data_dir.rename(tmp_path / "own")
        foreigner.data_dir.rename(guest.data_dir)
        # Before the guest starts, because it leads a cluster too.
        leader = cluster.leader()
        guest.start()
        assert leader.put("alone", "1").status == 201
        guest.wait_serving()
        assert guest.get("foreign").status == 200
        assert leader.get("foreign").status == 404
        assert leader.value("foreign", quorum="true") is None
        guest.close()


@pytest.mark.skipif(OTHER_SERVER, reason="other log lines")
def test_start_logs_the_lines_that_scripts_wait_for(tmp_path: Path):
    with Cluster(tmp_path) as cluster:
        for member in cluster.members:
            for line in (
                f"published {{Name:{member.name}",
                "etcdserver: set the initial cluster version to",
                "listening for peers on",
                "listening for client requests on",
                "ready to serve client requests",
                '"status":"SERVING"',
                "serving client traffic insecurely; this is strongly discouraged!",
            ):
                wait_for(lambda m=member, text=line: text in m.log, 30, f"{member.name}: {line}")


def refusal(member: Member) -> str:
    """Return the last line of a member that refuses to start."""
    member.start()
    code = member.wait_exit()
    lines = member.log.splitlines()
    assert code != 0, lines
    assert "Traceback" not in member.log, member.log
    return lines[-1]


def test_program_with_a_relative_path_is_found(member: Member):
    """`PYETCD_COMMAND` can name it, and members run in directories of their own."""
    member.command = [os.path.relpath(sys.executable), "-m", "pyetcd"]
    member.flags = ["--version"]
    member.start()
    assert member.wait_exit() == 0
