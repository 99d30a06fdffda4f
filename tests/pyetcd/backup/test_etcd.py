"""The data of etcd is read completely, and damaged files are refused."""

import fcntl
from base64 import b64encode
from pathlib import Path

import pytest
from crc32c import crc32c

from pyetcd.backup.etcd.files import read_data_dir
from pyetcd.protocol.messages.auth import Permission, Type, UserAddOptions
from pyetcd.protocol.messages.auth_service import (
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleGrantPermissionRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest,
)
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmRequest, AlarmType
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.messages.storage import (
    LogEntry,
    LoggedRequest,
    MemberChange,
    RequestHeader,
    V2Request,
)
from pyetcd.v2.state import V2State
from pyetcd.v3.store import Store
from tests.pyetcd.backup.etcd_files import (
    ENTRY,
    entries,
    log_file,
    node,
    write_database,
    write_log,
    write_v2_snapshot,
)

SECOND = 10**9
# 2026-01-01
TIME = 1_767_225_600 * SECOND


def values(state: V2State) -> dict[str, tuple[str | None, int]]:
    """Return the values and indexes of all keys."""
    return {node.path: (node.value, node.modified_index) for node in state.store.nodes()}


def put(path: str, value: str, **options) -> V2Request:
    return V2Request(b"PUT", path.encode(), value.encode(), **options)


def test_checksum_is_crc_32c() -> None:
    assert crc32c(b"123456789") == 0xE3069283
    assert crc32c(b"6789", crc32c(b"12345")) == 0xE3069283


def test_etcd_2_requests_are_applied(tmp_path: Path) -> None:
    removal = MemberChange(1, 5)
    changes = [
        (ENTRY, LogEntry(1, 1, index, change.encode()).encode())
        for index, change in enumerate([MemberChange(0, 5), removal], start=1)
    ]
    requests = [
        put("/0/version", "2.3.0"),
        put("/1/a", "1"),
        put("/1/a", "2", prev_index=5),
        put("/1/a", "no", prev_index=5),
        put("/1/a", "no", prev_exist=0),
        put("/1/new", "no", prev_exist=1),
        put("/1/new", "3", prev_exist=0),
        put("/1/new", "4", prev_exist=1),
        put("/1/ttl", "5", expiration=TIME + 9 * SECOND),
        put("/1/short", "6", expiration=TIME - 1),
        V2Request(b"POST", b"/1/queue", b"\xff"),
        V2Request(b"PUT", b"/1/dir", dir=True),
        V2Request(b"DELETE", b"/1/dir", dir=True),
        V2Request(b"DELETE", b"/1/new", prev_value=b"no"),
        V2Request(b"QGET", b"/1/a"),
        V2Request(b"SYNC", time=TIME),
        # etcd 3 can wrap a request. It writes the ID of the inner one first.
        LoggedRequest(v2=b"\x08\x01" + put("/1/wrapped", "7").encode()),
        b"",
    ]
    write_log(tmp_path, changes + entries(*requests, first=3))
    last, v2, v3 = read_data_dir(tmp_path)
    assert values(v2) == {
        "/": (None, 0),
        "/a": ("2", 6),
        "/new": ("4", 8),
        "/ttl": ("5", 9),
        "/queue": (None, 11),
        f"/queue/{11:020d}": ("\udcff", 11),
        "/wrapped": ("7", 15),
    }
    v2.store.check()
    assert (last.index, last.term, last.time) == (20, 3, TIME)
    assert v2.next_expiration() == TIME + 9 * SECOND
    assert v3.store.revision == 1


