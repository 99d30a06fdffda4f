"""Entries change the replicated state, in the same way on every member."""

from contextlib import nullcontext
from itertools import combinations, count, permutations, product, starmap
from typing import Any, get_args, get_origin, get_type_hints

import msgpack
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pyetcd.base.scheduler import SLICE_SECONDS
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server.branches.first_revision import MAX_OLD_FLOOR
from pyetcd.server.branches.revision_floor import Bump
from pyetcd.server.cluster.membership import (
    IdExists,
    IdNotFound,
    IdRemoved,
    Member,
    Membership,
    PeerUrlExists,
)
from pyetcd.server.commands import (
    COMMAND_VERSION,
    DECLARED,
    AddLearner,
    AddMember,
    BadCommand,
    Command,
    MemberChange,
    PromoteMember,
    Publish,
    RaiseRevisions,
    RemoveMember,
    ReplaceMember,
    SetVersion,
    StartBranch,
    Sync,
    UpdateMember,
    config_change,
    encode,
)
from pyetcd.server.requests.waiters import PermissionsChanged
from pyetcd.server.snapshot_head import FEATURE_FORMAT, SNAPSHOT_FORMAT, decode_head, encode_head
from pyetcd.v2.commands import (
    CompareAndSwap,
    CreateUser,
    Delete,
    DeleteRole,
    DisableAuth,
    EnableAuth,
    Set,
    Ttl,
)
from pyetcd.v3.machine import commands as v3
from pyetcd.v3.machine.state import V3State
from raft import (
    ADD_LEARNER,
    ADD_VOTER,
    CONFIG,
    NORMAL,
    REMOVE,
    Change,
    ConfigChange,
    CorruptRecord,
    SnapshotMeta,
    UnknownFormat,
    encode_change,
)
from tests.pyetcd.server.applied import FIRST, META, NOW, OTHER, SECOND, World, waiter

PUT = Set("/a", "1", False, None, False)
# The applier finds a request without decoding its entry only if the ID has all 64 bits.
OWN_ID = 1 << 63

# ---------------------------------------------------------------------------------------- results


def test_result_is_returned_once_to_its_own_request():
    """Even if the same entry follows again."""
    world = World()
    own, others = world.wait(7), world.wait(8)
    data = encode(7, PUT)
    world.applier.apply([world.entry(NORMAL, data), world.entry(NORMAL, data)])
    assert (len(own), others) == (1, [])
    assert list(world.applier.waiters) == [8]


def test_entry_is_applied_as_logged_even_if_a_pending_request_has_the_same_id():
    world = World()
    world.wait(OWN_ID)
    proposal = world.applier.waiters[OWN_ID]
    proposal.request_id, proposal.data = OWN_ID, encode(OWN_ID, proposal.command)
    world.applier.apply([world.entry(NORMAL, encode(OWN_ID, PUT))])
    assert world.store.node_count == 1


def test_result_is_delivered_before_the_next_entry_is_applied():
    world = World()
    seen: list[int] = []
    for request_id in (1, 2):
        world.applier.waiters[request_id] = waiter(lambda _: seen.append(world.applier.raft_index))
    world.applier.apply([world.entry(NORMAL, encode(request_id, PUT)) for request_id in (1, 2)])
    assert seen == [2, 3]


def test_long_apply_defers_entries_to_the_next_iteration():
    world = World()
    world.applier.clock = count(step=SLICE_SECONDS / 2).__next__
    entries = [world.entry(NORMAL, encode(request_id, PUT)) for request_id in range(1, 10)]
    assert world.applier.apply(entries) == 3
    assert world.applier.raft_index == entries[2].index


