"""Reads data written by pyetcd 0.1 and converts it to the current format.

That release only had the v2 API, and its log entries had no cluster time: each command carried its
member's clock reading, and expirations were absolute times. The leader periodically published its
time to the other members, if there were any.

The conversion of an entry depends only on the log before it, and preserves indexes and terms. The
members of a cluster can therefore convert their files independently and continue as one cluster.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgpack

# Importing these modules registers their commands with `decode`.
import pyetcd.server.apply
import pyetcd.v2.state
import pyetcd.v3.machine.state  # noqa: F401
import raft
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.commands import (
    AddMember,
    BadCommand,
    RemoveMember,
    Sync,
    config_change,
    decode,
    encode,
)
from pyetcd.server.snapshot_head import encode_head
from pyetcd.server.startup.data_dir import FIRST_TIME
from pyetcd.server.startup.identity import Identity
from pyetcd.v3.machine.state import V3State
from pyetcd.version import STORAGE_VERSION

_SNAPSHOT_FORMAT: Final = "pyetcd/2"
_ADD_MEMBER: Final = 100
# The command kinds in 0.1. `_EXPIRATIONS` maps a kind to the index of its expiration field.
_SYNC, _PUBLISH, _SET_VERSION, _REPORT_DIGEST, _ASK_TIME, _TELL_TIME = 8, 9, 11, 20, 21, 22
_EXPIRATIONS: Final = {1: 3, 2: 3, 3: 3, 4: 2, 5: 4}
# Each old expiration must become a TTL in whole seconds, which is added to the cluster time in
# 64-bit arithmetic. Thanks to wraparound, a whole number of seconds can express any duration that
# is a multiple of _STEP nanoseconds.
_STEP: Final = 512
_STEPS_TO_SECONDS: Final = pow(10**9 // _STEP, -1, 2**64 // _STEP)


class Files(NamedTuple):
    """The converted files of a member."""

    recovered: raft.Recovered
    # The snapshot's contents, if there is a snapshot
    chunks: Iterator[bytes]


def read_member(storage: raft.StorageConfig) -> Files | None:
    """Convert a data directory in memory, or return None if it is from another release.

    Raises RaftError, ValueError or OSError.
    """
    found = raft.read_storage_1(storage)
    if found is None:
        return None
    recovered, chunks = found
    version, *fields, members = _unpack(recovered.metadata)
    if version != 1:
        raise ValueError(f"{storage.wal_path} has no identity of a member of pyetcd 0.1")
    identity = _pack([2, *fields, [_member(member) for member in members]])
    Identity.decode(identity)
    clock = _Clock(_is_alone(recovered))
    meta = recovered.snapshot
    if meta is not None:
        meta, chunks = _convert_snapshot(meta, chunks, clock)
    entries = [_convert_entry(entry, clock) for entry in recovered.entries]
    return Files(raft.Recovered(identity, recovered.hard_state, meta, entries), chunks)


def read_backup(path: Path) -> tuple[raft.SnapshotMeta, Iterator[bytes]] | None:
    """Convert a backup file saved by pyetcd 0.1, or return None if it is from another release.

    Both this function and the returned iterator can raise CorruptRecord, ValueError or OSError.
    """
    found = raft.read_snapshot_1(path)
    return None if found is None else _convert_snapshot(*found, _Clock(is_alone=True))


class _Clock:
    """Derives the cluster time for converted entries from the clock readings in the old log."""

    def __init__(self, is_alone: bool) -> None:
        # In a multi-member cluster only the leader's clock counts, so that all members agree.
        self._is_alone = is_alone
        self._time = FIRST_TIME

    @property
    def time(self) -> int:
        return self._time - self._time % _STEP

    def see(self, time: int) -> None:
        """Record a clock reading from any member."""
        if self._is_alone:
            self.hear(time)

    def hear(self, time: int) -> None:
        """Record a clock reading from the leader."""
        self._time = max(self._time, time)


def _is_alone(recovered: raft.Recovered) -> bool:
    servers = set(recovered.snapshot.configuration.servers) if recovered.snapshot else set()
    for entry in recovered.entries:
        if entry.kind == raft.CONFIG:
            for kind, server in raft.decode_change(entry.data).changes:
                (servers.discard if kind == raft.REMOVE else servers.add)(server)
    return len(servers) == 1


# ------------------------------------------------------------------------------------------ entries


def _convert_entry(entry: raft.Entry, clock: _Clock) -> raft.Entry:
    data = entry.data
    if entry.kind == raft.NORMAL:
        data = _convert_command(data, clock)
    elif entry.kind == raft.CONFIG:
        kind, _, subject = _unpack(raft.decode_change(data).context)
        change = (
            AddMember(subject[0], subject[1], tuple(subject[2]))
            if kind == _ADD_MEMBER
            else RemoveMember(subject)
        )
        data = raft.encode_change(config_change(0, change))
    else:
        assert entry.kind == raft.NOOP, f"an entry of kind {entry.kind}"
    return raft.Entry(entry.index, entry.term, entry.kind, data, clock.time)


def _convert_command(data: bytes, clock: _Clock) -> bytes:
    # Command kinds are numbered as they were in 0.1, so `kind` needs no conversion.
    kind, _, now, auth_revision, *fields = _unpack(data)
    late = max(clock.time - now, 0)
    clock.see(now)
    if kind in (_SYNC, _TELL_TIME):
        clock.hear(fields.pop(0))
    if kind in (_REPORT_DIGEST, _ASK_TIME, _TELL_TIME):
        return encode(0, Sync(0))  # a no-op
    if kind == _PUBLISH:
        fields.append(1)
    elif kind == _SET_VERSION:
        fields = [STORAGE_VERSION]
    elif kind in _EXPIRATIONS:
        place = _EXPIRATIONS[kind]
        expiration = fields[place]
        # In 0.1, a delayed command still got its full TTL, so add the delay to the expiration.
        fields[place] = _ttl(expiration + late, clock.time) if expiration else None
    converted = _pack([kind, 0, 1, auth_revision, *fields])
    try:
        decode(converted)
    except BadCommand:
        return encode(0, Sync(0))  # pyetcd 0.1 skipped invalid commands.
    return converted


def _ttl(expiration: int, time: int) -> tuple[int, int]:
    """Return the fields of a `Ttl` that yields `expiration` when applied at cluster `time`."""
    steps = (expiration - time) // _STEP
    return steps * _STEPS_TO_SECONDS % (2**64 // _STEP), time


# --------------------------------------------------------------------------------------- snapshots


def _convert_snapshot(
    meta: raft.SnapshotMeta, chunks: Iterator[bytes], clock: _Clock
) -> tuple[raft.SnapshotMeta, Iterator[bytes]]:
    found, (cluster_id, version, members, removed), auth, *time = _unpack(next(chunks, b""))
    if found != _SNAPSHOT_FORMAT:
        raise raft.CorruptRecord(f"snapshot {meta.id}", 0, f"unknown format {found!r:.40}")
    members = [_member(member) for member in members]
    version = STORAGE_VERSION if version else ""
    cluster = Membership.decode([cluster_id, version, 1, members, removed])
    store = list(_convert_store(chunks, clock))
    clock.hear(*time or [0])
    converted = [encode_head(cluster), _pack(auth), *store, *V3State().capture()]
    return meta._replace(time=clock.time), iter(converted)


def _convert_store(chunks: Iterator[bytes], clock: _Clock) -> Iterator[bytes]:
    unpacker = msgpack.Unpacker(
        unicode_errors="surrogateescape", use_list=False, max_buffer_size=2**63 - 1
    )
    for chunk in chunks:
        unpacker.feed(chunk)
        for record in unpacker:
            match record:
                case ("store", _, index, counters):
                    record = ("store", index, counters)
                case ("nodes", *columns, ends):
                    record = ("nodes", *columns, [*map(_expiration, ends)])
                case ("events", events):
                    for event in filter(None, events):
                        clock.see(event[2])
                    record = ("events", [*map(_event, events)])
                case _:
                    pass
            yield _pack(record)


def _event(event: tuple[Any, ...] | None) -> tuple[Any, ...] | None:
    return None if event is None else (*event[:3], *map(_node, event[3:]))


def _node(node: tuple[Any, ...] | None) -> tuple[Any, ...] | None:
    return None if node is None else (*node[:4], _expiration(node[4]))


def _expiration(time: int) -> tuple[int, int] | None:
    time -= time % _STEP
    return (time, time) if time else None


def _member(fields: list[Any]) -> list[Any]:
    """Append the fields that 0.1 lacked: the command version (unknown) and the learner flag."""
    return [*fields, 0, False]


def _unpack(data: bytes) -> Any:
    try:
        return msgpack.unpackb(data, unicode_errors="surrogateescape")
    except msgpack.UnpackException as error:
        raise ValueError(f"damaged data of pyetcd 0.1: {error}") from error


def _pack(value: object) -> bytes:
    packed: bytes = msgpack.packb(value, unicode_errors="surrogateescape")
    return packed
