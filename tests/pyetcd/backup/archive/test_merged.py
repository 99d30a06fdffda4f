"""Backups from several directories that an operator has copied into one."""

from itertools import product
from unittest.mock import patch

import pytest

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Backup, Catalog, History, Listing
from pyetcd.backup.archive.changes import Position
from pyetcd.backup.archive.choice.best_copy import list_locations, read_best
from pyetcd.backup.archive.choice.survey import Survey, current_histories
from pyetcd.backup.archive.replay import Goal
from pyetcd.server.branches.ancestry import Ancestry
from tests.pyetcd.backup.archive.sample_backups import backup, changed, counting_keys, recorded
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage, restored_content

FORCED = Ancestry(1, 10, 2, 0, first_revision=1000, started_at=5)


def saved(time: int, index: int, *seen: Backup, **fields: object) -> Backup:
    """Return the first backup in a directory that held only `seen`."""
    return changed(recorded(backup(time), *seen), position=Position(index, index), **fields)


def current(*backups: Backup) -> list[list[int]]:
    """Return the times of the backups in each history that may be current."""
    storage, summaries = Storage(), {each.name: each.summary for each in backups}
    storage.content = {each.name.file: b"x" for each in backups}
    with patch.object(Catalog, "_summarize", lambda _, name, size: summaries[name]):
        branches = Branches(storage, Catalog(storage).read())
    histories: list[History] = current_histories(branches)
    return [[each.name.time for each in history] for history in histories]


OLD = saved(100, 50, offset=7)


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        pytest.param(saved(200, 60, offset=8), [[100, 200]], id="replaced machine"),
        pytest.param(saved(103, 49), [[103, 100]], id="slow member"),
        pytest.param(saved(900, 49, offset=7), [[900, 100]], id="wrong clock"),
        pytest.param(saved(200, 5, offset=8), [[100], [200]], id="bootstrapped again"),
        pytest.param(
            changed(saved(200, 50, offset=7), position=Position(50, 51)),
            [[100], [200]],
            id="another entry at the same index",
        ),
        pytest.param(saved(200, 20, ancestry=FORCED, revision=1000), [[200]], id="forced by 1.5"),
        pytest.param(saved(50, 20, ancestry=FORCED, revision=1000), [[50], [100]], id="overlap"),
    ],
)
def test_backups_of_one_generation_are_one_history_unless_they_contradict_each_other(
    other: Backup, expected: list[list[int]]
) -> None:
    assert current(OLD, other) == expected


@pytest.mark.parametrize("is_copied", [True, False])
def test_clocks_overrule_what_a_directory_held_only_for_files_from_other_directories(
    is_copied: bool,
) -> None:
    forced = saved(200, 20, OLD, ancestry=FORCED, revision=1000, generation=1)
    later = saved(150, 60, **{} if is_copied else {"beginning": OLD.summary.beginning})
    assert current(OLD, later, forced) == ([] if is_copied else [[100, 150]]) + [[200]]


def test_ancestor_whose_clock_was_ahead_does_not_replace_a_copied_branch() -> None:
    moved = saved(900, 50, ancestry=Ancestry(9, 1, 1, 5, is_move=True))
    forced = saved(200, 60, ancestry=FORCED, revision=1000, generation=5)
    assert current(moved, forced) == [[200], [900]]


def cluster(number: int, time: int, revision: int, *origin: int) -> Backup:
    """Return a backup in a new directory. `origin` is its parent, fork and first revision."""
    ancestry = Ancestry(origin[0], 1, 1, *origin[1:]) if origin else None
    saved = recorded(backup(time, revision - 1, cluster=number, revision=revision))
    return changed(saved, ancestry=ancestry)


ROOT, RESTORED = cluster(1, 100, 30), cluster(2, 200, 1040, 1, 10, 1030)
BESIDE = cluster(9, 150, 5)._replace(summary=cluster(9, 50, 5).summary)


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        pytest.param([RESTORED, cluster(3, 300, 1035, 1, 20, 1020)], {2, 3}, id="unaware sibling"),
        pytest.param([RESTORED, cluster(3, 300, 1045, 1, 20, 1020)], {2, 3}, id="busy sibling"),
        pytest.param([RESTORED, cluster(3, 300, 30, 1, 30)], {2, 3}, id="moved sibling"),
        pytest.param([RESTORED, cluster(3, 300, 2040, 1, 20, 2040)], {3}, id="higher sibling"),
        pytest.param([RESTORED, cluster(3, 300, 1036, 2, 1031, 1035)], {3}, id="small step"),
        pytest.param([cluster(2, 200, 30, 1, 30)], {2}, id="move"),
        pytest.param([cluster(2, 200, 1)], {1}, id="empty"),
        pytest.param([RESTORED, cluster(9, 50, 5)], {2}, id="earlier stranger"),
        pytest.param([RESTORED, BESIDE], {2, 9}, id="stranger beside the parent"),
    ],
)
def test_choice_is_the_same_however_the_branches_are_spread_over_locations(
    others: list[Backup], expected: set[int]
) -> None:
    backups = [ROOT, *others]
    for places in product("abc", repeat=len(others)):
        held: dict[str, list[History]] = {}
        for place, each in zip(("a", *places), backups, strict=True):
            held.setdefault(place, []).append([each])
        listed = [Branches(Storage(place), Listing(found, {})) for place, found in held.items()]
        with counting_keys():
            survey = Survey(listed)
        assert {branch[0].cluster_id for branch in survey.locations.current()} == expected, places


@pytest.mark.slow
def test_damaged_changes_in_one_copy_are_not_mistaken_for_a_second_log() -> None:
    with BackedUpCluster(1, interval=10) as cluster:
        cluster.write(12)
        cluster.run(2)
        damaged, intact = cluster.storage.copy("a"), cluster.storage.copy("b")
        for name in damaged.changes:
            damaged.content[name] = damaged.content[name][:-1]
        goal = Goal(start=intact.backups[-1].name.file)
        restored = read_best(list_locations([damaged, intact]), goal)
        assert (restored_content(restored), restored.problems) == (cluster.content(), [])


@pytest.mark.slow
def test_clock_that_was_set_back_is_not_mistaken_for_a_second_log() -> None:
    with BackedUpCluster(1, interval=10) as cluster:
        cluster.write(11)
        cluster.leader.clock.jump(-3600 * 10**9)
        cluster.write(3)
        cluster.run(2)
        first, *_, last = cluster.storage.backups
        assert last.name.time < first.name.time
        restored = cluster.storage.restore()
        assert (restored_content(restored), restored.problems) == (cluster.content(), [])
