"""Converts between the state of the v3 API and the buckets of an etcd 3 database file.

    key      revision (8 bytes), "_", sub-revision (8 bytes), and "t" if it is a deletion;
             the value is a `KeyValue`
    lease    lease ID (8 bytes); the value is a `Lease`
    meta     the index and term of the last applied entry, the compacted revision, and the
             ID of the pyetcd cluster that saved the file
    auth, authUsers, authRoles
             whether auth is enabled, and its revision; a `User` or `Role` by name
    members, members_removed
             member IDs in hexadecimal; the value for a current member is JSON
    pyetcd   state that etcd cannot represent, keyed by position (8 bytes): first an `Extra`, then
             the state of the v2 API. etcd and its tools ignore this bucket.
    pyetcdDeletions
             after an automatic compaction, keyed by position: the compacted revision (8 bytes),
             then the records of `deletion_records.py`. It is absent in old files.

Numbers in keys are big-endian.
"""

import gc
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from heapq import merge
from itertools import chain, islice
from operator import attrgetter
from struct import Struct
from typing import Final, NamedTuple

import msgpack

from pyetcd.base.bbolt import Database, DatabaseWriter, Row
from pyetcd.base.scheduler import finish
from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.auth import Permission as StoredPermission
from pyetcd.protocol.messages.auth import Role, UserAddOptions
from pyetcd.protocol.messages.auth import User as StoredUser
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.storage import StoredLease
from pyetcd.protocol.messages.wire import read_text
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.snapshot_head import SNAPSHOT_FORMAT
from pyetcd.server.tables import Table
from pyetcd.v3.machine.deletion_records import DeletionsDecoder, encode_deletions
from pyetcd.v3.machine.loading import Trimmer
from pyetcd.v3.machine.users import Permission, User, V3Auth
from pyetcd.v3.store import FrozenStore, Store
from pyetcd.v3.store.deletions import Deletions
from pyetcd.v3.store.leases import MAX_TTL, NANOSECONDS, Lease
from pyetcd.v3.store.snapshot import Decoder
from pyetcd.v3.store.version import Version
from pyetcd.version import STORAGE_VERSION
from raft import UnknownFormat

# The bucket for state that etcd's format cannot represent
EXTRA: Final = b"pyetcd"
_DELETIONS: Final = b"pyetcdDeletions"
_REVISION: Final = Struct(">QcQ")
_NUMBER: Final = Struct(">Q")
_LEASE_ID: Final = Struct(">q")
# The upper limit on revisions, indexes and terms, which leaves them room to grow within 64 bits
_MAX_NUMBER: Final = 2**62
# The keys in the `meta` bucket that hold the compacted revision
_COMPACTIONS: Final = (b"scheduledCompactRev", b"finishedCompactRev")
# The key and the value for the saving cluster's ID, log index and revision
_ORIGIN_KEY: Final = b"pyetcdOrigin"
_ORIGIN: Final = Struct(">QQQ")
_mod_revision: Final = attrgetter("mod_revision")
# The number of keys to sort or merge per step (about 1 ms of work)
_SORTED_KEYS: Final[StepSize] = 2000
_MERGED_KEYS: Final[StepSize] = 500
# A collection of the young generations visits all items of all new lists. Running one after this
# many steps of sorting keeps each of them short.
_STEPS_PER_COLLECTION: Final = 100


class BadDatabase(ValueError):
    """The rows do not form a valid etcd database."""


class Extra(NamedTuple):
    """The first row of the `pyetcd` bucket."""

    # The format of the v2 state that follows
    format: str
    # The cluster time that key and lease expirations are relative to
    time: int
    # The index of the last applied entry. If it differs from the index in `meta`, etcd has modified
    # the file since pyetcd saved it.
    raft_index: int
    # Expiration times by lease ID
    expirations: dict[int, int]


