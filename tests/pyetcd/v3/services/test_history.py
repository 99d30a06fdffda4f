"""Who changed what, when, and the way back."""

import random
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from pyetcd.config import JwtConfig
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.auth_service import (
    AuthRoleGrantPermissionRequest,
    AuthUserChangePasswordRequest,
)
from pyetcd.protocol.messages.history import (
    ChangesRequest,
    CompareRequest,
    MomentRequest,
    Outcome,
    RevertRequest,
)
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from pyetcd.protocol.v3_errors import (
    CLOCKS_DISAGREE,
    COMPACTED,
    KEY_NOT_PROVIDED,
    NO_SPACE,
    OLD_AUTH_REVISION,
    PERMISSION_REFUSED,
    V3Error,
)
from pyetcd.v3.methods import BY_REQUEST
from pyetcd.v3.services import history
from pyetcd.v3.services.quota import CHECK_SECONDS
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, set_quota
from tests.pyetcd.v3.services.json_calls import JsonCall
from tests.pyetcd.v3.services.secured import secured
from tests.pyetcd.v3.shapes import operation

METHODS = {request: row.method for request, row in BY_REQUEST.items()}
FOLDER = (b"f/", b"f0")


def ask(client: Client, request: Message, token: str = "") -> Any:
    """Return the response to a request for the past, or its error."""
    method = METHODS[type(request)]
    call = JsonCall(method.response, {"token": token})
    function: Any = client.methods[method.name]
    try:
        function(request, call)
    except V3Error as error:
        return error.code, error.message
    for _ in range(1000):
        if call.ended is not None:
            return call.messages[0] if call.ended == "OK" else call.ended
        client.cluster.run(0.01)
    raise AssertionError("no response")


def start(**contents: str) -> Client:
    """Return a client of a cluster with some keys in the folder."""
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for key, value in contents.items():
        put(client, key, value)
    return client


def put(client: Client, key: str, value: str, lease: int = 0) -> None:
    request = PutRequest(b"f/" + key.encode(), value.encode(), lease)
    assert client.ask("KV.Put", request).header


def contents(client: Client) -> dict[str, str]:
    """Return the keys of the folder."""
    found = client.store.keys.select(*FOLDER)
    return {kv.key.decode()[2:]: kv.value.decode() for kv in found}


def outcomes(response: Any) -> dict[str, Outcome]:
    return {reverted.key.decode()[2:]: Outcome(reverted.outcome) for reverted in response.keys}


# ----------------------------------------------------------------------------------- changes


@pytest.mark.parametrize("key_range", [(b"f/a", b""), (b"f/a", b"f/b"), FOLDER])
def test_changes_are_listed_newest_first_with_their_times(key_range: tuple[bytes, bytes]):
    client = start(a="1")
    client.cluster.run(10)
    put(client, "a", "2")
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"f/a"))
    found = ask(client, ChangesRequest(*key_range)).events
    assert [(event.type, event.kv.value, event.kv.mod_revision) for event in found] == [
        (1, b"", 4),
        (0, b"2", 3),
        (0, b"1", 2),
    ]
    assert found[1].time - found[2].time == pytest.approx(10, abs=1)


def test_changes_can_be_paginated_within_a_revision():
    client = start(**{f"{number:03}": "" for number in range(30)})
    client.ask("KV.DeleteRange", DeleteRangeRequest(*FOLDER))
    request = ChangesRequest(*FOLDER, limit=7)
    found = []
    while True:
        response = ask(client, request)
        found += response.events
        if not response.more:
            break
        request.max_revision = found[-1].kv.mod_revision
        request.skip = sum(event.kv.mod_revision == request.max_revision for event in found)
    assert len(found) == len({(event.kv.key, event.kv.mod_revision) for event in found}) == 60


def test_change_records_its_user_or_the_lease_expiry():
    world = secured()
    client = world.client
    assert client.ask("KV.Put", PutRequest(b"a"), token=world.alice).header
    assert client.ask("Lease.LeaseGrant", LeaseGrantRequest(2, 7), token=world.alice).ID == 7
    assert client.ask("KV.Put", PutRequest(b"a", lease=7), token=world.alice).header
    world.cluster.run(5)
    assert client.ask("KV.Put", PutRequest(b"a"), token=world.root).header
    found = ask(client, ChangesRequest(b"a"), world.alice).events
    assert [(event.user, event.lease_ended) for event in found] == [
        ("root", False),
        ("", True),
        ("alice", False),
        ("alice", False),
    ]


