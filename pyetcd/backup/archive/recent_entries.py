"""Buffers a member's most recently applied log entries until continuous backup ships them.

The Raft log cannot serve this purpose, because a snapshot discards entries whether or not they have
been shipped. Both hold the same objects, however, so the memory plan counts them once. If the
buffer fills up while the backup storage is failing, the oldest entries are dropped, and a new full
backup becomes necessary.

Shipped entries only serve to replace a lost file, so a member with little memory keeps few of them.
"""

from collections.abc import Callable
from typing import Final

from pyetcd.backup.archive.catalog import History, Listing, ancestry_of, trace_of
from pyetcd.backup.archive.changes import Position
from pyetcd.backup.archive.traces import trace_member
from pyetcd.backup.logs import Trace, is_one_log
from pyetcd.server.memory.log_size import ENTRY_BYTES, fit_to_memory
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.state import V3State
from raft import Entry

MAX_BYTES: Final = 32 << 20
# The fraction of the memory limit that shipped entries may use
_SHIPPED_SHARE: Final = 1 / 64
_EVERYTHING: Final = 1 << 60


class RecentEntries:
    """Consecutive committed entries after the position `start`."""

    def __init__(self, server: MemberServer, max_bytes: int) -> None:
        self._server = server
        self._max_bytes = max_bytes
        self.start = Position(0, 0)
        self._entries: list[Entry] = []
        self._bytes = 0
        # The total size of all entries ever added
        self.total_bytes = 0
        # Called each time another eighth of the buffer fills
        self.on_filling: Callable[[], object] = lambda: None
        self._next_call = 0
        server.after_apply.append(self.collect)

    @property
    def last(self) -> Position:
        if not self._entries:
            return self.start
        return Position(self._entries[-1].index, self._entries[-1].time)

    def collect(self) -> None:
        """Add the entries that were applied since the last call."""
        log, entries = self._server.node.core.log, self._entries
        last_index = self.start.index + len(entries)
        if last_index < log.base.index:
            # The member started from a snapshot or received one.
            last_index = log.base.index
            self.start, self._bytes = Position(last_index, log.base_time), 0
            entries.clear()
        count = self._server.applier.raft_index - last_index
        if count <= 0:
            return
        added = log.slice(last_index + 1, _EVERYTHING)[:count]
        entries += added
        size = sum([len(entry.data) for entry in added]) + count * ENTRY_BYTES
        max_bytes = fit_to_memory(self._max_bytes, self._server.budget.memory_limit)
        if self._bytes > max_bytes:
            # Each deletion shifts the whole list, so drop extra entries to make them less frequent.
            self._drop(self._entries, self._bytes - max_bytes * 31 // 32)
        self._bytes += size
        self.total_bytes += size
        if self.total_bytes >= self._next_call:
            self._next_call = self.total_bytes + max_bytes // 8
            self.on_filling()

    def contains(self, position: Position) -> bool:
        """Return whether the buffer has all entries after this position."""
        offset = position.index - self.start.index
        if not 0 < offset <= len(self._entries):
            return position == self.start
        return self._entries[offset - 1].time == position.time

    def after(self, position: Position, last_index: int, max_bytes: int) -> list[Entry]:
        """Return about `max_bytes` of entries after a buffered position, up to `last_index`."""
        first = position.index - self.start.index
        entries = self._entries[first : last_index - self.start.index]
        return entries[: _count_for(entries, max_bytes)[0]]

    def own_history(self, listing: Listing, state: V3State) -> History:
        """Return the backups in this member's own history, or an empty list if there are none.

        The member must have applied all entries that were committed before `listing` was read.
        """
        own, times = self._server.applier.ancestry, state.revision_times

        def fits(history: History) -> bool:
            lowest = own.first_revision if own else 0
            is_in_range = lowest <= history[-1].summary.revision <= state.revision
            is_same_branch = own is None or own.matches(ancestry_of(history))
            return is_in_range and is_same_branch and self.has_applied(trace_of(history))

        def is_proven(history: History) -> bool:
            # Without samples, any short history fits, even one begun while our disks were detached.
            newest = history[-1].summary
            samples = {*newest.trace.samples} & {*trace_member(self._server).samples}
            has_our_clock = 0 != newest.clock == times.offset_of(newest.revision)
            return bool(samples) or has_our_clock or self.contains(newest.position)

        fitting = [history for history in reversed(listing.histories) if fits(history)]
        return max(fitting, key=is_proven) if fitting[1:] else next(iter(fitting), [])

    def has_applied(self, trace: Trace) -> bool:
        """Return whether the entries in `trace` can be among those that this member has applied."""
        indexes = [index for index, _ in trace.positions]
        is_within = max(indexes, default=0) <= self._server.applier.raft_index
        return is_within and is_one_log(trace, trace_member(self._server, indexes))

    def drop_shipped(self, last_index: int) -> None:
        """Drop entries up to `last_index`, as far as the buffer exceeds its share of the memory."""
        surplus = self._bytes - int(_SHIPPED_SHARE * self._server.budget.memory_limit)
        if surplus > 0 and last_index > self.start.index:
            self._drop(self._entries[: last_index - self.start.index], surplus)

    def _drop(self, oldest: list[Entry], wanted_bytes: int) -> None:
        count, size = _count_for(oldest, wanted_bytes)
        dropped = self._entries[count - 1]
        self.start = Position(dropped.index, dropped.time)
        del self._entries[:count]
        self._bytes -= size


def _count_for(entries: list[Entry], wanted_bytes: int) -> tuple[int, int]:
    """Return the count and total size of the leading entries needed to reach `wanted_bytes`."""
    count = size = 0
    for entry in entries:
        count += 1
        size += len(entry.data) + ENTRY_BYTES
        if size >= wanted_bytes:
            break
    return count, size
