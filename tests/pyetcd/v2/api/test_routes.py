"""The routes of the client port are those of etcd 2.3.8."""

import asyncio

import pytest

from pyetcd.base.passwords import Bcrypt
from pyetcd.http import Router, cors
from pyetcd.member import pages
from pyetcd.monitoring.health_checks import HealthChecks
from pyetcd.monitoring.pages import Pages
from pyetcd.v2.api import V2Api
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.users import V3Auth
from tests.pyetcd.fake_server import FakeServer
from tests.support.http import Response, Wire, request

GET, KEYS, MEMBERS = "GET", "HEAD,GET,PUT,POST,DELETE", "GET,POST,DELETE,PUT"


def ask(method: str, path: str) -> Response | None:
    """Return the answer of a member's client port; None if it waits for the cluster."""

    async def answer() -> list[Response]:
        server = FakeServer()
        routes = [
            *V2Api(server, V2State(), Bcrypt(), V3Auth()).routes,
            *pages.routes(
                pages.Ports.CLIENT, info=Pages(server), health=HealthChecks(server, list)
            ),
        ]
        router = Router(cors.allow_options(routes))
        wire = Wire(router).send(request(method, path))
        if path.startswith("/v2/members"):
            server.catch_up()
        return wire.responses(method)

    responses = asyncio.run(answer())
    return responses[0] if responses else None


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", "/v2/keys", 200),
        ("GET", "/v2/keys/", 200),
        ("GET", "/v2/keys/none", 404),
        ("HEAD", "/v2/keys/none", 404),
        ("GET", "/v2/members", 200),
        ("GET", "/v2/members/leader", 200),
        ("POST", "/v2/members", 415),
        ("PUT", "/v2/members/b", 415),
        ("DELETE", "/v2/members/x", 404),
        ("GET", "/v2/machines", 200),
        ("HEAD", "/v2/machines", 200),
        ("GET", "/v2/stats/self", 200),
        ("GET", "/v2/stats/leader", 200),
        ("GET", "/v2/stats/store", 200),
        ("GET", "/v2/auth/enable", 200),
        ("GET", "/version?x=y", 200),
        ("GET", "/members", 200),
        ("GET", "/debug/vars", 200),
        ("GET", "/v2/keys/../members", 301),
    ],
)
def test_route_dispatches_to_its_handler(method, path, status):
    response = ask(method, path)
    assert response.status == status
    assert response.body != b"404 page not found\n"


@pytest.mark.parametrize(
    ("method", "path"),
    [("GET", "/health"), ("PUT", "/v2/keys/a"), ("POST", "/v2/keys/a"), ("DELETE", "/v2/keys/a")],
)
def test_route_that_needs_the_cluster_responds_asynchronously(method, path):
    assert ask(method, path) is None


@pytest.mark.parametrize(
    ("method", "path", "allow"),
    [
        ("PATCH", "/v2/keys/a", KEYS),
        ("HEAD", "/v2/members", MEMBERS),
        ("PUT", "/v2/machines", "GET,HEAD"),
        ("HEAD", "/v2/stats/self", GET),
        ("POST", "/version", GET),
        ("POST", "/v2/admin/snapshot", "GET"),
        ("GET", "/config/local/log", "PUT"),
    ],
)
def test_unsupported_method_is_rejected_with_the_allowed_ones(method, path, allow):
    response = ask(method, path)
    assert (response.status, response.header("Allow")) == (405, allow)


@pytest.mark.parametrize("path", ["/", "/v2/", "/v2/keysx", "/v2/KEYS/x", "/version/", "/v3/kv"])
def test_unknown_path_is_not_found(path):
    response = ask("PUT", path)
    assert (response.status, response.body) == (404, b"404 page not found\n")