def test_user_sees_and_changes_only_permitted_keys():
    world = secured()
    for request in (
        ChangesRequest(b"a", b"c"),
        CompareRequest(b"b"),
        RevertRequest(b"b", revision=1),
        RevertRequest(b"a", b"c", revision=1, dry_run=True),
    ):
        assert ask(world.client, request, world.alice) == PERMISSION_REFUSED
    assert ask(world.client, RevertRequest(b"a", revision=1), world.alice).header


@pytest.mark.parametrize(
    "request_on_key",
    [ChangesRequest(b"a"), CompareRequest(b"a"), RevertRequest(b"a", revision=1)],
    ids=lambda request: type(request).__name__,
)
def test_signed_token_of_an_old_password_cannot_read_history(
    tmp_path: Path, request_on_key: Message
):
    (tmp_path / "key").write_bytes(b"secret")
    world = secured(jwt=JwtConfig("HS256", tmp_path / "key", 60))
    assert ask(world.client, request_on_key, world.alice).header
    change = AuthUserChangePasswordRequest("alice", "new")
    assert world.client.ask("Auth.UserChangePassword", change, token=world.root).header
    assert ask(world.client, request_on_key, world.alice) == OLD_AUTH_REVISION


# ----------------------------------------------------------------------------------- moments


def test_time_resolves_to_its_revision():
    client = start(a="1")
    client.cluster.run(10)
    put(client, "a", "2")
    client.cluster.run(3)
    now = ask(client, MomentRequest())
    assert now.revision == 3
    assert ask(client, MomentRequest(seconds_ago=8)).revision == 2
    assert ask(client, MomentRequest(time=now.now - 8)).revision == 2
    assert ask(client, MomentRequest(seconds_ago=3600)).revision == 0
    assert now.first_revision == 1
    client.ask("KV.Compact", CompactionRequest(3))
    compacted = ask(client, MomentRequest(seconds_ago=8))
    assert (compacted.revision, compacted.first_revision) == (0, 3)
    assert compacted.now - compacted.first_time == pytest.approx(3, abs=1)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("skew", [-3600, -15, 15, 3600])
def test_duration_does_not_depend_on_the_serving_members_clock(skew: int):
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.followers[0])
    put(client, "a", "1")
    cluster.run(20)
    put(client, "a", "2")
    cluster.run(20)
    client.member.clock.jump(skew * 10**9)
    found = [ask(client, MomentRequest(seconds_ago=ago)).revision for ago in (30, 15)]
    assert found == [2, 3]


def test_time_among_revisions_with_a_wrong_clock_is_rejected():
    client = start(a="right")
    client.member.clock.jump(3600 * 10**9)
    client.cluster.run(10)
    put(client, "a", "ahead")
    client.member.clock.jump(-3600 * 10**9)
    client.cluster.run(10)
    assert ask(client, MomentRequest(seconds_ago=5)) == CLOCKS_DISAGREE
    assert ask(client, MomentRequest()).revision == 3


# -------------------------------------------------------------------------------- comparison


@pytest.mark.parametrize("others", [0, 50])
def test_comparison_has_the_changed_keys_and_their_last_change(others: int):
    """With few keys, the member examines the keys instead of the changes."""
    client = start(same="1", changed="1", deleted="1", back="1")
    for number in range(others):
        client.ask("KV.Put", PutRequest(b"%d" % number))
    before = client.store.revision
    for key, value in (("changed", "2"), ("new", "1"), ("back", "2"), ("back", "1")):
        put(client, key, value)
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"f/deleted"))
    found = ask(client, CompareRequest(*FOLDER, from_revision=before))
    assert [
        (
            difference.before and difference.before.value,
            difference.after and difference.after.value,
            difference.change.kv.mod_revision,
        )
        for difference in found.differences
    ] == [(b"1", b"2", before + 1), (b"1", None, before + 5), (None, b"1", before + 2)]
    back = ask(client, CompareRequest(*FOLDER, to_revision=before))
    assert [difference.after and difference.after.value for difference in back.differences] == [
        b"1",
        b"1",
        None,
    ]


