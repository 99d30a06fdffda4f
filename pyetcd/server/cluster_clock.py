"""What a member knows of the cluster time between two entries; see `raft.consensus.cluster_time`.

A client relies on every TTL in a response, so those are computed from `latest` and `timed`, which
can only understate the time that is left. Everything else uses the estimate of `now`.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from pyetcd.server.apply import Applier
from pyetcd.server.interfaces import RaftNode
from pyetcd.server.requests.proposals import Pending
from pyetcd.server.requests.waiters import Done, Result

NANOSECONDS: Final = 1_000_000_000
# While any key has a TTL, the leader appends an entry at least this often; see `expiry.py`.
IDLE_SECONDS: Final = 5.0

# Receives a command's result, and how many whole seconds of a TTL that it has set may have passed
TimedDone: TypeAlias = Callable[[Result, int], None]


class ClusterClock:
    def __init__(self, applier: Applier, pending: Pending, node: RaftNode) -> None:
        self._applier = applier
        self._pending = pending
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._applied_at = self._loop.time()

    def on_applied(self) -> None:
        self._applied_at = self._loop.time()

    def idle_seconds(self) -> float:
        """Return the time since an entry was last applied."""
        return self._loop.time() - self._applied_at

    def now(self) -> int:
        """Return the cluster time of the last applied entry, plus the time elapsed since.

        The estimate never passes `latest`. It also stops after IDLE_SECONDS without an entry,
        because such a gap means either that no key has a TTL, or that cluster time is paused.
        """
        return min(self._extrapolate(), self.latest())

    def latest(self) -> int:
        """Return a time that the cluster has not passed, or an estimate under an older leader."""
        bound = self._node.core.latest_cluster_time()
        return self._extrapolate() if bound is None else max(bound, self._applier.time)

    def elsewhere(self) -> int:
        """Return the time that the other members have reached if they continue without this one."""
        return max(self.latest(), self._applier.time + round(self.idle_seconds() * NANOSECONDS))

    def _extrapolate(self) -> int:
        return self._applier.time + round(min(self.idle_seconds(), IDLE_SECONDS) * NANOSECONDS)

    def timed(self, done: TimedDone, last_sweep: int = 0) -> Done:
        """Return the callback for a command that sets a TTL, and is about to be proposed.

        The TTL counts from the entry's timestamp, which may be long before the entry is applied.
        `last_sweep` is the original deadline if this is a retry.
        """
        last_sweep = last_sweep or self._pending.last_sweep()
        return partial(self._on_result, done, self._loop.time(), last_sweep)

    def _on_result(
        self, done: TimedDone, proposed_at: float, last_sweep: int, result: Result
    ) -> None:
        if self._loop.time() - proposed_at < 1 or isinstance(result, Exception):
            done(result, 0)
            return
        stamp = self._applier.time

        def on_read(_: object) -> None:
            seconds = int(self._loop.time() - proposed_at)
            bound = self._node.core.latest_cluster_time()
            if bound is not None:
                seconds = min(seconds, max(bound - stamp, 0) // NANOSECONDS)
            done(result, seconds)

        # Cluster time has usually stood still during such a wait, which a read will show.
        self._pending.read_index(on_read, last_sweep=last_sweep)
