"""Compacts the key history to keep it within the retention policy and the memory budget.

Compactions go through the log, so that all members drop the same revisions. Each member then frees
the memory at its own pace.

With --auto-compaction-retention, the history may fill the whole `StateBudget.history_allowance`.
Without that flag, the history stays within the lower `history_limit`. Keys that were deleted in the
last hour are exempt from the lower limit, so that the deletion can be reverted. This is affordable
because a deletion frees as much of the quota as it adds to the history.

With --auto-compaction-bytes, revisions that are over an hour old also go once that much has been
written after them; see `recent_writes.py`.

Compacted versions stay in memory while a reader needs them. A backup needs all of them, whereas a
large response needs only those that it has pinned. If writes are waiting for that memory, the
readers are asked to release it; see `pyetcd/server/memory/readers.py`.
"""

import logging
import math
from functools import partial
from typing import Final

from pyetcd.base.scheduler import Work
from pyetcd.base.step_size import StepSize
from pyetcd.base.system.throttled_log import ThrottledLog
from pyetcd.config import Config
from pyetcd.server.memory.budget import UNLIMITED, excess
from pyetcd.server.requests.waiters import Result
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.commands import AUTOMATIC, Compact
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.recent_writes import start_of_recent_writes

log = logging.getLogger(__name__)

# How long revisions are protected from the lower limits: time to notice a mistake and revert it
PROTECTED_SECONDS: Final = 3600
# The number of compactions per retention period. Each compaction adds a log entry.
_STEPS: Final = 100
# With revision-based retention, a compaction drops at least this many revisions.
_MIN_REVISIONS: Final = 100
# The number of changes examined per step (about 1 ms of work)
_EXAMINED_CHANGES: Final[StepSize] = 2000
# Keeping a version for a reader takes about 130 bytes that no budget counts. From this many on,
# that can endanger the process.
_MANY_KEPT: Final = 10_000