# ------------------------------------------------------------------------------------ revert


def test_folder_revert_and_its_undo_each_take_one_revision():
    client = start(same="1", changed="1", deleted="1")
    before = client.store.revision
    old = contents(client)
    put(client, "changed", "2")
    put(client, "new", "1")
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"f/deleted"))
    new = contents(client)
    watch, receiver = client.open("Watch.Watch")
    receiver.on_message(WatchRequest(WatchCreateRequest(*FOLDER)))
    request = RevertRequest(*FOLDER, revision=before)
    dry = ask(client, RevertRequest(*FOLDER, revision=before, dry_run=True))
    assert contents(client) == new
    assert outcomes(dry) == {
        "changed": Outcome.PUT,
        "deleted": Outcome.PUT,
        "new": Outcome.DELETE,
    }
    done = ask(client, request)
    assert (done.put, done.deleted, done.header.revision) == (2, 1, before + 4)
    assert contents(client) == old
    client.cluster.run(0.5)
    assert len(watch.messages[-1].events) == 3
    client.store.check()
    assert ask(client, request).header.revision == before + 4
    ask(client, RevertRequest(*FOLDER, revision=before + 3))
    assert contents(client) == new


def test_undo_reverses_only_the_given_revisions():
    client = start(ours="0", theirs="0", later="0", between="0", deleted="0")

    def write(key: str, value: str) -> int:
        put(client, key, value)
        return client.store.revision

    ours = [write(key, "1") for key in ("ours", "ours", "later", "between", "created")]
    for key in ("theirs", "later", "between", "new"):
        write(key, "2")
    ours.append(write("between", "3"))
    ours.append(client.ask("KV.DeleteRange", DeleteRangeRequest(b"f/deleted")).header.revision)
    done = ask(client, RevertRequest(*FOLDER, only=ours))
    assert contents(client) == {
        **dict.fromkeys(("ours", "deleted"), "0"),
        **dict.fromkeys(("theirs", "later", "between", "new"), "2"),
    }
    assert (done.put, done.deleted, done.left_out) == (3, 1, 1)
    assert outcomes(done)["later"] == Outcome.CHANGED_SINCE


@pytest.mark.parametrize(
    ("revision", "only", "error"),
    [
        (0, [], "a revision is missing"),
        (-1, [], "a revision is missing"),
        (0, [1], '"only" takes'),
        (0, [2] * 50_000, "has been compacted"),
        (3, [4], '"only" takes'),
        (0, [4] * 50_001, '"only" takes'),
        (0, [3, 4], "has been compacted"),
        (0, [4, 5], "future revision"),
    ],
)
def test_invalid_undo_changes_nothing(revision: int, only: list[int], error: str):
    client = start(a="1", b="1", c="1")
    client.ask("KV.Compact", CompactionRequest(3))
    _, text = ask(client, RevertRequest(*FOLDER, revision=revision, only=only))
    assert error in text
    assert ask(client, RevertRequest(b"", b"\0", 3)) == KEY_NOT_PROVIDED
    assert client.store.revision == 4


# Leases. FOREIGN also has a key that alice may only read, and EXPIRED expires before the revert.
OWN, OTHER, FOREIGN, EXPIRED = 0x1A, 0xA, 0x1C, 0x1D


def expected_outcome(key: bytes, old: Any, now: Any, request: RevertRequest) -> Outcome | None:
    """Return what a revert does to a key. `old` and `now` are a (value, lease) or None."""
    old_lease, lease = (content[1] if content else 0 for content in (old, now))
    lock_lease = int(key.rpartition(b"/")[2], 16)
    rules = [
        (old == now, None),
        (lease not in (0, old_lease) and (lease == lock_lease or not request.only), Outcome.IN_USE),
        (old is None, Outcome.DELETE),
        (old_lease == lock_lease != 0, Outcome.IN_USE if now else Outcome.LOCK),
        (old_lease == EXPIRED and not request.without_lease, Outcome.LEASE_ENDED),
        (old_lease == FOREIGN, Outcome.NOT_PERMITTED),
    ]
    return next((outcome for applies, outcome in rules if applies), Outcome.PUT)


