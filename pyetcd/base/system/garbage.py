"""Keeps garbage collection pauses short in a member's process.

A collection blocks all requests while it visits every young object, so the young generations must
stay small. The oldest generation rarely needs collecting, because the objects that outlive a
request belong to the store, which has no reference cycles.
"""

import asyncio
import gc
from collections.abc import Callable
from itertools import cycle
from typing import Final

# The arguments to `gc.set_threshold`. If the first threshold were lower, every batch of a few
# hundred concurrent requests would trigger a collection. The second threshold limits the number of
# objects that a collection visits to about twice the first threshold.
THRESHOLDS: Final = (20_000, 0, 100_000)
CHECK_SECONDS: Final = 0.1
# The number of log entries between forced collections. With a lower value, more short-lived
# reference cycles would survive two collections and reach the rarely collected oldest generation.
ENTRIES_PER_COLLECTION: Final = 2_500


async def collect_while_writing(applied_index: Callable[[], int]) -> None:
    """Collect young objects after every few thousand log entries, until cancelled.

    The GC thresholds are not enough, because they count allocations minus deallocations. If
    compactions freed versions as fast as writes created them, no collection would run, and the
    whole history would pile up in the young generation.
    """
    collected_at = applied_index()
    generations = cycle((0, 1))
    while True:
        await asyncio.sleep(CHECK_SECONDS)
        if abs(applied_index() - collected_at) >= ENTRIES_PER_COLLECTION:
            collected_at = applied_index()
            gc.collect(next(generations))
