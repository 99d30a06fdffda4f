"""The data of etcd is read completely, and damaged files are refused."""

import fcntl
import json
import struct
import sys
from base64 import b64encode
from collections.abc import Iterator
from functools import partial
from itertools import product
from pathlib import Path

import pytest
from crc32c import crc32c

from pyetcd.backup.etcd.files import read_data_dir, read_etcd_member, read_snapshot_file
from pyetcd.base.scheduler import finish
from pyetcd.protocol.messages.auth import Permission, Type, UserAddOptions
from pyetcd.protocol.messages.auth_service import (
    AuthDisableRequest,
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
    AuthUserAddRequest,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest,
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
from pyetcd.server.cluster.membership import Membership
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.database import DatabaseFile
from pyetcd.v3.machine.users import V3Auth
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
# Python omits this constant if it was built with old headers.
F_OFD_SETLK = 37
HASHED = b64encode(b"$2a$").decode()
WRITE_A = Permission(Type.WRITE, b"a", b"b")
# Anna may write the keys that start with a. Each key has a lease of its own.
SECURED = [
    LoggedRequest(auth_user_add=AuthUserAddRequest("root", hashedPassword=HASHED)),
    LoggedRequest(auth_user_grant_role=AuthUserGrantRoleRequest("root", "root")),
    LoggedRequest(auth_user_add=AuthUserAddRequest("anna", hashedPassword=HASHED)),
    LoggedRequest(auth_role_add=AuthRoleAddRequest("writer")),
    LoggedRequest(auth_role_grant_permission=AuthRoleGrantPermissionRequest("writer", WRITE_A)),
    LoggedRequest(auth_user_grant_role=AuthUserGrantRoleRequest("anna", "writer")),
    *(LoggedRequest(lease_grant=LeaseGrantRequest(60, ord(key))) for key in "ab"),
    *(LoggedRequest(put=PutRequest(key, lease=ord(key)).encode()) for key in (b"a", b"b")),
    LoggedRequest(auth_enable=AuthEnableRequest()),
]
AUTH_REVISION = 7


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
        LoggedRequest(lease_grant=LeaseGrantRequest(60, 10)),
        LoggedRequest(compaction=CompactionRequest(4)),
        LoggedRequest(auth_user_add=AuthUserAddRequest("root", hashedPassword=HASHED)),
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
    assert (last.index, v3.store.revision, v3.store.compact_revision) == (17, 5, 4)
    assert [(lease.id, lease.ttl) for lease in v3.store.leases] == [(7, 1), (10, 60)]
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
    earlier = LoggedRequest(put=PutRequest(b"c").encode())
    write_log(tmp_path, entries(b"", earlier, LoggedRequest(txn=txn.encode())))
    _, _, v3 = read_data_dir(tmp_path, keeps_history=False)
    assert v3.store.range(RangeRequest(b"b")).kvs


def test_request_that_etcd_cannot_have_accepted_is_refused(tmp_path: Path) -> None:
    write_database(tmp_path, Store(), raft_index=0)
    write_log(tmp_path, entries(LoggedRequest(put=PutRequest(b"", b"no key").encode())))
    with pytest.raises(ValueError, match="invalid PutRequest"):
        read_data_dir(tmp_path)


def guarded_requests() -> Iterator[tuple[str, object, set[str]]]:
    """Yield a field of a logged request, a value that changes `SECURED`, and who may send it."""
    for key, users in ((b"a", {"root", "anna"}), (b"b", {"root"})):
        yield "put", PutRequest(key).encode(), users
        yield "delete_range", DeleteRangeRequest(key).encode(), users
        yield "txn", TxnRequest(success=[RequestOp(request_put=PutRequest(key))]).encode(), users
        yield "lease_revoke", LeaseRevokeRequest(ord(key)), users
    for name, request in {
        "disable": AuthDisableRequest(),
        "user_add": AuthUserAddRequest("new", hashedPassword=HASHED),
        "user_delete": AuthUserDeleteRequest("anna"),
        "user_change_password": AuthUserChangePasswordRequest("root", hashedPassword="bmV3"),
        "user_grant_role": AuthUserGrantRoleRequest("anna", "root"),
        "user_revoke_role": AuthUserRevokeRoleRequest("anna", "writer"),
        "role_add": AuthRoleAddRequest("new"),
        "role_delete": AuthRoleDeleteRequest("writer"),
        "role_grant_permission": AuthRoleGrantPermissionRequest("writer", Permission(key=b"z")),
        "role_revoke_permission": AuthRoleRevokePermissionRequest("writer", b"a", b"b"),
    }.items():
        yield f"auth_{name}", request, {"root"}


@pytest.mark.slow
def test_logged_request_takes_effect_only_if_etcd_permitted_it(tmp_path: Path) -> None:
    """etcd checks the permission when it executes a request, and for keys also the token's age."""

    def state_after(*requests: LoggedRequest) -> object:
        write_log(tmp_path, entries(*SECURED, *requests))
        _, _, v3 = read_data_dir(tmp_path)
        return v3.revision, v3.auth.enabled, v3.auth.users, v3.auth.roles

    write_database(tmp_path, Store(), raft_index=0)
    before = state_after()
    for (field, request, allowed), user, age in product(
        guarded_requests(), ("", "anna", "root"), (0, 1)
    ):
        header = RequestHeader(user, AUTH_REVISION - age) if user else None
        is_outdated = age and field in ("put", "delete_range", "txn")
        has_changed = state_after(LoggedRequest(header=header, **{field: request})) != before
        assert has_changed == (user in allowed and not is_outdated), (field, request, header)


def test_user_keeps_its_hash_unless_it_may_not_use_a_password(tmp_path: Path) -> None:
    write_database(tmp_path, Store(), raft_index=0)
    for options, plain in product((None, UserAddOptions(), UserAddOptions(True)), ("", "secret")):
        added = AuthUserAddRequest("anna", plain, options=options, hashedPassword=HASHED)
        write_log(tmp_path, entries(LoggedRequest(auth_user_add=added)))
        expected = None if options == UserAddOptions(True) else "$2a$"
        assert read_data_dir(tmp_path)[2].auth.users == {"anna": (expected, ())}


def test_v2_users_and_roles_are_as_the_log_left_them(tmp_path: Path) -> None:
    for enabled, users, roles in product(
        (False, True), ([], ["root"], ["anna", "root"]), ("", "ab")
    ):
        if enabled and not users:
            continue
        stored = {
            f"users/{name}": {"user": name, "password": f"${name}", "roles": [name]}
            for name in (*users, "deleted")
        }
        for name in roles:
            paths = {"read": [f"/{name}*"], "write": [f"/{name}"]}
            stored[f"roles/{name}"] = {"role": name, "permissions": {"kv": paths}}
        requests = [put(f"/2/{path}", json.dumps(value)) for path, value in stored.items()]
        requests += [put("/2/enabled", json.dumps(value)) for value in (not enabled, enabled)]
        write_log(tmp_path, entries(*requests, V2Request(b"DELETE", b"/2/users/deleted")))
        auth = read_data_dir(tmp_path)[1].auth
        assert (auth.enabled, len(auth.users)) == (enabled, len(users))
        for name in users:
            assert (auth.user(name).password_hash, auth.user(name).roles) == (f"${name}", (name,))
        for name in roles:
            assert auth.role(name).permissions == ((f"/{name}*",), (f"/{name}",))


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["missing", "key", "empty directory", "directory"])
def test_logged_v2_request_takes_effect_only_if_its_conditions_hold(
    tmp_path: Path, kind: str
) -> None:
    path = {"missing": "/1/b", "directory": "/1/a/b"}.get(kind, "/1/a")
    first = put(path, "", dir=True) if kind == "empty directory" else put(path, "old")

    def after(*requests: V2Request) -> tuple[str | None, int | None] | None:
        """Return the value and the expiration of /a, or None if it does not exist."""
        write_log(tmp_path, entries(first, *requests))
        v2 = read_data_dir(tmp_path)[1]
        return (values(v2)["/a"][0], v2.next_expiration()) if "/a" in values(v2) else None

    before, index = after(), read_data_dir(tmp_path)[1].revision
    for prev_value, prev_index in product((b"", b"old", b"other"), (0, index, index + 1)):
        conditions = {"prev_value": prev_value, "prev_index": prev_index}
        is_plain = not any(conditions.values())
        matches = kind == "key" and prev_value != b"other" and prev_index <= index
        for is_directory, recursive in product((False, True), repeat=2):
            may_delete = recursive or (is_directory and kind == "empty directory")
            request = V2Request(
                b"DELETE", b"/1/a", dir=is_directory, recursive=recursive, **conditions
            )
            assert after(request) == (None if matches or (is_plain and may_delete) else before)
        for exists in (None, 0, 1):
            creates = kind == "missing" and (exists == 0 or (exists is None and is_plain))
            replaces = matches and exists != 0
            write = partial(put, "/1/a", prev_exist=exists, expiration=TIME, **conditions)
            assert after(write("new")) == (("new", TIME) if creates or replaces else before)
            assert not replaces or after(write("", refresh=True)) == ("old", TIME)
            assert not creates or after(write("", dir=True)) == (None, TIME)


