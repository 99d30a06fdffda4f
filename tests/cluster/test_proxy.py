"""A proxy forwards requests to real members."""

import http.client
import json
import re
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from scripts.harness.processes import NO_ANSWER, OTHER_SERVER, Cluster, Member, wait_for
from tests.cluster.tls import Files, secure, secured

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="checks the log lines of pyetcd"),
]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
def proxy(cluster: Cluster) -> Iterator[Member]:
    initial_cluster = ",".join(f"{member.name}={member.peer_url}" for member in cluster.members)
    proxy = started_proxy(cluster.directory, "-proxy", "on", "-initial-cluster", initial_cluster)
    yield proxy
    proxy.close()


def started_proxy(directory: Path, *flags: str, name: str = "proxy") -> Member:
    """Start a proxy and wait until it answers."""
    proxy = Member(name, directory)
    proxy.flags = ["-name", name, "-data-dir", str(proxy.data_dir)]
    proxy.flags += ["-listen-client-urls", proxy.client_url, *flags]
    proxy.start()
    wait_for(lambda: status(proxy) != 0, 30, "the proxy to serve")
    return proxy


def status(proxy: Member) -> int:
    """Return the status of a listing, or 0 without an answer."""
    try:
        return proxy.get("/").status
    except NO_ANSWER:
        assert proxy.running, proxy.log_end()
        return 0


def endpoints(proxy: Member) -> list[str]:
    """Return the members that the proxy uses."""
    answer: dict[str, list[str]] = proxy.request("GET", "/v2/config/local/proxy").json()
    return sorted(answer["endpoints"])


def watchers(cluster: Cluster) -> int:
    """Return the number of watchers on all members."""
    return sum(
        int(member.request("GET", "/v2/stats/store").json()["watchers"])
        for member in cluster.members
    )


def test_proxy_returns_the_members_responses(cluster: Cluster, proxy: Member) -> None:
    member = cluster.leader()
    assert endpoints(proxy) == sorted(member.client_url for member in cluster.members)
    assert re.search(r'proxy: endpoints found \["http://[^"]+" "http', proxy.log)
    # The remaining TTL must keep its number of digits, because lengths are compared below.
    created = proxy.put("a b/ü", "1", ttl=999)
    assert (created.status, created.json()["action"]) == (201, "set")
    assert proxy.request("POST", "/v2/keys/queue", form={"value": "x"}).status == 201
    assert proxy.request("PUT", "/v2/keys/a%20b/%C3%BC?prevValue=2&value=3").status == 412
    assert proxy.request("GET", "/nowhere").body == b"404 page not found\n"
    cluster.wait_agreed()
    for path in ("/v2/keys/?recursive=true", "/v2/members", "/version", "/v2/keys/missing"):
        through, direct = proxy.request("GET", path), member.request("GET", path)
        assert (through.status, len(through.body)) == (direct.status, len(direct.body))
        for name in ("Content-Type", "X-Etcd-Cluster-Id", "X-Etcd-Index"):
            assert through.headers.get_all(name) == direct.headers.get_all(name), name
    head = proxy.request("HEAD", "/v2/keys/")
    assert (head.status, head.body) == (200, b"")
    assert proxy.request("DELETE", "/v2/keys/a%20b?recursive=true").status == 200
    large = "x" * 300_000
    assert proxy.put("large", large).status == 201
    assert proxy.value("large", quorum="true") == large


def test_killed_member_behind_a_proxy_causes_no_errors(cluster: Cluster, proxy: Member) -> None:
    proxy.put("key", "0")
    victim = cluster.leader()
    victim.kill()
    for number in range(20):
        assert proxy.put("key", str(number)).status == 200
    assert proxy.value("key", quorum="true") == "19"


def test_proxied_stream_closes_when_the_client_disconnects(cluster: Cluster, proxy: Member) -> None:
    connection = http.client.HTTPConnection(urlsplit(proxy.client_url).netloc, timeout=10)
    connection.request("GET", "/v2/keys/watched?wait=true&stream=true&recursive=true")
    answer = connection.getresponse()
    assert answer.status == 200
    assert watchers(cluster) == 1
    for number in range(3):
        cluster.leader().put("watched", str(number))
        line = answer.readline()
        assert json.loads(line)["node"]["value"] == str(number)
    answer.close()
    connection.close()
    wait_for(lambda: watchers(cluster) == 0, 10, "the watch to end")