@pytest.mark.parametrize("is_own", [True, False])
@pytest.mark.parametrize(
    "write",
    [PUT, CreateUser("joe", "hash", None, False), PutRequest(b"a"), v3.RenewLeases((1,))],
    ids=str,
)
def test_write_is_applied_only_if_the_users_of_its_api_are_those_that_permitted_it(write, is_own):
    """A member may have permitted it before it learnt of a change, even one in the same batch."""
    changes = [CreateUser("root", "hash", None, False), v3.AddUser("root", None)]
    changes += [v3.GrantRole("root", "root"), EnableAuth(), v3.EnableAuth()]
    changes += [DeleteRole("guest"), v3.AddRole("r"), DisableAuth(), v3.DisableAuth()]
    source, revisions = World(V3State()), []
    for change in changes:
        source.run(change)
        revisions.append(source.applier.auth_revision(write))
    assert len({*revisions}) == 3
    for (known, permitted_at), (last, current) in combinations(enumerate(revisions), 2):
        world = World(V3State())
        results, data = world.wait(OWN_ID), encode(OWN_ID, write, permitted_at)
        proposal = world.applier.waiters[OWN_ID]
        if is_own:
            proposal.request_id, proposal.data = OWN_ID, data
            proposal.command, proposal.auth_revision = write, permitted_at
        batch = [*(entry.data for entry in source.entries[1 : last + 2]), data]
        world.applier.apply([world.entry(NORMAL, data) for data in batch])
        assert isinstance(results[0], PermissionsChanged) == (permitted_at != current), (
            known,
            last,
        )
        assert permitted_at == current or results[0].last_sweep == proposal.last_sweep
        assert world.run(SetVersion("2.3.0")) is None, "members need no permission"


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("ttls", [*permutations([1, 2, 3])])
def test_keys_leases_and_tokens_each_expire_at_their_own_time(ttls, is_restored):
    world = World(state := V3State())
    world.run(v3.AddUser("joe", None))
    world.run(Set("/a", "1", False, Ttl(ttls[0], 0), False))
    world.run(v3.GrantLease(7, ttls[1]))
    world.run(v3.AddToken(b"digest", "joe", ttls[2]))
    if is_restored:
        chunks, world = [*world.applier.capture()], World(state := V3State())
        world.applier.restore(SnapshotMeta(META.index, META.term, META.configuration, NOW), chunks)
        assert world.applier.time == NOW
    for seconds, early in product([1, 2, 3], [1, 0]):
        assert world.applier.next_expiration() == NOW + seconds * SECOND
        world.run(Sync(10), NOW + seconds * SECOND - early)
        left = [world.store.node_count, len(state.store.leases), len(state.auth.tokens)]
        assert left == [ttl > seconds - early for ttl in ttls]
    assert world.applier.next_expiration() is None


# ---------------------------------------------------------------------------------------- members


def test_membership_commands_advance_the_v2_index():
    """etcd 2 stores the members in hidden keys."""
    world = World()
    assert world.run(Publish(FIRST.id, "first", ("http://a:2379",), 1)) is None
    assert world.run(SetVersion("2.3.0")) is None
    assert world.run(UpdateMember(FIRST.id, ("http://c:1",))) is None
    assert world.index == 3
    assert world.change(OTHER) == (True, None)
    assert world.index == 4
    assert world.change(None, OTHER.id) == (True, None)
    assert world.index == 6
    assert world.run(Publish(OTHER.id, "removed", (), 1)) is None
    assert world.index == 6
    assert [event for event in world.notes.told if event != ("applied",)] == [
        ("updated", FIRST.id, ("http://c:1",)),
        ("added", OTHER.id),
        ("removed", OTHER.id),
    ]


@pytest.mark.parametrize(
    ("added", "removed_id", "error"),
    [
        (FIRST, 0, IdExists),
        (Member(0xD, "", FIRST.peer_urls), 0, PeerUrlExists),
        (None, 0xD, IdNotFound),
        (None, OTHER.id, IdRemoved),
        (OTHER, 0, IdRemoved),
    ],
)
def test_refused_membership_change_has_no_effect(
    added: Member | None, removed_id: int, error: type
):
    """Raft must not change its configuration either."""
    world = World()
    world.change(OTHER)
    world.change(None, OTHER.id)
    before = world.snapshot()
    world.notes.told.clear()
    valid, result = world.change(added, removed_id)
    assert (valid, type(result)) == (False, error)
    assert (world.snapshot(), world.notes.told) == (before, [("applied",)])


# -------------------------------------------------------------------------------- unknown commands


