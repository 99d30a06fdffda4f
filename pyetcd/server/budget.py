"""The memory budgets for replicated state and for history, which both APIs share.

A member checks them before it proposes a write, never while it applies one. So members with
different limits, or of different releases, still reach the same state, and data that already
exceeds a limit still loads.

Both budgets follow from --quota-backend-bytes:

    state     up to the quota; further writes are refused
    history   up to `history_limit` plus the unused part of the quota; the leader compacts the rest.
              If it cannot keep up, writes are refused until it has.

Writes in flight, which are proposed but not yet applied, reserve space in both. No member knows
those of the others, so each one may only reserve its share of the free space.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Final

from pyetcd.scheduler import Client
from pyetcd.server.apply import ApiState
from pyetcd.system.throttled_log import ThrottledLog

log = logging.getLogger(__name__)

# The texts of etcd, which clients compare
NO_SPACE: Final = "etcdserver: mvcc: database space exceeded"
TOO_MANY_REQUESTS: Final = "etcdserver: too many requests"

# The history limit is a quarter of the quota, within these bounds.
MIN_HISTORY_BYTES: Final = 16 << 20
MAX_HISTORY_BYTES: Final = 512 << 20
# How far the history may exceed its allowance, at least, while a compaction is in progress
MIN_SLACK_BYTES: Final = 32 << 20
# What a member may have in flight beyond its share, so that the small writes that fill the quota
# end with the alarm instead of `too many requests`
_EXTRA_IN_FLIGHT_BYTES: Final = 1 << 20
# More than any machine has, and still a small integer in compiled code
UNLIMITED: Final = 1 << 60


class Budget:
    """The size of the replicated state and its history on this member, and their limits."""

    def __init__(
        self, quota_bytes: int, states: Sequence[ApiState], clock: Callable[[], float]
    ) -> None:
        """A negative quota is unlimited. `clock` returns seconds."""
        self._states = states
        self.clock = clock
        # For all requests that exceed a limit
        self.refusals = ThrottledLog(log, clock)
        # Called after each update
        self.listeners: list[Callable[[], object]] = []
        # Called when a write exceeds the quota
        self.on_full: Callable[[], object] = _do_nothing
        # Whether the alarm NOSPACE is active
        self.has_alarm = False
        # The container's memory limit
        self.memory_limit = UNLIMITED
        self.size = 0
        self.history_size = 0
        # The size of this member's writes in flight, and how much more they may reserve
        self.in_flight = 0
        self._reservable = 0
        # The members that share the free space; learners do not accept writes
        self.voter_count = 1
        # The largest write that is admitted; negative if none is
        self.room = 0
        self.configured_quota = quota_bytes if quota_bytes >= 0 else UNLIMITED
        # Lower than the configured one while memory is short
        self.quota = 0
        self.history_limit = 0
        # What the history may take at the current size of the state
        self.history_allowance = 0
        self.slack = 0
        self.limit_to(UNLIMITED)

    def limit_to(self, total: int) -> None:
        """Lower the limits until state and history fit into `total` bytes; UNLIMITED lifts that."""
        quota = self.configured_quota
        history_limit = min(max(quota // 4, MIN_HISTORY_BYTES), MAX_HISTORY_BYTES)
        self.history_limit = min(history_limit, total // 5)
        self.quota = quota if total == UNLIMITED else min(quota, total - self.history_limit)
        self.slack = min(max(self.history_limit // 2, MIN_SLACK_BYTES), total // 5)
        self._measure()

    def update(self) -> None:
        """Measure the state again, because it has changed."""
        self._measure()
        for listener in self.listeners:
            listener()

    def _measure(self) -> None:
        size = history_size = 0
        for state in self._states:
            size += state.size
            history_size += state.history_size
        self.size, self.history_size = size, history_size
        unused = self.quota - size
        self.history_allowance = self.history_limit + max(unused, 0)
        unused_history = self.history_allowance + self.slack - history_size
        share = min(unused, unused_history) // self.voter_count
        self._reservable = share + _EXTRA_IN_FLIGHT_BYTES - self.in_flight
        self.room = unused if unused_history >= 0 and self._reservable >= 0 else min(unused, -1)

    def reserve(self, size: int) -> None:
        """Count a proposal, until the caller subtracts it from `in_flight`."""
        self.in_flight += size
        self._reservable -= size
        if self._reservable < 0:
            self.room = -1

    def refusal(self, size: int, client: Client) -> str:
        """Return etcd's error text if a write of `size` bytes must be refused; otherwise ""."""
        if size > self.room:
            # Writes in flight may have timed out since the last update.
            self._measure()
        if size <= self.room:
            return NO_SPACE if self.has_alarm else ""
        fits = self.size + size <= self.quota
        if fits and self.history_size <= self.history_allowance + self.slack:
            # No alarm, because the writes in flight may only replace keys.
            self.refusals.warning(
                "refused a write of %d bytes from %s, because the %d bytes in flight may fill what"
                " is left of --quota-backend-bytes: send fewer writes at once, or raise the quota",
                size,
                client.remote_address,
                self.in_flight,
            )
            return TOO_MANY_REQUESTS
        if fits:
            self.refusals.warning(
                "refused a write of %d bytes from %s, because the history has %d bytes and"
                " --quota-backend-bytes allows %d: waiting for a compaction, or for the end of a"
                " backup or a large read",
                size,
                client.remote_address,
                self.history_size,
                self.history_allowance,
            )
            return TOO_MANY_REQUESTS
        if self.quota < self.configured_quota:
            limit = "the memory limit allows only %d: delete keys or raise the memory limit"
        else:
            limit = "--quota-backend-bytes is %d: delete keys or raise the quota"
        self.refusals.warning(
            "no space for a write of %d bytes from %s, because the data has %d bytes and " + limit,
            size,
            client.remote_address,
            self.size,
            self.quota,
        )
        self.on_full()
        return NO_SPACE


def _do_nothing() -> None: ...