@pytest.mark.sampled
@pytest.mark.parametrize("is_transaction", [False, True])
@pytest.mark.parametrize("without_lease", [False, True])
@pytest.mark.parametrize("target", [{"revision": 2}, {"only": [3]}], ids=str)
def test_revert_respects_every_combination_of_leases_and_locks(
    target, without_lease, is_transaction
):
    world = secured()
    store = world.client.store
    for permission in (Permission(Type.READWRITE, *FOLDER), Permission(Type.READ, b"z")):
        world.as_root(AuthRoleGrantPermissionRequest("r", permission))
    leases = [OWN, OTHER, FOREIGN, EXPIRED]
    for lease in leases:
        world.as_root(LeaseGrantRequest(60, lease))
    olds = [None, *product([b"old"], [0, *leases])]
    nows = [None, *product([b"old", b"new"], [0, OWN, OTHER])]
    cases = {
        b"f/%d/%x" % (number, lock): (old, now)
        for number, (lock, old, now) in enumerate(product([0, OWN, EXPIRED], olds, nows))
    }
    outside = {b"f": (None, (b"", 0)), b"f0": (None, (b"", 0)), b"z": [(b"", FOREIGN)] * 2}
    for step in (0, 1):
        # Each value contains its key, so that no change looks like a rename.
        writes = [
            PutRequest(key, key + new[0], new[1])
            if (new := case[step])
            else DeleteRangeRequest(key)
            for key, case in (cases | outside).items()
        ]
        store.txn(TxnRequest(success=[*map(operation, writes)]))
    store.revoke_lease(EXPIRED)
    if is_transaction:
        world.client.member.server.cluster.command_version = 1
    for dry_run in (True, False):
        request = RevertRequest(*FOLDER, dry_run=dry_run, without_lease=without_lease, **target)
        found = {one.key: one.outcome for one in ask(world.client, request, world.alice).keys}
        assert store.revision == 3 + (not dry_run)
        for key, case in cases.items():
            assert found.get(key) == expected_outcome(key, *case, request), (key, case)
    for key, (old, _) in (cases | outside).items():
        expected = before = store.keys.get_at(key, 3)
        if found.get(key) == Outcome.DELETE:
            expected = None
        elif found.get(key) == Outcome.PUT:
            created, version = (before.create_revision, before.version) if before else (4, 0)
            lease = 0 if old[1] == EXPIRED else old[1]
            expected = KeyValue(key, created, 4, version + 1, key + old[0], lease)
        after = store.keys.get(key)
        assert (after and after.to_dict()) == (expected and expected.to_dict())
    attached = {(kv.key, kv.lease) for kv in store.keys.select(b"a", b"\0") if kv.lease}
    assert {(key, lease.id) for lease in store.leases for key in lease.keys} == attached


def test_revert_to_a_compacted_revision_changes_nothing():
    client = start(a="1")
    put(client, "a", "2")
    put(client, "a", "3")
    client.ask("KV.Compact", CompactionRequest(3))
    assert ask(client, RevertRequest(*FOLDER, revision=2)) == COMPACTED
    assert ask(client, RevertRequest(*FOLDER, revision=3)).put == 1
    assert contents(client) == {"a": "2"}


def test_revert_that_changes_nothing_is_not_in_the_log():
    client = start(a="1")
    index = client.member.server.raft_index
    assert ask(client, RevertRequest(*FOLDER, revision=2)).header
    assert client.member.server.raft_index == index


def test_finished_requests_do_not_keep_the_history_pinned():
    client = start(a="1")
    for request in ChangesRequest(*FOLDER), CompareRequest(*FOLDER), RevertRequest(*FOLDER, 1):
        assert ask(client, request).header
        assert client.store.reader_count == 0


def test_revert_of_too_many_keys_reports_the_count(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(history, "MAX_REVERTED", 2)
    client = start(a="1", b="1", c="1")
    _, text = ask(client, RevertRequest(*FOLDER, revision=1))
    assert "3 keys would change: revert its subfolders" in text
    assert len(contents(client)) == 3
    assert ask(client, RevertRequest(*FOLDER, revision=2)).deleted == 2


@pytest.mark.slow
@pytest.mark.every_build
def test_all_members_revert_in_the_same_way():
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.followers[0])
    put(client, "a", "1")
    before = client.store.revision
    put(client, "a", "2")
    put(client, "b", "2")
    assert ask(client, RevertRequest(*FOLDER, revision=before)).put == 1
    cluster.run(1)
    states = [member.v3_state for member in cluster.running()]
    assert len({tuple(state.capture()) for state in states}) == 1
    assert contents(client) == {"a": "1"}