def test_unknown_command_stops_the_member():
    """If a member skipped the entry, its state would differ from the others."""
    world = World()
    good = world.entry(NORMAL, encode(0, Delete("/a", False, False)))
    with pytest.raises(BadCommand, match="cannot apply entry 3: invalid command"):
        world.applier.apply([good, world.entry(NORMAL, b"?")])
    with pytest.raises(BadCommand, match="in a normal entry"):
        world.applier.apply([world.entry(NORMAL, encode(0, RemoveMember(FIRST.id)))])
    later = msgpack.packb([99, 1, COMMAND_VERSION + 1])
    with pytest.raises(BadCommand, match=r"entry 5: a command of .* install the release"):
        world.applier.apply([world.entry(NORMAL, later)])
    change = ConfigChange((Change(ADD_VOTER, 9),), encode(0, SetVersion("2.3.0")))
    with pytest.raises(BadCommand, match="expected a membership change"):
        world.applier.apply_config(world.entry(CONFIG, encode_change(change)), change)


@pytest.mark.parametrize(
    ("kind", "data", "problem"),
    [
        (NORMAL, b"?", "invalid command"),
        (NORMAL, encode(1, RemoveMember(FIRST.id)), "outside of a Raft configuration change"),
        (NORMAL, encode(1, UpdateMember(0, ("http://a:1",))), "invalid member ID 0"),
        (NORMAL, encode(1, StartBranch(-1, 1, 0)), "invalid clock, revision or term"),
        (NORMAL, encode(1, StartBranch(2**63, 1, 0)), "invalid clock, revision or term"),
        (NORMAL, encode(1, StartBranch(NOW, 0, 0)), "invalid clock, revision or term"),
        (
            NORMAL,
            encode(1, StartBranch(NOW, MAX_OLD_FLOOR + 1, 0)),
            "invalid clock, revision or term",
        ),
        (NORMAL, encode(1, StartBranch(NOW, 1, 1)), "invalid clock, revision or term"),
        (NORMAL, encode(1, RaiseRevisions(Bump(step=-1), 0, NOW, 0)), "invalid revision bump"),
        (NORMAL, encode(1, RaiseRevisions(Bump(1, 2**62), 0, NOW, 0)), "invalid revision bump"),
        (NORMAL, encode(1, RaiseRevisions(Bump(), 2**62, NOW, 0)), "invalid clock, floor or term"),
        (NORMAL, encode(1, RaiseRevisions(Bump(), 0, 2**63, 0)), "invalid clock, floor or term"),
        (NORMAL, encode(1, RaiseRevisions(Bump(), 0, NOW, 1)), "invalid clock, floor or term"),
        (CONFIG, b"?", "invalid configuration change"),
        (CONFIG, encode_change(ConfigChange(())), "invalid command"),
        (
            CONFIG,
            encode_change(config_change(1, RemoveMember(5))._replace(changes=())),
            "does not match",
        ),
        (
            CONFIG,
            encode_change(ConfigChange((Change(REMOVE, 1),), encode(1, Sync(1)))),
            "without a membership change",
        ),
    ],
)
def test_proposal_that_members_could_not_apply_is_refused(kind: int, data: bytes, problem: str):
    with pytest.raises(ValueError, match=problem):
        World().applier.check_proposal(kind, data)


@pytest.mark.parametrize(
    "data", [encode(1, PUT, 1, "joe"), encode(1, v3.Revert(b"a", b"", 1, False))]
)
def test_proposal_is_refused_until_all_members_understand_it(data):
    world = World()
    world.run(Publish(FIRST.id, "first", (), 1))
    with pytest.raises(ValueError, match="version"):
        world.applier.check_proposal(NORMAL, data)
    world.run(Publish(FIRST.id, "first", (), 2))
    world.applier.check_proposal(NORMAL, data)


