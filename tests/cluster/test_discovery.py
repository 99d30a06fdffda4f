"""New clusters find their members through a discovery URL, the discovery service or DNS."""

import os
import re
import shutil
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pyetcd.testing.certificates import Authority
from scripts.harness.processes import (
    COMMAND,
    NO_ANSWER,
    OTHER_SERVER,
    Cluster,
    Member,
    free_port,
    request,
    wait_for,
)
from tests.support.dns_server import DnsServer

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="checks the log lines of pyetcd"),
]

REAL_ETCD = shutil.which("etcd")
DISCOVERY = [*COMMAND, "discovery"]

Make = Callable[[str], Member]


@pytest.fixture
def make(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Make]:
    """Create processes that end with the test. If the test fails, pytest shows their logs."""
    members: list[Member] = []

    def make_member(name: str) -> Member:
        members.append(Member(name, tmp_path))
        return members[-1]

    yield make_member
    for member in members:
        sys.stdout.write(member.log_end() + "\n")
        member.close()


@pytest.fixture
def store(make: Make) -> Member:
    """A cluster that stores the tokens."""
    member = make("store")
    member.flags = [*member.own_flags(), "-initial-cluster", f"store={member.peer_url}"]
    member.start()
    member.wait_serving()
    return member


def token(store: Member, size: object = 3) -> str:
    """Create a token, and return its URL."""
    store.put("discovery/token/_config/size", str(size))
    return f"{store.client_url}/v2/keys/discovery/token"


def joiner(make: Make, name: str, url: str, *flags: str) -> Member:
    """Start a member with a discovery URL."""
    member = make(name)
    member.flags += ["-discovery", url, *flags]
    member.start()
    return member


def wait_log(member: Member, text: str) -> None:
    wait_for(lambda: text in member.log, 30, f"{member.name} to log {text!r}")


def names(member: Member) -> list[str]:
    """Return the names of all members that this one knows."""
    listed = member.request("GET", "/v2/members").json()["members"]
    return sorted(entry["name"] for entry in listed)


def wait_formed(members: list[Member]) -> None:
    """Wait until exactly these members form a cluster."""
    for member in members:
        member.wait_serving()
    expected = sorted(member.name for member in members)
    for member in members:
        wait_for(
            lambda member=member: names(member) == expected,
            30,
            f"{member.name} to know all members",
        )


@pytest.mark.extended
def test_additional_member_becomes_a_proxy(make: Make, store: Member) -> None:
    url = token(store)
    members = [joiner(make, f"infra{number}", url) for number in range(3)]
    wait_formed(members)
    proxy = joiner(make, "late", url)
    wait_log(proxy, "discovery cluster full, falling back to proxy")
    wait_log(proxy, "proxy: endpoints found [")
    wait_log(proxy, "listening for client requests")
    assert proxy.put("through", "1").status == 201
    assert [member.value("through", quorum="true") for member in members] == ["1"] * 3
    assert not (proxy.data_dir / "member").exists()
    store.terminate()
    proxy.terminate()
    proxy.start()
    wait_for(lambda: gets(proxy, "through") == "1", 30, "the proxy to restart")
    assert "discovery token ignored since the proxy has already been initialized" in proxy.log
    members[0].terminate()
    members[0].start()
    wait_formed(members)
    assert "discovery token ignored since a cluster has already been" in members[0].log


def gets(member: Member, key: str) -> str | None:
    """Return the value of a key, or None without an answer."""
    try:
        return member.value(key)
    except NO_ANSWER:
        return None