# ----------------------------------------------------------------------------------- renames


def rename(client: Client, **names: str) -> int:
    """Rename keys of the folder in one transaction, and return its revision."""
    operations = []
    for old, new in names.items():
        found = client.store.keys.get(f"f/{old}".encode())
        copy = PutRequest(f"f/{new}".encode(), found.value, found.lease)
        operations.append(RequestOp(request_put=copy))
        operations.append(RequestOp(request_delete_range=DeleteRangeRequest(found.key)))
    return client.ask("KV.Txn", TxnRequest(success=operations)).header.revision


def kept(response: Any) -> dict[str, str]:
    """Return the new names that a revert has left, with their old names."""
    found = (reverted for reverted in response.keys if reverted.renamed_from)
    return {reverted.key.decode()[2:]: reverted.renamed_from.decode()[2:] for reverted in found}


@pytest.mark.parametrize("values", ["123", "111"])
def test_undo_keeps_a_renamed_key_only_if_its_old_name_is_taken(values: str):
    client = start(**dict(zip("abc", values, strict=True)))
    moved = rename(client, a="x", b="y", c="z")
    put(client, "b", "default")
    preview = ask(client, RevertRequest(*FOLDER, only=[moved], dry_run=True))
    done = ask(client, RevertRequest(*FOLDER, only=[moved]))
    assert contents(client) == {"a": values[0], "b": "default", "c": values[2], "y": values[1]}
    assert (done.put, done.deleted, done.left_out, kept(done)) == (2, 2, 2, {"y": "b"})
    assert (done.keys, done.header.revision) == (preview.keys, moved + 2)


def test_undo_of_a_rename_does_not_overwrite_the_only_copy_of_a_value():
    client = start(a="1", x="replaced")
    moved = rename(client, a="x")
    put(client, "a", "default")
    assert kept(ask(client, RevertRequest(*FOLDER, only=[moved]))) == {"x": "a"}
    assert contents(client) == {"a": "default", "x": "1"}


def test_undo_keeps_the_only_copy_of_a_value_that_several_old_names_had():
    client = start(a="1", b="1")
    merged = rename(client, a="x")
    deleted = client.ask("KV.DeleteRange", DeleteRangeRequest(b"f/b")).header.revision
    for key in "ab":
        put(client, key, "default")
    ask(client, RevertRequest(*FOLDER, only=[merged, deleted]))
    assert contents(client) == {"a": "default", "b": "default", "x": "1"}


@pytest.mark.parametrize("value", ["edited", "1"])
def test_undo_of_a_rename_skips_a_new_name_that_has_changed_since(value):
    client = start(a="1", b="2")
    moved = rename(client, a="x", b="y")
    put(client, "a", "default")
    put(client, "x", value)
    assert not kept(ask(client, RevertRequest(*FOLDER, only=[moved])))
    assert contents(client) == {"a": "default", "b": "2", "x": value}


def test_copy_of_an_overwritten_value_is_not_a_rename():
    client = start(a="1")
    put(client, "backup", "1")
    put(client, "a", "2")
    put(client, "a", "3")
    ask(client, RevertRequest(*FOLDER, only=[3, 4]))
    assert contents(client) == {"a": "3"}


def test_undo_is_complete_if_the_old_name_has_the_value_again():
    client = start(a="1")
    moved = rename(client, a="x")
    put(client, "a", "default")
    assert kept(ask(client, RevertRequest(*FOLDER, only=[moved])))
    put(client, "a", "1")
    assert ask(client, RevertRequest(*FOLDER, only=[moved])).left_out == 0
    assert contents(client) == {"a": "1"}


