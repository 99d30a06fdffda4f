"""Keeps the v2 event history within its share of the history budget.

The history always covers the last 1000 indexes, regardless of the size of the events. To drop
events early, the leader therefore advances the index by proposing a no-op command that every
release understands. Watchers that fall behind get the usual error for a cleared index.

On each member, the unused budget also caps the old nodes that slow clients may keep in memory.
"""

import logging

from pyetcd.base.system.throttled_log import ThrottledLog
from pyetcd.server.commands import SetVersion
from pyetcd.server.memory.budget import excess
from pyetcd.server.requests.waiters import Result
from pyetcd.server.server import MemberServer
from pyetcd.v2.store import Store

log = logging.getLogger(__name__)


class EventTrimming:
    """Drops the oldest events when the history is too large. Only the leader does this."""

    def __init__(self, server: MemberServer, store: Store) -> None:
        self._server = server
        self._store = store
        self._log = ThrottledLog(log, server.budget.clock)
        # The number of proposals in flight
        self._pending = 0

    def start(self) -> None:
        """Check the size of the history each time entries are applied."""
        self._server.budget.listeners += [self._check, self._limit_readers]

    def _limit_readers(self) -> None:
        budget = self._server.budget
        unused = max(budget.history_allowance - budget.history_size, 0)
        self._store.pins.limit = unused + budget.slack
        self._store.pins.enforce_limit()

    def _check(self) -> None:
        server, events = self._server, self._store.events
        # Leave half to the v3 history. Otherwise, compaction could never make room for v3 writes.
        limit = server.budget.history_limit // 2
        if events.size <= limit or self._pending or not server.is_leader:
            return
        if (version := server.cluster.version) is None:
            return
        self._log.warning(
            "dropping v2 events early, because they take %d MiB and %s allows %d MiB",
            events.size >> 20,
            server.budget.history_setting,
            limit >> 20,
        )
        self._pending = events.changes_to_free(excess(events.size, limit))
        for _ in range(self._pending):
            server.propose(SetVersion(version), self._on_result)

    def _on_result(self, result: Result) -> None:
        self._pending -= 1
