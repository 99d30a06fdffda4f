"""Reads and writes the data that a scheduled backup adds to the `snapshot save` format.

The data is stored in two extra buckets, which etcd ignores:

    pyetcdSummary   one row with a `Summary`, which can be read without downloading the file
    pyetcdState     the rest of the replicated state, in numbered pieces: the members, the alarms,
                    and each revision's time and user. This is needed to replay log entries.
"""

import operator
from collections.abc import Callable
from itertools import chain
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgpack

import raft
from pyetcd.backup.archive.changes import Position
from pyetcd.backup.etcd.files import open_snapshot_file
from pyetcd.backup.logs import Trace
from pyetcd.backup.reading import NoObserver, Progress, read, unreadable
from pyetcd.base.bbolt import Database
from pyetcd.base.scheduler import finish
from pyetcd.server.apply import Applier
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.server import MemberServer
from pyetcd.server.snapshot_head import decode_head, encode_head
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.alarms import decode_alarms, encode_alarms
from pyetcd.v3.machine.database import (
    DatabaseFile,
    numbered_rows,
    read_applied,
    read_auth,
    read_extra,
    read_revision,
    read_store,
)
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.services.snapshot import capture
from pyetcd.v3.store import FrozenStore

_SUMMARY: Final = b"pyetcdSummary"
_STATE: Final = b"pyetcdState"
_UNICODE: Final = "surrogateescape"
# The placeholder for `End.generation` when a backup is unreadable and only its name is known
UNREADABLE: Final = -1


class End(NamedTuple):
    """The latest point that a history's backups and change files have reached."""

    cluster_id: int
    generation: int
    # The index of the last log entry that was backed up
    raft_index: int
    # The time of the latest full backup. Unlike the index, it advances while the cluster is idle.
    time: int

    def includes(self, other: End) -> bool:
        """Return whether `other` is in the same history and ends at or before this point."""
        if self.cluster_id != other.cluster_id or other.time > self.time:
            return False
        is_within = self.generation == other.generation and other.raft_index <= self.raft_index
        return is_within or self.generation == UNREADABLE


class Beginning(NamedTuple):
    """When a history's first backup was saved, and where the other histories ended at that time."""

    time: int
    others: tuple[End, ...]


class Summary(NamedTuple):
    """What retention and restores need to know about a full backup."""

    # The position of the last entry in the backup
    position: Position
    revision: int
    # The key count across both APIs. For a file with no stored summary, this is 1 if the file may
    # contain keys and 0 otherwise.
    keys: int
    # Tells apart the histories that have one cluster ID; see `catalog.py`
    generation: int = 0
    # Whether continuous backup was enabled when this backup was saved
    has_changes: bool = False
    peer_urls: tuple[str, ...] = ()
    # The offset from cluster time to Unix time when the backup's revision was written, or 0 if
    # unknown. Offsets differ between histories, so this value also identifies the backup's history.
    clock: int = 0
    # The following fields are absent in old summaries.
    ancestry: Ancestry | None = None
    beginning: Beginning | None = None
    # The earlier changes that are retained, as (exclusive start, inclusive end) pairs of indexes
    kept_changes: tuple[tuple[int, int], ...] = ()
    # The offset from cluster time to Unix time for the changes after the backup; 0 if unknown
    offset: int = 0
    # How far the previous backup's changes had been shipped when this one began. It is set only in
    # old summaries, whose `kept_changes` include entries that were yet to be shipped.
    shipped_index: int | None = None
    # The index of the v2 API
    v2_index: int | None = None
    # Whether the member saves the files of `markers.py`
    has_markers: bool = False
    # The `Trace` of the log up to the backup, packed to save memory
    packed_trace: bytes = b""

    @property
    def trace(self) -> Trace:
        positions, samples = Trace.unpack(self.packed_trace)
        return Trace((*positions, self.position), samples)


class State(NamedTuple):
    """The replicated state of a backup, to which log entries can be applied."""

    last: raft.Entry | raft.SnapshotMeta
    v2: V2State
    v3: V3State
    applier: Applier


def summarize(server: MemberServer, v3: V3State, generation: int, *, has_changes: bool) -> Summary:
    """Summarize a member's current state, omitting the fields that depend on earlier backups."""
    v2 = server.applier.states[0]
    assert isinstance(v2, V2State), "the first state is not that of the v2 API"
    return Summary(
        Position(server.raft_index, server.applier.time),
        v3.store.revision,
        count_keys(v2, v3),
        generation,
        has_changes,
        tuple(url for member in server.cluster.in_order() for url in member.peer_urls),
        v3.revision_times.offset_of(v3.store.revision),
        server.applier.ancestry,
        offset=v3.revision_times.offset or 0,
        v2_index=v2.revision,
    )