def test_logged_v2_node_in_order_keeps_its_kind_and_expiration(tmp_path: Path) -> None:
    write_log(tmp_path, entries(V2Request(b"POST", b"/1/queue", dir=True, expiration=TIME)))
    v2 = read_data_dir(tmp_path)[1]
    assert ({node.value for node in v2.store.nodes()}, v2.next_expiration()) == ({None}, TIME)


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


@pytest.mark.slow
def test_write_that_needs_space_is_skipped_while_any_member_has_the_alarm(tmp_path: Path) -> None:
    def txn(branch: str, *operations: RequestOp) -> LoggedRequest:
        return LoggedRequest(
            txn=TxnRequest(**{"success": [deletion], branch: [*operations]}).encode()
        )

    deletion = RequestOp(request_delete_range=DeleteRangeRequest(b"a"))
    write = RequestOp(request_put=PutRequest(b"b"))
    freeing = [txn("failure"), LoggedRequest(delete_range=DeleteRangeRequest(b"a").encode())]
    filling = [
        txn("success", deletion, write),
        txn("failure", write),
        LoggedRequest(put=PutRequest(b"b").encode()),
        LoggedRequest(lease_grant=LeaseGrantRequest(60, 1)),
    ]
    (store := Store()).put(PutRequest(b"a"))
    write_database(tmp_path, store, raft_index=0)
    raised = AlarmRequest(AlarmAction.ACTIVATE, 7, AlarmType.NOSPACE)
    cleared = AlarmRequest(AlarmAction.DEACTIVATE, 7, AlarmType.NOSPACE)
    for *fields, request in product(AlarmAction, (7, 8), AlarmType, freeing + filling):
        alarms = raised, AlarmRequest(*fields)
        write_log(tmp_path, entries(*(LoggedRequest(alarm=alarm) for alarm in alarms), request))
        found = read_data_dir(tmp_path)[2].store
        has_changed = found.revision > store.revision or bool([*found.leases])
        assert has_changed == (request in freeing or cleared in alarms)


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


