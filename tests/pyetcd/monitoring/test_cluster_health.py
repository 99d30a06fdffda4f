"""Requests for the cluster's health share rounds of reports, which can pass through a relay."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from pyetcd.monitoring.cluster_health import ClusterHealth, observe_peer
from pyetcd.monitoring.report import Report
from pyetcd.monitoring.shared_rounds import PAUSE_SECONDS
from pyetcd.server.cluster.peer_pages import Answer, Unreachable
from tests.pyetcd.fake_server import FIRST, SECOND, THIRD, FakeServer
from tests.support.http import Wire, request
from tests.support.virtual_time import virtual


@virtual
async def test_each_burst_gets_a_new_round_even_after_one_has_failed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rounds = AsyncMock(side_effect=[b"first", ZeroDivisionError(), b"third"])
    monkeypatch.setattr(ClusterHealth, "_page", rounds)
    health = ClusterHealth(Mock(), Mock(), Mock())
    results = []
    for _ in range(3):
        wires = [Wire(health.verdict).send(request()) for _ in range(2)]
        await asyncio.sleep(1)
        results += [None if wire.crashes else wire.response().body for wire in wires]
    assert results == [b"first", b"first", None, None, b"third", b"third"]


@virtual
async def test_steady_requests_cause_few_rounds_and_none_after_a_stop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rounds = AsyncMock(return_value=b"")
    monkeypatch.setattr(ClusterHealth, "_page", rounds)
    health = ClusterHealth(Mock(), Mock(), Mock())
    for _ in range(15):
        Wire(health.verdict).send(request())
        await asyncio.sleep(PAUSE_SECONDS / 10)
    health.stop()
    await asyncio.sleep(2 * PAUSE_SECONDS)
    assert rounds.call_count == 2


REPORT = Answer(200, "", Report(SECOND.id).encode())


def server_with_relay() -> FakeServer:
    """Return a member whose messages to the second member are relayed by the third."""
    server = FakeServer(members=(FIRST, SECOND, THIRD))
    server.config = Mock(election_milliseconds=1000)
    server.transport.peers = {SECOND.id: None, THIRD.id: None}
    server.transport.relays = {SECOND.id: THIRD.id}
    return server


@virtual
async def test_report_is_requested_only_from_the_relay() -> None:
    get = AsyncMock(return_value=REPORT)
    assert (await observe_peer(server_with_relay(), get, SECOND)).report == Report(SECOND.id)
    get.assert_called_once_with(f"{THIRD.peer_urls[0]}/report?member=b")


@virtual
async def test_relay_shares_one_direct_request_and_recovers_from_a_failed_one() -> None:
    get = AsyncMock(side_effect=[Unreachable(), REPORT])
    health = ClusterHealth(server_with_relay(), Mock(), get)
    for status in 502, 200:
        wires = [Wire(health.report).send(request("GET", "/report?member=b")) for _ in range(3)]
        await asyncio.sleep(1)
        assert [wire.response().status for wire in wires] == [status] * 3
    assert wires[0].response().body == REPORT.body
    assert [call.args for call in get.call_args_list] == [(f"{SECOND.peer_urls[0]}/report",)] * 2


@virtual
async def test_stopped_relay_sends_no_more_requests() -> None:
    get = AsyncMock(return_value=REPORT)
    health = ClusterHealth(server_with_relay(), Mock(), get)
    Wire(health.report).send(request("GET", "/report?member=b"))
    health.stop()
    await asyncio.sleep(1)
    get.assert_not_called()


@pytest.mark.parametrize("query", ["member=d", "member=a", "member=", "member=http://elsewhere"])
def test_relay_queries_only_its_peers(query: str) -> None:
    health = ClusterHealth(server_with_relay(), Mock(), Mock())
    assert Wire(health.report).send(request("GET", f"/report?{query}")).response().status == 400
