"""Which backups are kept, and which history a restore chooses."""

import math
from itertools import product
from pathlib import Path

import pytest

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Backup, Listing
from pyetcd.backup.archive.changes import Changes, Position, encode, file_name
from pyetcd.backup.archive.choice.survey import Survey, current_histories
from pyetcd.backup.archive.plan import Plan
from pyetcd.backup.archive.retention import (
    describe_retention,
    kept_changes,
    most_scheduled,
    prune,
    retained,
)
from pyetcd.backup.creating import SKIPPED_REVISIONS
from pyetcd.config.backups import BackupConfig
from raft import NORMAL, Entry
from tests.pyetcd.backup.archive.sample_backups import (
    backup,
    change_name,
    changed,
    counting_keys,
    recorded,
)
from tests.pyetcd.backup.archive.simulated import Storage

HOUR, DAY = 3600, 86_400
MONDAY = 20_437 * DAY
DEFAULTS = BackupConfig(Path(), HOUR, 24, 7, 4)


def survivors(backups: list[Backup], config: BackupConfig = DEFAULTS) -> list[int]:
    """Prune after each backup, as a member does, and return the times of those that are left."""
    history: list[Backup] = []
    for each in backups:
        kept, _ = retained([*history, each], config, each.name.time)
        history = [saved for saved in (*history, each) if saved.name in kept]
    return [saved.name.time for saved in history]


def hourly(days: int) -> list[Backup]:
    return [backup(MONDAY + hour * HOUR) for hour in range(days * 24)]


