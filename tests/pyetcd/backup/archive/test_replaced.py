"""Which files the deletion of a replaced branch takes, and which it leaves."""

import math
from itertools import permutations, product
from unittest.mock import Mock

import pytest

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Backup, Listing, Name
from pyetcd.backup.archive.choice import replaced
from pyetcd.backup.archive.choice.replaced import RULES_OUT_ANOTHER, plan_deletions
from pyetcd.backup.archive.markers import Marker, Stop
from pyetcd.backup.errors import BackupError
from tests.pyetcd.backup.archive.sample_backups import backup, change_name, recorded, skip_replays
from tests.pyetcd.backup.archive.simulated import Storage

OLD = [recorded(backup(1000)), recorded(backup(2000))]
CURRENT = [recorded(backup(5000, cluster=2), OLD[-1], parent=1)]


@pytest.fixture(autouse=True)
def _last_history_is_current(monkeypatch: pytest.MonkeyPatch) -> None:
    skip_replays(monkeypatch)


def changes_of(*backups: Backup) -> set[str]:
    return {f"{saved.name.folder}/file" for saved in backups}


def left_after_deleting_the_first(listing: Listing, files: set[str]) -> set[str]:
    storage = Storage()
    storage.content = dict.fromkeys(files, b"")
    named = [listing.histories[0][0].name.file]
    (deletion,) = plan_deletions(Branches(storage, listing), named, math.inf).deletions
    deletion.run(storage)
    return set(storage.content)


def test_changes_without_a_full_backup_are_deleted_only_from_the_lifetime_of_the_branch() -> None:
    own = changes_of(*OLD, backup(1500), backup(4999))
    others = changes_of(*CURRENT, backup(999), backup(5000), backup(1500, cluster=9))
    assert left_after_deleting_the_first(Listing([OLD, CURRENT], {}), own | others) == others


def test_changes_of_a_forced_branch_within_the_dates_of_the_deleted_one_are_kept() -> None:
    forced = [recorded(backup(time), OLD[-1], parent=1, generation=1) for time in (1200, 1800)]
    current = [recorded(backup(5000, cluster=2), OLD[-1], forced[-1], parent=1)]
    listing = Listing([OLD, forced, current], {})
    assert left_after_deleting_the_first(listing, changes_of(*OLD, *forced)) == changes_of(*forced)


@pytest.mark.parametrize(
    "file",
    ["typo", *(saved.name.file for saved in (backup(999), backup(2001), backup(1500, cluster=9)))],
)
def test_unknown_backup_does_not_select_a_branch(file: str) -> None:
    for named in permutations([file, OLD[0].name.file]):
        with pytest.raises(BackupError, match="has no readable full backup named"):
            plan_deletions(Branches(Storage(), Listing([OLD, CURRENT], {})), [*named], math.inf)


def test_any_backups_select_their_branches_oldest_first_unless_one_is_current() -> None:
    later = [recorded(backup(time, cluster=3), OLD[-1], parent=1) for time in (3000, 4000)]
    current = [recorded(backup(5000, cluster=2), OLD[-1], later[-1], parent=3)]
    branches = Branches(Storage(), Listing([later, OLD, current], {}))
    owners = {saved.name.file: history for history in (OLD, later, current) for saved in history}
    # An interrupted run has deleted this one.
    owners[Name.create(2000, 1, "other").file] = OLD
    for named in permutations(owners, 2):
        selected = [owners[file] for file in named]
        if current in selected:
            with pytest.raises(BackupError, match="is not a backup of a replaced branch"):
                plan_deletions(branches, [*named], math.inf)
        else:
            deletions = plan_deletions(branches, [*named], math.inf).deletions
            expected = [history for history in (OLD, later) if history in selected]
            assert [deletion.history for deletion in deletions] == expected


def test_unreadable_backup_does_not_select_the_branch_whose_dates_surround_it() -> None:
    """It may belong to a forced cluster, which has the same ID."""
    name = backup(1500).name
    branches = Branches(Storage(), Listing([OLD, CURRENT], {name: "damaged"}))
    with pytest.raises(BackupError, match="has no readable full backup named"):
        plan_deletions(branches, [name.file], math.inf)


@pytest.mark.parametrize(
    ("url", "seconds", "is_postponed"), [("a", 0, False), ("b", 299, True), ("b", 300, False)]
)
def test_only_a_successor_on_other_machines_postpones_the_deletion_by_five_minutes(
    url: str, seconds: int, is_postponed: bool
) -> None:
    current = [recorded(backup(5000, cluster=2, url=url), OLD[-1], parent=1)]
    plan = plan_deletions(Branches(Storage(), Listing([OLD, current], {})), [], 5000 + seconds)
    assert (bool(plan.kept), bool(plan.deletions)) == (is_postponed, not is_postponed)


