"""Cancels a program's tasks at random moments, as timeouts and cancel scopes do."""

import asyncio
from collections.abc import Coroutine
from typing import Any, Final

from scripts.sim.coordination.machine import ClientMachine

# The mean delays before a cancellation. The short ones interrupt a request in flight.
_DELAYS: Final = (0.003, 0.01, 0.03, 0.3, 2.0)


async def maybe_cancelled(machine: ClientMachine, coroutine: Coroutine[Any, Any, None]) -> None:
    """Run a coroutine in a task, which may be cancelled once or at each of its next awaits."""
    task = asyncio.create_task(coroutine)
    times = machine.random.choice((0, 0, 0, 0, 1, 20))
    if times:
        await asyncio.wait([task], timeout=machine.random.choice(_DELAYS) * machine.random.random())
        seconds = machine.random.choice((0, 0.002))
        if not task.done():
            machine.trace(f"cancels a task {times} times")
            machine.world.count(f"tasks cancelled {'once' if times == 1 else 'repeatedly'}")
        for _ in range(times):
            if task.cancel():
                await asyncio.sleep(seconds)
    await asyncio.wait([task])
    if not (times and task.cancelled()):
        task.result()
