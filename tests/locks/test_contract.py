"""What every lock promises: the Lock service, the v3 and v2 clients, and `raft.objects`.

A rule that one lock gains belongs here, so that the others get it too. `test_interruption.py` has
the rule for the blocking interfaces, which needs real threads.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

import pytest

from tests.locks.sites import SITES, Program, Site

TTL = 3
# The moments at which a test steps in. They cover all requests of an acquisition or a release.
MOMENTS = [milliseconds / 1000 for milliseconds in range(0, 36, 3)]
# How late a call may return after its deadline if the cluster does not respond
LATE_SECONDS = 2

# The Lock service does not tell a holder of a deletion, and a raft lock has no key to delete.
with_keys = pytest.mark.parametrize(
    "site", sorted(SITES.keys() - {"service", "raft"}), indirect=True
)


@pytest.fixture(params=SITES)
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    with SITES[request.param]() as opened:
        yield opened


def assert_free(site: Site, program: Program) -> None:
    """Check that nothing is left in the way of an acquisition."""
    attempt = program.attempt()
    assert site.within(1, lambda: attempt.holds)
    attempt.release()
    site.run(0.1)
    assert attempt.error is None


# --------------------------------------------------------------------------------------- exclusion


@pytest.mark.sampled
def test_holder_keeps_the_lock_beyond_its_ttl_and_the_next_gets_a_higher_token(site: Site):
    _, first = site.holder(TTL)
    second = site.program(TTL).attempt()
    assert not site.within(TTL + 1, lambda: second.holds or not first.holds)
    first.release()
    assert site.within(0.3, lambda: second.holds)
    assert (first.holds, first.error) == (False, None)
    assert second.held.token > first.held.token


@pytest.mark.slow
def test_waiter_notices_a_release_at_any_moment(site: Site):
    (program, holder), other = site.holder(), site.program()
    for seconds in MOMENTS:
        waiter = other.attempt()
        site.run(seconds)
        holder.release()
        assert site.within(0.3, lambda waiter=waiter: waiter.holds), seconds
        site.run(0.05)
        program, other, holder = other, program, waiter


# ------------------------------------------------------------------------------------ cancellation


def cancel_repeatedly(site: Site, task: asyncio.Task[object]) -> None:
    """Cancel a task at each of its steps, as anyio's cancel scopes do."""

    def cancel() -> None:
        if task.cancel():
            task.get_loop().call_soon(cancel)

    cancel()
    assert site.within(0.1, task.done)


@pytest.mark.sampled
@pytest.mark.parametrize("stage", ["acquiring", "waiting", "releasing"])
def test_cancellation_at_any_moment_leaves_the_lock_free(site: Site, stage: str):
    program, other = site.program(), site.program()
    for seconds in MOMENTS if stage == "acquiring" else MOMENTS[::3]:
        if stage != "acquiring":
            attempt = holder = (other if stage == "waiting" else program).attempt()
            assert site.within(1, lambda holder=holder: holder.holds)
        if stage == "releasing":
            holder.release()
        else:
            attempt = program.attempt()
        site.run(seconds)
        cancel_repeatedly(site, attempt.task)
        assert attempt.task.cancelled() or stage == "releasing"
        assert not attempt.holds
        if stage == "waiting":
            site.run(0.1)
            assert holder.holds
            holder.release()
            site.run(0.1)
        assert_free(site, other)


def test_release_that_is_cancelled_in_an_outage_completes_afterwards(site: Site):
    _, holder = site.holder()
    other = site.program()
    site.hang(4)
    site.run(3)
    holder.release()
    site.run(0.5)
    cancel_repeatedly(site, holder.task)
    site.run(4)
    assert_free(site, other)


# -------------------------------------------------------------------------------------------- loss


def test_lock_of_a_crashed_holder_is_free_after_its_ttl(site: Site):
    program, holder = site.holder(TTL)
    waiter = site.program(TTL).attempt()
    site.run(0.2)
    program.crash()
    assert not site.within(TTL / 2, lambda: waiter.holds)
    assert site.within(TTL, lambda: waiter.holds)
    assert waiter.held.token > holder.held.token


@pytest.mark.sampled
def test_holder_that_is_cut_off_learns_of_the_loss_before_the_next_one_enters(site: Site):
    program, holder = site.holder(TTL)
    waiter = site.program(TTL).attempt()
    program.cut_off()
    assert site.within(TTL + 2, lambda: waiter.holds or not holder.holds)
    assert not holder.holds
    assert site.within(2, lambda: waiter.holds)
    holder.release()
    assert site.within(11, holder.task.done)
    assert isinstance(holder.error, program.loss_error)
    assert waiter.holds


@with_keys
@pytest.mark.parametrize("held_seconds", [0, 1])
def test_holder_notices_within_a_second_that_its_key_was_deleted(site: Site, held_seconds: int):
    program, holder = site.holder()
    site.run(held_seconds)
    operator = site.program()
    operator.machine.start("evicting", operator.evict(holder.held.token))
    assert site.within(1, lambda: not holder.holds)
    holder.release()
    site.run(0.1)
    assert isinstance(holder.error, program.loss_error)


def test_handled_loss_leaves_later_timeouts_working(site: Site):
    async def work() -> None:
        async with asyncio.timeout(None) as limit:
            with pytest.raises(program.loss_error):  # noqa: PT012
                async with program.lock(None):
                    program.cut_off()
                    with suppress(asyncio.CancelledError):
                        await asyncio.sleep(TTL + 1)
            limit.reschedule(0)
            await asyncio.sleep(1)

    program = site.program(TTL)
    task = program.loop.create_task(work())
    assert site.within(TTL + 12, task.done)
    assert type(task.exception()) is TimeoutError


def test_slow_acquisition_does_not_lose_the_lock(site: Site):
    # A lease that exists already must survive the outage.
    program = site.program(TTL)
    if hasattr(program, "lease"):
        program = site.program()
    site.hang(TTL + 1)
    attempt = program.attempt()
    assert site.within(TTL + 5, lambda: attempt.holds)
    assert not site.within(TTL, lambda: not attempt.holds)


# --------------------------------------------------------------------------------------- deadlines


@pytest.mark.parametrize("wait_seconds", [0, 0.001])
def test_shortest_deadline_is_enough_for_a_free_lock(site: Site, wait_seconds: float):
    attempt = site.program().attempt(wait_seconds)
    assert site.within(0.5, lambda: attempt.holds)


@pytest.mark.sampled
@pytest.mark.parametrize("wait_seconds", [0, 0.3])
def test_waiter_gives_up_at_its_deadline_and_blocks_nobody(site: Site, wait_seconds: float):
    other, holder = site.holder()
    program = site.program()
    waiter = program.attempt(wait_seconds)
    assert not site.within(wait_seconds - 0.02, waiter.task.done)
    assert site.within(0.3, waiter.task.done)
    assert isinstance(waiter.error, program.timeout_error)
    assert holder.holds
    holder.release()
    site.run(0.1)
    assert_free(site, other)


@pytest.mark.sampled
@pytest.mark.parametrize("hangs_after", [0, 0.5])
def test_deadline_holds_while_the_cluster_does_not_respond(site: Site, hangs_after: float):
    other, holder = site.holder()
    program = site.program()
    waiter = program.attempt(1)
    site.run(hangs_after)
    site.hang(4)
    assert site.within(1 + LATE_SECONDS - hangs_after, waiter.task.done)
    assert isinstance(waiter.error, program.timeout_error)
    site.run(6)
    holder.release()
    site.run(0.1)
    assert_free(site, other)
