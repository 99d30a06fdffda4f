"""A cluster in which clients and members need certificates."""

import http.client
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from pyetcd.testing.certificates import Authority
from tests.cluster.processes import OTHER_SERVER, Cluster, Member, request, wait_for
from tests.cluster.test_membership import add

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="checks the log lines of pyetcd"),
]


class Files:
    """The certificates of members and clients."""

    def __init__(self, directory: Path) -> None:
        self.ca = Authority(directory)
        self.member = self.ca.issue("member")
        self.client = self.ca.issue("client")
        self.untrusted = Authority(directory, "other").issue("untrusted")

    def flags(self) -> list[str]:
        """Return the flags of a member that requires certificates on both ports."""
        cert, key = self.member
        flags: list[str] = []
        for prefix in ("-", "-peer-"):
            flags += [f"{prefix}cert-file", cert, f"{prefix}key-file", key]
            flags += [f"{prefix}trusted-ca-file", self.ca.path, f"{prefix}client-cert-auth"]
        return flags

    def context(self, pair: tuple[str, str] | None) -> ssl.SSLContext:
        """Return the TLS settings of a client. `pair` is its certificate and key."""
        context = ssl.create_default_context(cafile=self.ca.path)
        if pair is not None:
            context.load_cert_chain(*pair)
        return context


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path)


@pytest.fixture
def cluster(tmp_path: Path, files: Files) -> Iterator[Cluster]:
    with secured(tmp_path, files) as cluster:
        yield cluster


def secured(tmp_path: Path, files: Files, size: int = 3) -> Cluster:
    """Return a cluster with https URLs on both ports."""
    cluster = Cluster(tmp_path, size=size, flags=files.flags())
    for member in cluster.members:
        secure(member, files)
    cluster._flag(cluster.members, state="new")
    return cluster


def secure(member: Member, files: Files) -> None:
    member.client_url = member.client_url.replace("http:", "https:")
    member.peer_url = member.peer_url.replace("http:", "https:")
    member.tls = files.context(files.client)


def test_tls_cluster_survives_the_loss_of_its_leader(cluster: Cluster, files: Files) -> None:
    leader = cluster.leader()
    for member in cluster.members:
        assert member.put(f"on-{member.name}", "1" * 100_000).status == 201
    cluster.wait_agreed()
    leader.kill()
    survivor = cluster.followers()[0]
    assert survivor.put("after", "1").status == 201
    leader.start()
    cluster.start()
    cluster.wait_agreed()
    secrets = [line for line in Path(files.member[1]).read_text().splitlines() if line[:1] != "-"]
    for member in cluster.members:
        assert not any(secret in member.log for secret in secrets)
        assert f"clientTLS: cert = {files.member[0]}" in member.log
        assert "Traceback" not in member.log


def test_client_without_valid_certificate_is_refused(cluster: Cluster, files: Files) -> None:
    member = cluster.members[0]
    for url in (member.client_url, member.peer_url):
        for pair in (None, files.untrusted):
            with pytest.raises((ssl.SSLError, ConnectionError)):
                request(f"{url}/version", tls=files.context(pair))
        with pytest.raises((ConnectionError, http.client.HTTPException)):
            request(f"{url.replace('https', 'http')}/version")
        assert request(f"{url}/version", tls=files.context(files.client)).status == 200
    assert member.put("fine", "1").status == 201
    assert "Traceback" not in member.log


def test_replaced_certificate_needs_no_restart(cluster: Cluster, files: Files) -> None:
    member = cluster.members[0]
    urls = (member.client_url, member.peer_url)
    before = [read_certificate(url, files) for url in urls]
    files.ca.issue("member")
    for url, old in zip(urls, before, strict=True):
        wait_for(
            lambda url=url, old=old: read_certificate(url, files) != old, 10, "the new certificate"
        )
    # Connections between members use it, too.
    cluster.followers()[0].kill()
    cluster.start()
    assert member.put("after", "1").status == 201
    cluster.wait_agreed()


def test_member_joins_over_tls(cluster: Cluster, files: Files) -> None:
    joining = cluster.new_member("infra3")
    secure(joining, files)
    cluster._flag([joining], state="existing")
    cluster.wait_connected()
    assert add(cluster.members[0], joining).status == 201
    joining.start()
    joining.wait_serving()
    assert joining.put("after", "1").status == 201
    cluster.wait_agreed()


def test_member_without_valid_certificate_cannot_join(tmp_path: Path, files: Files) -> None:
    cluster = secured(tmp_path, files)
    untrusted = cluster.members[2]
    at = untrusted.flags.index("-peer-cert-file")
    untrusted.flags[at + 1], untrusted.flags[at + 3] = files.untrusted
    try:
        for member in cluster.members:
            member.start()
        for member in cluster.members[:2]:
            member.wait_serving()
        assert cluster.members[0].put("without", "it").status == 201
        wait_for(
            lambda: "not accept this member's certificate" in untrusted.log, 10, "the log line"
        )
        assert untrusted.running
        assert untrusted.get("without").status == 500
    finally:
        for member in cluster.members:
            member.close()


def read_certificate(url: str, files: Files) -> bytes:
    """Return the certificate of a port."""
    parts = urlsplit(url)
    address = (parts.hostname, parts.port)
    with (
        socket.create_connection(address, timeout=10) as plain,
        files.context(files.client).wrap_socket(plain, server_hostname=parts.hostname) as wrapped,
    ):
        certificate = wrapped.getpeercert(binary_form=True)
    assert certificate is not None
    return certificate
