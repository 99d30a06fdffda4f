"""Which of several copies of one history is restored, and what is reported about the others."""

import math

import pytest

from pyetcd.backup.archive.catalog import Name
from pyetcd.backup.archive.choice.best_copy import list_locations, read_best, read_same
from pyetcd.backup.archive.choice.survey import describe_copy
from pyetcd.backup.archive.replay import Goal, Restored
from pyetcd.backup.errors import BackupError
from tests.pyetcd.backup.archive.sample_backups import changed
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage, flip


@pytest.fixture(scope="module")
def saved() -> Storage:
    """Two full backups, each followed by several change files."""
    with BackedUpCluster(1, interval=10) as cluster:
        cluster.write(2)
        while len(cluster.storage.backups) < 2:
            cluster.run(0.2)
        cluster.write(0.2)
        cluster.run(4)
        cluster.write(3)
    assert len(cluster.storage.backups) == 2
    return cluster.storage


def restore(*locations: Storage, moment: float = math.inf, start: str = "") -> Restored:
    return read_best(list_locations(locations), Goal(moment, start))


def index_of(restored: Restored) -> int:
    return restored.data[0].index


def changes_of(storage: Storage, name: Name) -> list[str]:
    return [file for file in storage.changes if file.startswith(name.folder)]


def test_error_says_why_no_location_can_be_used(saved: Storage) -> None:
    empty = [saved.copy(name, without=saved.content) for name in "ab"]
    with pytest.raises(BackupError, match="no location has backups"):
        restore(*empty)
    with pytest.raises(BackupError, match="a has no backups"):
        restore(empty[0])
    for location in empty:
        location.content[saved.backups[0].name.file] = b"damaged"
    with pytest.raises(BackupError, match="no backup is readable"):
        restore(*empty)
    with pytest.raises(BackupError, match="after the requested time"):
        restore(saved.copy("a"), saved.copy("b"), moment=0)


def test_empty_location_is_skipped(saved: Storage) -> None:
    assert str(restore(saved.copy("a", without=saved.content), saved.copy("b")).location) == "b"


def test_error_names_the_damage_in_every_copy(saved: Storage) -> None:
    copies = [saved.copy(name) for name in "ab"]
    for copy in copies:
        for backup in saved.backups:
            flip(copy, backup.name.file)
    with pytest.raises(BackupError, match=r"a/\S+ is damaged.* b/\S+ is damaged"):
        restore(*copies)


def test_other_copies_are_not_loaded_if_the_first_is_intact(saved: Storage) -> None:
    spare = saved.copy("b")
    spare.local_copy = None
    assert restore(saved.copy("a"), spare).problems == []


def test_copy_without_warnings_is_preferred(saved: Storage, caplog) -> None:
    damaged, file = saved.copy("a"), saved.backups[-1].name.file
    flip(damaged, file)
    assert str(restore(damaged, saved.copy("b")).location) == "b"
    assert not caplog.messages
    assert str(restore(damaged, saved.copy("b", without=saved.changes[-1:])).location) == "a"
    assert f"a/{file} is damaged" in caplog.text


def test_changes_after_an_unreadable_backup_may_make_a_copy_the_best(saved: Storage) -> None:
    damaged = saved.copy("b")
    damaged.content[saved.backups[-1].name.file] = b"damaged"
    restored = restore(saved.copy("a", without=saved.changes[-1:]), damaged)
    assert (index_of(restored), restored.problems) == (index_of(saved.restore()), [])


@pytest.mark.parametrize("lost", ["change file", "full backups"])
@pytest.mark.parametrize("is_behind", [False, True])
def test_damaged_copy_is_used_only_for_what_the_intact_one_lacks(
    saved: Storage, lost: str, is_behind: bool
) -> None:
    damaged = saved.copy("a")
    files = [backup.name.file for backup in saved.backups]
    for file in files if lost == "full backups" else saved.changes[-2:-1]:
        flip(damaged, file)
    restored = restore(damaged, saved.copy("b", without=saved.changes[-1:] if is_behind else []))
    assert (index_of(restored), restored.problems) == (index_of(saved.restore()), [])
    assert sorted(map(str, restored.locations)) == (["a"] if is_behind else []) + ["b"]