def test_new_name_is_deleted_only_after_its_old_name_is_restored():
    client = start(a="1")
    moved = rename(client, a="x")
    response = ask(client, RevertRequest(b"f/x", only=[moved]))
    assert (kept(response), outcomes(response)) == ({"x": "a"}, {"x": Outcome.CHANGED_SINCE})
    for key in (b"f/a", b"f/x"):
        assert ask(client, RevertRequest(key, only=[moved])).left_out == 0
    assert contents(client) == {"a": "1"}


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("seed", range(30))
def test_undo_of_several_renames_loses_no_value(seed: int):
    rng = random.Random(seed)
    client = start(a="1", b="2", c="3")
    before, revisions = contents(client), []
    for _ in range(rng.randint(1, 4)):
        used = contents(client)
        new = rng.choice([key for key in "abcde" if key not in used])
        revisions.append(rename(client, **{rng.choice([*used]): new}))
    if seed % 3:
        put(client, rng.choice([key for key in "abcde" if key not in contents(client)]), "default")
    ask(client, RevertRequest(*FOLDER, only=revisions))
    assert {*contents(client).values()} >= {*"123"}
    assert seed % 3 or contents(client) == before


@pytest.mark.parametrize("leased", ["a", "ac"])
def test_revert_keeps_the_new_name_if_a_program_has_leased_the_old_one(leased):
    client = start(a="1", b="2", c="3")
    before, expected = client.store.revision, contents(client)
    put(client, "b", "unwanted")
    rename(client, a="A", b="B")
    rename(client, c="C")
    put(client, "unrelated", "1")
    for key in leased:
        put(client, key, "busy", client.ask("Lease.LeaseGrant", LeaseGrantRequest(60)).ID)
        expected |= {key: "busy", key.upper(): expected[key]}
    response = ask(client, RevertRequest(*FOLDER, before))
    assert kept(response) == {key.upper(): key for key in leased}
    assert {outcomes(response)[key] for key in kept(response)} == {Outcome.IN_USE}
    assert contents(client) == expected


def test_revert_to_just_after_a_rename_restores_a_new_name_that_has_lost_its_lease():
    client = start()
    client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7))
    put(client, "a", "1", 7)
    moved = rename(client, a="x")
    put(client, "x", "1")
    put(client, "a", "busy", 7)
    assert outcomes(ask(client, RevertRequest(*FOLDER, moved)))["x"] == Outcome.PUT


def test_revert_deletes_a_new_name_that_no_longer_has_the_renamed_value():
    client = start(a="1")
    before = client.store.revision
    rename(client, a="x")
    put(client, "x", "unwanted")
    put(client, "a", "busy", client.ask("Lease.LeaseGrant", LeaseGrantRequest(60)).ID)
    ask(client, RevertRequest(*FOLDER, before))
    assert contents(client) == {"a": "busy"}


def test_revert_finds_the_rename_of_a_key_that_was_deleted_again_later():
    client = start(a="1")
    before = client.store.revision
    rename(client, a="x")
    put(client, "a", "2")
    rename(client, a="y")
    put(client, "a", "busy", client.ask("Lease.LeaseGrant", LeaseGrantRequest(60)).ID)
    assert kept(ask(client, RevertRequest(*FOLDER, before))) == {"x": "a"}


def test_revert_ignores_deletions_before_its_revision_when_it_looks_for_renames():
    client = start(a="old")
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"f/a"))
    put(client, "a", "1")
    before = client.store.revision
    rename(client, a="x")
    lease = client.ask("Lease.LeaseGrant", LeaseGrantRequest(60)).ID
    for key in "a", "new":
        put(client, key, "busy", lease)
    assert kept(ask(client, RevertRequest(*FOLDER, before))) == {"x": "a"}


def after_planning(monkeypatch, client: Client, writes: list[list[Message]]) -> None:
    """Let another client make one group of writes between each plan and its execution."""
    steps = history.RevertPlan.steps

    def overtaken(plan):
        yield from steps(plan)
        for write in writes.pop() if writes else ():
            client.member.v3_state.execute(write, 0)

    monkeypatch.setattr(history.RevertPlan, "steps", overtaken)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "kinds", [[PutRequest], [DeleteRangeRequest], [DeleteRangeRequest, PutRequest]]
)
@pytest.mark.parametrize("key", [b"f/a", b"f/b", b"f/x", b"f/y"])
def test_write_during_the_undo_of_a_rename_counts_as_an_earlier_one(monkeypatch, key, kinds):
    results = []
    for is_concurrent in (False, True):
        client = start(a="1", b="2", y="replaced")
        moved = rename(client, a="x", b="y")
        if is_concurrent:
            after_planning(monkeypatch, client, [[kind(key) for kind in kinds]])
        else:
            for kind in kinds:
                ask(client, kind(key))
        results.append((ask(client, RevertRequest(*FOLDER, only=[moved])).keys, contents(client)))
    assert results[0] == results[1]


