"""The database of etcd 3: how its buckets represent the state of the v3 API.

    key      revision (8 bytes), "_", number of the change in that revision (8), "t" for a deletion;
             the value is a `KeyValue`
    lease    id (8); the value is a `Lease`
    meta     the last applied entry of the log, and the compacted revision
    auth, authUsers, authRoles
             whether auth is enabled, and its revision; a `User` or `Role` by name
    members, members_removed
             ids in hexadecimal; the value of a member is JSON
    pyetcd   what etcd has no place for, in pieces with a number (8): first an `Extra`, then the
             state of the v2 API. etcd and its tools ignore this bucket.

Numbers in keys are big-endian.
"""

from bisect import bisect_left
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from functools import partial
from heapq import merge
from itertools import chain
from operator import attrgetter
from struct import Struct
from typing import Final, NamedTuple

import msgpack

from pyetcd.bbolt import Database, DatabaseWriter, Row
from pyetcd.scheduler import finish
from pyetcd.server.apply import SNAPSHOT_FORMAT
from pyetcd.server.membership import Membership
from pyetcd.server.tables import Table
from pyetcd.step_size import StepSize
from pyetcd.v3.machine.users import Permission, User, V3Auth
from pyetcd.v3.messages.auth import Permission as StoredPermission
from pyetcd.v3.messages.auth import Role, UserAddOptions
from pyetcd.v3.messages.auth import User as StoredUser
from pyetcd.v3.messages.kv import KeyValue
from pyetcd.v3.messages.storage import StoredLease
from pyetcd.v3.messages.wire import read_text
from pyetcd.v3.store import FrozenStore, Store
from pyetcd.v3.store.leases import MAX_TTL, NANOSECONDS, Lease
from pyetcd.v3.store.version import Version
from pyetcd.version import CLUSTER_VERSION
from raft import UnknownFormat

# The bucket for what etcd has no place for
EXTRA: Final = b"pyetcd"
_REVISION: Final = Struct(">QcQ")
_NUMBER: Final = Struct(">Q")
_LEASE_ID: Final = Struct(">q")
# Of revisions, indexes and terms. Leaves room for later ones.
_MAX_NUMBER: Final = 2**62
# Rows of the bucket meta
_COMPACTIONS: Final = (b"scheduledCompactRev", b"finishedCompactRev")
_mod_revision: Final = attrgetter("mod_revision")
# Each takes about 1 ms.
_SORTED_KEYS: Final[StepSize] = 2000
_MERGED_KEYS: Final[StepSize] = 500


class BadDatabase(ValueError):
    """The rows are not those of etcd."""


class Extra(NamedTuple):
    """The beginning of the bucket `pyetcd`."""

    # Of the state of the v2 API
    format: str
    # The cluster time, which the expirations of keys and leases refer to
    time: int
    # The last applied entry of the log. A member of etcd that continues has others.
    raft_index: int
    # By the ID of the lease
    expirations: dict[int, int]


