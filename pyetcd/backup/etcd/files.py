"""Reads an etcd snapshot file or data directory."""

import hashlib
import os
import sys
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final, TypeAlias

from pyetcd.base.system import probe

try:
    import fcntl
except ImportError:
    pass  # Not available on Windows

from crc32c import crc32c

from pyetcd.backup.errors import BackupError
from pyetcd.backup.etcd.alarms import Alarms
from pyetcd.backup.etcd.log import read_entries
from pyetcd.backup.etcd.members import SavedMembers
from pyetcd.backup.etcd.v2 import V2Replay
from pyetcd.base.bbolt import Database, is_database
from pyetcd.base.scheduler import finish
from pyetcd.base.system.side_thread import SideThread
from pyetcd.protocol.messages import DecodeError, Message
from pyetcd.protocol.messages.auth_service import AuthUserAddRequest, AuthUserChangePasswordRequest
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, TxnRequest
from pyetcd.protocol.messages.storage import (
    LogEntry,
    LoggedRequest,
    MemberChange,
    RequestHeader,
    Snapshot,
    SnapshotFile,
    SnapshotMetadata,
    V2Request,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.commands import Command, check_command
from pyetcd.server.startup.data_dir import FIRST_TIME
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.commands import (
    AddUser,
    ChangePassword,
    Compact,
    GrantLease,
    RevokeLease,
)
from pyetcd.v3.machine.database import Extra, read_applied, read_auth, read_extra, read_store
from pyetcd.v3.machine.loading import NO_HISTORY, Trimmer
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.methods import BY_REQUEST
from pyetcd.v3.row import Unchecked
from pyetcd.v3.services.auth import COMMANDS
from raft import Configuration, SnapshotMeta

_DIGEST_BYTES: Final = hashlib.sha256().digest_size
# A database's size is always a multiple of this, so the remainder reveals an appended digest.
_SECTOR_BYTES: Final = 512
_READ_BYTES: Final = 1 << 20
_PAGE_BYTES: Final = 4096
# The type of a log entry that is not a membership change
_NORMAL: Final = 0


# The last applied entry, and the v2 and v3 states. Expirations are relative to the entry's time.
Data: TypeAlias = tuple[SnapshotMeta, V2State, V3State]
# Hashes a password that etcd 3.4 has logged as plain text.
Hasher: TypeAlias = Callable[[bytes], str]


def ignore(size: int) -> None:
    """Discard a progress report. This is the default progress callback."""


def is_snapshot_file(path: Path) -> bool:
    """Return whether a file is an etcd 3 snapshot or a copy of its database. Raises OSError."""
    with path.open("rb") as file:
        if is_database(file.read(_SECTOR_BYTES)):
            return True
        file.seek(_PAGE_BYTES)
        # In a damaged file the first meta page may be lost, so check the second.
        return is_database(file.read(_SECTOR_BYTES))


def read_snapshot_file(
    path: Path,
    *,
    skip_hash_check: bool = False,
    keeps_history: bool = True,
    trimmer: Trimmer | None = None,
    progress: Callable[[int], None] = ignore,
) -> Data:
    """Read an etcd 3 or pyetcd snapshot.

    Raises BackupError if a required checksum is missing, and ValueError or OSError if the file is
    unreadable.
    """
    has_digest = path.stat().st_size % _SECTOR_BYTES == _DIGEST_BYTES
    if not has_digest and not skip_hash_check:
        # The message starts with etcd's wording.
        raise BackupError(
            f"snapshot missing hash but --skip-hash-check=false: {path} is an incomplete snapshot,"
            " or a copy of a member's database; save or copy the snapshot again, or add"
            " --skip-hash-check if the member was stopped before the copy"
        )
    with open_snapshot_file(path, skip_hash_check=skip_hash_check, progress=progress) as database:
        extra, v2_chunks = read_extra(database) or (Extra("", FIRST_TIME, 0, {}), None)
        v2, v3 = V2State(), _read_state(database, extra, trimmer, keeps_history=keeps_history)
        if v2_chunks is not None:
            finish(v2.restore_in_steps(v2_chunks))()
        return _meta(*read_applied(database), extra.time), v2, v3


@contextmanager
def open_snapshot_file(
    path: Path, *, skip_hash_check: bool = False, progress: Callable[[int], None] = ignore
) -> Iterator[Database]:
    """Open a snapshot and verify any checksum. Raises ValueError or OSError if it is unreadable.

    `progress` is called with the size of each chunk read.
    """
    has_digest = path.stat().st_size % _SECTOR_BYTES == _DIGEST_BYTES
    with path.open("rb", _READ_BYTES) as file:
        # Verify the checksum in parallel, since it takes about as long as parsing.
        other_core = SideThread("checksum")
        checking = has_digest and not skip_hash_check and other_core.submit(check_digest, path)
        try:
            yield _open_database(file, progress)
        finally:
            if checking:
                # A checksum mismatch explains any other error, so it takes precedence.
                checking.result()


def read_data_dir(
    directory: Path,
    progress: Callable[[int], None] = ignore,
    *,
    keeps_history: bool = True,
    trimmer: Trimmer | None = None,
) -> Data:
    """Read a stopped member's data directory. Raises ValueError or OSError if it is unusable."""
    log, snapshots = directory / "member" / "wal", directory / "member" / "snap"
    if not probe.is_dir(log):
        raise ValueError(
            f"it has no directory {log}; if etcd uses --wal-dir, run ln -s WAL-DIR {log}"
        )
    data, _ = read_etcd_member(
        snapshots, log, progress, keeps_history=keeps_history, trimmer=trimmer
    )
    return data


def read_etcd_member(
    snapshots: Path,
    log: Path,
    progress: Callable[[int], None] = ignore,
    *,
    keeps_history: bool = True,
    trimmer: Trimmer | None = None,
    hasher: Hasher | None = None,
) -> tuple[Data, set[int]]:
    """Return a stopped member's data, and its cluster's member IDs. Raises ValueError or OSError.

    Pass `hasher` only for a single member, because salted hashes would differ between members.
    """
    check_stopped(log)
    snapshot = _find_snapshot(snapshots)
    path = snapshots / "db"
    if not probe.exists(path):  # etcd 2
        return _replay(log, snapshot, None, hasher, trimmer, keeps_history=keeps_history)
    with path.open("rb", _READ_BYTES) as file:
        database = _open_database(file, progress)
        return _replay(log, snapshot, database, hasher, trimmer, keeps_history=keeps_history)


def _replay(
    log: Path,
    snapshot: Snapshot,
    database: Database | None,
    hasher: Hasher | None,
    trimmer: Trimmer | None,
    *,
    keeps_history: bool,
) -> tuple[Data, set[int]]:
    """Replay the log over the saved state. Raises ValueError or OSError if either is unreadable.

    The saved state is the v2 snapshot and the database. Both can lag behind a killed member's log.
    """
    saved = snapshot.metadata or SnapshotMetadata()
    applied, _ = read_applied(database) if database is not None else (0, 0)

    def is_needed(entry: LogEntry) -> bool:
        is_saved = entry.type == _NORMAL and entry.index <= applied
        return not is_saved or bool(LoggedRequest.decode(entry.data).v2)

    first = min(saved.index, applied) if database is not None else saved.index
    entries = read_entries(log, first, is_needed)
    v2_replay = V2Replay(snapshot.data, saved.index)
    changes: list[tuple[RequestHeader | None, Message, Command]] = []
    alarms, members = Alarms(database), SavedMembers(database, applied)
    for entry in entries:
        if entry.type != _NORMAL:
            if not members.rejects(change := MemberChange.decode(entry.data), entry.index):
                v2_replay.change_members(change, entry.index)
            continue
        request = LoggedRequest.decode(entry.data)
        if request.v2:
            # etcd 3 may wrap a v2 request in an outer message. If `request.v2` starts with the tag
            # of the ID field, it holds the request; otherwise the whole entry is the request.
            data = request.v2 if request.v2.startswith(b"\x08") else entry.data
            v2_replay.apply(V2Request.decode(data), entry.index)
        elif entry.index > applied:
            if request.alarm is not None:
                alarms.apply(request.alarm)
            for message, command in _changes(request, hasher):
                if not alarms.rejects(message):
                    changes.append((request.header, message, command))
    if changes and database is None:
        raise ValueError("it has requests of etcd 3, but no database member/snap/db")
    v2 = v2_replay.finish()
    time = v2_replay.time or v2.next_expiration() or FIRST_TIME
    is_empty = all(node.path == "/" for node in v2.store.nodes())
    if database is not None and is_empty and (extra := read_extra(database)):
        # etcd was started from a pyetcd snapshot and ignored the v2 data, so restore that data now.
        time = extra[0].time
        finish(v2.restore_in_steps(extra[1]))()
    v3 = V3State()
    if database is not None:
        if changes and not keeps_history:
            # A logged transaction may read an earlier revision.
            keeps_history, trimmer = True, Trimmer(NO_HISTORY)
        if trimmer is not None:
            trimmer.begin(command for _, _, command in changes)
        v3 = _read_state(database, Extra("", time, 0, {}), trimmer, keeps_history=keeps_history)
    for sender, message, command in changes:
        check_command(command)
        if _is_permitted(sender, message, v3):
            v3.execute(command, time)
    last = entries[-1] if entries else saved
    return (_meta(last.index, last.term, time), v2, v3), v2_replay.member_ids


def _read_state(
    database: Database, extra: Extra, trimmer: Trimmer | None, *, keeps_history: bool
) -> V3State:
    state = V3State()
    state.auth.install(read_auth(database))
    store = read_store(
        database, extra.time, extra.expirations, keeps_history=keeps_history, trimmer=trimmer
    )
    state.store.install(store)
    return state


def _meta(raft_index: int, term: int, time: int) -> SnapshotMeta:
    # Use at least 1, because an empty or old etcd database records neither index nor term.
    return SnapshotMeta(max(raft_index, 1), max(term, 1), Configuration(), time)


def _is_permitted(sender: RequestHeader | None, message: Message, state: V3State) -> bool:
    """Return whether etcd executed a request. The log also contains requests that etcd denied."""
    auth = state.auth
    if not auth.enabled:
        return True
    sender = sender or RequestHeader()
    is_on_keys = isinstance(message, (PutRequest, DeleteRangeRequest, TxnRequest))
    if is_on_keys and sender.auth_revision < auth.revision:
        return False
    rule = BY_REQUEST[type(message)].permission
    if isinstance(rule, Unchecked):
        return True
    try:
        auth.access_of(sender.username).check(rule, message, state.store.leases)
    except V3Error:
        return False
    return True


def _changes(request: LoggedRequest, hasher: Hasher | None) -> Iterator[tuple[Message, Command]]:
    """Yield the message and command for a write request. Raises ValueError if it is invalid."""
    if request.put:
        put = PutRequest.decode(request.put)
        yield put, put
    if request.delete_range:
        deletion = DeleteRangeRequest.decode(request.delete_range)
        yield deletion, deletion
    if request.txn:
        txn = TxnRequest.decode(request.txn)
        yield txn, txn
    if (compaction := request.compaction) is not None:
        yield compaction, Compact(compaction.revision)
    if (granted := request.lease_grant) is not None:
        yield granted, GrantLease(granted.ID, max(granted.TTL, 1))
    if (revoked := request.lease_revoke) is not None:
        yield revoked, RevokeLease(revoked.ID, "")
    if (added := request.auth_user_add) is not None:
        has_password = added.options is None or not added.options.no_password
        yield added, AddUser(added.name, _password_hash(added, hasher) if has_password else None)
    if (changed := request.auth_user_change_password) is not None:
        yield changed, ChangePassword(changed.name, _password_hash(changed, hasher))
    for field in request.fields():
        change = getattr(request, field)
        if type(change) in COMMANDS:
            yield change, COMMANDS[type(change)](change)


def _password_hash(
    request: AuthUserAddRequest | AuthUserChangePasswordRequest, hasher: Hasher | None
) -> str:
    if request.password and not request.hashedPassword:
        if hasher is not None:
            return hasher(request.password.encode())
        raise ValueError(
            "its log has a new password that etcd 3.4 has not saved yet: start and stop etcd, and"
            " try again"
        )
    return b64decode(request.hashedPassword).decode()


def check_digest(path: Path) -> None:
    """Raise ValueError unless the file ends with the SHA-256 of the preceding bytes."""
    digest = hashlib.sha256()
    left = path.stat().st_size - _DIGEST_BYTES
    with path.open("rb") as file:
        while data := file.read(min(left, _READ_BYTES)):
            digest.update(data)
            left -= len(data)
        if (expected := file.read()) != digest.digest():
            # This matches etcd's wording.
            raise ValueError(f"expected sha256 {expected.hex()}, got {digest.hexdigest()}")


def _open_database(file: BinaryIO, progress: Callable[[int], None] = ignore) -> Database:
    def read(offset: int, size: int) -> bytes:
        progress(size)
        file.seek(offset)
        return file.read(size)

    return Database(read, os.stat(file.fileno()).st_size)


def check_stopped(log: Path) -> None:
    """Raise ValueError if a member has locked its log."""
    if sys.platform == "win32":
        return  # On Windows, reading a locked file fails anyway.
    for path in probe.matching(log, "*.wal"):
        with path.open("rb") as file:
            try:
                # etcd 2 locks with flock, and etcd 3 with fcntl.
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError, PermissionError:
                raise ValueError(
                    "a running member uses it: stop the member, or save a snapshot with etcdctl"
                ) from None


def _find_snapshot(directory: Path) -> Snapshot:
    """Return the newest undamaged v2 store snapshot, or an empty snapshot if there is none."""
    for path in sorted(probe.matching(directory, "*.snap"), reverse=True):
        try:
            file = SnapshotFile.decode(path.read_bytes())
            if file.data and file.crc == crc32c(file.data):
                return Snapshot.decode(file.data)
        except DecodeError:
            pass
    return Snapshot()