@pytest.mark.skipif(sys.platform != "linux", reason="needs open file description locks")
@pytest.mark.parametrize("version", [2, 3])
def test_directory_is_refused_while_any_log_file_is_locked(tmp_path: Path, version: int) -> None:
    first = write_log(tmp_path, [])
    (second := first.with_name(f"{1:016x}-{1:016x}.wal")).touch()
    for path in (first, second):
        with path.open("r+b") as file:
            if version == 2:
                fcntl.flock(file, fcntl.LOCK_EX)
            else:
                fcntl.fcntl(file, F_OFD_SETLK, struct.pack("h30x", fcntl.F_WRLCK))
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


def test_password_that_etcd_3_4_logged_is_hashed_as_a_login_reads_it(tmp_path: Path) -> None:
    """Invalid UTF-8 counts as Latin-1."""
    write_database(tmp_path, Store(), raft_index=0)
    added = LoggedRequest(auth_user_add=AuthUserAddRequest("anna", " ?")).encode()
    log = write_log(tmp_path, entries(added.replace(b"?", b"\xff"))).parent
    (_, _, v3), _ = read_etcd_member(log.with_name("snap"), log, hasher=bytes.hex)
    assert v3.auth.users == {"anna": ("20c3bf", ())}


def test_each_v3_request_is_applied_once_wherever_the_database_and_the_snapshot_end(
    tmp_path: Path,
) -> None:
    for applied, saved in product(range(3), repeat=2):
        store, directory = Store(), tmp_path / f"{applied}-{saved}"
        for _ in range(applied):
            store.put(PutRequest(b"a"))
        write_database(directory, store, applied)
        write_v2_snapshot(directory, saved, 1, _1=node())
        write_log(directory, entries(*[LoggedRequest(put=PutRequest(b"a").encode())] * 3))
        assert read_data_dir(directory)[2].revision == 4