def test_etcd_3_requests_are_applied(tmp_path: Path) -> None:
    """The database of a killed member lags behind its log."""
    hashed = b64encode(b"$2a$").decode()
    role = Permission(Type.READ, b"a", b"b")
    requests = [
        LoggedRequest(put=PutRequest(b"saved", b"old").encode()),
        LoggedRequest(lease_grant=LeaseGrantRequest(0, 7)),
        LoggedRequest(put=PutRequest(b"a", b"1", lease=7).encode()),
        LoggedRequest(put=PutRequest(b"no", b"1", lease=8).encode()),
        LoggedRequest(txn=TxnRequest(success=[RequestOp(request_put=PutRequest(b"b"))]).encode()),
        LoggedRequest(delete_range=DeleteRangeRequest(b"b").encode()),
        LoggedRequest(lease_grant=LeaseGrantRequest(60, 9)),
        LoggedRequest(lease_revoke=LeaseRevokeRequest(9)),
        LoggedRequest(compaction=CompactionRequest(4)),
        LoggedRequest(auth_user_add=AuthUserAddRequest("root", hashedPassword=hashed)),
        LoggedRequest(auth_user_grant_role=AuthUserGrantRoleRequest("root", "root")),
        LoggedRequest(auth_user_add=AuthUserAddRequest("tls", options=UserAddOptions(True))),
        LoggedRequest(auth_role_add=AuthRoleAddRequest("reader")),
        LoggedRequest(auth_role_grant_permission=AuthRoleGrantPermissionRequest("reader", role)),
        LoggedRequest(auth_user_change_password=AuthUserChangePasswordRequest("root")),
        LoggedRequest(auth_enable=AuthEnableRequest()),
    ]
    store = Store()
    store.put(PutRequest(b"saved", b"new"))
    write_database(tmp_path, store, raft_index=1)
    write_log(tmp_path, entries(*requests))
    last, _, v3 = read_data_dir(tmp_path)
    found = v3.store.range(RangeRequest(b"\0", b"\0")).kvs
    assert [(kv.key, kv.value, kv.mod_revision) for kv in found] == [
        (b"a", b"1", 3),
        (b"saved", b"new", 2),
    ]
    assert (last.index, v3.store.revision, v3.store.compact_revision) == (16, 5, 4)
    assert [(lease.id, lease.ttl) for lease in v3.store.leases] == [(7, 1)]
    assert v3.auth.enabled
    assert v3.auth.users == {"root": ("", ("root",)), "tls": (None, ())}
    assert v3.auth.roles == {"reader": ((b"a", b"b", Type.READ),)}
    plain = LoggedRequest(auth_user_add=AuthUserAddRequest("anna", "secret"))
    write_log(tmp_path, entries(b"", plain))
    with pytest.raises(ValueError, match="start and stop etcd") as refusal:
        read_data_dir(tmp_path)
    assert "secret" not in str(refusal.value)


def test_logged_transaction_can_read_a_revision_that_the_restore_discards(tmp_path: Path) -> None:
    store = Store()
    for value in (b"old", b"new"):
        store.put(PutRequest(b"a", value))
    write_database(tmp_path, store, raft_index=1)
    read = RequestOp(request_range=RangeRequest(b"a", revision=2))
    txn = TxnRequest(success=[read, RequestOp(request_put=PutRequest(b"b"))])
    write_log(tmp_path, entries(b"", LoggedRequest(txn=txn.encode())))
    _, _, v3 = read_data_dir(tmp_path, keeps_history=False)
    assert v3.store.range(RangeRequest(b"b")).kvs


def test_request_that_etcd_cannot_have_accepted_is_refused(tmp_path: Path) -> None:
    write_database(tmp_path, Store(), raft_index=0)
    write_log(tmp_path, entries(LoggedRequest(put=PutRequest(b"", b"no key").encode())))
    with pytest.raises(ValueError, match="invalid PutRequest"):
        read_data_dir(tmp_path)


def test_requests_without_permission_are_skipped(tmp_path: Path) -> None:
    """etcd checks the permission again when it executes a request of its log."""
    hashed = b64encode(b"$2a$").decode()
    writer = Permission(Type.WRITE, b"a", b"")
    changes = [
        LoggedRequest(auth_user_add=AuthUserAddRequest("root", hashedPassword=hashed)),
        LoggedRequest(auth_user_grant_role=AuthUserGrantRoleRequest("root", "root")),
        LoggedRequest(auth_user_add=AuthUserAddRequest("anna", hashedPassword=hashed)),
        LoggedRequest(auth_role_add=AuthRoleAddRequest("writer")),
        LoggedRequest(auth_role_grant_permission=AuthRoleGrantPermissionRequest("writer", writer)),
        LoggedRequest(auth_user_grant_role=AuthUserGrantRoleRequest("anna", "writer")),
        LoggedRequest(auth_enable=AuthEnableRequest()),
    ]
    revision = len(changes)
    anna, late = RequestHeader("anna", revision), RequestHeader("anna", revision - 1)
    requests = [
        LoggedRequest(put=PutRequest(b"a", b"1").encode(), header=anna),
        LoggedRequest(put=PutRequest(b"a", b"late").encode(), header=late),
        LoggedRequest(put=PutRequest(b"a", b"nobody").encode()),
        LoggedRequest(put=PutRequest(b"b").encode(), header=anna),
        LoggedRequest(auth_role_add=AuthRoleAddRequest("more"), header=anna),
    ]
    write_database(tmp_path, Store(), raft_index=0)
    write_log(tmp_path, entries(*changes, *requests))
    _, _, v3 = read_data_dir(tmp_path)
    assert v3.auth.revision == revision
    found = v3.store.range(RangeRequest(b"\0", b"\0")).kvs
    assert [(kv.key, kv.value) for kv in found] == [(b"a", b"1")]
    assert list(v3.auth.roles) == ["writer"]


