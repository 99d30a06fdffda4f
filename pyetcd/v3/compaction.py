"""Compacts the history of the keys regularly, so that it does not fill the memory.

The leader proposes the compactions, so that all members drop the same revisions.
"""

import logging
from typing import Final

from pyetcd.config import Config
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.commands import Compact
from pyetcd.v3.machine.revision_times import RevisionTimes
from pyetcd.v3.store import Store

log = logging.getLogger(__name__)

CHECK_SECONDS: Final = 5.0
# The compactions while the history is replaced once. Each one writes to the log.
_STEPS: Final = 100
# A compaction drops at least so many revisions if the history has a number of them.
_MIN_REVISIONS: Final = 100


class AutoCompaction:
    """Compacts while this member leads."""

    def __init__(
        self, server: MemberServer, store: Store, config: Config, times: RevisionTimes
    ) -> None:
        self._server = server
        self._store = store
        self._config = config
        self._times = times

    def start(self) -> None:
        """Check the history every few seconds."""
        self._server.call_later(CHECK_SECONDS, self._check)

    def _check(self) -> None:
        self.start()
        revision = self._first_to_keep()
        if self._server.is_leader and revision > max(self._store.compact_revision, 1):
            log.info(
                "compacting the history before revision %d; it has %d MiB, and"
                " -auto-compaction-retention determines how much is kept",
                revision,
                self._store.history_size >> 20,
            )
            # If this fails, the next check tries again.
            self._server.propose(Compact(revision), lambda _: None)

    def _first_to_keep(self) -> int:
        """Return the first revision that is still needed; 0 if nothing can be dropped."""
        store, config = self._store, self._config
        if config.history_bytes:
            # The size decreases only while earlier compactions free the memory.
            is_too_large = store.history_size > config.history_bytes and not store.is_discarding
            return store.middle_of_history() if is_too_large else 0
        if config.history_revisions:
            step = max(config.history_revisions // _STEPS, _MIN_REVISIONS)
            return _rounded_down(store.revision - config.history_revisions, step)
        if config.history_seconds:
            retention = round(config.history_seconds * 1e9)
            end = self._server.cluster_time() - retention
            return self._times.revision_at(_rounded_down(end, retention // _STEPS + 1))
        return 0


def _rounded_down(number: int, step: int) -> int:
    return number - number % step
