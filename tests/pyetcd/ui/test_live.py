"""The events that tell open pages about a member."""

import http.client
import json
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from pyetcd.http import Router
from pyetcd.member.pages import Ports, routes
from pyetcd.monitoring.activity import Activity
from pyetcd.ui.live import MAX_PAGES, Live
from raft import DiskDurations, Durations, Leadership
from tests.pyetcd.fake_server import FakeServer
from tests.support.http import Wire, request


@contextmanager
def opened(member):
    """Connect as a page does; yield the events as an endless iterator."""
    with closing(
        http.client.HTTPConnection(member.url.removeprefix("http://"), timeout=20)
    ) as page:
        page.request("GET", "/ui/live")
        response = page.getresponse()
        assert response.headers["Content-Type"] == "text/event-stream"
        lines = iter(response.readline, b"")
        yield (json.loads(line[6:]) for line in lines if line.startswith(b"data: "))


@pytest.mark.slow
def test_page_sees_election_with_its_votes(etcd_cluster):
    leader, winner = etcd_cluster.leader, etcd_cluster.followers[0]
    with opened(winner) as events:
        before = next(events)
        assert (before["id"], before["role"]) == (f"{winner.member_id:x}", "follower")
        assert before["leader"] == f"{leader.member_id:x}"
        leader.transfer_leadership(winner)
        steps = []

        def find(**expected):
            return next((step for step in steps if expected.items() <= step.items()), None)

        while (win := find(role="leader")) is None:
            steps += next(events)["steps"]
    assert (win["leader"], win["term"] > before["term"]) == (before["id"], True)
    assert find(role="candidate", term=win["term"])
    assert find(granted=True, isPreVote=False, term=win["term"])


def test_page_sees_no_election_from_before_it_was_opened():
    server = FakeServer()
    server.observer = None
    server.pending = SimpleNamespace(count=0, durations=Durations())
    server.node.disk_durations = DiskDurations()
    live = Live(server, [lambda: Activity(writes=0, reads=0, watches=0)])
    router = Router(routes(Ports.CLIENT, live=live))
    Wire(router).send(request(target="/ui/live")).disconnect()
    server.observer.on_leadership(Leadership(term=4, leader=1, role="leader"))
    _, send = server.timers.pop()
    send()
    later = Wire(router).send(request(target="/ui/live"))
    assert b'"steps":[]' in later.sent


@pytest.mark.slow
def test_bug_in_the_web_ui_stops_no_member(etcd_cluster, monkeypatch):
    monkeypatch.setattr(Live, "on_leadership", lambda *_: 1 / 0)
    winner = etcd_cluster.followers[0]
    with opened(winner) as events:
        next(events)
        etcd_cluster.leader.transfer_leadership(winner)
        winner.client.put("key", "value")
        while next(events)["role"] != "leader":
            pass


@pytest.mark.slow
@pytest.mark.every_build
def test_page_sees_reads_and_watches(etcd):
    # The watch comes first, because it reads its keys when it starts.
    with etcd.client.watch("key"), opened(etcd) as events:
        first = next(events)
        etcd.client.get("key")
        reads = first["reads"] + 1
        while ((event := next(events))["reads"], event["watches"]) != (reads, 1):
            assert event["reads"] <= reads


@pytest.mark.slow
def test_page_sees_messages_and_writes(etcd_cluster):
    follower = etcd_cluster.followers[0]
    # The follower answers when it has applied all earlier writes.
    follower.client.get("key")
    with opened(follower) as events:
        event = first = next(events)
        follower.client.put("key", "value")
        senders = set()
        while not senders or event["writes"] == first["writes"]:
            event = next(events)
            # The second kind if an election has made this follower the leader
            kinds = ("Append", "AppendResponse")
            senders |= {sender for sender, kind, _ in event["messages"] if kind in kinds}
        assert senders < {member["id"] for member in event["members"]}
        assert event["appliedIndex"] > first["appliedIndex"]
        assert event["writes"] == first["writes"] + 1


@pytest.mark.slow
def test_too_many_open_pages_are_rejected(etcd):
    with ExitStack() as pages:
        for _ in range(MAX_PAGES):
            next(pages.enter_context(opened(etcd)))
        with pytest.raises(HTTPError, match="503") as raised:
            urlopen(f"{etcd.url}/ui/live", timeout=20)
        raised.value.close()
