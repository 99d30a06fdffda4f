"""A slow link is relayed if the detour is faster, and only then."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import permutations

import pytest

from raft.messages import Envelope, Propose
from raft.testing import virtual_time
from raft.testing.network import MemoryNetwork
from raft.transport import Tuning, route
from raft.transport.tunnel import Via, dial_through
from tests.raft.transport.bottlenecks import Bottlenecks
from tests.raft.transport.members import Member, cluster, heartbeat, install

pytestmark = pytest.mark.slow

KB, MB, FAST = 1000, 1000_000, 10**9
ALL_DIRECTIONS = list(permutations((1, 2, 3), 2))


@pytest.fixture
def bottlenecks(monkeypatch: pytest.MonkeyPatch) -> Bottlenecks:
    return Bottlenecks(monkeypatch)


class Traffic:
    """Sends from member 1 to member 3, and records the route."""

    def __init__(self, size: int) -> None:
        self.network = MemoryNetwork(0)
        self.members = [
            Member(id_, tuning=Tuning(), network=self.network) for id_ in range(1, size + 1)
        ]
        self.sender, self.recipient = self.members[0], self.members[2]
        self.sent: list[int] = []
        # Each change of the relay, where 0 is the direct link
        self.routes = [0]
        # Whether member 2 or 3 has ever reported the link as relayed
        self.was_reported = False

    async def run(self, seconds: float, bytes_per_second: int = 0) -> None:
        for _ in range(5 * round(seconds)):
            self.send(bytes_per_second // 5)
            await asyncio.sleep(0.2)
            if (relay := self.sender.transport.relay_to(3)) != self.routes[-1]:
                self.routes.append(relay)
            if self.recipient.transport.relay_from(1) or self.members[1].transport.relayed_links:
                self.was_reported = True

    def send(self, size: int) -> None:
        self.sent.append(len(self.sent) + 1)
        proposal = Envelope(1, 3, 1, Propose([(1, bytes(size))]))
        self.sender.transport.send([proposal, heartbeat(1, 3, self.sent[-1])])

    @property
    def padding_bytes(self) -> int:
        received = self.recipient.transport.stats(1).bytes_received
        return max(0, received - self.sender.transport.stats(3).bytes_sent)


@asynccontextmanager
async def running(size: int = 3) -> AsyncIterator[Traffic]:
    traffic = Traffic(size)
    async with cluster(*traffic.members):
        await traffic.run(3)
        yield traffic


@pytest.mark.every_build
@virtual_time
async def test_slow_link_is_relayed_until_it_recovers_and_again_afterwards(bottlenecks, caplog):
    link = bottlenecks.add(FAST, (1, 3))
    async with running() as traffic:
        transport = traffic.sender.transport
        for _ in range(2):
            link.bytes_per_second = 20 * KB
            await traffic.run(8, 100 * KB)
            assert (transport.relay_to(3), transport.is_too_slow(3)) == (2, True)
            assert traffic.recipient.transport.relay_from(1) == 2
            assert traffic.recipient.transport.relay_to(1) == 0
            assert traffic.recipient.commits == traffic.sent
            await traffic.run(15, 100 * KB)
            link.bytes_per_second = MB  # This is enough, although the detour is much faster.
            await traffic.run(25)
            assert (transport.relay_to(3), transport.is_too_slow(3)) == (0, False)
        assert traffic.routes == [0, 2, 0, 2, 0]
        assert (traffic.recipient.commits, traffic.sender.unreachable) == (traffic.sent, [])
        assert caplog.messages == 2 * ["the link to 3 is too slow; relaying messages through 2"]
        assert traffic.recipient.transport.introduction(1) == "2.3.8"


@pytest.mark.parametrize(
    ("direct", "detour", "load"),
    [(20 * KB, FAST, 30 * KB), (20 * KB, 200 * KB, 100 * KB), (500 * KB, FAST, MB)],
)
@virtual_time
async def test_slow_link_stays_relayed_while_it_is_idle(bottlenecks, direct, detour, load):
    bottlenecks.add(direct, (1, 3))
    bottlenecks.add(detour, (2, 3))
    async with running() as traffic:
        await traffic.run(15, load)
        await traffic.run(40)
        assert traffic.routes == [0, 2]


@virtual_time
async def test_slow_link_is_relayed_in_the_middle_of_a_large_frame(bottlenecks):
    link = bottlenecks.add(20 * KB, (1, 3))
    async with running() as traffic:
        traffic.send(4 * MB)
        await traffic.run(9)
        assert link.queued_bytes < 100 * KB
        assert (traffic.routes, traffic.recipient.commits) == ([0, 2], traffic.sent)


@virtual_time
async def test_slow_link_that_stalls_is_not_used_again_just_because_it_is_idle(bottlenecks):
    async with running() as traffic:
        transport = traffic.sender.transport
        await traffic.run(1, MB)
        await traffic.run(1)
        bottlenecks.add(20 * KB, (1, 3))
        traffic.network.cut([(1, 3)])
        await traffic.run(2, 50 * KB)
        assert (transport.relay_to(3), transport.is_too_slow(3)) == (2, False)
        traffic.network.cut([])
        await traffic.run(30)
        assert (traffic.routes, transport.is_too_slow(3)) == ([0, 2], True)
        traffic.network.cut([(1, 3)])
        await traffic.run(6)
        assert (traffic.routes, transport.is_too_slow(3)) == ([0, 2], False)


@pytest.mark.parametrize("bandwidth", [100 * KB, FAST])
@virtual_time
async def test_link_that_was_cut_during_a_burst_is_used_again(bottlenecks, bandwidth):
    for direction in ALL_DIRECTIONS:
        bottlenecks.add(bandwidth, direction)
    async with running() as traffic:
        traffic.network.cut([(1, 3)])
        await traffic.run(1, MB)
        await traffic.run(15)
        traffic.network.cut([])
        await traffic.run(10)
        assert traffic.routes == [0, 2, 0]


@virtual_time
async def test_detour_is_left_once_it_is_as_slow_as_the_direct_link(bottlenecks):
    bottlenecks.add(20 * KB, (1, 3))
    detour = bottlenecks.add(FAST, (2, 3))
    async with running() as traffic:
        await traffic.run(10, 100 * KB)
        detour.bytes_per_second = 20 * KB
        await traffic.run(50, 100 * KB)
        assert traffic.routes == [0, 2, 0]


@virtual_time
async def test_every_relay_is_tested_until_one_is_faster(bottlenecks):
    bottlenecks.add(20 * KB, (1, 3))
    bottlenecks.add(20 * KB, (2, 3))
    async with running(4) as traffic:
        await traffic.run(20, 100 * KB)
        assert traffic.routes == [0, 4]


@pytest.mark.parametrize("failing", [(1, 3), (2, 3)], ids=["direct", "detour"])
@virtual_time
async def test_link_may_fail_during_a_speed_test(bottlenecks, failing, caplog):
    bottlenecks.add(20 * KB, (1, 3))
    async with running(4) as traffic:
        await traffic.run(4, 100 * KB)
        assert traffic.members[1].transport._local.splices
        traffic.network.cut([failing])
        await traffic.run(14, 100 * KB)
        assert (traffic.routes, traffic.recipient.commits) == ([0, 4], traffic.sent)
        assert ("too slow" in caplog.text) == (failing != (1, 3))


NO_BETTER = {
    "every link": [(50 * KB, direction) for direction in ALL_DIRECTIONS],
    "the sender's uplink": [(50 * KB, (1, 2), (1, 3))],
    "the receiver": [(50 * KB, (1, 3), (2, 3))],
    "a slightly faster detour": [(50 * KB, (1, 3)), (100 * KB, (2, 3))],
}


@pytest.mark.parametrize("limits", NO_BETTER.values(), ids=list(NO_BETTER))
@pytest.mark.parametrize("frame_bytes", [10 * KB, MB])
@virtual_time
async def test_burst_is_not_relayed_if_the_detour_is_no_better(bottlenecks, limits, frame_bytes):
    for limit in limits:
        bottlenecks.add(*limit)
    async with running() as traffic:
        for _ in range(MB // frame_bytes):
            traffic.send(frame_bytes)
        await traffic.run(27)
        assert (traffic.routes, traffic.was_reported) == ([0], False)
        assert traffic.recipient.commits == traffic.sent
        assert traffic.padding_bytes > 0, "the detour was never tested"


@virtual_time
async def test_detour_must_carry_more_than_the_burst_allowance_of_a_rate_limit(bottlenecks):
    bottlenecks.add(5 * KB, (1, 3))
    bottlenecks.add(25 * KB, (2, 3))
    async with running() as traffic:
        await traffic.run(12, 10 * KB)
        assert (traffic.routes, traffic.padding_bytes > 0) == ([0], True)


@virtual_time
async def test_detour_that_is_no_better_is_tested_ever_more_rarely(bottlenecks):
    bottlenecks.add(20 * KB, (1, 3))
    detour = bottlenecks.add(20 * KB, (2, 3))
    async with running() as traffic:
        traffic.send(4 * MB)
        await traffic.run(100)
        # Nothing else has arrived yet. Each test sends two rounds.
        assert traffic.recipient.transport.stats(1).bytes_received < 5 * 100 * KB
        detour.bytes_per_second = FAST
        await traffic.run(85)
        assert (traffic.routes, traffic.recipient.commits) == ([0, 2], traffic.sent)


@virtual_time
async def test_tunnels_do_not_make_the_recipient_forget_the_direct_stream():
    """It would drop the frames that are resent from that stream."""
    async with running() as traffic:
        local, relay = traffic.sender.transport._local, Via(2, traffic.members[1].url)
        for _ in range(10):
            (await dial_through(local, relay, local.hello(3), [traffic.recipient.url])).close()
            await asyncio.sleep(0.05)
        traffic.network.cut([(1, 3)])
        await traffic.run(2)
        assert (traffic.routes, traffic.recipient.commits) == ([0, 2], traffic.sent)


@virtual_time
async def test_healthy_links_are_not_even_tested(bottlenecks):
    for direction in ALL_DIRECTIONS:
        bottlenecks.add(10 * MB, direction)
    async with running() as traffic:
        traffic.network.delay_seconds = (0.15, 0.25)
        traffic.sender.disk.sent = [bytes(MB)] * 10
        traffic.sender.transport.send([install(1, 3)])
        await traffic.run(2, 8 * MB)
        for seconds in (1, 2, 3):
            traffic.network.partition([[3]])
            await traffic.run(seconds, MB)
            traffic.network.partition([])
            await traffic.run(3, MB)
        await traffic.run(1)
        assert (traffic.routes, traffic.padding_bytes) == ([0], 0)


@virtual_time
async def test_link_that_stays_slow_is_tested_ever_more_rarely(bottlenecks, monkeypatch):
    tests, speed_test = [], route.SpeedTest
    monkeypatch.setattr(route, "SpeedTest", lambda *given: tests.append(1) or speed_test(*given))
    bottlenecks.add(20 * KB, (1, 3))
    async with running() as traffic:
        await traffic.run(15, 100 * KB)
        await traffic.run(160)
    assert 4 <= len(tests) <= 9


@virtual_time
async def test_transport_reports_what_has_not_arrived_yet(bottlenecks):
    bottlenecks.add(MB, *ALL_DIRECTIONS)
    async with running() as traffic:
        for _ in range(3):
            traffic.send(MB)
        await traffic.run(1)
        assert traffic.sender.transport.unconfirmed_bytes(3) > MB
        await traffic.run(5)
        assert traffic.sender.transport.unconfirmed_bytes(3) < KB
