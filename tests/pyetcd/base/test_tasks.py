"""A component holds on to its tasks only while they run."""

import asyncio

from pyetcd.base.tasks import Tasks
from tests.support.virtual_time import virtual


@virtual
async def test_only_unfinished_tasks_are_kept_and_cancelled() -> None:
    tasks = Tasks()
    short, long = tasks.spawn(asyncio.sleep(1)), tasks.spawn(asyncio.sleep(60))
    await asyncio.sleep(2)
    assert tasks == {long}
    await tasks.close()
    assert (short.cancelled(), long.cancelled(), tasks) == (False, True, set())
