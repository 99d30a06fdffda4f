"""Encodes and decodes the state of a store.

The format is a stream of msgpack arrays:

    ["v3", revision, compact_revision, [[id, ttl, expiration], ...]]                   (leases)
    ["keys", [keys, create_revisions, mod_revisions, versions, values, leases]]        (columns)
    ["history", [...]]                                                                 (the same)
    ["end"]

"keys" holds the versions that predate the compacted revision, in key order. "history" holds all
changes since then, in revision order. Both records may be repeated or empty. Members with the same
state produce identical bytes once they have discarded all compacted versions.
"""

import sys
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

import msgpack

from pyetcd.base.step_size import StepSize
from pyetcd.v3.store.bulk_deletion import BULK_KEYS, BulkDeletion, newest_of, set_newest
from pyetcd.v3.store.deletions import Deletions
from pyetcd.v3.store.frozen import FrozenStore
from pyetcd.v3.store.leases import Lease
from pyetcd.v3.store.ranges import sort_in_steps
from pyetcd.v3.store.version import Version

# The size limits of a chunk (about 1 ms of work). A single large version can exceed them.
_CHUNK_BYTES: Final[StepSize] = 1 << 20
_CHUNK_VERSIONS: Final[StepSize] = 1024
_LEASES_AT_ONCE: Final = 5000
_COLUMN_TYPES: Final = (bytes, int, int, int, bytes, int)


class CorruptSnapshot(ValueError):
    """The bytes are not a complete snapshot of a store."""


def encode(store: FrozenStore) -> Iterator[bytes]:
    """Encode a store in chunks."""
    yield from _encode_head(store)
    for page in store.contents():
        yield from _encode_versions("keys", page)
    yield from _encode_versions("history", store.history())
    yield _pack(("end",))


def _encode_head(store: FrozenStore) -> Iterator[bytes]:
    """Yield the first record. If there are many leases, yield empty chunks while building it."""
    packer = msgpack.Packer()
    expirations = store.expirations
    parts = [packer.pack_array_header(4)]
    parts += map(packer.pack, ("v3", store.revision, store.compact_revision))
    parts.append(packer.pack_array_header(len(expirations)))
    for page in sort_in_steps(expirations, key=lambda id: (expirations[id], id), size_of=_no_size):
        if page is not None:
            records = [(id, store.ttl(id), expirations[id]) for id in page]
            parts.append(b"".join([packer.pack(record) for record in records]))
        if len(expirations) > _LEASES_AT_ONCE:
            yield b""
    yield b"".join(parts)


def _no_size(id: int) -> int:
    return 0


def _encode_versions(kind: str, versions: Iterable[Version]) -> Iterator[bytes]:
    """Encode versions as one or more chunks."""
    batch: list[Version] = []
    size = 0
    for version in versions:
        batch.append(version)
        size += version.size
        if size >= _CHUNK_BYTES or len(batch) == _CHUNK_VERSIONS:
            yield _pack((kind, _columns(batch)))
            batch, size = [], 0
    yield _pack((kind, _columns(batch)))