def test_copy_without_any_full_backup_completes_another(saved: Storage) -> None:
    files = [backup.name.file for backup in saved.backups]
    restored = restore(saved.copy("a", without=saved.changes[-2:]), saved.copy("b", without=files))
    assert (index_of(restored), restored.problems) == (index_of(saved.restore()), [])


def test_gap_that_no_copy_fills_is_reported(saved: Storage) -> None:
    gapped, behind = saved.copy("a", saved.changes[-2:-1]), saved.copy("b", saved.changes[-2:])
    assert "stopped before this gap" in restore(behind, gapped).problems[0]


def test_damaged_backup_that_is_readable_elsewhere_is_not_reported(saved: Storage) -> None:
    name = saved.backups[-1].name
    intact = saved.copy("a", without=changes_of(saved, name))
    other = saved.copy("b", without=saved.content)
    other.content[name.file] = b"damaged"
    flip(intact, name.file)
    assert restore(intact, other).problems == []


def test_empty_cluster_in_another_location_is_ignored_with_a_warning(
    saved: Storage, caplog
) -> None:
    with BackedUpCluster(1, storage=Storage("b"), seed=2) as empty:
        empty.run(1.5)
    assert str(restore(saved.copy("a"), empty.storage).location) == "a"
    assert f"ignoring b/{empty.storage.backups[-1].name.file}" in caplog.text


@pytest.mark.parametrize(
    ("is_own", "saved_at", "goal", "is_reported"),
    [
        (True, 60, math.inf, True),
        (True, 60, 60, True),
        (True, 60, 59, False),
        (True, -60, math.inf, False),
        (True, 2, 2, False),
        (False, 2, 2, True),
    ],
)
def test_unreadable_backup_in_another_location_is_reported_if_it_may_be_newer(
    saved: Storage, is_own: bool, saved_at: int, goal: float, is_reported: bool
) -> None:
    """The times are relative to the newest full backup. Writes resume after three seconds."""
    newest = saved.backups[-1].name
    name = Name.create(newest.time + saved_at, newest.cluster_id if is_own else 9, "other")
    other = saved.copy("b", without=saved.content)
    other.content[name.file] = b"damaged"
    problems = restore(saved.copy("a"), other, moment=newest.time + goal).problems
    assert [f"b/{name.file} is damaged" in text for text in problems] == (
        [True] if is_reported else []
    )


def test_named_backup_is_continued_with_the_changes_in_other_locations(saved: Storage) -> None:
    first, second = (backup.name for backup in saved.backups)
    holder = saved.copy("a", without=changes_of(saved, second))
    restored = restore(holder, saved.copy("b", without=[first.file]), start=first.file)
    assert (index_of(restored), restored.problems) == (index_of(saved.restore()), [])


def test_named_backup_without_continuous_backup_is_restored_instead_of_a_later_one(
    saved: Storage,
) -> None:
    first, second = (backup.name.file for backup in saved.backups)
    listed = list_locations(
        saved.copy(name, without=[file, *saved.changes])
        for name, file in {"a": second, "b": first}.items()
    )
    for branches in listed:
        (history,) = branches.listing.histories
        history[:] = [changed(backup, has_changes=False) for backup in history]
    assert read_best(listed, Goal(start=first)).backup.name.file == first


def test_restore_is_repeated_from_another_backup_at_the_same_log_entry(saved: Storage) -> None:
    first, second = saved.backups
    last_index = second.summary.position.index
    goal = Goal(start=first.name.file, last_index=last_index)
    expected = read_best(list_locations([saved]), goal)
    assert (index_of(expected), expected.problems) == (last_index, [])
    listed = list_locations([saved.copy("b", without=[first.name.file])])
    for start in (first.name.file, "renamed.db"):
        repeated = read_same(listed, goal._replace(start=start), expected.salt.__eq__)
        assert repeated.salt == expected.salt
    # A location that begins after that entry cannot help.
    late = list_locations([saved.copy("c", without=[first.name.file])])
    with pytest.raises(BackupError, match="no readable backup named"):
        read_same(late, goal._replace(last_index=last_index - 1), lambda _: True)


def test_full_backup_records_the_clock_offset_that_identifies_its_branch(saved: Storage) -> None:
    (branches,) = list_locations([saved.copy("a", without=saved.changes)])
    copy = describe_copy(branches, saved.backups)
    assert copy.offsets == (saved.restore().data[2].revision_times.offset,)
