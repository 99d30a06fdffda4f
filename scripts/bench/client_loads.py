"""The loads of `scripts.bench.clients`, which runs each of them in a new process.

The arguments are a load, a library, the seconds, and the fields of `Target`. The output is a JSON
list of figures. This module imports little, because the memory of the process is one of them.
"""

import asyncio
import json
import os
import re
import sys
import time
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Final

from scripts.bench.client_libraries import LIBRARIES, Call, Library, Target

KEY: Final = "bench/key"
VALUE: Final = b"v" * 256
CALLERS: Final = 50
WATCHES: Final = 1_000
BURST: Final = 2_000
SLOTS: Final = 5
WAITERS: Final = (100, 300)
# How many waiters arrive at once. A burst has its own load.
ARRIVALS: Final = 25
WARM_UP_SECONDS: Final = 0.1
POLL_SECONDS: Final = 0.05


async def reads(library: Library, seconds: float) -> list[float]:
    """Return the reads per second of concurrent callers, and the CPU microseconds of each."""

    async def count(seconds: float) -> int:
        ends_at = time.perf_counter() + seconds
        callers = [lambda: _repeat(lambda: _read(library), ends_at)] * CALLERS
        return sum(map(len, await library.gather(callers)))

    await count(WARM_UP_SECONDS)
    started, cpu = time.perf_counter(), time.process_time()
    total = await count(seconds)
    return [total / (time.perf_counter() - started), 1e6 * (time.process_time() - cpu) / total]


async def put(library: Library, seconds: float) -> list[float]:
    return await _sequential(lambda: library.put(KEY, VALUE), seconds)


async def get(library: Library, seconds: float) -> list[float]:
    return await _sequential(lambda: _read(library), seconds)


async def watches(library: Library, _seconds: float) -> list[float]:
    """Return the sockets and the megabytes of the process, once every watch has had an event."""
    keys = [f"bench/watched/{number}" for number in range(WATCHES)]
    receivers = [await library.watch(key) for key in keys]
    for key, receive in zip(keys, receivers, strict=True):
        await library.put(key, key.encode())
        assert await receive() == key.encode(), f"the watch of {key} received a wrong value"
    return _sockets_and_megabytes()


def _sockets_and_megabytes() -> list[float]:
    sockets = 0
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):  # The descriptor of the listing itself
            sockets += os.readlink(descriptor).startswith("socket:")
    [kilobytes] = re.findall(r"VmRSS:\s*(\d+)", Path("/proc/self/status").read_text())
    return [sockets, int(kilobytes) * 1024 / 1e6]


async def burst(library: Library, _seconds: float) -> list[float]:
    """Start many reads at once. Return how many failed, and the milliseconds until the last one."""
    started = time.perf_counter()
    values = await asyncio.gather(*(library.get(KEY) for _ in range(BURST)), return_exceptions=True)
    return [BURST - values.count(VALUE), 1e3 * (time.perf_counter() - started)]


async def semaphore(library: Library, _seconds: float) -> list[float]:
    """Return the CPU milliseconds for a short and for a long queue, and their ratio."""
    short, long = [await _queue_up(library, waiters) for waiters in WAITERS]
    return [short, long, long / short]


async def _queue_up(library: Library, waiters: int) -> float:
    """Return the CPU milliseconds in which waiters queue for a semaphore, and each gets a slot."""
    all_queued = asyncio.Event()

    async def wait() -> None:
        async with library.client.semaphore("bench/slots", SLOTS, ttl_seconds=60):
            await all_queued.wait()

    cpu = time.process_time()
    async with asyncio.TaskGroup() as tasks:
        for queued in range(ARRIVALS, waiters + 1, ARRIVALS):
            for _ in range(ARRIVALS):
                tasks.create_task(wait())
            while await library.client.count_prefix("bench/slots/") < queued:  # noqa: ASYNC110
                await asyncio.sleep(POLL_SECONDS)
        all_queued.set()
    return 1e3 * (time.process_time() - cpu)


async def _read(library: Library) -> None:
    assert await library.get(KEY) == VALUE, "a read returned a wrong value"


async def _sequential(call: Call, seconds: float) -> list[float]:
    """Return the median latency and the CPU time of a call, in microseconds."""
    await _repeat(call, time.perf_counter() + WARM_UP_SECONDS)
    cpu = time.process_time()
    latencies = await _repeat(call, time.perf_counter() + seconds)
    return [1e6 * median(latencies), 1e6 * (time.process_time() - cpu) / len(latencies)]


async def _repeat(call: Call, ends_at: float) -> list[float]:
    """Make a call repeatedly until the given time, and return the latencies."""
    latencies = []
    while (started := time.perf_counter()) < ends_at:
        await call()
        latencies.append(time.perf_counter() - started)
    return latencies


LOADS: Final = {load.__name__: load for load in (reads, put, get, watches, burst, semaphore)}


async def main(load: str, name: str, seconds: str, *target: str) -> None:
    async with LIBRARIES[name](Target(*target)) as library:
        await library.put(KEY, VALUE)
        print(json.dumps(await LOADS[load](library, float(seconds))))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