@pytest.mark.parametrize("damaged_cluster", [1, 2])
def test_after_damage_a_branch_is_kept_unless_the_records_show_that_it_is_an_ancestor(
    monkeypatch: pytest.MonkeyPatch, damaged_cluster: int
) -> None:
    # Only its address relates this branch to OLD.
    current = [recorded(backup(5000, cluster=2), OLD[-1], parent=9)]
    monkeypatch.setattr(
        replaced,
        "read_contents",
        lambda _, history, fork: None if history[0].name.cluster_id == damaged_cluster else Mock(),
    )
    plan = plan_deletions(Branches(Storage(), Listing([OLD, current], {})), [], math.inf)
    ((kept, reason),) = plan.kept
    assert (kept, plan.deletions) == (OLD, [])
    assert "nothing shows that the current cluster descends from it" in reason


def test_deletion_is_postponed_only_if_all_successors_are_new_and_on_other_machines() -> None:
    for time, first_url, last_url in product((3000, 4999), "ab", "ac"):
        earlier = [recorded(backup(time, cluster=2, url=first_url), OLD[-1], parent=1)]
        current = [recorded(backup(5000, cluster=3, url=last_url), OLD[-1], *earlier, parent=2)]
        branches = Branches(Storage(), Listing([OLD, earlier, current], {}))
        plan = plan_deletions(branches, [OLD[0].name.file], 5000)
        is_postponed = (time, first_url, last_url) == (4999, "b", "c")
        assert (bool(plan.kept), bool(plan.deletions)) == (is_postponed, not is_postponed)


def test_every_branch_that_links_a_remaining_relative_to_the_current_one_is_kept() -> None:
    line = [recorded(backup(1000))]
    for cluster in (2, 3, 4):
        restored = backup(1000 * cluster, cluster=cluster, url=str(cluster))
        line.append(recorded(restored, *line, parent=cluster - 1))
    # It was restored from the first cluster, after the two links had ended.
    cousin = recorded(backup(3500, cluster=9, url="9"), *line[:3], parent=1)
    first, *links, last = line
    current = recorded(last, first, *links, cousin, parent=3)
    listing = Listing([[saved] for saved in (first, *links, cousin, current)], {})
    plan = plan_deletions(
        Branches(Storage(), listing), [link.name.file for link in links], math.inf
    )
    assert (plan.deletions, plan.kept) == ([], [([link], RULES_OUT_ANOTHER) for link in links])


@pytest.mark.parametrize(("seconds", "is_postponed"), [(299, True), (300, False)])
def test_only_a_branch_without_a_successor_must_have_been_silent_for_five_minutes(
    seconds: int, is_postponed: bool
) -> None:
    rival = [recorded(backup(2000, cluster=2, url="b"))]
    successor = [recorded(backup(2001, cluster=2), OLD[-1], parent=1)]
    for current in (rival, successor):
        branches = Branches(Storage(), Listing([OLD, current], {}))
        plan = plan_deletions(branches, [OLD[0].name.file], 2000 + seconds)
        assert (not plan.deletions) == (is_postponed and current is rival)


def test_older_backups_go_first_then_the_changes_from_the_end_and_the_newest_backup_last() -> None:
    old = [OLD[0], recorded(backup(1200)), OLD[1]]
    unreadable = [backup(1500).name, Name.create(2000, 1, "other")]
    foreign = [backup(2001).name, backup(1500, cluster=9).name]
    folders = [saved.name.folder for saved in old]
    changes = [f"{folders[index % 3]}/{change_name(index, index)}" for index in range(9, 1, -1)]
    expected = [
        *(name.file for name in (*unreadable, old[0].name, old[1].name)),
        *changes,
        f"{folders[1]}/unfinished",
        old[-1].name.file,
    ]
    storage, deleted, deleted_folders = Storage(), [], []
    storage.content = dict.fromkeys([*expected, *(name.file for name in foreign)], b"x")
    del storage.content[old[0].name.file]  # Someone else has deleted it since it was listed.
    storage.delete, storage.delete_folder = deleted.append, deleted_folders.append
    listing = Listing([old, CURRENT], dict.fromkeys([*unreadable, *foreign], "damaged"))
    (deletion,) = plan_deletions(Branches(storage, listing), [], math.inf).deletions
    deletion.run(storage)
    assert (deleted, deleted_folders, deletion.size) == (expected, folders, len(expected) - 1)


@pytest.mark.parametrize("is_forced", [False, True])
def test_markers_are_deleted_only_if_they_cannot_belong_to_another_branch(is_forced: bool) -> None:
    current = [recorded(backup(5000), OLD[-1], parent=1, generation=1)] if is_forced else CURRENT
    markers = [
        Marker(*fields) for fields in product((4999, 5000), (1, 2, 3), [7], (None, Stop(1, 1)))
    ]
    own = [marker for marker in markers if marker.cluster_id == 1]
    deleted = [Marker(4999, 1, 7, Stop(1, 1))] if is_forced else own
    files = {marker.file for marker in markers}
    left = left_after_deleting_the_first(Listing([OLD, current], {}), files)
    assert files - left == {marker.file for marker in deleted}
