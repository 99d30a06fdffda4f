"""Waits for a condition that sets no event. The blocking form is the harness's `wait_for`."""

import asyncio
from collections.abc import Callable

from raft.testing import VirtualLoop
from scripts.harness.processes import WAIT_SECONDS

# A busy machine cannot delay anything in virtual time, so the limit can be strict.
VIRTUAL_SECONDS = 5.0


def time_limit(seconds: float | None = None) -> asyncio.Timeout:
    """Return a timeout, by default one that suits the running loop's clock."""
    is_virtual = isinstance(asyncio.get_running_loop(), VirtualLoop)
    return asyncio.timeout(seconds or (VIRTUAL_SECONDS if is_virtual else WAIT_SECONDS))


async def until(condition: Callable[[], object], seconds: float | None = None) -> None:
    """Return when `condition` is true. Raise `TimeoutError` after `seconds`."""
    async with time_limit(seconds):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.001)
