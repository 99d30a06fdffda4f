"""Renewals through outages, in virtual time."""

import asyncio
from collections.abc import Callable
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest

from pyetcd.client import Unavailable
from pyetcd.client.endpoints import Endpoints, Ranked
from pyetcd.client.renewal import ELECTION_SECONDS, Renewal, Renewals
from tests.support.virtual_time import virtual

TTL = 20


class Members:
    """Members that respond after `latency`, if `works(number, seconds since the start)` is true."""

    def __init__(
        self,
        monkeypatch: pytest.MonkeyPatch,
        count: int,
        works: Callable[[int, float], bool] = lambda *_: True,
        *,
        hangs: bool = True,
        latency: float = 0.05,
    ) -> None:
        self.now = asyncio.get_running_loop().time
        monkeypatch.setattr("pyetcd.client.renewal.time", SimpleNamespace(monotonic=self.now))
        self.endpoints = Endpoints(Ranked(f"http://m{number}" for number in range(count)))
        self.renewals = Renewals(self.endpoints)
        self.works, self.hangs, self.latency = works, hangs, latency
        self.started_at = self.now()
        self.requests = self.in_flight = self.most_in_flight = 0
        self.ttl = TTL
        # When each request was sent, and to which member
        self.sent: list[tuple[float, int]] = []
        self.tasks: list[asyncio.Task[None]] = []

    def keep(self, ttl: int = TTL) -> Renewal:
        renewal = Renewal()
        renewal.start(self.now(), ttl)
        self.tasks.append(asyncio.create_task(renewal.run(self.renewals, self.renew)))
        return renewal

    async def renew(self, url: str, timeout_seconds: float) -> int:
        self.requests += 1
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        try:
            number, sent_at = int(url[-1]), self.now() - self.started_at
            self.sent.append((sent_at, number))
            if self.works(number, sent_at) and self.works(number, sent_at + self.latency):
                await asyncio.sleep(self.latency)
                return self.ttl
            await asyncio.sleep(timeout_seconds if self.hangs else 0.001)
            raise Unavailable(())
        finally:
            self.in_flight -= 1


@pytest.mark.slow
@pytest.mark.parametrize("hangs", [True, False])
@pytest.mark.parametrize("count", [1, 3, 5])
@virtual
async def test_lease_survives_if_any_member_works_for_one_second(monkeypatch, count, hangs):
    first_retry = TTL / 4 + (ELECTION_SECONDS if hangs else 0)
    for working in range(count):
        for tenth in range(int(10 * first_retry), 10 * (TTL - 1), 7):

            def works(number, seconds, working=working, start=tenth / 10):
                return number == working and start <= seconds <= start + 1

            members = Members(monkeypatch, count, works, hangs=hangs)
            renewal = members.keep()
            await asyncio.sleep(TTL + 1)
            assert renewal.seconds_left, (working, tenth)
            members.tasks[0].cancel()


@pytest.mark.sampled
@pytest.mark.parametrize("hangs", [True, False])
@pytest.mark.parametrize("period", [TTL / 2, TTL - 1, TTL])
@virtual
async def test_lease_survives_repeated_outages_with_one_good_second_each(
    monkeypatch, hangs, period
):
    members = Members(monkeypatch, 3, lambda _, seconds: (seconds - 7) % period < 1, hangs=hangs)
    renewal = members.keep()
    await asyncio.sleep(30 * TTL)
    assert renewal.seconds_left


@virtual
async def test_healthy_lease_is_renewed_four_times_per_ttl_even_after_an_outage(monkeypatch):
    members = Members(monkeypatch, 3, lambda _, seconds: not 102 < seconds < 110)
    members.keep()
    await asyncio.sleep(5 * TTL + 1)
    assert members.requests == 20
    await asyncio.sleep(2 * TTL)
    members.requests = 0
    await asyncio.sleep(5 * TTL)
    assert members.requests == 20


@virtual
async def test_election_causes_no_retry_unless_the_lease_is_short_or_was_just_in_danger(
    monkeypatch,
):
    async def count_retries(seconds):
        members.latency, members.most_in_flight = 2, 0
        await asyncio.sleep(seconds)
        members.latency = 0.05
        return members.most_in_flight - 1

    members = Members(monkeypatch, 3, lambda _, seconds: not 19 < seconds < 29)
    members.keep()
    assert await count_retries(10) == 0
    await asyncio.sleep(20)
    assert await count_retries(3) > 0
    await asyncio.sleep(TTL)
    assert await count_retries(10) == 0
    members.ttl = 4
    await asyncio.sleep(TTL)
    assert await count_retries(2) > 0


@pytest.mark.parametrize(("leases", "ttl", "expected"), [(1, TTL, 1), (1, 3, 0), (300, TTL, 50)])
@virtual
async def test_only_first_attempts_with_time_to_spare_may_be_delayed(
    monkeypatch, leases, ttl, expected
):
    members, delayed = Members(monkeypatch, 3), []

    async def fail_lazily(url, timeout_seconds):
        delayed.append(url)
        raise Unavailable(())

    renewals = [Renewal() for _ in range(leases)]
    for renewal in renewals:
        renewal.start(members.now(), ttl)
        running = renewal.run(members.renewals, members.renew, fail_lazily)
        members.tasks.append(asyncio.create_task(running))
    await asyncio.sleep(ttl / 4 + 2)
    assert len(delayed) == expected
    assert all(renewal.seconds_left > TTL - 3 for renewal in renewals)