@pytest.mark.parametrize("target", [{"revision": 2}, {"only": [4]}], ids=str)
def test_only_the_undo_of_a_rename_can_be_held_up_by_other_writers(monkeypatch, target):
    client = start(a="1")
    client.member.server.cluster.command_version = 3
    rename(client, a="x")
    put(client, "x", "2")
    put(client, "a", "busy", client.ask("Lease.LeaseGrant", LeaseGrantRequest(60)).ID)
    after_planning(monkeypatch, client, writes := [[PutRequest(b"f/x", b"3")]] * 2)
    assert ask(client, RevertRequest(*FOLDER, **target)).header
    assert len(writes) == 1


@pytest.mark.parametrize("is_after_planning", [False, True])
@pytest.mark.parametrize("change", [PutRequest(b"f/a", b"3"), DeleteRangeRequest(b"f/a")])
def test_revert_of_a_preview_spares_a_later_change(monkeypatch, change, is_after_planning: bool):
    client = start(a="1")
    target = client.store.revision
    put(client, "a", "2")
    request = RevertRequest(*FOLDER, target, unchanged_since=client.store.revision)
    if is_after_planning:
        after_planning(monkeypatch, client, [[change]])
    else:
        ask(client, change)
    assert "changed since the preview" in ask(client, request)[1]
    assert contents(client) == ({"a": "3"} if isinstance(change, PutRequest) else {})
    request.unchanged_since = client.store.revision
    ask(client, PutRequest(b"elsewhere"))
    assert (ask(client, request).put, contents(client)) == (1, {"a": "1"})


def test_revert_fails_if_its_keys_keep_changing(monkeypatch):
    client = start(a="1", b="1")
    client.member.server.cluster.command_version = 1
    after_planning(monkeypatch, client, [[PutRequest(b"f/b", b"2")]] * 100)
    assert "keep changing" in ask(client, RevertRequest(*FOLDER, 1))[1]
    assert contents(client) == {"a": "1", "b": "2"}


@pytest.mark.parametrize("is_taken", [False, True])
def test_large_undo_is_refused_only_if_it_would_lose_a_value(monkeypatch, is_taken: bool):
    monkeypatch.setattr(history, "MAX_TRANSACTION_BYTES", 10)
    client = start(a="1", b="2")
    moved = rename(client, a="x", b="y")
    if is_taken:
        put(client, "a", "default")
    response = ask(client, RevertRequest(*FOLDER, only=[moved]))
    if is_taken:
        assert 'to keep "f/x"' in response[1]
    expected = {"a": "default", "x": "1", "y": "2"} if is_taken else {"a": "1", "b": "2"}
    assert contents(client) == expected


def test_undo_does_not_confirm_a_guess_of_an_unreadable_value():
    world = secured()
    store = world.client.store
    store.put(PutRequest(b"secret", b"1234"))
    store.delete_range(DeleteRangeRequest(b"secret"))
    store.put(PutRequest(b"a", b"1234"))
    request = RevertRequest(b"a", only=[store.revision - 1, store.revision], dry_run=True)
    assert ask(world.client, request, world.alice).left_out == 0


def test_revert_needs_space_for_the_values_that_it_restores():
    client = start(a="x" * 1000)
    request = RevertRequest(*FOLDER, revision=client.store.revision)
    for _ in range(2):
        client.ask("KV.DeleteRange", DeleteRangeRequest(b"f/a"))
        set_quota(client.member, 500)
        assert (ask(client, request), contents(client)) == (NO_SPACE, {})
        set_quota(client.member, 5000)
        client.cluster.run(3 * CHECK_SECONDS)
        assert ask(client, request).header
        assert contents(client) == {"a": "x" * 1000}


@pytest.mark.parametrize(("version", "target"), [(1, {"revision": 2}), (2, {"only": [3]})])
def test_revert_does_not_wait_for_members_of_unknown_releases(version: int, target: Any):
    client = start(a="1")
    put(client, "a", "2")
    client.member.server.cluster.command_version = version
    assert outcomes(ask(client, RevertRequest(*FOLDER, **target))).keys() == {"a"}
    assert contents(client) == {"a": "1"}