def test_hourly_daily_and_weekly_backups_are_kept() -> None:
    hours = [divmod((moment - MONDAY) // HOUR, 24) for moment in survivors(hourly(38))]
    sundays, days = (20, 27), range(31, 37)
    assert hours == [(day, 23) for day in (*sundays, *days)] + [(37, hour) for hour in range(24)]


@pytest.mark.parametrize("hours", [6, 24, 7 * 24, 10 * 24])
@pytest.mark.parametrize("counts", [(2, 7, 4), (24, 7, 4), (1, 0, 0), (3, 0, 5), (5, 15, 2)])
def test_announced_number_of_backups_is_the_most_that_is_retained(hours, counts) -> None:
    config = BackupConfig(Path(), hours * HOUR, *counts)
    backups = [backup(MONDAY + number * hours * HOUR) for number in range(170)]
    kept = (retained(backups[:end], config, math.inf)[0] for end in range(142, 170))
    assert max(map(len, kept)) == most_scheduled(config)


def test_retention_is_described_with_its_flags() -> None:
    assert "up to 11 scheduled backups (--max-backups=2 --max-daily-backups=7" in (
        describe_retention(DEFAULTS._replace(max_files=2))
    )
    assert "all backups" in describe_retention(DEFAULTS._replace(max_files=0))


def test_extra_backups_are_bounded_and_do_not_displace_the_scheduled_ones() -> None:
    scheduled = hourly(1)
    extra = [backup(scheduled[-1].name.time + 30 * number) for number in range(1, 100)]
    assert survivors(scheduled + extra) == [saved.name.time for saved in scheduled + extra[-24:]]
    assert {saved.name for saved in scheduled} <= retained(scheduled + extra, DEFAULTS, math.inf)[1]


def test_zero_keeps_everything() -> None:
    assert len(survivors(hourly(3), DEFAULTS._replace(max_files=0))) == 72


@pytest.mark.parametrize("keys_left", [0, 3])
def test_last_backup_before_a_mass_deletion_is_kept_with_its_changes(keys_left: int) -> None:
    good = [backup(MONDAY + hour * HOUR) for hour in range(5)]
    emptied = [backup(MONDAY + hour * HOUR, keys_left) for hour in range(5, 50 * 24, 5)]
    assert survivors(good + emptied)[0] == good[-1].name.time
    assert good[-1].name in retained(good + emptied, DEFAULTS, math.inf)[1]
    refilled = [backup(MONDAY + 50 * DAY)]
    assert good[-1].name.time not in survivors(good + emptied + refilled)


@pytest.mark.parametrize(
    ("levels", "protected"),
    [
        ([100, 40, 0], [100, 40]),
        ([100, 50], [100]),
        ([100, 51], []),
        ([100, 0, 100, 0], [100]),
        ([100, 60, 0], [60]),
        ([9, 5, 3], []),
    ],
)
def test_each_mass_deletion_protects_the_backup_before_it(
    levels: list[int], protected: list[int]
) -> None:
    counts = [keys for keys in levels for _ in range(5)]
    backups = [backup(MONDAY + hour * HOUR, keys) for hour, keys in enumerate(counts)]
    left = survivors(backups, BackupConfig(Path(), HOUR, 2))
    assert [counts[(moment - MONDAY) // HOUR] for moment in left[:-2]] == protected


@pytest.mark.slow
def test_clock_that_jumps_ahead_expires_at_most_one_backup_of_each_kind() -> None:
    before = set(survivors(hourly(38)))
    after = set(survivors([*hourly(38), backup(MONDAY + 999 * DAY)]))
    assert len(before - after) == 3


def test_clock_that_is_behind_expires_none_of_the_backups_before_it() -> None:
    behind = [backup(MONDAY - 999 * DAY + hour * HOUR) for hour in range(50)]
    assert set(survivors(hourly(9))) <= set(survivors(hourly(9) + behind))


@pytest.mark.parametrize(
    ("earlier", "reach", "max_files", "kept"),
    [
        (((10, 20),), 40, 24, ((10, 20), (20, 30))),
        (((10, 15),), 25, 24, ((10, 15), (20, 25))),
        ((), 20, 24, ()),
        (((10, 20),), 30, 2, ((20, 30),)),
    ],
)
def test_summary_lists_the_changes_that_exist_and_are_retained(
    earlier: tuple, reach: int, max_files: int, kept: tuple
) -> None:
    first, second, new = (changed(backup(at), position=Position(at, 1)) for at in (10, 20, 30))
    history, plans = (
        [first, changed(second, kept_changes=earlier)],
        [Plan(first, [], Position(10, 1), None), Plan(second, [], Position(reach, 1), None)],
    )
    config = BackupConfig(Path(), 1, max_files)
    for known in (plans, plans[1:]):
        assert kept_changes(history, new, known, config, math.inf) == kept


@pytest.mark.parametrize("is_only_copy", [True, False])
def test_expired_folder_keeps_the_only_copy_of_a_later_backups_changes(is_only_copy: bool) -> None:
    history = old, new = [
        changed(backup(at), position=Position(at, 1), has_changes=True) for at in (10, 20)
    ]
    expired, shared = (f"{old.name.folder}/{change_name(*span)}" for span in ((11, 15), (16, 25)))
    own = [] if is_only_copy else [f"{new.name.folder}/{change_name(21, 25)}"]
    storage = Storage()
    storage.content = dict.fromkeys([old.name.file, new.name.file, expired, shared, *own], b"")
    list(prune(storage, Listing([history], {}), history, BackupConfig(Path(), 1, 1), math.inf))
    assert set(storage.content) == {new.name.file, *(own or [old.name.file, shared])}


@pytest.mark.parametrize(("last", "is_kept"), [(20, False), (21, True)])
def test_backup_without_changes_expires_an_earlier_one_only_if_it_reaches_as_far(
    last: int, is_kept: bool
) -> None:
    history = old, plain = [
        changed(backup(at), position=Position(at, 1), has_changes=at == 10) for at in (10, 20)
    ]
    earlier = [old.name.file, f"{old.name.folder}/{change_name(11, last)}"]
    storage = Storage()
    storage.content = dict.fromkeys([plain.name.file, *earlier], b"")
    list(prune(storage, Listing([history], {}), history, BackupConfig(Path(), 1, 1), math.inf))
    assert set(storage.content) == {plain.name.file, *(earlier if is_kept else [])}


def test_prune_deletes_only_files_of_its_own_history() -> None:
    old, new, foreign = backup(MONDAY), backup(MONDAY + HOUR), backup(MONDAY - DAY)
    orphan, running, other_cluster = (
        backup(MONDAY + 1),
        backup(MONDAY + 2 * HOUR),
        backup(0, cluster=2),
    )
    storage = Storage()
    storage.content = {stored.name.file: b"" for stored in (old, new, foreign)} | {"monday.db": b""}
    for saved in (old, new, foreign, orphan, running, other_cluster):
        storage.content[f"{saved.name.folder}/x"] = b""
    before = set(storage.content)
    listing = Listing([[foreign], [old, new]], {})
    list(prune(storage, listing, [old, new], DEFAULTS._replace(max_files=1), MONDAY + 2 * DAY))
    deleted = {old.name.file, f"{old.name.folder}/x", f"{orphan.name.folder}/x"}
    assert before - set(storage.content) == deleted


def chosen(
    listing: Listing, moment: float = math.inf, storage: Storage | None = None
) -> list[Backup]:
    """Return the newest backup of each branch that may be current."""
    with counting_keys():
        survey = Survey([Branches(storage or Storage(), listing)])
    return [survey.source_of(copy)[1][-1] for (copy,) in survey.locations.current(moment)]


def test_restored_cluster_supersedes_the_old_one() -> None:
    old, new = backup(HOUR), backup(3 * HOUR, cluster=2, revision=10**9 + 5)
    listing = Listing([[old], [new]], {})
    assert chosen(listing) == [new]
    assert chosen(listing, 2 * HOUR) == [old]


def test_old_cluster_that_has_returned_after_a_restore_is_not_obsolete() -> None:
    old, new = backup(HOUR), backup(HOUR + 60, cluster=2, revision=10**9 + 5)
    old = old._replace(summary=old.summary._replace(has_changes=True))
    entries, storage = [Entry(2, 1, NORMAL, b"", 2)], Storage()
    name = f"{old.name.folder}/{file_name(entries)}"
    storage.content[name] = b"".join(encode(Changes(Position(1, 1), HOUR + 30.0, entries)))
    assert chosen(Listing([[old], [new]], {}), storage=storage) == [new]
    storage.content[name] = b"".join(encode(Changes(Position(1, 1), HOUR + 90.0, entries)))
    assert chosen(Listing([[old], [new]], {}), storage=storage) == [old, new]


@pytest.mark.parametrize(
    "other",
    [
        backup(3 * HOUR, cluster=2),
        backup(3 * HOUR, cluster=2, revision=10**9, url="laptop"),
        backup(0, cluster=2, revision=10**9),
    ],
    ids=["unrelated", "trial restore", "old cluster still runs"],
)
def test_unrelated_clusters_must_be_chosen_by_name(other: Backup) -> None:
    own = backup(HOUR)
    assert set(chosen(Listing([[own], [other]], {}))) == {own, other}


def test_branch_is_current_from_the_second_of_its_first_backup() -> None:
    old = recorded(backup(HOUR))
    new = recorded(backup(2 * HOUR, cluster=2), old, parent=1)
    listing = Listing([[old], [new]], {})
    assert [chosen(listing, 2 * HOUR + offset) for offset in (-1, 0)] == [[old], [new]]


def test_branch_does_not_replace_a_generation_that_it_has_not_seen() -> None:
    old = recorded(backup(2 * HOUR))
    new = recorded(backup(3 * HOUR, cluster=2), old, parent=1)
    behind = recorded(backup(HOUR), old, new, generation=1)
    assert chosen(Listing([[old], [behind], [new]], {})) == [behind, new]


def test_branch_supersedes_a_distant_relative_that_ran_alongside_its_predecessor() -> None:
    root = recorded(backup(HOUR))
    relative = recorded(backup(2 * HOUR, cluster=2), root, parent=1)
    parent = recorded(backup(2 * HOUR, cluster=3), root, parent=1)
    new = recorded(backup(3 * HOUR, cluster=4), root, relative, parent, parent=3)
    assert chosen(Listing([[root], [relative], [parent], [new]], {})) == [new]


def test_empty_clusters_do_not_supersede_each_other() -> None:
    first = recorded(backup(HOUR, 0))
    second = recorded(backup(2 * HOUR, 0), first, generation=1)
    branches = Branches(Storage(), Listing([[first], [second]], {}))
    with counting_keys():
        assert current_histories(branches) == [[first], [second]]


@pytest.mark.parametrize("count", [1, 3])
def test_each_unreadable_cluster_may_have_raised_the_revision(count: int) -> None:
    damaged = {backup(2 * HOUR, cluster=2 + number).name: "damaged" for number in range(count)}
    branches = Branches(Storage(), Listing([[backup(HOUR)]], damaged))
    assert branches.revisions_after(1, 1, 9) > count * SKIPPED_REVISIONS


@pytest.mark.parametrize("limit", range(3))
def test_backups_from_the_future_are_kept_and_displace_no_others(limit: int) -> None:
    history = hourly(1)[:5]
    names = [saved.name for saved in history]
    for past, skew in product(range(1, 6), (0, 1)):
        expected = {*names[:past][-limit:], *names[past:]}
        config = BackupConfig(Path(), HOUR, limit, 0, 0)
        assert retained(history, config, names[past - 1].time - skew) == (expected, expected)
