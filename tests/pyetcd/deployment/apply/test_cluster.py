"""What `pyetcd apply` concludes from a member's responses."""

import json
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import permutations, product
from pathlib import Path
from threading import Thread
from unittest.mock import Mock

import pytest

from pyetcd.client.v3.admin import Member
from pyetcd.deployment.apply import relay
from pyetcd.deployment.apply.cluster import Cluster, Probe, View
from pyetcd.deployment.apply.health import Health, Issue
from pyetcd.deployment.apply.remote import Relay
from pyetcd.deployment.apply.tunnel import Routes
from pyetcd.deployment.authority import SERVER, KeyPair
from pyetcd.deployment.machines import Machine, parse_host
from pyetcd.testing import Server
from scripts.harness.processes import free_port

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")

Read = Callable[[str], bytes]


class LaggingMember(BaseHTTPRequestHandler):
    """A member without TLS that is alive and knows its leader, but has not caught up."""

    readiness = 503
    members: Sequence[object] = ()
    # Further fields of every response
    fields: Mapping[str, object] = {}

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        header = {"member_id": "1", "cluster_id": "3"}
        body = json.dumps({"header": header, "leader": "2", "members": self.members, **self.fields})
        self.send_response(self.readiness if self.path == "/readyz" else 200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def do_POST(self) -> None:
        self.do_GET()


@pytest.fixture
def read() -> Read:
    pair = KeyPair.new_authority("root")
    return lambda name: pair.key_pem if "key" in name else pair.certificate_pem


@pytest.fixture
def url() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), LaggingMember) as server:
        Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_member_is_ready_only_if_it_has_a_leader_and_says_so(
    url: str, read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    for leader, status in product((0, 1, 2), (200, 404, 500, 503)):
        monkeypatch.setattr(LaggingMember, "readiness", status)
        monkeypatch.setattr(LaggingMember, "fields", {"leader": str(leader)})
        is_ready = leader != 0 and status == 200
        assert Cluster(read, [url]).view() == View((Probe(url, 1, 3, leader, is_ready),))


def test_a_verdict_counts_only_as_a_whole(
    url: str, read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    issues = Issue("warning", "backup", "None yet.", "a"), Issue("critical", "alarm", "Full.", "b")
    verdict = {"status": "critical", "summary": "Down.", "failure_tolerance": -1}
    verdict["issues"] = [issue._asdict() for issue in issues]
    cluster = Cluster(read, [url])
    view = cluster.view()
    for lost in ("", *verdict):
        fields = {name: value for name, value in verdict.items() if name != lost}
        monkeypatch.setattr(LaggingMember, "fields", fields)
        assert cluster.health(view) == (None if lost else Health("critical", "Down.", -1, issues))


def test_a_machines_member_has_its_name_or_else_its_address_and_no_name() -> None:
    machine, elsewhere = Machine("ab", "a.test"), "https://b.test:2380"
    places = product(("ab", "", "a", "abc"), (machine.url(2380), elsewhere))
    known = [Member(number, name, (url,), (), False) for number, (name, url) in enumerate(places)]
    for members in permutations(known[1:], 2):
        expected = next((member for member in known[1:3] if member in members), None)
        assert View((Probe("", 1, 1, 1, True, members),)).member(machine) == expected


def test_root_is_missing_only_if_a_ready_member_says_so(etcd: Server, read: Read) -> None:
    cluster = Cluster(read, etcd.endpoints)
    view = cluster.view()
    assert cluster.lacks_root(view)
    assert not cluster.lacks_root(View())
    etcd.client.user_add("root", "secret")
    assert not cluster.lacks_root(view)


def test_a_change_goes_through_a_ready_member(etcd: Server, url: str, read: Read) -> None:
    cluster = Cluster(read, etcd.endpoints)
    view = View((Probe(url, 1, 3, 2, is_ready=False), *cluster.view().probes))
    cluster.change(view, lambda admin: admin.user_add("app", "secret"))
    assert [*etcd.client.user_list()] == ["app"]


def test_a_member_that_only_the_cluster_lists_is_asked_too_unless_it_is_skipped(
    url: str, read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    unlisted = url.replace("http:", "https:")
    monkeypatch.setattr(LaggingMember, "readiness", 200)
    members = [
        {"ID": "1", "clientURLs": [f"{unlisted}/known"]},
        {"ID": "2", "clientURLs": [f"{url}/unencrypted", unlisted]},
    ]
    monkeypatch.setattr(LaggingMember, "members", members)
    cluster = Cluster(read, [url])
    [_], [error] = cluster.view()
    assert str(error).startswith(f"{unlisted}: ")
    cluster.skipped = {unlisted}
    assert cluster.view().errors == ()


@pytest.mark.slow
def test_a_member_whose_name_only_ssh_knows_is_asked_through_its_machine(
    etcd: Server, read: Read
) -> None:
    url, pipe = f"http://alias.test:{etcd.endpoints[0].rpartition(':')[2]}", subprocess.PIPE
    with subprocess.Popen([sys.executable, "-IS", relay.__file__], stdin=pipe, stdout=pipe) as far:
        remote = Mock(machine=Machine("a", "alias.test"), relay=lambda _: Relay(far))
        cluster = Cluster(read, [url], Routes({url: remote}))
        view = cluster.view()
        assert view.is_serving
        health = cluster.health(view)
    assert health is not None
    assert health.tolerance == 0


@pytest.mark.slow
def test_a_refusal_on_the_members_own_machine_ends_the_search_for_a_route() -> None:
    url, other, pipe = f"http://127.0.0.1:{free_port()}", Mock(), subprocess.PIPE
    with subprocess.Popen([sys.executable, "-IS", relay.__file__], stdin=pipe, stdout=pipe) as far:
        home = Mock(machine=Machine("a", parse_host("127.0.0.1")), relay=lambda _: Relay(far))
        with pytest.raises(ConnectionRefusedError):
            Routes({url: home, "http://b.test:2379": other}).connect(url)
    assert not other.relay.called


@pytest.mark.slow
def test_a_relay_does_not_report_other_errors_as_refusals() -> None:
    pipe = subprocess.PIPE
    with (
        subprocess.Popen([sys.executable, "-IS", relay.__file__], stdin=pipe, stdout=pipe) as far,
        pytest.raises(OSError, match=r"broken pipe|not connected") as caught,
    ):
        Relay(far).exchange(b"before connecting")
    assert not isinstance(caught.value, ConnectionRefusedError)


def test_the_leader_reports_the_health_or_else_another_ready_member(
    etcd: Server, url: str, read: Read, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, leader = Cluster(read, []), Probe(url, 2, 3, 2, is_ready=True)
    follower = leader._replace(url=etcd.endpoints[0], member_id=1)
    assert cluster.health(View((leader, follower))).tolerance == 0
    assert cluster.health(View((leader, follower._replace(is_ready=False)))) is None
    verdict = {"status": "", "summary": "", "failure_tolerance": -1, "issues": []}
    monkeypatch.setattr(LaggingMember, "fields", verdict)
    assert cluster.health(View((follower, leader))).tolerance == -1


def test_a_machine_that_cannot_connect_to_its_own_member_is_bypassed(url: str, read: Read) -> None:
    connect = Mock(side_effect=OSError("timed out"))
    remote = Mock(machine=Machine("a", "a.test"), relay=lambda _: Mock(connect=connect))
    cluster = Cluster(read, [url], Routes({url: remote}))
    assert [len(cluster.view().probes) for _ in range(2)] == [1, 1]
    assert connect.call_count == 1


@pytest.mark.slow
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_member_is_believed_only_if_the_folders_current_ca_vouches_for_its_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, read: Read, host: str
) -> None:
    ca, other = KeyPair.new_authority("ca"), KeyPair.new_authority("other")
    pair, bundle = ca.issue("a", [SERVER], [parse_host(host)]), {}
    (tmp_path / "member.pem").write_bytes(pair.certificate_pem + pair.key_pem)
    (tmp_path / "system.pem").write_bytes(ca.certificate_pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "system.pem"))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "member.pem")
    tls.load_verify_locations(cadata=read("client.pem").decode())
    tls.verify_mode = ssl.CERT_REQUIRED
    with ThreadingHTTPServer(("127.0.0.1", 0), LaggingMember) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.01,)).start()
        urls = [f"https://{name}:{server.server_port}" for name in ("127.0.0.1", "localhost")]
        try:
            cluster = Cluster(lambda name: bundle.get(name) or read(name), urls)
            for trusted in (ca, other, ca):
                bundle["ca.pem"] = trusted.certificate_pem
                believed = [probe.url for probe in cluster.view().probes]
                assert believed == [url for url in urls if trusted is ca and host in url]
        finally:
            server.shutdown()


@pytest.mark.slow
def test_the_size_comes_from_a_ready_member_or_else_any(etcd: Server, url: str, read: Read) -> None:
    for _ in range(2):
        etcd.client.put("key", bytes(100_000))
    cluster, lagging = Cluster(read, []), Probe(url, 1, 3, 2, is_ready=False)
    real = lagging._replace(url=etcd.endpoints[0])
    failing = lagging._replace(url=url.replace("http:", "https:"), is_ready=True)
    for probes in ((lagging, real._replace(is_ready=True)), (failing, real)):
        assert cluster.state_bytes(View(probes)) >= 200_000