def test_log_is_replayed_on_top_of_the_v2_snapshot(tmp_path: Path) -> None:
    user = '{"user":"root","password":"$2a$","roles":["root"]}'
    role = '{"role":"guest","permissions":{"kv":{"read":["/*"],"write":null}}}'
    keys = node(a=node("1", 7), d=node(index=3, b=node("2", 4, "2026-01-01T00:00:10.5Z")))
    users = node(enabled=node("true"), users=node(root=node(user)), roles=node(guest=node(role)))
    write_v2_snapshot(tmp_path, 5, 2000, _0=node(), _1=keys, _2=users)
    requests = [V2Request(b"SYNC", time=TIME), put("/1/a", "old"), put("/1/a", "new", prev_index=7)]
    write_log(tmp_path, entries(*requests, first=4))
    last, v2, _ = read_data_dir(tmp_path)
    assert values(v2) == {"/": (None, 0), "/a": ("new", 2001), "/d": (None, 3), "/d/b": ("2", 4)}
    # The request before the snapshot tells the time.
    assert last.time == TIME
    assert v2.next_expiration() == TIME + 10 * SECOND + SECOND // 2
    assert v2.auth.enabled
    assert v2.auth.user("root").password_hash == "$2a$"
    assert v2.auth.role("guest").permissions == (("/*",), None)


def test_damaged_v2_snapshot_falls_back_to_an_older_one(tmp_path: Path) -> None:
    write_v2_snapshot(tmp_path, 1, 10, _1=node(a=node("old")))
    newer = write_v2_snapshot(tmp_path, 2, 11, _1=node(a=node("new")))
    newer.write_bytes(newer.read_bytes().replace(b"new", b"neu"))
    write_log(tmp_path, entries(b"", b"", put("/1/b", "1")))
    assert values(read_data_dir(tmp_path)[1]).keys() == {"/", "/a", "/b"}


def test_overwritten_entries_are_ignored(tmp_path: Path) -> None:
    old = entries(put("/1/a", "1"), put("/1/b", "1"), put("/1/c", "1"))
    write_log(tmp_path, old + entries(put("/1/d", "1"), first=2))
    assert values(read_data_dir(tmp_path)[1]).keys() == {"/", "/a", "/d"}


def test_gap_that_a_snapshot_covers_is_accepted(tmp_path: Path) -> None:
    write_v2_snapshot(tmp_path, 8, 10, _1=node(a=node("1")))
    write_log(tmp_path, entries(b"") + entries(put("/1/b", "1"), first=9))
    assert values(read_data_dir(tmp_path)[1]).keys() == {"/", "/a", "/b"}


def test_write_is_skipped_only_while_an_alarm_is_active(tmp_path: Path) -> None:
    def alarm(action: AlarmAction) -> LoggedRequest:
        return LoggedRequest(alarm=AlarmRequest(action, 7, AlarmType.NOSPACE))

    def txn(**operation) -> LoggedRequest:
        return LoggedRequest(txn=TxnRequest(success=[RequestOp(**operation)]).encode())

    requests = [
        txn(request_put=PutRequest(b"deleted")),
        alarm(AlarmAction.ACTIVATE),
        txn(request_put=PutRequest(b"rejected")),
        txn(request_delete_range=DeleteRangeRequest(b"deleted")),
        alarm(AlarmAction.DEACTIVATE),
        txn(request_put=PutRequest(b"kept")),
    ]
    write_database(tmp_path, Store(), raft_index=0)
    write_log(tmp_path, entries(*requests))
    found = read_data_dir(tmp_path)[2].store.range(RangeRequest(b"\0", b"\0")).kvs
    assert [(kv.key, kv.mod_revision) for kv in found] == [(b"kept", 4)]