@pytest.mark.extended
def test_proxy_without_members_returns_503_and_recovers(cluster: Cluster, proxy: Member) -> None:
    proxy.put("key", "kept")
    for member in cluster.members:
        member.kill()
    for _ in range(2):
        answer = proxy.put("key", "lost")
        assert answer.status == 503
        assert answer.headers["Content-Type"] == "application/json"
        assert answer.json()["message"].startswith("proxy: ")
    assert answer.json() == {"message": "proxy: zero endpoints currently available"}
    cluster.start()
    wait_for(lambda: status(proxy) == 200, 30, "the proxy to find the members again")
    assert proxy.value("key", quorum="true") == "kept"


@pytest.mark.extended
def test_proxy_uses_added_members_and_drops_removed_ones(cluster: Cluster, proxy: Member) -> None:
    proxy.terminate()
    proxy.flags += ["-proxy-refresh-interval", "200"]
    proxy.start()
    wait_for(lambda: status(proxy) == 200, 30, "the proxy to serve")
    cluster.wait_connected()
    added = cluster.new_member("infra3")
    cluster.leader().request("POST", "/v2/members", body={"peerURLs": [added.peer_url]})
    added.start()
    added.wait_serving()
    wait_for(lambda: added.client_url in endpoints(proxy), 10, "the proxy to use the new member")
    gone = cluster.members[0]
    cluster.wait_connected()
    cluster.leader().request("DELETE", f"/v2/members/{gone.stats()['id']}")
    wait_for(lambda: gone.client_url not in endpoints(proxy), 10, "the proxy to drop the member")
    assert "proxy: updated peer urls in cluster file from [" in proxy.log


def test_proxy_works_with_certificates_on_both_sides(tmp_path: Path) -> None:
    files = Files(tmp_path)
    with secured(tmp_path, files) as cluster:
        initial_cluster = ",".join(f"{member.name}={member.peer_url}" for member in cluster.members)
        proxy = Member("proxy", tmp_path)
        secure(proxy, files)
        proxy.flags = ["-proxy", "on", "-data-dir", str(proxy.data_dir), *files.flags()]
        proxy.flags += [
            "-listen-client-urls",
            proxy.client_url,
            "-initial-cluster",
            initial_cluster,
        ]
        proxy.start()
        try:
            wait_for(lambda: status(proxy) == 200, 30, "the proxy to serve")
            assert proxy.put("through", "1").status == 201
            assert cluster.leader().value("through", quorum="true") == "1"
            cluster.leader().kill()
            assert proxy.put("through", "2").status == 200
        finally:
            proxy.close()


@pytest.mark.extended
def test_proxy_becomes_a_member(cluster: Cluster, proxy: Member) -> None:
    cluster.wait_connected()
    member = cluster.new_member("proxy")
    member.data_dir = proxy.data_dir
    answer = proxy.request("POST", "/v2/members", body={"peerURLs": [member.peer_url]})
    assert answer.status == 201
    proxy.terminate()
    member.start()
    wait_for(lambda: "starting as etcd proxy" in member.log, 30, "the old data to have priority")
    member.terminate()
    shutil.rmtree(proxy.data_dir / "proxy")
    member.start()
    member.wait_serving()
    assert member.put("promoted", "1").status == 201
    cluster.wait_agreed()


def test_terminated_proxy_closes_its_streams(cluster: Cluster, proxy: Member) -> None:
    connection = http.client.HTTPConnection(urlsplit(proxy.client_url).netloc, timeout=10)
    connection.request("GET", "/v2/keys/watched?wait=true&stream=true")
    answer = connection.getresponse()
    assert proxy.process is not None
    proxy.process.send_signal(signal.SIGTERM)
    assert answer.read() == b""
    assert proxy.wait_exit(5) == 0
    connection.close()