class DatabaseFile:
    """The state of one moment as a file of etcd. Its parts are encoded while they are drawn."""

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
        """`v2` has two captures of the v2 API, one for each pass. Without it, etcd can have written
        the file. The caller releases the store.
        """
        self._store = store
        # The content at the compacted revision, in the order of its revisions
        self._contents: list[Version] = []
        buckets = {
            b"meta": _meta_rows(store, raft_index, term),
            b"members": [(_hex(member.id), member.peer_json()) for member in cluster.in_order()],
            b"members_removed": [(_hex(member), b"removed") for member in cluster.removed],
            b"auth": [
                (b"authEnabled", bytes([auth.enabled])),
                (b"authRevision", _NUMBER.pack(auth.revision)),
            ],
            # etcd fills these when it starts. With a cluster version above its own, it would not.
            b"alarm": [],
            b"cluster": [],
        }
        sources: dict[bytes, Callable[[], Iterable[Row]]] = {
            name: partial(sorted, rows) for name, rows in buckets.items()
        }
        # Functions, because methods would refer back to this object. The store of the v2 API keeps
        # what it deletes until nobody refers to the captures.
        sources[b"authUsers"] = Table(auth.users, _user_row).frozen().rows
        sources[b"authRoles"] = Table(auth.roles, _role_row).frozen().rows
        sources[b"key"] = partial(_key_rows, store, self._contents)
        sources[b"lease"] = partial(_lease_rows, store)
        if v2 is not None:
            extra = Extra(SNAPSHOT_FORMAT, time, raft_index, store.expirations)
            sources[EXTRA] = partial(_extra_rows, extra, iter(v2))
        self._writer = DatabaseWriter(sources)

    @property
    def size(self) -> int:
        """The size of the file in bytes, after `prepare`."""
        return self._writer.size

    def add_bucket(self, name: bytes, rows: Callable[[], Iterable[Row]]) -> None:
        """Add a bucket before `prepare`. `rows` is called twice, as in `DatabaseWriter`."""
        self._writer.buckets[name] = rows

    def prepare(self) -> Iterator[None]:
        """Sort the keys and determine the size, in steps of about 1 ms."""
        yield from self._sort()
        yield from self._writer.measure()

    def chunks(self) -> Iterator[bytes]:
        """Yield the file. Draw all steps of `prepare` first."""
        return self._writer.chunks()

    def _sort(self) -> Iterator[None]:
        # Parts of the keys are sorted, and then merged.
        parts: list[list[Version]] = [[]]
        for page in self._store.contents():
            parts[-1] += page
            if len(parts[-1]) >= _SORTED_KEYS:
                parts[-1].sort(key=_mod_revision)
                parts.append([])
            yield
        parts[-1].sort(key=_mod_revision)
        for position, version in enumerate(merge(*parts, key=_mod_revision)):
            self._contents.append(version)
            if position % _MERGED_KEYS == 0:
                yield


def _key_rows(store: FrozenStore, contents: list[Version]) -> Iterator[Row]:
    revision = change = 0
    for version in chain(contents, store.history()):
        change = change + 1 if version.mod_revision == revision else 0
        revision = version.mod_revision
        key = _REVISION.pack(revision, b"_", change)
        if version.is_deletion:
            yield key + b"t", KeyValue(version.key).encode()
        else:
            yield key, version.encode()


def _extra_rows(extra: Extra, captures: Iterator[Iterable[bytes]]) -> Iterator[Row]:
    """Return the rows with the next capture of the v2 API."""
    # Without empty chunks, which earlier releases cannot read
    return numbered_rows(chain([msgpack.packb(extra)], filter(None, next(captures))))


def numbered_rows(pieces: Iterable[bytes]) -> Iterator[Row]:
    """Yield a row for each piece, so that they keep their order."""
    for number, piece in enumerate(pieces):
        yield _NUMBER.pack(number), piece


def _lease_rows(store: FrozenStore) -> Iterator[Row]:
    ids = sorted(store.expirations)
    # Negative IDs come last, because their highest bit is set.
    first = bisect_left(ids, 0)
    for id in ids[first:] + ids[:first]:
        # Without the time that is left, because etcd would take it as the new TTL.
        yield _LEASE_ID.pack(id), StoredLease(id, store.ttl(id)).encode()