class DatabaseFile:
    """A point-in-time copy of the state as an etcd database file, encoded lazily."""

    def __init__(
        self,
        store: FrozenStore,
        auth: V3Auth,
        cluster: Membership,
        raft_index: int,
        term: int,
        time: int = 0,
        v2: tuple[Iterable[bytes], Iterable[bytes]] | None = None,
    ) -> None:
        """Prepare to encode a frozen store, which the caller must release afterwards.

        `v2` holds two captures of the v2 state, one for measuring the file and one for writing it.
        If `v2` is None, the result is a plain etcd database.
        """
        self._store = store
        # Pages of the versions at the compacted revision and all later changes, by `mod_revision`
        self._contents: list[list[Version]] = []
        buckets = {
            b"meta": _meta_rows(store, raft_index, term),
            b"members": [(_hex(member.id), member.peer_json()) for member in cluster.in_order()],
            b"members_removed": [(_hex(member), b"removed") for member in cluster.removed],
            b"auth": [
                (b"authEnabled", bytes([auth.enabled])),
                (b"authRevision", _NUMBER.pack(auth.revision)),
            ],
            # Leave these empty for etcd to fill at startup. etcd would refuse to start if the
            # stored cluster version were too new.
            b"alarm": [],
            b"cluster": [],
        }
        if v2 is not None:
            buckets[b"meta"].append(
                (_ORIGIN_KEY, _ORIGIN.pack(cluster.id, raft_index, store.revision))
            )
        sources: dict[bytes, Callable[[], Iterable[Row]]] = {
            name: partial(sorted, rows) for name, rows in buckets.items()
        }
        # Use plain functions as sources. Methods of `self` would form a reference cycle that keeps
        # the v2 captures alive, and the v2 store retains deleted nodes as long as a capture exists.
        sources[b"authUsers"] = Table(auth.users, _user_row).frozen().rows
        sources[b"authRoles"] = Table(auth.roles, _role_row).frozen().rows
        sources[b"key"] = partial(_key_rows, iter([self._contents, _consume(self._contents)]))
        sources[b"lease"] = partial(_lease_rows, store)
        if v2 is not None:
            extra = Extra(SNAPSHOT_FORMAT, time, raft_index, store.expirations)
            sources[EXTRA] = partial(_extra_rows, extra, iter(v2))
        self._writer = DatabaseWriter(sources)

    @property
    def size(self) -> int:
        """The size of the file in bytes. Only valid after `prepare`."""
        return self._writer.size

    def add_bucket(self, name: bytes, rows: Callable[[], Iterable[Row]]) -> None:
        """Add a bucket before `prepare`. `rows` is called twice, as in `DatabaseWriter`."""
        self._writer.buckets[name] = rows

    def prepare(self) -> Iterator[None]:
        """Sort the keys and determine the size, in steps of about 1 ms.

        The frozen store may then be released, as this object has its own list of the key versions.
        """
        yield from self._add_deletions()
        for count, _ in enumerate(self._sort(), start=1):
            if count % _STEPS_PER_COLLECTION == 0:
                gc.collect(1)
            yield
        yield from self._writer.measure()

    def chunks(self) -> Iterator[bytes]:
        """Yield the contents of the file, once. `prepare` must have run to completion."""
        return self._writer.chunks()

    def _add_deletions(self) -> Iterator[None]:
        store, records = self._store, []
        for chunk in encode_deletions(store.deletions, store.live_history, store.compact_revision):
            if chunk:
                records.append(chunk)
            yield
        if records:
            pieces = [_NUMBER.pack(store.compact_revision), *records]
            self.add_bucket(_DELETIONS, partial(numbered_rows, pieces))

    def _sort(self) -> Iterator[None]:
        # Sort in batches and then merge them, so that no single step takes long.
        parts: list[list[Version]] = [[]]
        for page in self._store.contents():
            parts[-1] += page
            if len(parts[-1]) >= _SORTED_KEYS:
                parts[-1].sort(key=_mod_revision)
                parts.append([])
            yield
        parts[-1].sort(key=_mod_revision)
        versions = chain(merge(*parts, key=_mod_revision), self._store.history())
        while page := list(islice(versions, _MERGED_KEYS)):
            self._contents.append(page)
            yield


def _consume(pages: list[list[Version]]) -> Iterator[list[Version]]:
    """Yield the pages and free each one, because freeing all at once would be a long pause."""
    pages.reverse()
    while pages:
        yield pages.pop()


def _key_rows(passes: Iterator[Iterable[list[Version]]]) -> Iterator[Row]:
    revision = change = 0
    for version in chain.from_iterable(next(passes)):
        change = change + 1 if version.mod_revision == revision else 0
        revision = version.mod_revision
        key = _REVISION.pack(revision, b"_", change)
        if version.is_deletion:
            yield key + b"t", KeyValue(version.key).encode()
        else:
            yield key, version.encode()


def _extra_rows(extra: Extra, captures: Iterator[Iterable[bytes]]) -> Iterator[Row]:
    """Return the rows of the `pyetcd` bucket, consuming the next v2 capture."""
    # The format has no empty rows.
    return numbered_rows(chain([msgpack.packb(extra)], filter(None, next(captures))))


def numbered_rows(pieces: Iterable[bytes]) -> Iterator[Row]:
    """Yield each piece as a row keyed by its position, which preserves the order."""
    for number, piece in enumerate(pieces):
        yield _NUMBER.pack(number), piece


