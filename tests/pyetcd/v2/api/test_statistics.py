"""`/v2/stats` and `/v2/machines`."""

import json

from pyetcd.http import Route, Router
from pyetcd.v2.api.statistics import Statistics
from raft.transport import PeerStats
from tests.pyetcd.fake_server import SECOND, FakeServer
from tests.support.http import Response, Wire, request


def ask(page: str, server: FakeServer | None = None) -> Response:
    server = server or FakeServer()
    handler = getattr(Statistics(server, server.store), page)
    return Wire(Router([Route(b"/", {None: handler})])).send(request("GET", "/")).response()


def test_machines_are_all_client_urls_sorted():
    response = ask("machines")
    assert response.body == b"http://127.0.0.1:4001, http://127.0.0.1:4002"
    assert response.header("Content-Type") == "text/plain; charset=utf-8"


def test_self_stats_of_leader_show_time_of_its_election():
    document = json.loads(ask("of_member").body)
    assert (document["name"], document["id"], document["state"]) == ("first", "a", "StateLeader")
    assert document["startTime"] == "2016-01-25T19:01:02Z"
    assert document["leaderInfo"] == {
        "leader": "a",
        "uptime": "5s",
        "startTime": "2016-01-25T19:01:07.5Z",
    }


def test_self_stats_before_first_leader_show_start_time():
    server = FakeServer(leader=0, is_leader=False, leader_since=0.0)
    document = json.loads(ask("of_member", server).body)
    assert document["state"] == "StateFollower"
    assert document["leaderInfo"] == {
        "leader": "",
        "uptime": "10.5s",
        "startTime": "2016-01-25T19:01:02Z",
    }


def test_leader_stats_show_every_follower():
    server = FakeServer()
    stats = PeerStats(messages_sent=7, messages_dropped=2)
    server.transport.peers = {SECOND.id: stats, 0xC: None}  # the second one is being removed
    document = json.loads(ask("of_leader", server).body)
    assert (document["leader"], list(document["followers"])) == ("a", ["b"])
    assert document["followers"]["b"]["counts"] == {"fail": 2, "success": 7}


def test_leader_stats_of_follower_are_refused():
    response = ask("of_leader", FakeServer(is_leader=False))
    assert (response.status, response.body) == (403, b'{"message":"not current leader"}')


def test_store_stats_have_all_counters():
    assert len(json.loads(ask("of_store").body)) == 16