class AutoCompaction:
    """Proposes compactions, and frees compacted versions."""

    def __init__(self, server: MemberServer, state: V3State, config: Config) -> None:
        self._server = server
        self._budget = server.budget
        self._state = state
        self._store = state.store
        self._config = config
        self._early = ThrottledLog(log, server.budget.clock)
        self._is_reclaiming = False
        self._is_compacting = False
        self._has_failed = False
        # The hour-old revision for which --auto-compaction-bytes was last applied
        self._aged_revision = 0
        # The last compacted revision whose versions this member has freed
        self._freed_revision = 0
        state.discards_at_once = True

    def start(self) -> None:
        """Check the history's size after each change, and its age every few seconds."""
        self._state.discards_at_once = False
        self._budget.listeners.append(self._on_update)
        self._budget.periodic.append(self._check)

    def _check(self) -> None:
        if self._has_failed:
            self._is_compacting = self._has_failed = False
            self._aged_revision = 0
        if self._store.compact_revision > self._freed_revision and not self._store.is_discarding:
            self._freed_revision = self._store.compact_revision
            self._server.snapshots.replace_if_oversized()
        if not self._server.is_leader:
            return
        revision = self._first_retained()
        if revision > max(self._store.compact_revision, 1):
            self._log_compaction(revision)
            # If this fails, the next check tries again.
            self._server.propose(Compact(revision), lambda _: None, user=AUTOMATIC)
        elif self._store.history_size > self._limit():
            self._begin_compaction()
        elif 0 < self._config.recent_history_bytes < self._store.history_size:
            self._check_aged()

    def _check_aged(self) -> None:
        revision = self._revision_before(PROTECTED_SECONDS)
        is_busy = self._is_compacting or self._store.is_discarding
        if revision > max(self._aged_revision, self._store.compact_revision) and not is_busy:
            self._is_compacting, self._aged_revision = True, revision
            self._server.scheduler.add(self._compact_aged())

    def _compact_aged(self) -> Work:
        """Drop the revisions that precede both the last hour and the most recent writes."""
        kept = self._config.recent_history_bytes * 3 // 4
        revision = min(self._aged_revision, (yield from start_of_recent_writes(self._store, kept)))
        if revision > max(self._store.compact_revision, 0):
            self._log_compaction(revision, "--auto-compaction-bytes")
            self._propose(revision)
        else:
            self._is_compacting = False

    def _first_retained(self) -> int:
        """Return the oldest revision that the retention policy keeps, or 0 to keep everything."""
        config = self._config
        if config.history_revisions:
            step = max(config.history_revisions // _STEPS, _MIN_REVISIONS)
            return _rounded_down(self._store.revision - config.history_revisions, step)
        return self._revision_before(config.history_seconds) if config.history_seconds else 0

    def _revision_before(self, seconds: float) -> int:
        """Return a revision that is at least `seconds` old, or 0 if none is known."""
        age = round(seconds * 1e9)
        end = self._server.cluster_time() - age
        return self._state.revision_times.revision_at(_rounded_down(end, age // _STEPS + 1))

    # ---------------------------------------------------------------------------------- budget

    def _on_update(self) -> None:
        store = self._store
        if self._is_reclaiming:
            return
        if (store.is_discarding or store.pinned_size) and (
            store.can_discard or (self._is_held_up() and self._budget.pressure_seconds() >= 0)
        ):
            self._is_reclaiming = True
            # Defer this, because the applier may be in the middle of a batch.
            self._server.call_later(0.0, self._reclaim)
        else:
            self._compact_if_full()

    def _reclaim(self) -> None:
        """Free compacted versions. If readers prevent that while writes wait, interrupt them.

        Freeing bypasses the scheduler, which would spend whole time slices on it and delay writes.
        One step per event-loop iteration is enough, because each write also frees some versions.
        """
        store, budget = self._store, self._budget
        if store.can_discard:
            self._state.discard()
            if len(store.pins.kept) > _MANY_KEPT and budget.is_nearly_out_of_memory():
                store.pins.interrupt_largest(store.pinned_size // 2, math.inf)
            self._server.call_later(0.0, self._reclaim)
            return
        budget.update()
        if not self._is_held_up():
            budget.restart_pacing()
        elif (seconds := budget.pressure_seconds()) >= 0:
            store.pins.interrupt_oldest(store.compact_revision, seconds)
            store.pins.interrupt_largest(self._room() - self._recent_size(), seconds)
        if store.can_discard:
            self._server.call_later(0.0, self._reclaim)
        else:
            self._is_reclaiming = False
            self._compact_if_full()

    def _is_held_up(self) -> bool:
        """Return whether readers keep memory that the history needs."""
        store = self._store
        return store.is_discarding or store.pinned_size > max(self._room() - self._recent_size(), 0)

    def _compact_if_full(self) -> None:
        store = self._store
        if self._budget.is_history_full or store.history_size - store.deleted_size > self._limit():
            self._begin_compaction()

    def _room(self) -> int:
        """Return how many bytes the key history and the pinned versions may use together.

        The budget must be up to date.
        """
        budget = self._budget
        return budget.history_allowance - (budget.history_size - self._state.history_size)

    def _recent_size(self) -> int:
        """Return how much history pins cannot displace. Paginated lists and watches rely on it.

        It is a small part of the slack, because writes need the rest while pins fill the budget.
        """
        return self._budget.slack // 4

    def _limit(self) -> int:
        """Return the size limit on the history. Recently deleted keys do not count toward it."""
        return min(self._config.history_bytes, self._budget.history_limit) or UNLIMITED

    def _begin_compaction(self) -> None:
        # Wait until the previous compaction's versions are freed. Until then, the history would
        # still appear too large.
        if self._is_compacting or self._store.is_discarding:
            return
        server, budget = self._server, self._budget
        # A follower compacts too if its budget is full, because the leader may have more memory.
        if server.is_leader or (budget.is_history_full and server.is_ready):
            self._is_compacting = True
            server.scheduler.add(self._compact())

    def _compact(self) -> Work:
        """Drop the oldest revisions until usage falls to 75% of each exceeded limit."""
        store, limit = self._store, self._limit()
        if store.is_dropped:
            self._is_compacting = False
            return
        # Compaction cannot free pinned versions, so exclude them from both the size and the limit.
        pinned = store.pinned_size
        over_budget = excess(store.history_size, max(self._room() - pinned, self._recent_size()))
        if over_budget > 0:
            # Don't let stalled clients displace more of the history than is left of it.
            store.pins.interrupt_largest(self._budget.pin_allowance + store.history_size, 0.0)
        overwritten = excess(store.history_size - store.deleted_size, limit)
        unprotected = excess(store.history_size, limit)
        protected = self._revision_before(PROTECTED_SECONDS)
        is_early = over_budget > 0
        revision = 0
        pin = store.pin_history()
        changes = store.history.between(store.compact_revision, store.revision - 1)
        for count, version in enumerate(changes, start=1):
            is_expired = unprotected > 0 and version.mod_revision < protected
            if over_budget <= 0 and overwritten <= 0 and not is_expired:
                break
            revision = version.mod_revision + 1
            previous = version.previous
            size = 0
            if version.is_deletion:
                size = version.deleted_size
            elif previous is not None and not previous.is_deletion:
                size = previous.size
                overwritten -= size
            over_budget -= size
            unprotected -= size
            if count % _EXAMINED_CHANGES == 0:
                yield None
        pin.release()
        if revision <= store.compact_revision or revision == 0:
            self._is_compacting = False
            return
        if is_early or revision > protected + 1:
            self._early.warning(
                "compacting the history before revision %d early, because its %d MiB exceed the"
                " budget; raise %s to keep more",
                revision,
                (store.history_size + pinned) >> 20,
                self._remedy(),
            )
        else:
            self._log_compaction(revision)
        self._propose(revision)

    def _propose(self, revision: int) -> None:
        done = partial(self._on_compacted, revision)
        self._server.propose(Compact(revision), done, user=AUTOMATIC)

    def _remedy(self) -> str:
        limit = self._budget.history_setting
        return (
            f"{limit} and set --auto-compaction-retention" if self._config.history_bytes else limit
        )

    def _on_compacted(self, revision: int, result: Result) -> None:
        # After a failure, wait for the next check, because an alarm can make every attempt fail.
        self._is_compacting = self._has_failed = self._store.compact_revision < revision

    def _log_compaction(self, revision: int, flag: str = "--auto-compaction-retention") -> None:
        log.info(
            "compacting the history before revision %d; it has %d MiB, and %s determines how much"
            " is kept",
            revision,
            self._store.history_size >> 20,
            flag,
        )


def _rounded_down(number: int, step: int) -> int:
    return number - number % step