def _meta_rows(store: FrozenStore, raft_index: int, term: int) -> list[Row]:
    rows = [
        (b"consistent_index", _NUMBER.pack(raft_index)),
        (b"term", _NUMBER.pack(term)),
        (b"storageVersion", CLUSTER_VERSION.encode()),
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
    granted = [StoredPermission(it.kind, it.key, it.range_end) for it in permissions]
    return name.encode(), Role(name.encode(), granted).encode()


def _hex(member_id: int) -> bytes:
    return b"%x" % member_id


def read_applied(database: Database) -> tuple[int, int]:
    """Return the index and term of the last entry that is applied. Raises ValueError.

    Each can be 0, because etcd 3.4 saves no term.
    """
    rows = dict(database.rows(b"meta"))
    index, term = (rows.get(name, b"") for name in (b"consistent_index", b"term"))
    return _read_number(index), _read_number(term)


def read_compact_revision(database: Database) -> int:
    """Return the compacted revision; -1 before the first compaction. Raises ValueError."""
    meta = dict(database.rows(b"meta"))
    # etcd continues a compaction that it has scheduled.
    compactions = [meta[name] for name in _COMPACTIONS if name in meta]
    return max((_read_revision(it)[0] for it in compactions), default=-1)


def read_revision(database: Database) -> int:
    """Return the newest revision, from a few pages. Raises ValueError."""
    row = database.last_row(b"key")
    return max(_read_revision(row[0])[0] if row else 1, read_compact_revision(database))


def read_storage_version(database: Database) -> str:
    """Return the version of the format, such as "3.6.0"; "" before etcd 3.6. Raises ValueError."""
    return dict(database.rows(b"meta")).get(b"storageVersion", b"").decode()


def key_of_row(row: bytes, value: bytes) -> tuple[bytes, bool]:
    """Return the key that a row has changed, and whether it was deleted. Raises ValueError."""
    # The key is the first field. If it has less than 128 bytes, one byte is its size.
    if value[:1] == b"\n" and value[1] < 128:
        key = value[2 : 2 + value[1]]
    else:
        key = KeyValue.decode(value).key
    return key, len(row) > _REVISION.size


def read_auth(database: Database) -> V3Auth:
    """Return the users and roles. Raises ValueError."""
    meta = dict(database.rows(b"auth"))
    users, roles = [], []
    for key, value in database.rows(b"authUsers"):
        user = StoredUser.decode(value)
        has_password = user.options is None or not user.options.no_password
        password_hash = user.password.decode() if has_password else None
        users.append([read_text(key), password_hash, sorted(user.roles)])
    for key, value in database.rows(b"authRoles"):
        granted = Role.decode(value).keyPermission
        roles.append([read_text(key), [[it.key, it.range_end, it.permType] for it in granted]])
    revision = _read_number(meta.get(b"authRevision", b"\1"))
    return V3Auth.decode([revision, meta.get(b"authEnabled") == b"\1", users, roles, []])


def read_extra(database: Database) -> tuple[Extra, Iterator[bytes]] | None:
    """Return what pyetcd has added, and the state of the v2 API; None in a database of etcd.

    Raises ValueError, or UnknownFormat for that of a newer release.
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


def read_store(database: Database, now: int, expirations: Mapping[int, int] | None = None) -> Store:
    """Return the newest content of all keys, and the leases. Raises ValueError.

    The store has no history. A lease without an expiration gets its full TTL, counted from this
    cluster time.
    """
    leases = _read_leases(database, now, expirations or {})
    newest: dict[bytes, Version] = {}
    revision = 1
    for key, value in database.rows(b"key"):
        revision, is_deletion = _read_revision(key)
        # `etcdutl snapshot restore --bump-revision` adds a revision without a key.
        if value:
            kv = KeyValue.decode(value)
            newest.pop(kv.key, None)
            if not is_deletion:
                newest[kv.key] = _read_version(kv, revision, leases)
    compact_revision = read_compact_revision(database)
    revision = max(revision, compact_revision)
    return finish(Store.create_in_steps(revision, compact_revision, leases, newest, []))


def read_store_with_history(database: Database, extra: Extra) -> Store:
    """Return the exact store that `DatabaseFile` has saved. Raises ValueError.

    Log entries can be applied to it, including those that read old revisions. The size of its
    history is not accounted for, so it must be captured before a member serves it.
    """
    compact_revision = read_compact_revision(database)
    newest: dict[bytes, Version] = {}
    history: list[Version] = []
    revision = 1
    for row, value in database.rows(b"key"):
        revision, is_deletion = _read_revision(row)
        kv = KeyValue.decode(value)
        created, previous = kv.create_revision, newest.get(kv.key)
        if is_deletion:
            version = Version(kv.key, 0, revision, 0, b"", 0, previous)
        else:
            version = Version(kv.key, created, revision, kv.version, kv.value, kv.lease, previous)
        newest[kv.key] = version
        if revision >= compact_revision:
            history.append(version)
    revision = max(revision, compact_revision)
    leases = _read_leases(database, extra.time, extra.expirations)
    return finish(Store.create_in_steps(revision, compact_revision, leases, newest, history))


def _read_leases(database: Database, now: int, expirations: Mapping[int, int]) -> dict[int, Lease]:
    leases = {}
    for _, value in database.rows(b"lease"):
        lease = StoredLease.decode(value)
        # Old releases of etcd allowed any TTL.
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


def _read_version(kv: KeyValue, revision: int, leases: Container[int]) -> Version:
    created, modified = kv.create_revision, kv.mod_revision
    if modified != revision or not 0 < created <= modified or kv.version < 1:
        raise BadDatabase(f"key {kv.key!r:.60} contradicts its revision {revision}")
    # A key keeps the ID of a lost lease in etcd, without effect.
    lease = kv.lease if kv.lease in leases else 0
    return Version(kv.key, created, modified, kv.version, kv.value, lease)