def capture_backup(
    server: MemberServer, v3: V3State, frozen: FrozenStore, summary: Summary
) -> DatabaseFile:
    """Capture a member's current state. The caller must release `frozen`."""
    encoded = msgpack.packb(summary, unicode_errors=_UNICODE)
    head = [encode_head(server.cluster), encode_alarms(v3.alarms)]
    # Create two iterators, because the file is written in two passes and each pass exhausts one.
    captures = iter([chain(head, v3.revision_times.capture()) for _ in range(2)])
    file = capture(server, frozen, v3.auth)
    file.add_bucket(_SUMMARY, lambda: numbered_rows([encoded]))
    file.add_bucket(_STATE, lambda: numbered_rows(next(captures)))
    return file


def count_keys(v2: V2State, v3: V3State) -> int:
    return v3.store.key_count + v2.store.node_count


def read_summary(read_part: Callable[[int, int], bytes], size: int) -> Summary:
    """Read a backup's summary, fetching only a few pages of the file.

    Raises ValueError if the file is invalid. Errors from `read_part` propagate.
    """
    database = Database(read_part, size)
    for _, row in database.rows(_SUMMARY):
        match msgpack.unpackb(row, unicode_errors=_UNICODE):
            case [
                [int(index), int(time)],
                int(revision),
                int(keys),
                int(generation),
                bool(has_changes),
                [*urls],
                int(clock),
                *records,
            ]:
                position, peer_urls = Position(index, time), tuple(map(str, urls))
                summary = Summary(
                    position, revision, keys, generation, has_changes, peer_urls, clock
                )
                return _with_records(summary, records) if records else summary
            case _:
                raise ValueError("it has an invalid summary")
    try:
        extra = read_extra(database)
    except raft.UnknownFormat as error:
        raise ValueError(str(error)) from None
    position = Position(read_applied(database)[0], extra[0].time if extra else 0)
    revision = read_revision(database)
    return Summary(position, revision, keys=int(revision > 1))


def _with_records(summary: Summary, records: list[Any]) -> Summary:
    try:
        padded: list[Any] = [*records, *[None] * 4]
        ancestry, beginning, spans, offset, shipped, v2_index, marks, trace = padded[:8]
        if beginning is not None:
            time, others = beginning
            beginning = Beginning(
                operator.index(time), tuple(End(*map(operator.index, record)) for record in others)
            )
        Trace.unpack(trace or b"")
        return summary._replace(
            ancestry=Ancestry.decode(ancestry),
            beginning=beginning,
            kept_changes=tuple(
                (operator.index(after), operator.index(last)) for after, last in spans
            ),
            offset=operator.index(offset),
            shipped_index=None if shipped is None else operator.index(shipped),
            v2_index=None if v2_index is None else operator.index(v2_index),
            has_markers=bool(marks),
            packed_trace=trace or b"",
        )
    except TypeError, ValueError:
        raise ValueError("it has an invalid summary") from None


def read_state(path: Path, progress: Progress, *, skip_hash_check: bool = False) -> State:
    """Read a full backup. Raises BackupError if it is damaged, and OSError on I/O errors."""
    try:
        with open_snapshot_file(
            path, skip_hash_check=skip_hash_check, progress=progress
        ) as database:
            if any(database.rows(_STATE)):
                return _read_state(database)
    except (ValueError, TypeError, msgpack.UnpackException, raft.RaftError) as error:
        raise unreadable(path, error) from None
    last, v2, v3 = read(path, skip_hash_check=skip_hash_check, progress=progress)
    return State(last, v2, v3, Applier([v2, v3], Membership(0), NoObserver()))


def _read_state(database: Database) -> State:
    found = read_extra(database)
    if found is None:
        raise ValueError("the data of the v2 API is missing")
    extra, v2_chunks = found
    v2, v3 = V2State(), V3State()
    finish(v2.restore_in_steps(v2_chunks))()
    pieces = (piece for _, piece in database.rows(_STATE))
    # Do this before loading the clocks, to keep the command version that the cluster really had.
    applier = Applier([v2, v3], decode_head(next(pieces), "the backup"), NoObserver())
    v3.alarms.update(decode_alarms(next(pieces, b"")))
    for piece in pieces:
        if not v3.revision_times.take(msgpack.unpackb(piece, unicode_errors=_UNICODE)):
            raise ValueError("it has an unknown record")
    v3.auth.install(read_auth(database))
    v3.store.install(read_store(database, extra.time, extra.expirations))
    index, term = read_applied(database)
    applier.raft_index, applier.time = index, extra.time
    applier.consistency_check.restored(index)
    return State(raft.SnapshotMeta(index, term, raft.Configuration(), extra.time), v2, v3, applier)
