"""Compacts a history while it is loaded, so that it never has to fit into memory as a whole.

Whether a revision is compacted decides the result of some commands. So a limit is safe only if
every member gets the same result, and if it spares the revisions that the remaining log reads.
"""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from pyetcd.protocol.messages.rpc import TxnRequest
from pyetcd.v3.machine.commands import Revert, Undo
from pyetcd.v3.store.bulk_deletion import newest_of, read_changes, take_changes
from pyetcd.v3.store.keys import PAGE_KEYS
from pyetcd.v3.store.snapshot import Decoder
from pyetcd.v3.store.version import Version


class HistoryLimit(NamedTuple):
    """The sizes in bytes beyond which the oldest revisions are dropped."""

    # The versions that were overwritten
    overwritten: int
    # The whole history, which includes deleted keys
    history: int
    # The history together with the current keys
    total: int
    # How much history stays even if the current keys exceed `total`
    least: int


NO_HISTORY: Final = HistoryLimit(0, 0, 0, 0)


class Trimmer:
    """Keeps the history of one store within a limit while that store is decoded."""

    def __init__(self, limit: HistoryLimit) -> None:
        self._limit = limit
        # The revision at which the history had to be compacted, or 0
        self.revision = 0
        self.begin(())

    def begin(self, later_commands: Iterable[object]) -> None:
        """Prepare for a store to which these commands will be applied. They are read on demand."""
        self._reads: Iterator[int] = _revisions_read(later_commands)
        self._oldest_read: float = float("inf")
        # How many of the decoder's changes have been measured, and the history that they have added
        self._measured = self._size = 0
        self.revision = 0

    def trim(self, decoder: Decoder) -> None:
        """Drop the oldest decoded revisions, down to three quarters of each exceeded limit."""
        limit, history = self._limit, decoder.history
        if decoder.size <= min(limit.overwritten, limit.history, limit.total):
            return
        for start in range(self._measured, len(history), PAGE_KEYS):
            self._size += sum(map(_added_size, read_changes(history, start, start + PAGE_KEYS)))
        self._measured = len(history)
        room = min(limit.history, max(limit.total - (decoder.size - self._size), limit.least))
        overwritten = self._size - decoder.deleted_size
        if self._size > room or overwritten > limit.overwritten:
            self._oldest_read = min([self._oldest_read, *self._reads])
            self._drop(decoder, _goal(self._size, room), _goal(overwritten, limit.overwritten))

    def _drop(self, decoder: Decoder, size: int, overwritten: int) -> None:
        history = decoder.history
        # The newest revision stays, because it may be incomplete.
        end = min(history[-1].mod_revision, self._oldest_read)
        count = 0
        while (revision := history[count].mod_revision) < end and (
            self._size > size or self._size - decoder.deleted_size > overwritten
        ):
            while history[count].mod_revision == revision:
                self._discard(decoder, take_changes(history, count, count + 1)[0])
                count += 1
            self.revision = decoder.compact_revision = revision + 1
        del history[:count]
        self._measured -= count

    def _discard(self, decoder: Decoder, version: Version) -> None:
        previous = decoder.deletions.discard(version)
        freed = 0 if previous is None else previous.size
        if version.is_deletion and newest_of(decoder.newest, version.key) is version:
            del decoder.newest[version.key]
            freed += version.size
        if version.is_deletion or (previous is not None and previous.is_deletion):
            decoder.deleted_size -= freed
        decoder.size -= freed
        self._size -= freed


def _goal(size: int, limit: int) -> int:
    return limit * 3 // 4 if size > limit else limit


def _added_size(version: Version) -> int:
    if version.is_deletion:
        return version.deleted_size
    previous = version.previous
    return 0 if previous is None or previous.is_deletion else previous.size


def _revisions_read(commands: Iterable[object]) -> Iterator[int]:
    for command in commands:
        if isinstance(command, (Revert, Undo)):
            yield command.revision
        elif isinstance(command, TxnRequest):
            for operation in (*command.success, *command.failure):
                if operation.request_range is not None and operation.request_range.revision > 0:
                    yield operation.request_range.revision
                yield from _revisions_read([operation.request_txn])