def test_discovery_works_with_a_password_in_the_url_and_a_proxy(make: Make, store: Member) -> None:
    token(store, 2)
    user = {"user": "root", "password": "pass:word"}
    assert store.request("PUT", "/v2/auth/users/root", body=user).status == 201
    assert store.request("PUT", "/v2/auth/enable").status == 200
    own = f"{store.client_url.replace('//', '//root:pass%3Aword@')}/v2/auth/roles/guest"
    revoked = subprocess.run(["curl", "-sS", "-f", "-X", "DELETE", own], check=False)
    assert revoked.returncode == 0
    url = "http://root:pass%3Aword@store.invalid/v2/keys/discovery/token"
    # The store also answers requests that are meant for an HTTP proxy.
    through = ["-discovery-proxy", store.client_url]
    members = [joiner(make, f"infra{number}", url, *through) for number in range(2)]
    wait_formed(members)
    refused = joiner(make, "refused", url.replace("pass", "wrong"), *through)
    assert refused.wait_exit() == 1
    assert "returned 401" in refused.log.splitlines()[-1]
    secret = "(pass|wrong)(:|%3A)word"
    assert [member.name for member in (*members, refused) if re.search(secret, member.log)] == []


def gets_status(member: Member) -> int:
    """Return the status of a listing, or 0 without an answer."""
    try:
        return member.get("/").status
    except NO_ANSWER:
        return 0


def start_service(make: Make, *flags: str) -> tuple[Member, str]:
    """Start a discovery service and return it with its URL."""
    service = make("service")
    url = f"http://127.0.0.1:{free_port()}"
    service.command = DISCOVERY
    service.flags = ["--listen", url, *flags]
    service.start()
    wait_for(lambda: health(url) == 200, 30, "the service to serve")
    return service, url


def health(url: str, tls: ssl.SSLContext | None = None) -> int:
    """Return the status of a health check, or 0 without an answer."""
    try:
        return request(f"{url}/health", tls=tls).status
    except NO_ANSWER:
        return 0


@pytest.mark.extended
def test_token_of_the_discovery_service_survives_its_restart(make: Make, tmp_path: Path) -> None:
    service, url = start_service(make, "--data-dir", str(tmp_path / "tokens"))
    new = request(f"{url}/new?size=3").body.decode()
    assert new.startswith(f"{url}/")
    first = joiner(make, "infra0", new)
    wait_log(first, "found 1 peer(s), waiting for 2 more")
    service.terminate()
    service.start()
    wait_for(lambda: health(url) == 200, 30, "the service to restart")
    others = [joiner(make, f"infra{number}", new) for number in (1, 2)]
    wait_formed([first, *others])
    shown = request(new).json()["node"]["nodes"]
    assert sorted(node["value"].partition("=")[0] for node in shown) == [
        "infra0",
        "infra1",
        "infra2",
    ]


@pytest.mark.skipif(REAL_ETCD is None, reason="no etcd is installed")
def test_etcd_members_can_use_the_discovery_service(make: Make, tmp_path: Path) -> None:
    assert REAL_ETCD is not None
    _, url = start_service(make, "--data-dir", str(tmp_path / "tokens"))
    new = request(f"{url}/new?size=2").body.decode()
    members = []
    for number in range(3):
        member = make(f"infra{number}")
        member.command = [REAL_ETCD, "--enable-v2"]
        member.flags += ["-discovery", new]
        members.append(member)
    for member in members[:2]:
        member.start()
    wait_formed(members[:2])
    members[2].start()
    wait_log(members[2], "falling back to proxy")


def test_members_verify_the_certificate_of_the_discovery_service(
    make: Make, tmp_path: Path
) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.issue("service")
    context = ssl.create_default_context(cafile=authority.path)
    service = make("service")
    url = f"https://127.0.0.1:{free_port()}"
    service.command = DISCOVERY
    service.flags = ["--listen", url, "--cert-file", cert, "--key-file", key]
    service.start()
    wait_for(lambda: health(url, context) == 200, 30, "the service to serve")
    new = request(f"{url}/new?size=2", tls=context).body.decode()
    assert new.startswith("https://127.0.0.1:")
    refused = joiner(make, "refused", new)
    wait_log(refused, "cluster status check: error connecting to https://")
    members = []
    for number in range(2):
        member = make(f"infra{number}")
        member.environment["SSL_CERT_FILE"] = authority.path
        member.flags += ["-discovery", new]
        member.start()
        members.append(member)
    wait_formed(members)