@pytest.mark.parametrize("ttl", [3, TTL])
@virtual
async def test_overlapping_renewals_of_healthy_leases_are_not_retried(monkeypatch, ttl):
    members = Members(monkeypatch, 3)
    for _ in range(50):
        members.keep(ttl)
        await asyncio.sleep(0.02)
    await asyncio.sleep(ttl / 4 + 0.5)
    assert members.requests == 50


@pytest.mark.parametrize("preferred", range(3))
@pytest.mark.parametrize(("ttl", "grace"), [(2, 0), (4, 0.5), (8, 2), (TTL, ELECTION_SECONDS)])
@virtual
async def test_hung_renewal_is_retried_at_each_member_in_turn_after_the_time_it_can_spare(
    monkeypatch, ttl, grace, preferred
):
    members = Members(monkeypatch, 3, lambda _, seconds: seconds < ttl / 3)
    members.ttl = ttl
    members.keep(ttl)
    await asyncio.sleep(ttl / 3)
    members.endpoints.prefer(f"http://m{preferred}")
    await asyncio.sleep(ttl)
    times, numbers = zip(*members.sent[1:], strict=True)
    assert times[0] == pytest.approx(ttl / 2)
    assert grace - 0.01 < times[1] - times[0] < grace + 0.21
    assert numbers[:6] == tuple((preferred + step) % 3 for step in range(6))
    assert members.in_flight == 0


@pytest.mark.parametrize("hangs", [True, False])
@pytest.mark.parametrize("due_at", [0.3, 0.6, 0.72])
@virtual
async def test_other_renewals_follow_a_successful_retry_at_once(monkeypatch, hangs, due_at):
    """A short lease is due at 0.5 s. The other one is due before it, after it, or in its retry."""
    members = Members(monkeypatch, 3, lambda number, _: number > 0, hangs=hangs)
    other = members.keep()
    await asyncio.sleep(TTL / 4 - due_at)
    short = members.keep(2)
    await asyncio.sleep(0.85)
    assert short.seconds_left > TTL - 1
    # An attempt that is younger than the retry has not yet shown that its member is slower.
    assert (other.seconds_left > TTL - 1) != (hangs and due_at > 0.7)


@pytest.mark.parametrize(("reported", "expected"), [(1, TTL), (TTL - 1, TTL / 4 + TTL - 1)])
@virtual
async def test_renewal_extends_a_lease_as_reported_but_never_shortens_it(
    monkeypatch, reported, expected
):
    members = Members(monkeypatch, 1)
    members.ttl = reported
    renewal = members.keep()
    await asyncio.sleep(TTL / 4 + 0.1)
    assert renewal.expires_at - members.started_at == pytest.approx(expected)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(8))
@virtual
async def test_client_never_relies_on_a_lease_for_longer_than_the_server_keeps_it(
    monkeypatch, seed
):
    """Requests and responses are delayed or lost at random, and so overtake each other."""
    random = Random(seed)
    members = Members(monkeypatch, random.randint(1, 3))
    delays = (0.001, 0.05, *random.choices((0.5, 2, 6), k=8))
    # When each lease expires on the server, and the leases that the client has reported as lost
    expires_at, lost = {}, set()
    relied_on = []

    async def renew(renewal, ttl, url, timeout_seconds):
        await asyncio.sleep(random.choice(delays) * random.random())
        if random.random() < 0.3:
            raise Unavailable(())
        if is_alive := members.now() < expires_at[renewal]:
            expires_at[renewal] = members.now() + ttl
        await asyncio.sleep(random.choice(delays) * random.random())
        if random.random() < 0.3:
            raise Unavailable(())
        return ttl if is_alive else 0

    async def hold(ttl):
        renewal, asked_at = Renewal(), members.now()
        expires_at[renewal] = asked_at + ttl
        await asyncio.sleep(random.uniform(0, ttl * 0.9))
        renewal.start(asked_at, ttl)
        await renewal.make_fresh(members.renewals, partial(renew, renewal, ttl))
        relied_on.append(renewal)
        await renewal.run(members.renewals, partial(renew, renewal, ttl))
        assert not renewal.seconds_left

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(hold(ttl)) for ttl in (1, 2, 2, 3, 3, 5, 10, TTL)]
        for _ in range(600):
            await asyncio.sleep(0.05)
            for renewal in relied_on:
                if renewal.seconds_left:
                    assert renewal not in lost
                    assert renewal.expires_at <= expires_at[renewal]
                else:
                    lost.add(renewal)
        assert sum(task.done() for task in tasks) == len(lost) > 0
        for task in tasks:
            task.cancel()


