"""Continuous backup: ships committed log entries to the folder of the newest full backup.

Each member reads the location to find where the chain of changes ends, and continues from there, so
no state has to survive a restart or a leader change. A follower ships only if it sees no new files
from other members, so the same logic works whether or not the members share a location.
"""

import asyncio
import logging
import math
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from pyetcd.backup.archive.catalog import Backup, Catalog
from pyetcd.backup.archive.changes import (
    UNSHIPPED,
    Changes,
    Position,
    encode,
    file_name,
    list_changes,
)
from pyetcd.backup.archive.location import write_file
from pyetcd.backup.archive.recent_entries import RecentEntries
from pyetcd.backup.archive.space import Space
from pyetcd.backup.archive.worker import Failures, Worker, catch_up
from pyetcd.backup.errors import BackupError
from pyetcd.moved import logger_name
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.state import V3State

log = logging.getLogger(logger_name(__name__))

# The target size of a change file, which is small enough for a single request to S3
_FILE_BYTES: Final = 4 << 20
# A follower takes over after this many intervals without a file from another member.
_TAKEOVER_INTERVALS: Final = 1.5
# The most that a change file adds to the data of each entry
_ENTRY_BYTES: Final = 32
_CHECKPOINTS: Final = 32
# How long the last shipment may delay a shutdown
_FINISH_SECONDS: Final = 2.0


@dataclass(slots=True)
class _Chain:
    """A full backup, and how far its changes reach."""

    backup: Backup
    end: Position
    # The first log index in the last change file, or 0 if there are no files
    last_file: int = 0