def _lease_rows(store: FrozenStore) -> Iterator[Row]:
    ids = sorted(store.expirations)
    # Negative IDs come last, because their highest bit is set.
    first = bisect_left(ids, 0)
    for id in ids[first:] + ids[:first]:
        # Omit the remaining TTL, because etcd would treat it as the lease's new TTL.
        yield _LEASE_ID.pack(id), StoredLease(id, store.ttl(id)).encode()


def _meta_rows(store: FrozenStore, raft_index: int, term: int) -> list[Row]:
    rows = [
        (b"consistent_index", _NUMBER.pack(raft_index)),
        (b"term", _NUMBER.pack(term)),
        (b"storageVersion", STORAGE_VERSION.encode()),
    ]
    if store.compact_revision > 0:
        compacted = _REVISION.pack(store.compact_revision, b"_", 0)
        rows += [(name, compacted) for name in _COMPACTIONS]
    return rows


def _user_row(name: str, user: User) -> Row:
    options = UserAddOptions(user.password_hash is None)
    password = (user.password_hash or "").encode()
    return name.encode(), StoredUser(name.encode(), password, [*user.roles], options).encode()


def _role_row(name: str, permissions: tuple[Permission, ...]) -> Row:
    granted = [
        StoredPermission(permission.kind, permission.key, permission.range_end)
        for permission in permissions
    ]
    return name.encode(), Role(name.encode(), granted).encode()


def _hex(member_id: int) -> bytes:
    return b"%x" % member_id


def read_applied(database: Database) -> tuple[int, int]:
    """Return the index and term of the last applied entry. Raises ValueError on corrupt data.

    Either may be 0; for example, etcd 3.4 does not store the term.
    """
    rows = dict(database.rows(b"meta"))
    index, term = (rows.get(name, b"") for name in (b"consistent_index", b"term"))
    return _read_number(index), _read_number(term)


def read_cluster_id(database: Database) -> int:
    """Return the ID of the pyetcd cluster that saved a file, or 0. Raises ValueError if corrupt."""
    row = dict(database.rows(b"meta")).get(_ORIGIN_KEY, b"")
    if len(row) != _ORIGIN.size:
        return 0
    cluster_id, raft_index, revision = _ORIGIN.unpack(row)
    # etcd keeps the row when it continues from the file, although its history is then its own.
    is_current = (raft_index, revision) == (read_applied(database)[0], read_revision(database))
    return int(cluster_id) if is_current else 0


def read_compact_revision(database: Database) -> int:
    """Return the compacted revision, or -1 if there is none. Raises ValueError on corrupt data."""
    meta = dict(database.rows(b"meta"))
    # Include a compaction that is only scheduled, because etcd would resume it at startup.
    compactions = [meta[name] for name in _COMPACTIONS if name in meta]
    return max((_read_revision(revision)[0] for revision in compactions), default=-1)


def read_revision(database: Database) -> int:
    """Return the latest revision, reading only a few pages. Raises ValueError on corrupt data."""
    row = database.last_row(b"key")
    return max(_read_revision(row[0])[0] if row else 1, read_compact_revision(database))


def read_storage_version(database: Database) -> str:
    """Return the storage version ("" before etcd 3.6). Raises ValueError on corrupt data."""
    return dict(database.rows(b"meta")).get(b"storageVersion", b"").decode()


def key_of_row(row: bytes, value: bytes) -> tuple[bytes, bool]:
    """Return (key, is_deletion) for a row of the `key` bucket. Raises ValueError if corrupt."""
    # Fast path: the key is the first field, and a length below 128 is encoded in one byte.
    if value[:1] == b"\n" and value[1] < 128:
        key = value[2 : 2 + value[1]]
    else:
        key = KeyValue.decode(value).key
    return key, len(row) > _REVISION.size


def read_auth(database: Database) -> V3Auth:
    """Return the users and roles. Raises ValueError on corrupt data."""
    meta = dict(database.rows(b"auth"))
    users, roles = [], []
    for key, value in database.rows(b"authUsers"):
        user = StoredUser.decode(value)
        has_password = user.options is None or not user.options.no_password
        password_hash = user.password.decode() if has_password else None
        users.append([read_text(key), password_hash, sorted(user.roles)])
    for key, value in database.rows(b"authRoles"):
        granted = Role.decode(value).keyPermission
        roles.append(
            [
                read_text(key),
                [
                    [permission.key, permission.range_end, permission.permType]
                    for permission in granted
                ],
            ]
        )
    revision = _read_number(meta.get(b"authRevision", b"\1"))
    return V3Auth.decode([revision, meta.get(b"authEnabled") == b"\1", users, roles, []])