@pytest.mark.parametrize(
    ("kind", "member", "ids"),
    [(0, 6, {5, 26, 6}), (1, 5, {26}), (2, 6, {5, 26}), (3, 6, {5, 26, 6})],
    ids=["voter", "removal", "update", "learner"],
)
def test_members_are_those_of_the_snapshot_and_the_log(
    tmp_path: Path, kind: int, member: int, ids: set[int]
) -> None:
    members = node(members=node(**{"5": node(), "1a": node()}))
    snapshot = write_v2_snapshot(tmp_path, 1, 1, _0=members, _1=node())
    log = write_log(
        tmp_path, [(ENTRY, LogEntry(1, 3, 2, MemberChange(kind, member).encode()).encode())]
    )
    assert read_etcd_member(snapshot.parent, log.parent)[1] == ids


@pytest.mark.parametrize(("applied", "saved"), [(0, 2), (2, 0)])
def test_log_is_read_from_where_the_older_of_database_and_snapshot_ends(tmp_path, applied, saved):
    write_database(tmp_path, Store(), applied)
    write_v2_snapshot(tmp_path, saved, 1, _1=node())
    records = entries(put("/1/a", "1"), LoggedRequest(put=PutRequest(b"a").encode()))
    checksum = crc32c(b"".join(data for _, data in records))
    second = write_log(tmp_path, records).with_name(f"{1:016x}-{3:016x}.wal")
    second.write_bytes(log_file(entries(b"", first=3), checksum))
    _, v2, v3 = read_data_dir(tmp_path)
    assert ("/a" in values(v2), v3.store.key_count == 1) == (not saved, not applied)


def test_lease_in_a_snapshot_of_pyetcd_keeps_its_remaining_time(tmp_path: Path) -> None:
    store, v2 = Store(), (V2State().capture(), V2State().capture())
    store.grant_lease(7, 60, now=TIME)
    file = DatabaseFile(store.freeze(), V3Auth(), Membership(1), 1, 1, TIME + 45 * SECOND, v2)
    finish(file.prepare())
    (tmp_path / "db").write_bytes(b"".join(file.chunks()))
    last, _, v3 = read_snapshot_file(tmp_path / "db", skip_hash_check=True)
    assert v3.store.next_expiration() == last.time + 15 * SECOND
