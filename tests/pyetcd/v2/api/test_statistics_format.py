"""The documents of `/v2/stats` have the bytes of etcd 2.3.8."""

import json

import pytest

from pyetcd.base.parsers.go_duration import to_text
from pyetcd.server.traffic import Traffic
from pyetcd.v2.api.statistics import leader_document, self_document
from raft.transport import PeerStats
from tests.pyetcd.fake_server import FakeServer

SECOND = 1_000_000_000
NOW = 1_453_748_472_500_000_000


def document_of(*, name="n", leader=0xA, traffic=None, loop_now=62.5):
    """Return the document of a member that started 90 s ago, and has had a leader since 1.0."""
    server = FakeServer(name=name, leader=leader, leader_since=1.0, traffic=traffic or Traffic())
    server.started_at, server.wall_time = NOW - 90 * SECOND, NOW
    server.loop_time = lambda: loop_now
    return self_document(server)


def test_idle_leader_shows_no_rates():
    assert document_of() == (
        b'{"name":"n","id":"a","state":"StateLeader","startTime":"2016-01-25T18:59:42.5Z",'
        b'"leaderInfo":{"leader":"a","uptime":"1m1.5s","startTime":"2016-01-25T19:00:11Z"},'
        b'"recvAppendRequestCnt":0,"sendAppendRequestCnt":0}'
    )


def test_follower_shows_its_leader():
    document = json.loads(document_of(leader=0xB))
    assert (document["state"], document["leaderInfo"]["leader"]) == ("StateFollower", "b")
    document = json.loads(document_of(leader=0))
    assert (document["state"], document["leaderInfo"]["leader"]) == ("StateFollower", "")


def test_name_is_escaped_as_in_go():
    assert rb'"name":"\u003cb\u003e"' in document_of(name="<b>")


def test_counts_and_rates_are_shown_in_both_directions():
    traffic = Traffic()
    for tenth in range(3):
        traffic.on_append_received(100, 4 + tenth / 4)
        traffic.on_append_sent(0xB, 0, 50, 4 + tenth / 4)
        traffic.on_append_sent(0xC, 0, 50, 4 + tenth / 4)
    text = document_of(traffic=traffic, loop_now=5.0)
    document = json.loads(text)
    assert (document["recvAppendRequestCnt"], document["sendAppendRequestCnt"]) == (3, 6)
    assert (document["recvPkgRate"], document["recvBandwidthRate"]) == (4, 400)
    assert (document["sendPkgRate"], document["sendBandwidthRate"]) == (10, 500)
    assert b'"recvPkgRate":4,' in text
    assert list(document)[5:] == [
        "recvAppendRequestCnt",
        "recvPkgRate",
        "recvBandwidthRate",
        "sendAppendRequestCnt",
        "sendPkgRate",
        "sendBandwidthRate",
    ]


def test_single_leader_shows_no_followers():
    assert leader_document(0xA, {}, Traffic()) == b'{"leader":"a","followers":{}}'


def test_leader_shows_the_latency_of_its_followers():
    traffic = Traffic()
    traffic.on_append_sent(0x10, 1, 10, 1.0)
    traffic.on_append_acknowledged(0x10, 1, 1.5)
    followers = {0xB: PeerStats(messages_dropped=1, messages_sent=2), 0x10: PeerStats()}
    assert leader_document(0xA, followers, traffic) == (
        b'{"leader":"a","followers":{"10":{"latency":{"current":500,"average":500,'
        b'"standardDeviation":0,"minimum":500,"maximum":500},"counts":{"fail":0,"success":0}},'
        b'"b":{"latency":{"current":0,"average":0,"standardDeviation":0,'
        b'"minimum":9223372036854775808,"maximum":0},"counts":{"fail":1,"success":2}}}}'
    )


@pytest.mark.parametrize(
    ("nanoseconds", "text"),
    [
        (0, "0s"),
        (1, "1ns"),
        (999, "999ns"),
        (1_500, "1.5µs"),
        (999_999, "999.999µs"),
        (989_661_252, "989.661252ms"),
        (SECOND, "1s"),
        (59 * SECOND + 1, "59.000000001s"),
        (60 * SECOND, "1m0s"),
        (3_600 * SECOND, "1h0m0s"),
        (90_061 * SECOND + SECOND // 2, "25h1m1.5s"),
        (-SECOND, "-1s"),
    ],
)
def test_duration_has_gos_format(nanoseconds, text):
    assert to_text(nanoseconds) == text
