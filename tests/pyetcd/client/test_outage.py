"""Everything in a client that waits for a member retries at one pace, in virtual time."""

import asyncio
from itertools import pairwise

from pyetcd.client.errors import Refused, Unavailable
from pyetcd.client.outage import Outage
from raft.sim import SECOND, Options, World
from scripts.sim.coordination.loop import ClientLoop
from tests.support.virtual_time import virtual


def retry(tasks: int, is_down) -> tuple[list[float], list[float]]:
    """Return the times of all attempts within a minute, and of each task's success."""
    world = World(Options(1))
    loop, outage = ClientLoop(world), Outage()
    attempts, successes = [], []

    async def attempt(number: int) -> None:
        attempts.append(loop.time())
        if is_down(number, loop.time()):
            raise Unavailable(())
        successes.append(loop.time())

    async def start() -> None:
        await asyncio.gather(*(outage.until_answered(lambda n=n: attempt(n)) for n in range(tasks)))

    loop.create_task(start())
    world.clock.run_until(60 * SECOND)
    loop.shut_down()
    return attempts, successes


def test_delay_grows_to_a_second_and_varies() -> None:
    attempts, _ = retry(1, lambda _, now: now < 30)
    delays = [later - earlier for earlier, later in pairwise(attempts)]
    assert delays[0] <= 0.11
    assert all(0.5 <= delay <= 1.01 for delay in delays[7:])
    assert max(delays[7:]) - min(delays[7:]) > 0.1


def test_few_tasks_retry_until_one_succeeds_and_then_all(caplog) -> None:
    attempts, successes = retry(100, lambda _, now: now < 10)
    assert len(attempts) < 500
    assert len(successes) == 100
    assert max(successes) < 11.1
    assert len(caplog.records) == 1


def test_tasks_that_keep_failing_do_not_starve_another() -> None:
    _, successes = retry(100, lambda number, now: number < 99 or now < 20)
    assert successes[0] < 31


@virtual
async def test_each_outage_is_logged_and_begins_with_a_short_delay(caplog) -> None:
    outage, loop = Outage(), asyncio.get_running_loop()

    async def attempt() -> None:
        if loop.time() < ends_at:
            raise Unavailable(())

    for seconds in (30, 0.01):
        ends_at = loop.time() + seconds
        await outage.until_answered(attempt)
    assert loop.time() - ends_at < 0.1
    assert len(caplog.records) == 2


@virtual
async def test_task_that_is_rejected_does_not_leave_the_others_waiting() -> None:
    outage, failures = Outage(), [Refused(400), Unavailable(()), Unavailable(())]

    async def attempt() -> None:
        if failures:
            raise failures.pop()

    tasks = (outage.until_answered(attempt) for _ in range(2))
    rejected, other = await asyncio.gather(*tasks, return_exceptions=True)
    assert (type(rejected), other) == (Refused, None)


def test_closing_leaves_nothing_in_the_old_event_loop() -> None:
    outage, failures = Outage(), [Unavailable(())] * 2

    async def attempt() -> None:
        if failures:
            raise failures.pop()

    async def abandon() -> None:
        waiting = asyncio.create_task(outage.until_answered(attempt))
        await asyncio.sleep(0)
        waiting.cancel()
        outage.close()

    asyncio.run(abandon())
    asyncio.run(asyncio.wait_for(outage.until_answered(attempt), 5))
    assert not failures
