"""Cleanups against a scripted cluster, in virtual time."""

import asyncio

import pytest

from pyetcd.client import Refused, Unavailable
from pyetcd.client.cleanup import Cleanups
from tests.support.virtual_time import virtual


@pytest.mark.parametrize("error", [Unavailable(()), Refused(429)])
@pytest.mark.parametrize(("outage", "delay", "attempts"), [(2, 0.5, 10), (1000, 10, 150)])
@virtual
async def test_retries_slow_down_during_an_outage_and_succeed_after_it(
    error, outage, delay, attempts
):
    now, times, failures = asyncio.get_running_loop().time, [], []
    started_at = now()

    async def request(_: bool) -> None:
        times.append(now() - started_at)
        if times[-1] < outage:
            raise error.with_traceback(None)

    cleanup = Cleanups().start(lambda cleanup: cleanup.send(request), 5, failures.append)
    await cleanup.wait()
    assert (now(), failures) == (started_at, [error])
    await cleanup.task
    assert outage <= times[-1] <= outage + delay
    assert len(times) <= attempts


@pytest.mark.parametrize(("maybe_done", "attempts"), [(False, [False]), (True, [False, True])])
@virtual
async def test_caller_waits_for_one_immediate_retry_if_the_outcome_is_unknown(maybe_done, attempts):
    now, retries = asyncio.get_running_loop().time, []
    started_at = now()

    async def request(is_retry: bool) -> None:
        retries.append(is_retry)
        assert len(retries) < 10, "retried without a delay"
        raise Unavailable((), maybe_done=maybe_done)

    cleanup = Cleanups().start(lambda cleanup: cleanup.send(request), 5)
    await cleanup.wait()
    assert (retries, now()) == (attempts, started_at)
    cleanup.task.cancel()


@virtual
async def test_refusal_is_reported_and_not_retried():
    refusal, failures = Refused(403), []

    async def request(is_retry: bool) -> None:
        assert not is_retry
        raise refusal

    await Cleanups().start(lambda cleanup: cleanup.send(request), 5, failures.append).task
    assert failures == [refusal]


@virtual
async def test_close_cancels_a_hung_cleanup_after_its_timeout():
    now, cleanups, closed = asyncio.get_running_loop().time, Cleanups(), []
    started_at = now()

    async def close_connections() -> None:
        closed.append(now() - started_at)

    hung = cleanups.start(lambda _: asyncio.Event().wait(), 5)
    await cleanups.close(close_connections)
    assert (closed, hung.task.cancelled()) == ([pytest.approx(5)], True)
