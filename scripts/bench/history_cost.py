"""Measure what the times and users of revisions cost, for 200,000 keys.

`python -m scripts.bench.history_cost` prints the shares of the memory and of a snapshot.
"at once" has five thousand writes a second. "spread" has one, so that no two revisions share their
time.
"""

import sys
import tracemalloc

from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.v3.machine.commands import SetClock
from pyetcd.v3.machine.state import V3State

KEYS = 200_000
SECOND = 10**9
USERS = ("ann", "bob", "cron")


def cost(nanoseconds: int, writes_per_user: int) -> tuple[float, float]:
    """Return the shares of memory and of a snapshot in percent."""
    tracemalloc.start()
    state = V3State()
    state.execute(SetClock(10**18, 0), 0)
    for number in range(KEYS):
        user = USERS[number // writes_per_user % len(USERS)]
        put = PutRequest(b"/registry/pods/%08d" % number, bytes(64))
        state.execute(put, number * nanoseconds, user)
    whole = tracemalloc.get_traced_memory()[0]
    times = sum(map(len, state.revision_times.capture()))
    snapshot = sum(map(len, state.capture()))
    state.revision_times.clear()
    whole_without = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    return 100 * (whole - whole_without) / whole_without, 100 * times / (snapshot - times)


def main() -> None:
    """Print both cases."""
    for name, nanoseconds, writes in (("at once", SECOND // 5000, 100), ("spread", SECOND, 100)):
        memory, disk = cost(nanoseconds, writes)
        sys.stdout.write(f"{name}: {memory:.2f} % of the memory, {disk:.2f} % of a snapshot\n")


if __name__ == "__main__":
    main()