class Shipper:
    def __init__(
        self,
        server: MemberServer,
        state: V3State,
        recent: RecentEntries,
        catalog: Catalog,
        space: Space,
        worker: Worker,
        interval_seconds: float,
    ) -> None:
        self._server = server
        self._state = state
        self._recent = recent
        self._location = catalog.location
        self._catalog = catalog
        self._space = space
        self._worker = worker
        self._interval = interval_seconds
        self._chain: _Chain | None = None
        # The chain of the full backup in progress, which other members cannot see yet
        self._next_chain: _Chain | None = None
        # (Unix time, index) pairs: the log up to the index has all writes acknowledged by that time
        self._checkpoints: deque[tuple[float, int]] = deque(maxlen=_CHECKPOINTS)
        # When this member last noticed a new file from another member, in event-loop time
        self._other_shipped_at = -math.inf
        self._is_stopping = False
        self._wake = asyncio.Event()
        recent.on_filling = self._wake.set
        # True if there is no chain that this member can continue
        self.needs_full_backup = False
        # Every write acknowledged before this Unix time is restorable.
        self.covered_until = 0.0
        self.failures = Failures(f"could not ship changes to {catalog.location}")

    async def run(self) -> None:
        """Ship at every interval, and sooner if the buffer fills quickly."""
        await self._server.ready.wait()
        while True:
            self._wake.clear()
            try:
                await self._ship()
                if not self.needs_full_backup:  # Until then, nothing can be shipped.
                    self.failures.clear()
            except Exception as error:
                self.failures.add(error)
                await asyncio.sleep(self._interval)
                continue
            with suppress(TimeoutError):
                async with asyncio.timeout(self._interval):
                    await self._wake.wait()

    async def finish(self) -> None:
        """Ship the remaining entries at shutdown, after `run` has been cancelled.

        This needs no quorum, because all applied entries are committed.
        """
        self._is_stopping = True
        last = self._recent.last
        if self._chain is None or self._chain.end == last or self.failures.is_failing:
            return
        try:
            async with asyncio.timeout(_FINISH_SECONDS):
                await self._follow_newest_backup()
                await self._continue(last.index)
        except TimeoutError:
            self.failures.add(BackupError("the storage is too slow for a member that stops"))
        except (BackupError, OSError) as error:
            self.failures.add(error)

    @property
    def is_following(self) -> bool:
        """Whether another member has recently shipped changes to this location."""
        idle = asyncio.get_running_loop().time() - self._other_shipped_at
        return idle <= _TAKEOVER_INTERVALS * self._interval

    def has_tried(self, history: list[Backup]) -> bool:
        """Return whether `needs_full_backup` already reflects the newest backup in `history`."""
        usable = [backup for backup in history if backup.summary.has_changes]
        return not usable or (self._chain is not None and self._chain.backup == usable[-1])

    def begin_full_backup(self, backup: Backup) -> None:
        """Start shipping to a new backup's folder as well, without waiting for its upload.

        Otherwise, the entries that follow the backup could be dropped from the buffer meanwhile.
        """
        self._next_chain = _Chain(backup, backup.summary.position)

    def end_full_backup(self, *, is_saved: bool) -> None:
        """Record the outcome of the backup passed to `begin_full_backup`."""
        if is_saved:
            self.needs_full_backup = False
            self._wake.set()
        else:
            self._next_chain = None

    async def _ship(self) -> None:
        began = self._now()
        await self._catch_up()
        last = self._recent.last
        self._checkpoints.append((began, last.index))
        if self._chain is None or self._chain.end != last or self._next_chain is not None:
            await self._follow_newest_backup()
            if (upcoming := self._next_chain) is not None and upcoming.end.index < last.index:
                await self._complete(self._chain, upcoming.backup)
                await self._extend(upcoming, last.index)
            await self._continue(last.index)
        is_intact = self._chain is not None and self._recent.contains(self._chain.end)
        if self._chain is not None and not is_intact and not self.needs_full_backup:
            log.warning(
                "cannot continue the changes in %s after entry %d; a full backup is needed",
                self._location,
                self._chain.end.index,
            )
        self.needs_full_backup = not is_intact
        if self._chain is not None and is_intact:
            while self._checkpoints and self._checkpoints[0][1] <= self._chain.end.index:
                self.covered_until = self._checkpoints.popleft()[0]

    async def _follow_newest_backup(self) -> None:
        listing = await self._worker.run(partial(self._catalog.read, self._server.cluster_id))
        await self._catch_up()
        history = self._recent.own_history(listing, self._state)
        self._space.follow(history)
        usable = [backup for backup in history if backup.summary.has_changes]
        if not usable:
            self._chain = None
            return
        newest, upcoming = usable[-1], self._next_chain
        if upcoming is not None and upcoming.backup.name in listing.names:
            self._next_chain = None
        if self._chain is not None and self._chain.backup == newest:
            return
        previous = self._chain
        if previous is None and len(usable) > 1:
            previous = _Chain(usable[-2], usable[-2].summary.position)
        if previous is not None and previous.backup in usable:
            # Several backups can appear at once. Each needs its own changes, because earlier
            # folders are pruned first.
            for following in usable[usable.index(previous.backup) + 1 :]:
                await self._complete(previous, following)
                previous = _Chain(following, following.summary.position)
        if upcoming is not None and upcoming.backup.name == newest.name:
            self._chain = _Chain(newest, upcoming.end, upcoming.last_file)
        else:
            self._chain = _Chain(newest, newest.summary.position)

    async def _complete(self, chain: _Chain | None, following: Backup) -> None:
        """Extend a chain up to the next backup, so that a restore can do without that backup.

        Call this before shipping any later entries. Verification takes those as proof that the
        earlier ones were shipped, unless the folder is marked.
        """
        index = following.summary.position.index
        # The backups of an idle cluster have nothing between them, and listing them all takes long.
        if chain is None or chain.backup.summary.position.index == index:
            return
        await self._find_end(chain)
        await self._extend(chain, index)
        is_expected = any(last == index for _, last in following.summary.kept_changes)
        if is_expected and chain.end.index < index:
            name = f"{chain.backup.name.folder}/{UNSHIPPED}"
            await self._worker.run(lambda: write_file(self._location.upload(name, 0, 0), []))

    async def _continue(self, last_index: int) -> None:
        if (chain := self._chain) is None:
            return
        await self._find_end(chain)
        if self._server.is_leader or self._is_stopping or not self.is_following:
            await self._extend(chain, last_index)

    async def _find_end(self, chain: _Chain) -> None:
        list_from = partial(list_changes, self._location, chain.backup.name.folder)
        files = await self._worker.run(partial(list_from, chain.last_file))
        if chain.last_file and not files:  # The files were deleted.
            files = await self._worker.run(list_from)
        end, chain.last_file = max(
            ((file.last, file.first_index) for file in files),
            default=(chain.backup.summary.position, 0),
        )
        if end.index > chain.end.index:
            self._other_shipped_at = asyncio.get_running_loop().time()
        chain.end = end
        if end.index > self._recent.last.index:
            await self._catch_up()

    async def _extend(self, chain: _Chain, last_index: int) -> None:
        while chain.end.index < last_index and self._recent.contains(chain.end):
            entries = self._recent.after(chain.end, last_index, _FILE_BYTES)
            changes = Changes(chain.end, self._now(), entries)
            size = sum([len(entry.data) for entry in entries]) + _ENTRY_BYTES * len(entries)
            reserve = await self._space.make_room(self._worker, changes=size)
            await self._worker.run(partial(self._write, chain.backup, changes, size, reserve))
            chain.end = Position(entries[-1].index, entries[-1].time)
            chain.last_file = entries[0].index

    def _write(self, backup: Backup, changes: Changes, size: int, reserve: int) -> None:
        name = f"{backup.name.folder}/{file_name(changes.entries)}"
        write_file(self._space.upload(name, size, reserve), encode(changes))

    async def _catch_up(self) -> None:
        if not self._is_stopping:
            await catch_up(self._server)
        self._recent.collect()

    def _now(self) -> float:
        return self._server.wall_clock() / 1e9
