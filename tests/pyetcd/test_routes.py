"""Sends strangers' requests to every HTTP path in the tables of methods and pages."""

import json
import sys
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection

import pytest

from pyetcd.http import Route, Router
from pyetcd.member import listeners
from pyetcd.member.pages import PAGES, Page, Ports
from pyetcd.testing import Server
from pyetcd.v3.methods import METHODS
from scripts.harness.processes import free_port

KEY = b64encode(b"secret-key").decode()
METHOD_PATHS = [path for row in METHODS.values() for path in row.method.http_paths]


def send(port: int, verb: str, path: str, body: object = None, **headers: str) -> tuple[int, str]:
    """Return the status and the body; of an endless stream, its first event."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(verb, path, None if body is None else json.dumps(body), headers)
        with connection.getresponse() as response:
            if response.getheader("Content-Type") == "text/event-stream":
                return response.status, b"".join(response.readline() for _ in range(3)).decode()
            return response.status, response.read().decode()


def has_secrets(text: str) -> bool:
    return "secret-" in text or KEY in text


def port_flags(ports: dict[Ports, int]) -> list[str]:
    peer_url = f"http://127.0.0.1:{ports[Ports.PEER]}"
    return [
        f"--listen-metrics-urls=http://127.0.0.1:{ports[Ports.METRICS]}",
        f"--listen-peer-urls={peer_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster=default={peer_url}",
    ]


@pytest.fixture(scope="module")
def ports() -> dict[Ports, int]:
    return {Ports.METRICS: free_port(), Ports.PEER: free_port()}


@pytest.fixture(scope="module")
def server(ports) -> Iterator[Server]:
    """A member without authentication, which remembers every request as a slow one."""
    with Server(
        "--warning-unary-request-duration=1ns",
        "--warning-apply-duration=1ns",
        *port_flags(ports),
    ) as server:
        send(server.port, "POST", "/v3/kv/put", {"key": KEY, "value": KEY})
        send(server.port, "POST", "/v3/auth/user/add", {"name": "secret-user", "password": "pw"})
        assert has_secrets(send(server.port, "GET", "/v3/maintenance/slow")[1])
        yield server


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.path)
def test_web_ui_is_served_only_on_its_ports_and_has_no_secrets(
    server, ports, page: Page, monkeypatch
):
    monkeypatch.setattr(sys, "argv", ["pyetcd", "--discovery-password", "secret-password"])
    for kind, port in {Ports.CLIENT: server.port, **ports}.items():
        status, text = send(port, page.verb or "GET", page.path)
        assert (status != 404) == (kind in page.ports)
        assert status < 500
        assert not has_secrets(text)


@pytest.mark.sampled
@pytest.mark.parametrize("path", [*METHOD_PATHS, *(page.path for page in PAGES)])
def test_cross_origin_page_cannot_write(server, path: str):
    foreign = f"foreign.example:{server.port}"
    for verb in ("POST", "PUT"):
        assert send(server.port, verb, path, {}, Origin=f"http://{foreign}")[0] == 403
        # After DNS rebinding, the page and the member seem to have the same origin.
        assert send(server.port, verb, path, {}, Origin=f"http://{foreign}", Host=foreign)[0] == 403


@pytest.mark.slow
@pytest.mark.sources_only("replaces the router")
def test_no_route_of_any_port_serves_a_browser_under_a_foreign_name(monkeypatch):
    tables: list[list[Route]] = []

    def recording(routes: list[Route]) -> Router:
        tables.append(routes)
        return Router(routes)

    monkeypatch.setattr(listeners, "Router", recording)
    metrics, peer = free_port(), free_port()
    with Server(*port_flags({Ports.METRICS: metrics, Ports.PEER: peer})) as server:
        assert b"/v2/admin/snapshot" in [route[0] for route in tables[0]]
        browser = {"Host": "foreign.example", "Accept-Language": "en"}
        for port, routes in zip((server.port, metrics, peer), tables, strict=True):
            for path, _, _ in routes:
                status, text = send(port, "GET", path.decode(), **browser)
                assert (status, "host name" in text) == (403, True), path
        assert send(server.port, "GET", "/v2/keys", Host="foreign.example")[0] == 200


@pytest.mark.slow
def test_metrics_and_peer_ports_serve_no_api_and_only_the_expected_pages(server, ports):
    """The metrics port often has no TLS, and the peer port has another CA."""
    v2 = "/v2/keys", "/v2/members", "/v2/auth/enable", "/v2/admin/snapshot", "/config/local/log"
    paths = *v2, *METHOD_PATHS, *(page.path for page in PAGES)
    served = {
        kind: {path.split("/")[1] for path in paths if send(port, "GET", path)[0] != 404}
        for kind, port in ports.items()
    }
    assert served == {
        Ports.METRICS: {"metrics", "health", "livez", "readyz"},
        Ports.PEER: {"report", "ancestry", "evidence", "version", "members", "raft"},
    }