class Decoder:
    def __init__(self, deletions: Deletions | None = None) -> None:
        """`deletions` is the summary that was saved with the store, if any."""
        self.deletions = deletions or Deletions(sys.maxsize)
        self.revision = self.compact_revision = 0
        self.leases: dict[int, Lease] = {}
        # The total size of the versions decoded so far
        self.size = 0
        self.deleted_size = 0
        # Like those of a store, these two may hold bulk deletions.
        self.newest: dict[bytes, Version] = {}
        self.history: list[Version] = []

    def begin(self, revision: int, compact_revision: int) -> None:
        """Prepare for a store that has all changes from `compact_revision` to `revision`."""
        self.revision, self.compact_revision = revision, compact_revision
        self.deletions.first_revision = min(self.deletions.first_revision, max(compact_revision, 1))

    def take(self, chunks: Iterator[bytes]) -> Iterator[None]:
        """Decode a store's chunks in short steps. Raises CorruptSnapshot if they are invalid."""
        match _unpack(next(filter(None, chunks), b"")):
            case ("v3", int(revision), int(compact_revision), tuple(leases)):
                self.begin(revision, compact_revision)
                yield from self._take_leases(leases)
            case _:
                raise CorruptSnapshot("the v3 store has no valid header")
        for chunk in chunks:
            match _unpack(chunk):
                case ("keys", tuple(columns)) if not self.history:
                    for version in _versions(columns):
                        self.newest[version.key] = version
                        self.size += version.size
                case ("history", tuple(columns)):
                    last = self.history[-1].mod_revision if self.history else 0
                    for version in _versions(columns):
                        _require(last <= version.mod_revision, "the history is not in order")
                        last = version.mod_revision
                        self.add_change(version)
                case ("end",):
                    last = self.history[-1].mod_revision if self.history else self.revision
                    _require(
                        last == self.revision, "the history does not end at the store's revision"
                    )
                    return
                case _:
                    raise CorruptSnapshot("unexpected or malformed record")
            yield
        raise CorruptSnapshot("the v3 store is truncated")

    def add_change(self, version: Version) -> None:
        previous = version.previous = newest_of(self.newest, version.key)
        if previous is not None:
            version.key = previous.key  # All versions share one copy of the key.
        self.size += version.size
        if version.is_deletion:
            self.deleted_size += version.deleted_size
            if (
                previous is not None
                and not previous.is_deletion
                and self._add_in_bulk(version, previous)
            ):
                return
        set_newest(self.newest, version)
        self.history.append(version)

    def _add_in_bulk(self, deletion: Version, previous: Version) -> bool:
        """Add a deletion without its tombstone, or return False if it seems to be a small one."""
        history, revision = self.history, deletion.mod_revision
        if len(history) < BULK_KEYS or history[-BULK_KEYS].mod_revision != revision:
            return False
        last = history[-1]
        if isinstance(last, BulkDeletion) and last.entries[-1].key < deletion.key:
            last.entries.append(previous)
        elif _are_ascending_deletions([*history[-BULK_KEYS:], deletion]):
            last = BulkDeletion(revision, [previous])
        else:
            return False
        self.newest[deletion.key] = last
        history.append(last)
        return True

    def _take_leases(self, records: Sequence[object]) -> Iterator[None]:
        for record in records:
            match record:
                case (int(id), int(ttl), int(expiration)):
                    _require(id not in self.leases, "duplicate lease ID")
                    self.leases[id] = Lease(id, ttl, expiration)
                case _:
                    raise CorruptSnapshot("malformed lease")
            if len(self.leases) % _CHUNK_VERSIONS == 0:
                yield


def _are_ascending_deletions(changes: list[Version]) -> bool:
    """Return whether these are single tombstones in key order. A bulk deletion has no key."""
    return all(
        first.is_deletion and b"" < first.key < second.key for first, second in pairwise(changes)
    )


def _pack(record: tuple[Any, ...]) -> bytes:
    packed: bytes = msgpack.packb(record)
    return packed


def _unpack(chunk: bytes) -> object:
    try:
        return msgpack.unpackb(chunk, use_list=False)
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise CorruptSnapshot(f"invalid msgpack: {error}") from error


def _columns(versions: list[Version]) -> tuple[list[Any], ...]:
    return (
        [version.key for version in versions],
        [version.create_revision for version in versions],
        [version.mod_revision for version in versions],
        [version.version for version in versions],
        [version.value for version in versions],
        [version.lease for version in versions],
    )


def _versions(columns: tuple[Any, ...]) -> Iterator[Version]:
    _require(
        len(columns) == len(_COLUMN_TYPES),
        f"expected {len(_COLUMN_TYPES)} columns, found {len(columns)}",
    )
    _require(all(isinstance(column, tuple) for column in columns), "a column is not an array")
    _require(len(set(map(len, columns))) == 1, "the columns differ in length")
    for column, kind in zip(columns, _COLUMN_TYPES, strict=True):
        _require(set(map(type, column)) <= {kind}, f"a value is not of type {kind.__name__}")
    for key, created, modified, version, value, lease in zip(*columns, strict=True):
        # For a key that was never modified, share one int object to save memory.
        modified = created if modified == created else modified
        yield Version(key, created, modified, version, value, lease)


def _require(condition: bool, complaint: str) -> None:
    if not condition:
        raise CorruptSnapshot(complaint)
