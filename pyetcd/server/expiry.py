"""The removal of expired keys.

When a key expires, the leader proposes `Sync`, and every member removes the keys that have expired
as of the `Sync` entry's timestamp.

A new leader resumes cluster time from the last entry, so a leader change extends every TTL by the
time since that entry. To limit this extension to little more than `IDLE_SECONDS`, the leader
proposes `Sync` at least that often while any key has a TTL.
"""

import asyncio
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.server.apply import Applier
from pyetcd.server.cluster_clock import IDLE_SECONDS, ClusterClock
from pyetcd.server.commands import Sync
from pyetcd.server.interfaces import RaftNode
from pyetcd.server.requests.proposals import Pending
from pyetcd.server.requests.waiters import Result
from raft.transport.timers import aligned_delay

CHECK_SECONDS: Final = 0.25
# SYNC_LIMIT caps the number of keys per Sync, so that applying one takes only a few milliseconds.
# Watchers can multiply that cost by thousands, so the actual limit starts at FIRST_LIMIT. The limit
# doubles after each Sync, or halves if that Sync took longer than SYNC_SECONDS.
SYNC_LIMIT: Final[StepSize] = 1_000
FIRST_LIMIT: Final[StepSize] = 32
SYNC_SECONDS: Final = 0.004


class Expiry:
    """Removes expired keys while this member is the leader.

    Invariants:
      1. This member has at most one `Sync` in flight.
    """

    def __init__(
        self, applier: Applier, pending: Pending, node: RaftNode, clock: ClusterClock
    ) -> None:
        self._applier = applier
        self._pending = pending
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._clock = clock
        self._is_waiting = False
        self._limit = FIRST_LIMIT
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        self._timer = self._loop.call_later(CHECK_SECONDS, self._check)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        if not self._is_waiting:
            self._limit = FIRST_LIMIT
        self._sync()
        expiration = self._applier.next_expiration()
        left_seconds = (expiration - self._clock.now()) / 1e9 if expiration is not None else 0
        # Check regularly, because a client may set a key that expires sooner.
        regular = aligned_delay(self._loop.time(), CHECK_SECONDS)
        delay = left_seconds if 0 < left_seconds < regular else regular
        self._timer = self._loop.call_later(delay, self._check)

    def _sync(self) -> None:
        expiration = self._applier.next_expiration()
        if expiration is None or self._is_waiting or self._node.leadership.role != "leader":
            return
        if self._applier.pending_bump is not None:
            return  # Expirations would use revisions before `RaiseRevisions` has chosen them.
        if expiration <= self._clock.now() or self._clock.idle_seconds() >= IDLE_SECONDS:
            self._is_waiting = True
            self._pending.propose(Sync(self._limit), self._on_synced, auth_revision=0)

    def _on_synced(self, result: Result) -> None:
        self._is_waiting = False
        if not isinstance(result, EtcdError):
            if self._applier.expiry_seconds > SYNC_SECONDS:
                self._limit = max(self._limit // 2, 1)
            else:
                self._limit = min(self._limit * 2, SYNC_LIMIT)
            # More keys may have expired. Defer the check, because entries are still being applied.
            self._loop.call_soon(self._sync)