def read_extra(database: Database) -> tuple[Extra, Iterator[bytes]] | None:
    """Return pyetcd's extra data and the v2 state, or None for a plain etcd database.

    Raises ValueError on corrupt data, and UnknownFormat if a newer release wrote the database.
    """
    pieces = (piece for _, piece in database.rows(EXTRA))
    if not (first := next(pieces, b"")):
        return None
    match msgpack.unpackb(first, strict_map_key=False):
        case [str(found), int(time), int(raft_index), dict(expirations)] if (
            found == SNAPSHOT_FORMAT
        ):
            is_current = raft_index == read_applied(database)[0]
            return Extra(found, time, raft_index, expirations if is_current else {}), pieces
        case _:
            raise UnknownFormat(
                "it was saved by a newer release of pyetcd: restore it with that release"
            )


def read_store(
    database: Database,
    now: int,
    expirations: Mapping[int, int] | None = None,
    *,
    keeps_history: bool = True,
    trimmer: Trimmer | None = None,
) -> Store:
    """Load the keys and leases. Raises ValueError on corrupt data.

    Unless `keeps_history` is set, the store is compacted at its last revision, which saves memory.
    A lease without a recorded expiration gets its full TTL, counted from the cluster time `now`.
    """
    last = read_revision(database)
    compacted = read_compact_revision(database) if keeps_history else last
    decoder = Decoder(_read_deletions(database, compacted))
    decoder.begin(last, compacted)
    newest, history = decoder.newest, decoder.history
    for version in _read_versions(database):
        if version.mod_revision >= compacted:
            decoder.add_change(version)
            if trimmer is not None:
                trimmer.trim(decoder)
            continue
        if (replaced := newest.pop(version.key, None)) is not None:
            decoder.size -= replaced.size
        if not version.is_deletion:
            newest[version.key] = version
            decoder.size += version.size
    if history and history[-1].mod_revision != last:
        raise BadDatabase(f"the history does not end at revision {last}")
    decoder.leases = _read_leases(database, now, expirations or {})
    for version in newest.values():
        # etcd lets a key refer to a lease that no longer exists. Treat such a key as having none.
        if version.lease not in decoder.leases:
            version.lease = 0
    return finish(Store.from_decoder(decoder))


def _read_deletions(database: Database, compact_revision: int) -> Deletions | None:
    """Return the summary of the deletions before a revision, if the file has one."""
    pieces = (piece for _, piece in database.rows(_DELETIONS))
    summary = DeletionsDecoder()
    # etcd keeps the bucket when it continues from the file, even if it compacts further.
    if _read_number(next(pieces, b"")) == compact_revision:
        for piece in pieces:
            summary.take(msgpack.unpackb(piece))
    return summary.deletions


def _read_leases(database: Database, now: int, expirations: Mapping[int, int]) -> dict[int, Lease]:
    leases = {}
    for _, value in database.rows(b"lease"):
        lease = StoredLease.decode(value)
        # Clamp the TTL, which old etcd releases did not limit.
        ttl = min(max(lease.TTL, 1), MAX_TTL)
        expiration = expirations.get(lease.ID, now + ttl * NANOSECONDS)
        leases[lease.ID] = Lease(lease.ID, ttl, expiration)
    return leases


def _read_revision(key: bytes) -> tuple[int, bool]:
    """Return the revision in the key of a row, and whether the row is a deletion."""
    if len(key) not in (_REVISION.size, _REVISION.size + 1):
        raise BadDatabase(f"{key!r:.60} is not a revision")
    revision, _, _ = _REVISION.unpack_from(key)
    return _check_number(revision), len(key) > _REVISION.size


def _read_number(data: bytes) -> int:
    return _check_number(int.from_bytes(data, "big"))


def _check_number(number: int) -> int:
    if number > _MAX_NUMBER:
        raise BadDatabase(f"the number {number} is too large")
    return number


def _read_versions(database: Database) -> Iterator[Version]:
    """Yield the rows of the `key` bucket, oldest first. Raises ValueError on corrupt data."""
    previous = 0
    for row, value in database.rows(b"key"):
        revision, is_deletion = _read_revision(row)
        if revision < previous:
            raise BadDatabase(f"revision {revision} follows revision {previous}")
        previous = revision
        if not value:
            continue  # `etcdutl snapshot restore --bump-revision` adds an empty row.
        kv = KeyValue.decode(value)
        created, modified = kv.create_revision, kv.mod_revision
        if is_deletion:
            yield Version(kv.key, mod_revision=revision)
        elif modified == revision and 0 < created <= modified and kv.version >= 1:
            yield Version(kv.key, created, modified, kv.version, kv.value, kv.lease)
        else:
            raise BadDatabase(
                f"key {kv.key!r:.60} has inconsistent metadata at revision {revision}"
            )