@pytest.mark.parametrize(
    ("command", "changes"),
    [
        (AddMember(5, "", OTHER.peer_urls), [(ADD_VOTER, 5)]),
        (AddLearner(5, OTHER.peer_urls, 1), [(ADD_LEARNER, 5)]),
        (PromoteMember(5), [(ADD_VOTER, 5)]),
        (RemoveMember(5), [(REMOVE, 5)]),
        (ReplaceMember(5, 6, 2), [(ADD_LEARNER, 5), (REMOVE, 6)]),
    ],
)
def test_membership_command_is_accepted_only_with_exactly_its_raft_changes(command, changes):
    world = World()
    world.run(Publish(FIRST.id, "first", (), 2))
    steps = [*starmap(Change, product([ADD_VOTER, ADD_LEARNER, REMOVE], [5, 6]))]
    for proposed in (*product(steps), *permutations(steps, 2)):
        data = encode_change(ConfigChange(proposed, encode(1, command)))
        is_right = proposed == (*starmap(Change, changes),)
        with nullcontext() if is_right else pytest.raises(BadCommand):
            world.applier.check_proposal(CONFIG, data)


def test_valid_proposals_are_accepted():
    applier = World().applier
    for command in (PUT, StartBranch(0, MAX_OLD_FLOOR, 0), UpdateMember(1, ("http://a:1",))):
        applier.check_proposal(NORMAL, encode(1, command))
    for change in (RemoveMember(5), AddMember(5, "", ("http://a:1",))):
        applier.check_proposal(CONFIG, encode_change(config_change(1, change)))


def values(wanted: Any) -> st.SearchStrategy[Any]:
    """Return values for a field of a command."""
    if wanted is int:
        return st.sampled_from((0, 1, 2, FIRST.id, NOW, -1, -(2**63), 2**64 - 1))
    if wanted is str:
        return st.sampled_from(
            ("", "/", "/a", "/a/b", "a", "/a/", "//", "/..", "\udcff", "\0", "root")
        )
    if wanted is Ttl:
        return st.builds(Ttl, values(int), values(int))
    if isinstance(wanted, type):
        return st.booleans() if wanted is bool else st.none()
    parts = get_args(wanted)
    if get_origin(wanted) is not tuple:
        return st.one_of(map(values, parts))
    if parts[-1] is Ellipsis:
        return st.lists(values(parts[0]), max_size=2).map(tuple)
    return st.tuples(*map(values, parts))


COMMANDS = st.one_of(
    [
        st.builds(kind, *map(values, get_type_hints(kind).values()))
        for kind in DECLARED
        if kind.__module__ in (Sync.__module__, Set.__module__)
    ]
)


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None, max_examples=200)
@given(st.lists(COMMANDS, max_size=8))
@example([RaiseRevisions((1, 1, 0, True), 5, 5, 0)])
@example([StartBranch(5, 1, 0)])
def test_every_accepted_proposal_can_be_applied(commands: list[Command]):
    """Whatever its fields contain. The resulting state can be restored, too."""
    world = World()
    for command in commands:
        is_change = isinstance(command, MemberChange)
        change = config_change(0, command) if is_change else ConfigChange(())
        data = encode_change(change) if is_change else encode(0, command, world.state.auth_revision)
        try:
            world.applier.check_proposal(CONFIG if is_change else NORMAL, data)
        except ValueError:
            continue
        if is_change:
            world.applier.apply_config(world.entry(CONFIG, data), change)
        else:
            world.applier.apply([world.entry(NORMAL, data)])
    World().applier.restore(META, world.applier.capture())


# -------------------------------------------------------------------------------------- snapshots


def filled_world() -> World:
    """Return a world with keys, users, members and a version. Some names are not UTF-8."""
    world = World()
    world.change(OTHER)
    world.change(Member(0xE, "", ("http://e:1",)))
    world.change(None, 0xE)
    world.run(Publish(FIRST.id, "fi\udcffrst", ("http://a:2379",), 1))
    world.run(SetVersion("2.3.0"))
    world.run(CreateUser("joe\udcff", "hash", None, False))
    for number in range(20):
        world.run(Set(f"/d{number % 3}/{number}", "v\udcff", False, Ttl(number, NOW), False))
    world.run(CompareAndSwap("/d0/0", "x", "no", 0, None, False))
    return world


def test_snapshot_restores_the_whole_state():
    before, after = filled_world(), World()
    after.applier.restore(META, before.applier.capture())
    assert after.snapshot() == before.snapshot() == filled_world().snapshot()
    assert after.applier.raft_index == META.index
    assert after.applier.snapshot_bytes == before.applier.snapshot_bytes == len(before.snapshot())
    assert after.notes.told == [("replaced",)]
    after.store.check()
    after.applier.cluster.check()


