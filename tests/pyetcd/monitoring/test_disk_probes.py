"""Which requests probe idle disks, and how long they wait for the result."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

import pyetcd.monitoring.exposition  # noqa: F401 (otherwise the first page comes later)
from pyetcd.monitoring.cluster_health import ClusterHealth
from pyetcd.monitoring.disk_probes import ScrapeProbes
from pyetcd.monitoring.prometheus import MetricsPage
from pyetcd.monitoring.report import Report
from pyetcd.server.cluster.peer_pages import Answer
from pyetcd.server.serving import DISK_STALLED
from tests.pyetcd.fake_server import FIRST, SECOND, FakeServer
from tests.pyetcd.monitoring.health_requests import begin
from tests.support.http import Wire, request
from tests.support.virtual_time import virtual


@pytest.mark.parametrize(
    ("path", "probes"),
    [("/health", [True]), ("/readyz", [True]), ("/livez", []), ("/health?serializable=true", [])],
)
def test_checks_that_depend_on_disks_probe_all_of_them(path: str, probes: list[bool]) -> None:
    server = FakeServer()
    begin(server, path)
    assert server.node.probes == probes


@virtual
async def test_scrapes_probe_the_local_disk_at_most_every_ten_seconds() -> None:
    server = Mock(call_later=asyncio.get_running_loop().call_later)
    page = MetricsPage(server.call_later, float, on_scrape=ScrapeProbes(server).on_scrape)
    for _ in range(5):
        page.get(Mock())
        await asyncio.sleep(3)
    assert server.node.probe_disks.call_args_list == [((), {"everywhere": False})] * 2


@pytest.mark.parametrize(("write_seconds", "waited_seconds"), [(0.2, 0.2), (60, 1)])
@virtual
async def test_report_waits_briefly_for_its_probe(
    write_seconds: float, waited_seconds: float
) -> None:
    server, reporter = FakeServer(), Mock()
    reporter.report.return_value = Report()
    core = server.node.core
    core.awaits_disk = True
    asyncio.get_running_loop().call_later(write_seconds, setattr, core, "awaits_disk", False)
    wire = Wire(ClusterHealth(server, reporter, Mock()).report).send(request("GET", "/report"))
    await asyncio.sleep(waited_seconds - 0.05)
    assert (server.node.probes, reporter.report.called) == ([False], False)
    await asyncio.sleep(0.1)
    assert wire.response().status == 200


@pytest.mark.parametrize(("write_seconds", "status"), [(0.2, 200), (3.1, 503)])
@virtual
async def test_health_includes_the_result_of_its_probe(write_seconds: float, status: int) -> None:
    server = FakeServer()
    server.read_index = lambda done: done(None)
    core = server.node.core
    core.awaits_disk = True
    wire = begin(server, "/health")
    await asyncio.sleep(write_seconds)
    core.awaits_disk, server.unable = False, (DISK_STALLED,) if status == 503 else ()
    await asyncio.sleep(0.05)
    assert wire.response().status == status


async def observe(get: AsyncMock) -> Report | None:
    server = FakeServer(members=(FIRST, SECOND))
    server.config = Mock(election_milliseconds=1000)
    server.transport.peers = {SECOND.id: None}
    (observed,) = await ClusterHealth(server, Mock(), get)._observe_until_disks_are_known([SECOND])
    return observed.report


@virtual
async def test_verdict_polls_again_only_while_a_disk_write_is_pending() -> None:
    fine, stalled = Report(SECOND.id), Report(SECOND.id, stalled=[SECOND.id])
    busy = Report(SECOND.id, awaits_disk=True)
    for reports in [fine], [busy, busy, stalled, stalled], [stalled, fine]:
        get = AsyncMock(side_effect=[Answer(200, "", report.encode()) for report in reports])
        assert await observe(get) == reports[-1]
        assert get.call_count == len(reports)


@virtual
async def test_verdict_does_not_wait_forever_for_a_write() -> None:
    async def respond(_: str) -> Answer:
        await asyncio.sleep(0.5)
        return Answer(200, "", Report(SECOND.id, awaits_disk=True).encode())

    assert await asyncio.wait_for(observe(AsyncMock(side_effect=respond)), 5)
