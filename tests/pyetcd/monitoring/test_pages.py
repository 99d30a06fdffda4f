"""The pages that belong to no version of the API, on both ports, as etcd 2.3.8 has them."""

import json

import pytest

from pyetcd.http import Router
from pyetcd.member.pages import Ports, routes
from pyetcd.monitoring.health_checks import HealthChecks
from pyetcd.monitoring.pages import Pages
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.cluster.membership import members_from_peer_json
from pyetcd.server.serving import DISK_FULL, NO_LEADER
from raft import Status
from raft.consensus.progress import ProgressState
from raft.consensus.state import FollowerStatus
from tests.pyetcd.fake_server import FIRST, SECOND, FakeServer
from tests.support.http import Response, Wire, request

TEXT = "text/plain; charset=utf-8"


def begin(server: FakeServer, path: str, method: str = "GET", body: bytes = b"") -> Wire:
    """Send a request to the client port; it may not be answered yet."""
    health = HealthChecks(server, list)
    return Wire(Router(routes(Ports.CLIENT, info=Pages(server), health=health))).send(
        request(method, path, body)
    )


def ask_peer_port(path: str, method: str = "GET") -> Response:
    return (
        Wire(Router(routes(Ports.PEER, info=Pages(FakeServer()))))
        .send(request(method, path))
        .response()
    )


@pytest.mark.parametrize("agreed", [None, "3.6.0"])
def test_version_shows_member_and_cluster_version(agreed):
    server = FakeServer()
    if agreed is not None:
        server.cluster.set_version(agreed)
    response = begin(server, "/version").response()
    cluster, storage = ("3.7.0", agreed) if agreed else ("not_decided", "unknown")
    body = f'{{"etcdserver":"3.7.5","etcdcluster":"{cluster}","storage":"{storage}"}}'
    assert (response.status, response.body) == (200, body.encode())
    assert response.header("Content-Type") == "application/json"


def test_members_are_a_list_with_numeric_ids():
    response = begin(FakeServer(), "/members").response()
    assert response == ask_peer_port("/members")
    assert response.header("X-Etcd-Cluster-Id") == "c1"
    assert members_from_peer_json(response.body) == [FIRST, SECOND]
    assert list(json.loads(response.body)[0]) == ["id", "peerURLs", "name", "clientURLs"]


def test_probing_endpoint_returns_the_time():
    response = ask_peer_port("/raft/probing", "POST")
    assert (response.status, response.header("Content-Type")) == (200, TEXT)
    assert response.body == b'{"OK":true,"Now":"2016-01-25T19:01:12.500000Z"}\n'


@pytest.mark.parametrize("path", ["/health", "/v2/keys/", "/metrics"])
def test_peer_port_serves_no_client_pages(path):
    assert ask_peer_port(path).status == 404


# --------------------------------------------------------------------------------------- health


def test_health_with_confirmed_quorum_is_true():
    server = FakeServer()
    wire = begin(server, "/health")
    assert wire.sent == b""
    server.readers.pop()(None)
    response = wire.response()
    assert (response.status, response.body) == (200, b'{"health":"true","reason":""}')


def test_health_without_leader_is_false_at_once():
    response = begin(FakeServer(unable=(NO_LEADER,)), "/health").response()
    body = b'{"health":"false","reason":"RAFT NO LEADER"}\n'
    assert (response.status, response.body) == (503, body)


def test_health_of_stopping_server_is_false():
    server = FakeServer()
    wire = begin(server, "/health")
    server.readers.pop()(RaftInternal("etcdserver: server stopped"))
    assert wire.response().status == 503


def test_health_with_full_disk_is_false_with_reason():
    response = begin(FakeServer(unable=(DISK_FULL,)), "/health").response()
    assert response.status == 503
    assert json.loads(response.body) == {"health": "false", "reason": "no space left on the disk"}


def test_health_waits_as_long_as_a_linearizable_read():
    server = FakeServer()
    wire = begin(server, "/health")
    for _, expire in server.timers:
        expire()
    server.readers.pop()(None)
    assert wire.response().status == 200


def test_health_is_false_if_the_read_times_out():
    server = FakeServer()
    wire = begin(server, "/health")
    server.readers.pop()(RaftInternal("etcdserver: request timed out"))
    assert wire.response().status == 503
    reason = "RANGE ERROR:etcdserver: request timed out"
    assert json.loads(wire.response().body)["reason"] == reason


# ------------------------------------------------------------------------------------ variables


def test_variables_are_printed_as_by_go_expvar():
    response = begin(FakeServer(), "/debug/vars").response()
    assert response.header("Content-Type") == "application/json; charset=utf-8"
    assert response.body.startswith(b'{\n"cmdline": [')
    assert response.body.endswith(b"}\n}\n")
    names = list(json.loads(response.body))
    assert names == ["cmdline", "file_descriptor_limit", "raft.status"]


def test_variables_show_the_status_of_raft():
    server = FakeServer()
    followers = {SECOND.id: FollowerStatus(11, 12, ProgressState.REPLICATE, True)}
    server.node.core.answer = Status(FIRST.id, 3, 0, "pre_candidate", 0, 13, 12, 12, 0, followers)
    assert json.loads(begin(server, "/debug/vars").response().body)["raft.status"] == {
        "id": "a",
        "term": 3,
        "vote": "0",
        "commit": 12,
        "lead": "0",
        "raftState": "StatePreCandidate",
        "progress": {"b": {"match": 11, "next": 12, "state": "ProgressStateReplicate"}},
    }