def test_snapshot_excludes_entries_after_its_capture():
    world = filled_world()
    before = world.snapshot()
    chunks = world.applier.capture()
    first = next(chunks)
    world.run(PUT)
    world.change(None, OTHER.id)
    assert b"".join([first, *chunks]) == before


def test_earlier_releases_get_only_snapshots_that_they_understand():
    """They refuse another format in words, and take unknown content for damage."""
    for version, name in ((1, "pyetcd/6"), (2, "pyetcd/7")):
        cluster = Membership(7, command_version=version)
        head = encode_head(cluster)
        assert msgpack.unpackb(head)[0] == name
        assert decode_head(head, "snapshot") == cluster


@pytest.mark.sources_only("raises a constant, which compiled modules have inlined")
def test_first_use_of_the_newest_version_is_recorded_in_snapshots(monkeypatch) -> None:
    """`Set` and `RemoveMember` stand for the commands of two later releases."""
    versions = {Set: COMMAND_VERSION + 1, RemoveMember: COMMAND_VERSION + 2}
    monkeypatch.setattr("pyetcd.server.commands.COMMAND_VERSION", COMMAND_VERSION + 2)
    for kind, version in versions.items():
        monkeypatch.setitem(DECLARED, kind, DECLARED[kind]._replace(version=version))
    world = World()
    assert world.applier.cluster.used_feature is None
    world.run(PUT)
    world.run(PUT)
    assert world.applier.cluster.used_feature == (COMMAND_VERSION + 1, "Set", 2)
    assert not world.change(None, OTHER.id)[0]
    world.run(PUT)
    record = (COMMAND_VERSION + 2, "RemoveMember", 4)
    assert world.applier.cluster.used_feature == record

    chunks, other = list(world.applier.capture()), World()
    with pytest.raises(UnknownFormat, match="newer release of pyetcd, because log entry 4 used Re"):
        other.applier.restore(META, chunks)
    monkeypatch.setattr("pyetcd.server.snapshot_head.COMMAND_VERSION", COMMAND_VERSION + 2)
    other.applier.restore(META, chunks)
    assert other.applier.cluster.used_feature == record


HEAD, USERS, *KEYS = filled_world().applier.capture()


@pytest.mark.parametrize(
    ("chunks", "complaint"),
    [
        ([], "invalid membership record"),
        ([b"\xc1"], "invalid membership record"),
        ([msgpack.packb(3)], "invalid membership record"),
        ([msgpack.packb([SNAPSHOT_FORMAT, [1, 2]])], "invalid membership record"),
        ([msgpack.packb([FEATURE_FORMAT, [["4"], []]])], "invalid record of a used feature"),
        ([HEAD], "invalid auth state"),
        ([HEAD, b"\xc1"], "invalid auth state"),
        ([HEAD, msgpack.packb([1])], "invalid auth state of type"),
        ([HEAD, USERS], "store is truncated"),
        ([HEAD, USERS, b"\xc1"], "invalid msgpack"),
        ([HEAD, USERS, *KEYS[:-1]], "store is truncated"),
        ([HEAD, USERS, *KEYS, b""], "unexpected data after the end"),
    ],
)
def test_damaged_snapshot_is_refused_and_changes_nothing(chunks: list[bytes], complaint: str):
    world = World()
    world.run(PUT)
    before = world.snapshot()
    with pytest.raises(CorruptRecord, match=complaint) as caught:
        world.applier.restore(META, chunks)
    assert "snapshot 50@4" in str(caught.value)
    assert (world.snapshot(), world.applier.raft_index) == (before, 2)
    assert ("replaced",) not in world.notes.told


def test_snapshot_of_another_format_is_refused_with_advice() -> None:
    world = World()
    before = world.snapshot()
    advice = r"snapshot 50@4 has the format 'pyetcd/99', .*: use the release that wrote it"
    with pytest.raises(UnknownFormat, match=advice):
        world.applier.restore(META, [msgpack.packb(["pyetcd/99", []])])
    assert world.snapshot() == before