# Runs pyetcd with the DNS server of the test.
WITH_DNS = """
import dns.asyncresolver, sys
resolver = dns.asyncresolver.Resolver(configure=False)
resolver.nameservers, resolver.port = ["127.0.0.1"], int(sys.argv.pop(1))
dns.asyncresolver.default_resolver = resolver
from pyetcd import cli, ctl
sys.argv[0] = sys.argv.pop(1)
(ctl if sys.argv[0] == "pyetcdctl" else cli).main()
"""


def test_members_find_each_other_through_dns(make: Make) -> None:
    members = [make(f"infra{number}") for number in range(3)]
    ports = [member.peer_url.rpartition(":")[2] for member in members]
    records = [f"0 0 {port} localhost." for port in ports]
    with DnsServer({"_etcd-server._tcp.cluster.test": records}) as server:
        for member, port in zip(members, ports, strict=True):
            member.peer_url = f"http://localhost:{port}"
        proxy = make("proxy")
        for process in (*members, proxy):
            process.command = [sys.executable, "-c", WITH_DNS, str(server.port), "pyetcd"]
            process.flags = [*process.own_flags(), "-discovery-srv", "cluster.test"]
        proxy.flags += ["-proxy", "on"]
        for process in (*members, proxy):
            process.start()
        wait_formed(members)
        wait_for(lambda: gets_status(proxy) == 200, 30, "the proxy to serve")
        refused = make("refused")
        refused.command = members[0].command
        refused.flags += ["-discovery-srv", "cluster.test"]
        refused.start()
        assert refused.wait_exit() == 1
        assert 'cannot find local etcd member "refused" in SRV records' in refused.log
    assert "got bootstrap from DNS for etcd-server at http://localhost:" in members[0].log
    assert os.listdir(proxy.data_dir) == ["proxy"]


@pytest.mark.extended
def test_pyetcdctl_finds_members_through_dns(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        down, *others = cluster.members
        ports = [member.client_url.rpartition(":")[2] for member in cluster.members]
        records = [f"{rank} 0 {port} localhost." for rank, port in enumerate(ports)]
        with DnsServer({"_etcd-client._tcp.cluster.test": records}) as server:

            def ctl(*args: str) -> tuple[int, str, str]:
                prefix = [sys.executable, "-c", WITH_DNS, str(server.port), "pyetcdctl"]
                environment = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
                environment["ETCDCTL_API"] = "2"
                done = subprocess.run(
                    [*prefix, *args], env=environment, capture_output=True, text=True, timeout=30
                )
                return done.returncode, done.stdout, done.stderr

            assert ctl("--discovery-srv", "cluster.test", "set", "/a", "1") == (0, "1\n", "")
            code, listed, _ = ctl("-D", "cluster.test", "member", "list")
            assert (code, listed.count("name=infra")) == (0, 3)
            code, health, _ = ctl("--discovery-srv", "cluster.test", "cluster-health")
            assert (code, health.splitlines()[-1]) == (0, "cluster is healthy")
            # The records have priority over the endpoints.
            wrong = ["--endpoints", "http://127.0.0.1:1", "-D", "cluster.test", "--no-sync"]
            code, out, err = ctl(*wrong, "--debug", "get", "/a")
            assert (code, out) == (0, "1\n")
            assert f"http://localhost:{ports[0]}" in err
            down.kill()
            assert ctl("-D", "cluster.test", "get", "--quorum", "/a") == (0, "1\n", "")
            assert ctl("-D", "cluster.test", "--no-sync", "set", "/a", "2") == (0, "2\n", "")
            assert others[0].value("a", quorum="true") == "2"
            code, out, err = ctl("-D", "nowhere.test", "get", "/a")
            assert (code, out) == (1, "")
            assert "lookup _etcd-client._tcp.nowhere.test: no such host" in err