@virtual
async def test_lease_is_lost_when_its_ttl_elapses_or_the_server_reports_it_expired(monkeypatch):
    unreachable, gone = Members(monkeypatch, 3, lambda *_: False), Members(monkeypatch, 3)
    gone.ttl = 0
    renewals = unreachable.keep(), gone.keep()
    await asyncio.sleep(TTL / 4 + 0.1)
    assert (unreachable.tasks[0].done(), gone.tasks[0].done()) == (False, True)
    await asyncio.sleep(TTL * 3 / 4)
    assert unreachable.tasks[0].done()
    assert [renewal.seconds_left for renewal in renewals] == [0, 0]
    assert unreachable.in_flight == 0


@virtual
async def test_response_does_not_revive_a_lease_that_was_reported_as_lost(monkeypatch):
    members = Members(monkeypatch, 1)
    renewal = members.keep()
    await asyncio.sleep(TTL / 4 + 0.01)
    renewal.stop()
    await asyncio.sleep(1)
    assert (renewal.seconds_left, members.tasks[0].done()) == (0, True)


@pytest.mark.parametrize("hangs", [True, False])
@virtual
async def test_many_leases_share_their_retries_and_recover_together(monkeypatch, hangs):
    members = Members(monkeypatch, 3, lambda number, at: number == 2 and 15 < at < 16, hangs=hangs)
    renewals = [members.keep() for _ in range(300)]
    await asyncio.sleep(15)
    assert members.requests < 300 + 60
    await asyncio.sleep(TTL - 14)
    assert all(renewal.seconds_left for renewal in renewals)
    assert members.endpoints.preferred == "http://m2"


@virtual
async def test_cluster_that_resumes_after_a_pause_is_not_flooded(monkeypatch):
    members = Members(monkeypatch, 3)
    respond, resumed = members.renew, asyncio.Event()

    async def renew_after_the_pause(url: str, timeout_seconds: float) -> int:
        members.in_flight += 1
        try:
            await resumed.wait()
        finally:
            members.in_flight -= 1
        return await respond(url, timeout_seconds)

    members.renew = renew_after_the_pause
    renewals = [members.keep() for _ in range(500)]
    await asyncio.sleep(TTL / 4 + 4)
    assert members.in_flight <= 130
    resumed.set()
    await asyncio.sleep(1)
    assert min(renewal.seconds_left for renewal in renewals) > TTL - 6
    assert members.most_in_flight <= 130
    assert members.requests < 2 * len(renewals)


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_burst_of_healthy_renewals_stays_on_its_endpoint(monkeypatch):
    members = Members(monkeypatch, 3, latency=0.04)
    renewals = [members.keep() for _ in range(1000)]
    await asyncio.sleep(TTL / 4 + 1)
    assert min(renewal.seconds_left for renewal in renewals) > TTL - 1.1
    assert members.endpoints.preferred == "http://m0"


@pytest.mark.slow
@virtual
async def test_burst_of_renewals_changes_its_endpoint_only_once(monkeypatch):
    members = Members(monkeypatch, 3, lambda number, _: number > 0, latency=0.09)
    renewals = [members.keep() for _ in range(500)]
    await asyncio.sleep(TTL / 4 + ELECTION_SECONDS + 1)
    assert min(renewal.seconds_left for renewal in renewals) > TTL - 1
    assert members.endpoints.preferred == "http://m1"


@virtual
async def test_unexpected_error_reaches_the_caller(monkeypatch):
    members = Members(monkeypatch, 1, lambda *_: 1 / 0)
    members.keep()
    with pytest.raises(ZeroDivisionError):
        await members.tasks[0]


@virtual
async def test_renewal_that_an_outage_only_delayed_counts_as_a_recovery(monkeypatch):
    """The first attempt gets through at 12 s, and the next outage lasts from 13 s to 32.1 s."""
    members = Members(monkeypatch, 1, lambda _, seconds: 11.98 <= seconds < 13 or seconds > 32.1)
    renew = members.renew

    async def delay_first(url, timeout_seconds):
        if members.now() - members.started_at < 5.01:
            await asyncio.sleep(6.99)
            return TTL
        return await renew(url, timeout_seconds)

    members.renew = delay_first
    renewal = members.keep()
    await asyncio.sleep(2 * TTL)
    assert renewal.seconds_left


@virtual
async def test_retries_continue_for_one_lease_after_another_has_been_lost(monkeypatch):
    members = Members(monkeypatch, 1, lambda _, seconds: seconds > TTL + 2, hangs=False)
    first = members.keep()
    await asyncio.sleep(5)
    second = members.keep()
    await asyncio.sleep(TTL + 1)
    assert not first.seconds_left
    assert second.seconds_left


@virtual
async def test_lease_whose_renewal_always_fails_does_not_starve_the_others(monkeypatch):
    async def fail(url, timeout_seconds):
        raise Unavailable(())

    members = Members(monkeypatch, 1, lambda _, seconds: seconds > TTL / 2, hangs=False)
    renew, members.renew = members.renew, fail
    members.keep()
    await asyncio.sleep(0.1)
    members.renew = renew
    healthy = members.keep()
    await asyncio.sleep(TTL / 2 + 2)
    assert healthy.seconds_left > TTL / 2
