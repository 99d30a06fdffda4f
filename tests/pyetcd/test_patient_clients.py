"""A member that cannot serve stays as silent as etcd, unless its client is known to fail over."""

import json

import pytest

from pyetcd.protocol.messages.auth_service import (
    AuthEnableRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
)
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.protocol.v3_errors import NOT_SENT
from pyetcd.v3.methods import METHODS
from scripts.sim.network.wire import Call, form_request, json_request
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.filled import filled
from tests.pyetcd.v3.services.clients import Client, RecordedCall

PATRONI = "User-Agent: Patroni/3.0.2"
EVERYDAY_REQUESTS = [
    form_request("PUT", "/v2/keys/leader", "value=a&ttl=30"),
    form_request("GET", "/v2/keys/?quorum=true"),
    json_request("POST", "/v3/kv/put", '{"key": "eA=="}'),
    json_request("POST", "/v3/kv/range", '{"key": "eA=="}'),
    json_request("POST", "/v3/lease/keepalive", '{"ID": 1}'),
]
ALL_REQUESTS = [
    *EVERYDAY_REQUESTS,
    form_request("POST", "/v2/keys/queue", "value=a"),
    form_request("DELETE", "/v2/keys/leader"),
    form_request("GET", "/v2/admin/snapshot"),
    json_request("PUT", "/v2/auth/roles/app", '{"role": "app"}'),
    *(
        json_request("POST", path, json.dumps(filled(row.method.request, flags=False).to_dict()))
        for row in METHODS.values()
        for path in row.method.http_paths[:1]
    ),
]


def send(cluster, member, requests, *headers):
    """Return a dictionary that receives the response to each request."""
    responses = {}
    for request in requests:
        call = Call(
            cluster.world,
            0,
            on_answer=lambda response, request=request: responses.update({request: response}),
            on_lost=lambda: None,
        )
        member.open(call, request.replace(b"\r\n", "\r\n".join(["", *headers, ""]).encode(), 1))
    return responses


def cut_off(cluster):
    member = cluster.followers[0]
    cluster.isolate(member)
    cluster.run(10)
    return member


def without_quorum(cluster):
    member, *others = cluster.running()
    for other in others:
        cluster.kill(other)
    cluster.run(10)
    return member


def starting(cluster):
    member = cluster.followers[0]
    cluster.isolate(member)
    cluster.kill(member)
    cluster.restart()
    cluster.run(10)
    return cluster.member(member.process.server_id)


def behind(cluster):
    member = cluster.followers[0]
    member.server.node.read_index = lambda done: None
    cluster.run(10)
    return member


def require_login(cluster):
    client = Client(cluster, cluster.leader)
    client.ask("Auth.UserAdd", AuthUserAddRequest("root", "pw"))
    client.ask("Auth.UserGrantRole", AuthUserGrantRoleRequest("root", "root"))
    assert client.ask("Auth.AuthEnable", AuthEnableRequest()).header
    cluster.run(0.1)


@pytest.mark.slow
@pytest.mark.parametrize("has_auth", [False, True])
@pytest.mark.parametrize("fault", [cut_off, without_quorum, starting, behind])
def test_early_errors_are_held_until_the_timeout(fault, has_auth):
    cluster = SimulatedCluster()
    if has_auth:
        require_login(cluster)
    member = fault(cluster)
    early = send(cluster, member, ALL_REQUESTS, "User-Agent: pyetcd")
    held = send(cluster, member, ALL_REQUESTS, PATRONI)
    cluster.run(1)
    errors = {
        request: response.body for request, response in early.items() if response.status >= 500
    }
    assert errors.keys() > set(EVERYDAY_REQUESTS)
    cluster.run(member.server.config.request_timeout_seconds - 1.5)
    assert {request: errors[request] for request in held if request in errors} == {}
    cluster.run(1.5)
    assert {request: held[request].body for request in errors} == errors


@pytest.mark.slow
@pytest.mark.parametrize("fault", [cut_off, without_quorum, starting])
def test_held_request_succeeds_once_the_member_recovers(fault):
    cluster = SimulatedCluster()
    responses = send(cluster, fault(cluster), EVERYDAY_REQUESTS, PATRONI)
    cluster.run(1)
    cluster.heal()
    cluster.restart()
    cluster.run(3)
    assert [responses[request].status for request in EVERYDAY_REQUESTS] == [201, 200, 200, 200, 200]


@pytest.mark.slow
@pytest.mark.parametrize("fault", [cut_off, starting])
def test_only_probes_and_clients_that_fail_over_get_early_errors(fault):
    cluster = SimulatedCluster()
    member = fault(cluster)

    def count_errors(requests, *headers):
        responses = send(cluster, member, requests, *headers)
        cluster.run(0.5)
        return sum(response.status >= 500 for response in responses.values())

    probes = [form_request("GET", path) for path in ("/health", "/readyz")]
    assert count_errors(probes, "User-Agent: kube-probe/1.34") == len(probes)
    for headers in (
        ["User-Agent: pyetcd", "Accept-Encoding: gzip"],
        ["User-Agent: Mozilla/5.0"],
        [PATRONI, "Grpc-Metadata-Hasleader: true"],
    ):
        assert count_errors(EVERYDAY_REQUESTS, *headers) == len(EVERYDAY_REQUESTS), headers
    for headers in ([], ["User-Agent: Python/3.15 aiohttp/3.13"], ["Accept: */*"]):
        assert count_errors(EVERYDAY_REQUESTS, *headers) == 0, headers


def test_starting_member_does_not_keep_the_requests_of_clients_that_left(monkeypatch):
    monkeypatch.setattr(RecordedCall, "is_patient", True)
    cluster = SimulatedCluster()
    client = Client(cluster, starting(cluster))
    left, waiting = (client.begin("KV.Put", PutRequest(b"k")) for _ in range(2))
    left.cancel()
    cluster.run(0.5)
    assert (left.ended, waiting.ended) == (NOT_SENT, None)
