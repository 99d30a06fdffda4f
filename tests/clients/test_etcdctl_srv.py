"""etcdctl finds a cluster of pyetcd through DNS.

etcdctl uses the DNS server in resolv.conf. So it runs in a mount namespace whose resolv.conf names
the test's DNS server, on port 53 of an unused address.
"""

import os
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from pyetcd.testing.certificates import Authority
from scripts.harness.processes import Cluster
from tests.support.dns_server import DnsServer

ETCDCTL = shutil.which("etcdctl") or ""
# A different one for each run of the tests.
ADDRESS = f"127.53.{os.getpid() >> 8 & 255}.{os.getpid() & 255}"
WITH_RESOLVER = [
    "unshare",
    "--mount",
    "sh",
    "-c",
    'mount --bind "$0" /etc/resolv.conf && exec "$@"',
]


def may_mount() -> bool:
    """Return whether this user may create a mount namespace and use port 53."""
    if os.geteuid() != 0 or shutil.which("unshare") is None:
        return False
    command = [*WITH_RESOLVER, os.devnull, "true"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not ETCDCTL, reason="etcdctl is not installed"),
    pytest.mark.skipif(not may_mount(), reason="needs root, for a mount namespace and port 53"),
]


@pytest.fixture
def resolver(tmp_path: Path) -> str:
    """The path of a resolv.conf with the test's DNS server."""
    path = tmp_path / "resolv.conf"
    path.write_text(f"nameserver {ADDRESS}\n")
    return str(path)


def etcdctl(resolver: str, *words: str) -> tuple[int, str, str]:
    """Return the exit code, stdout and stderr of etcdctl."""
    kept = {name: text for name, text in os.environ.items() if not name.startswith("ETCD")}
    ended = subprocess.run(
        [*WITH_RESOLVER, resolver, ETCDCTL, *words],
        env=kept | {"ETCDCTL_API": "2"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=30,
        check=False,
    )
    return ended.returncode, ended.stdout, ended.stderr


def test_etcdctl_finds_a_cluster_through_dns(tmp_path: Path, resolver: str) -> None:
    with Cluster(tmp_path) as cluster:
        # A follower, because an election can take longer than etcdctl's timeouts.
        down, _ = cluster.followers()
        members = sorted(cluster.members, key=lambda member: member is not down)
        ports = [member.client_url.rpartition(":")[2] for member in members]
        records = [f"{rank} 0 {port} infra.cluster.test." for rank, port in enumerate(ports)]
        service = {"_etcd-client._tcp.cluster.test": records}
        with DnsServer(service, address=ADDRESS, port=53):
            srv = ["--insecure-discovery", "--discovery-srv", "cluster.test"]
            assert etcdctl(resolver, *srv, "set", "/a", "1") == (0, "1\n", "")
            cluster.wait_agreed()
            code, listed, _ = etcdctl(resolver, *srv, "member", "list")
            assert (code, listed.count("name=infra")) == (0, 3)
            code, health, _ = etcdctl(resolver, *srv, "cluster-health")
            assert (code, health.splitlines()[-1]) == (0, "cluster is healthy")
            code, value, error = etcdctl(resolver, *srv, "--no-sync", "--debug", "get", "/a")
            assert (code, value) == (0, "1\n")
            # Of a random member.
            assert "curl -X GET http://infra.cluster.test.:" in error
            down.kill()
            cluster.leader()
            assert etcdctl(resolver, *srv, "--no-sync", "set", "/a", "2") == (0, "2\n", "")
            code, value, _ = etcdctl(resolver, "-D", "nowhere.test", "get", "/a")
            assert (code, value) == (1, "")


def test_etcdctl_finds_a_cluster_with_tls_through_dns(tmp_path: Path, resolver: str) -> None:
    """etcdctl requires the domain in the certificate."""
    authority = Authority(tmp_path)
    cert, key = authority.issue("member", "cluster.test")
    client_cert, client_key = authority.issue("client")
    flags = ["-cert-file", cert, "-key-file", key, "-trusted-ca-file", authority.path]
    cluster = Cluster(tmp_path, size=1, flags=[*flags, "-client-cert-auth"])
    (member,) = cluster.members
    member.client_url = member.client_url.replace("http:", "https:")
    member.tls = ssl.create_default_context(cafile=authority.path)
    member.tls.load_cert_chain(client_cert, client_key)
    cluster._flag(cluster.members, state="new")
    port = member.client_url.rpartition(":")[2]
    service = {"_etcd-client-ssl._tcp.cluster.test": [f"0 0 {port} infra.cluster.test."]}
    with cluster, DnsServer(service, address=ADDRESS, port=53):
        srv = ["--discovery-srv", "cluster.test", "--ca-file", authority.path]
        shown = ["--cert-file", client_cert, "--key-file", client_key]
        assert etcdctl(resolver, *srv, *shown, "set", "/a", "1") == (0, "1\n", "")
        assert member.value("a") == "1"
        code, listed, _ = etcdctl(resolver, *srv, *shown, "member", "list")
        assert (code, listed.count("name=infra0")) == (0, 1)
        assert etcdctl(resolver, *srv, "get", "/a")[0] != 0