def test_multi_file_log_is_read_from_the_first_needed_file(tmp_path: Path) -> None:
    write_v2_snapshot(tmp_path, 2, 10, _1=node(a=node("1")))
    write_log(tmp_path, []).write_bytes(b"not needed")
    records = entries(put("/1/b", "1"), first=3)
    wal = tmp_path / "member" / "wal"
    (wal / f"{1:016x}-{3:016x}.wal").write_bytes(log_file(records, checksum=77))
    checksum = crc32c(records[0][1], 77)
    last = log_file(entries(put("/1/c", "1"), first=4), checksum)
    (wal / f"{2:016x}-{4:016x}.wal").write_bytes(last)
    assert values(read_data_dir(tmp_path)[1]).keys() == {"/", "/a", "/b", "/c"}
    (wal / f"{2:016x}-{4:016x}.wal").write_bytes(log_file(entries(b"", first=4), checksum + 1))
    with pytest.raises(ValueError, match="damaged at offset 0"):
        read_data_dir(tmp_path)


def test_record_truncated_by_a_crash_is_ignored(tmp_path: Path) -> None:
    whole = entries(put("/1/a", "1"))
    path = write_log(tmp_path, whole)
    size = len(path.read_bytes().rstrip(b"\0"))
    path = write_log(tmp_path, [*whole, *entries(put("/1/b", "1" * 3000), first=2)])
    file = path.read_bytes()
    path.write_bytes(file[: size + 1000] + bytes(len(file) - size - 1000))
    assert values(read_data_dir(tmp_path)[1]).keys() == {"/", "/a"}
    # The same in the middle of the log is damage.
    path.write_bytes(file[: size + 1000] + b"x" * 100 + file[size + 1100 :])
    with pytest.raises(ValueError, match="damaged at offset"):
        read_data_dir(tmp_path)


def test_directory_that_is_in_use_is_refused(tmp_path: Path) -> None:
    with write_log(tmp_path, []).open("r+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with pytest.raises(ValueError, match="a running member uses it"):
            read_data_dir(tmp_path)


def test_incomplete_data_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="has no directory"):
        read_data_dir(tmp_path)
    (tmp_path / "member" / "wal").mkdir(parents=True)
    with pytest.raises(ValueError, match="no etcd log"):
        read_data_dir(tmp_path)
    write_log(tmp_path, entries(b"", first=2))
    with pytest.raises(ValueError, match="no entry 1"):
        read_data_dir(tmp_path)
    write_log(tmp_path, entries(b"") + entries(b"", first=3))
    with pytest.raises(ValueError, match="no entry 2"):
        read_data_dir(tmp_path)
    write_log(tmp_path, entries(LoggedRequest(put=PutRequest(b"a").encode())))
    with pytest.raises(ValueError, match="no database"):
        read_data_dir(tmp_path)


@pytest.mark.parametrize(
    ("roots", "problem"),
    [
        ({"_0": node()}, "has no v2 store"),
        ({"_1": node(a=[])}, "missing or invalid fields"),
        ({"_1": node(a=node("1", expires="2026-01-01"))}, "no time zone"),
        ({"_1": node(a=node("1", expires="soon"))}, "soon"),
        ({"_1": node(a=node("1", 99))}, "exceeds the store's index"),
        ({"_1": node(), "_2": node(users=node(root=node("[]")))}, "neither a user nor a role"),
        ({"_1": node(), "_2": node(users=node(root=node("{")))}, "Expecting"),
        ({"_1": node(), "_2": node(users=node(root=node("[" * 10**5)))}, "nested too deeply"),
    ],
)
def test_v2_store_that_etcd_cannot_have_written_is_refused(
    tmp_path: Path, roots: dict, problem: str
) -> None:
    write_v2_snapshot(tmp_path, 1, 10, **roots)
    write_log(tmp_path, entries(b""))
    with pytest.raises(ValueError, match=problem):
        read_data_dir(tmp_path)
