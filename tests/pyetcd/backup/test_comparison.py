"""A restore keeps all data, whatever its source and its options, or else it fails."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pyetcd.backup.backup import create_members
from pyetcd.backup.creating import Target
from pyetcd.backup.etcd.files import open_snapshot_file
from pyetcd.backup.reading import read, read_member
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.apply import Applier
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS
from pyetcd.v2 import commands as v2_commands
from pyetcd.v2.state import V2State
from pyetcd.v3.machine import commands, database
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.store.watch import RangeWatcher
from raft import NORMAL, Configuration, Entry, SnapshotMeta, StorageConfig, encode_snapshot
from tests.pyetcd.backup import sources
from tests.pyetcd.backup.archive.machines import ctl
from tests.pyetcd.backup.sample_member import IDENTITY

pytestmark = pytest.mark.usefixtures("virtual_backups")

# The flags of each revision option, and how far it raises the revision at least
OPTIONS = {
    (): SKIPPED_REVISIONS,
    ("--bump-revision=0",): 0,
    ("--bump-revision=1", "--mark-compacted"): 1,
    ("--bump-revision=clock",): SKIPPED_REVISIONS,
}
KEYS = st.sampled_from([b"a", b"b", b"c", b"\xff\0"])
PATHS = st.sampled_from(["/a", "/b/c", "/b/\udcff"])
PUTS = st.builds(PutRequest, KEYS, st.binary(max_size=3), st.sampled_from([0, 0, 7]))
COMMANDS = st.one_of(
    PUTS,
    st.lists(PUTS, min_size=2, max_size=3, unique_by=lambda put: put.key).map(
        lambda puts: TxnRequest(success=[RequestOp(request_put=put) for put in puts])
    ),
    st.builds(DeleteRangeRequest, KEYS, st.sampled_from([b"", b"\0"])),
    st.builds(commands.Compact, st.integers(1, 8)),
    st.sampled_from([commands.GrantLease(7, 60), commands.RevokeLease(7, "")]),
    st.builds(commands.AddUser, st.sampled_from(["anna", "root"]), st.sampled_from([None, "$2a$"])),
    st.builds(
        v2_commands.Set, PATHS, st.text(max_size=2), st.just(False), st.none(), st.just(False)
    ),
    st.builds(v2_commands.Delete, PATHS, st.just(False), st.just(False)),
)
SAMPLE = [
    commands.GrantLease(7, 60),
    PutRequest(b"a", b"1"),
    PutRequest(b"a", b"2", 7),
    commands.AddUser("anna", "$2a$"),
    commands.AddRole("reader"),
    v2_commands.Set("/a", "1", False, None, False),
    v2_commands.CreateUser("bert", "$2a$", None, False),
    v2_commands.CreateRole("writer", (None, ("/a",)), None, None),
]


def keys_at(state: V3State, revision: int = 0) -> list[bytes]:
    found = state.store.range(RangeRequest(b"\0", b"\0", revision=revision))
    return [kv.encode() for kv in found.kvs]


def events_since(state: V3State, revision: int) -> list[tuple[bytes, bytes | None]]:
    """Return what a watch with previous values receives."""
    found = []
    watcher = RangeWatcher(b"\0", b"\0", revision, lambda _, changes: found.extend(changes), id)
    while not state.store.watch(watcher, 100):
        pass
    return [(change.kv.encode(), change.prev_kv and change.prev_kv.encode()) for change in found]


def leases_of(state: V3State) -> list[tuple[int, int, set[bytes]]]:
    return [(lease.id, lease.ttl, lease.keys) for lease in state.store.leases]


def v2_events(state: V2State) -> list[bytes | None]:
    return [event and event.body() for event in state.store.history(1)]


@pytest.mark.slow
@pytest.mark.parametrize("flags", OPTIONS, ids=" ".join)
@pytest.mark.parametrize("save", sources.SOURCES, ids=lambda save: save.__name__)
@settings(max_examples=8, derandomize=True)
@given(st.lists(COMMANDS, min_size=4, max_size=20))
@example([PutRequest(key) for key in (b"a", b"b", b"c", b"b")])
@example([PutRequest(b"a"), PutRequest(b"b"), DeleteRangeRequest(b"a"), commands.Compact(4)])
@example([])
def test_restore_keeps_all_data_and_a_planned_move_its_history(save, flags, written) -> None:
    entries = sources.log_of(written)
    old_v2, old = sources.state_after(entries).states
    with tempfile.TemporaryDirectory() as root:
        source, target = save(Path(root, "source"), entries), Path(root, "new")
        outcome = ctl("snapshot", "restore", source, "--data-dir", target, *flags)
        assert outcome.status == 0, outcome.err
        _, new_v2, new = read(target)
    assert keys_at(new) == keys_at(old)
    assert leases_of(new) == leases_of(old)
    assert new.auth.users == old.auth.users
    assert new.revision == old.revision + OPTIONS[flags]
    assert f"at revision {new.revision}" in outcome.out
    has_v2 = not save.__name__.startswith("etcd")
    if has_v2:
        assert [*new_v2.store.nodes()] == [*old_v2.store.nodes()]
        assert new_v2.revision == old_v2.revision + OPTIONS[flags]
    if OPTIONS[flags]:
        assert new.store.compact_revision == new.revision
        return
    assert new.store.compact_revision == old.store.compact_revision
    for revision in range(max(old.store.compact_revision, 1), old.revision + 1):
        assert keys_at(new, revision) == keys_at(old, revision)
        assert events_since(new, revision) == events_since(old, revision)
    assert not has_v2 or v2_events(new_v2) == v2_events(old_v2)


def _change_value(v2: V2State, v3: V3State) -> None:
    v3.store.keys.get(b"a").value = b"other"


def _change_old_value(v2: V2State, v3: V3State) -> None:
    v3.store.keys.get(b"a").previous.value = b"other"


@pytest.mark.slow
@pytest.mark.sources_only("replaces a method")
@pytest.mark.parametrize(
    ("damage", "difference"),
    [
        (
            lambda v2, v3: v3.store.skip_to(3) or v3.store.history.take_before(4, 9),
            "keys (0 instead of 1)",
        ),
        (_change_value, "its keys"),
        (_change_old_value, "its changes,"),
        (lambda v2, v3: v3.store.renew_leases([7], 5), "its leases,"),
        (lambda v2, v3: v3.auth.set_password("anna", "other"), "its users,"),
        (lambda v2, v3: v3.auth.delete_role("reader"), "its roles (0 instead of 1),"),
        (lambda v2, v3: v2.store.set("/a", "other", 0), "its v2 keys,"),
        (lambda v2, v3: v2.auth.users.clear(), "its v2 users (0 instead of 1),"),
        (lambda v2, v3: v2.auth.roles.clear(), "its v2 roles (0 instead of 1),"),
        (lambda v2, v3: v2.store.advance_index(), "its revisions,"),
        (lambda v2, v3: setattr(v2.auth, "enabled", True), "its authentication settings,"),
    ],
)
def test_restore_that_writes_other_data_fails_and_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, damage, difference: str
) -> None:
    source = sources.snapshot_file(tmp_path / "source", sources.log_of(SAMPLE))
    command = "snapshot", "restore", source, "--bump-revision=0", "--data-dir", tmp_path / "new"
    command += ("--initial-cluster=a=http://a:1,b=http://b:1",)
    capture, captured = Applier.capture, []

    def damage_the_second_member(applier: Applier) -> Iterator[bytes]:
        if captured:
            damage(*applier.states)
        captured.append(applier)
        return capture(applier)

    with monkeypatch.context() as patch:
        patch.setattr(Applier, "capture", damage_the_second_member)
        outcome = ctl(*command)
    assert (outcome.status, outcome.out) == (1, "")
    assert "differs from the source in its" in outcome.err
    assert difference in outcome.err
    assert not [*(tmp_path / "new").iterdir()]
    assert ctl(*command).status == 0


def test_idle_watch_resumes_from_before_the_history_of_a_planned_move(tmp_path: Path) -> None:
    v2, v3 = V2State(), V3State()
    for command in (commands.SetClock(10**18, 0), PutRequest(b"a"), PutRequest(b"a")):
        v3.execute(command, 0)
    v3.execute(commands.Compact(3), 0, commands.AUTOMATIC)
    members = [(Target("m", tmp_path / "new"), IDENTITY)]
    create_members((Entry(5, 1, NORMAL, b"", 0), v2, v3), members, skipped_revisions=0)
    _, _, moved = read(tmp_path / "new")
    idle = RangeWatcher(b"quiet", b"", 2, print, print)
    moved.store.watch(idle, 100)
    assert idle.next_revision == 4
    with pytest.raises(V3Error, match="compacted"):
        moved.store.watch(RangeWatcher(b"a", b"", 2, print, print), 100)


def test_members_with_and_without_history_are_different_clusters(tmp_path: Path) -> None:
    source = sources.snapshot_file(tmp_path / "source", sources.log_of(SAMPLE))
    first_lines = {
        ctl("snapshot", "restore", source, "--data-dir", tmp_path / name, *flags).out.split(" in ")[
            0
        ]
        for name, flags in {"moved": ["--bump-revision=0"], "restored": []}.items()
    }
    assert len(first_lines) == 2


@pytest.mark.slow
@pytest.mark.parametrize("save", sources.SOURCES, ids=lambda save: save.__name__)
def test_restore_records_the_cluster_that_its_source_came_from(save, tmp_path: Path) -> None:
    """A copy that never ran passes on the ID of its own source."""
    source = save(tmp_path / "source", sources.log_of(SAMPLE))
    for target in (tmp_path / "first", tmp_path / "second"):
        assert ctl("snapshot", "restore", source, "--data-dir", target).status == 0
        source = target
    ancestry = read_member(StorageConfig(source)).applier.ancestry
    assert ancestry.cluster_id == (0 if save.__name__.startswith("etcd") else IDENTITY.cluster_id)


def test_restore_records_a_recovered_cluster_that_has_run_rather_than_its_predecessor(
    tmp_path: Path,
) -> None:
    entries, source, target = sources.log_of(SAMPLE), tmp_path / "source", tmp_path / "new"
    applier = sources.state_after(entries)
    applier.ancestry = Ancestry(0xBAD, len(entries) - 1, 1, 1)
    meta = SnapshotMeta(len(entries), 1, Configuration(), entries[-1].time)
    source.write_bytes(b"".join(encode_snapshot(meta, applier.capture())))
    assert ctl("snapshot", "restore", source, "--data-dir", target).status == 0
    assert read_member(StorageConfig(target)).applier.ancestry.cluster_id == IDENTITY.cluster_id


@pytest.mark.parametrize("moved_on", ["read_applied", "read_revision"])
def test_file_that_etcd_has_continued_no_longer_identifies_its_first_cluster(
    moved_on: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, `snapshot prune` takes that cluster's later writes for restored ones."""
    file = sources.snapshot_file(tmp_path / "file", sources.log_of(SAMPLE))
    monkeypatch.setattr(database, moved_on, lambda _: (99, 1) if "applied" in moved_on else 99)
    with open_snapshot_file(file) as opened:
        assert database.read_cluster_id(opened) == 0
