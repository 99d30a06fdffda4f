"""Which files a history gives up, and in which order, when its directory is short of space."""

from collections.abc import Iterable
from itertools import product
from pathlib import Path

import pytest

from pyetcd.backup.archive.catalog import Backup, History, Listing
from pyetcd.backup.archive.changes import Position
from pyetcd.backup.archive.eviction import Inventory
from pyetcd.config.backups import BackupConfig
from tests.pyetcd.backup.archive.sample_backups import backup, change_name, changed
from tests.pyetcd.backup.archive.simulated import Storage

BLOCK, DAY = 4096, 86_400
CONFIG = BackupConfig(Path(), 3600, 24, max_daily=7, changes_seconds=1)
# B and C are the last backups of their days.
TIMES = {"A": 100, "B": 200, "C": DAY, "D": 2 * DAY, "E": 2 * DAY + 100}
LISTED_B = ((1, 5), (20, 30))


def history_of(*, kept_changes: tuple = (), keys_in_b: int = 100) -> History:
    history = [
        changed(
            backup(time, keys_in_b if letter == "B" else 100)._replace(size=BLOCK),
            position=Position(10 * number, 1),
            has_changes=True,
        )
        for number, (letter, time) in enumerate(TIMES.items(), start=1)
    ]
    return [*history[:-1], changed(history[-1], kept_changes=kept_changes)]


def change_files(backups: Iterable[Backup]) -> list[str]:
    return [f"{saved.name.folder}/{number}" for saved in backups for number in (1, 2)]


def store(history: History, orphans: Iterable[Backup] = ()) -> Storage:
    """Return a location in which each file takes one block."""
    files = [*(saved.name.file for saved in history), *change_files([*history, *orphans])]
    storage = Storage()
    storage.content = dict.fromkeys(files, bytes(BLOCK))
    return storage


def measure(storage: Storage, history: History, previous: Inventory | None = None) -> Inventory:
    return Inventory(storage, Listing([history], {}), history, CONFIG, previous)


def left_after_eviction(history: History, budget: int, limit: int, damaged: str = "") -> str:
    """Return a capital for each remaining full backup, and a small letter for each change file."""
    storage, letters = store(history), dict(zip(history, TIMES, strict=True))
    inventory = measure(storage, history)
    inventory.evict(budget * BLOCK, limit * BLOCK, lambda saved: letters[saved] not in damaged)
    assert inventory.total_bytes == len(storage.content) * BLOCK
    words = (
        (letter if saved.name.file in storage.content else "")
        + letter.lower() * len(storage.files(saved.name.folder))
        for saved, letter in letters.items()
    )
    return " ".join(filter(None, words))


@pytest.mark.parametrize(
    ("budget", "limit", "left"),
    [
        (15, 15, "Aaa Bbb Ccc Ddd Eee"),
        (12, 15, "Bbb Ccc Ddd Eee"),
        (10, 15, "B Ccc Ddd Eee"),
        (5, 15, "B C Eee"),
        (4, 15, "B C Eee"),
        (3, 15, "C Eee"),
        (3, 3, "Eee"),
        (0, 0, "Eee"),
    ],
)
def test_oldest_files_are_deleted_first_and_daily_backups_last(
    budget: int, limit: int, left: str
) -> None:
    assert left_after_eviction(history_of(), budget, limit) == left


@pytest.mark.parametrize(("damaged", "left"), [("E", "Ddd Eee"), ("ABCDE", "Aaa Bbb Ccc Ddd Eee")])
def test_nothing_is_deleted_from_the_newest_intact_backup_onwards(damaged: str, left: str) -> None:
    assert left_after_eviction(history_of(), 0, 0, damaged) == left


def test_daily_backup_is_not_kept_without_the_changes_that_verification_expects() -> None:
    assert left_after_eviction(history_of(kept_changes=LISTED_B), 5, 15) == "C Eee"


@pytest.mark.parametrize(("kept_changes", "left"), [((), "B Eee"), (LISTED_B, "Bbb Eee")])
def test_backup_before_a_mass_deletion_loses_only_changes_that_verification_does_not_expect(
    kept_changes: tuple, left: str
) -> None:
    assert left_after_eviction(history_of(kept_changes=kept_changes, keys_in_b=200), 0, 0) == left


@pytest.mark.parametrize(
    ("budget", "limit", "left"),
    [(5, 15, "Bbb C Eee"), (5, 6, "Bbb Eee"), (4, 15, "Bbb Eee"), (3, 15, "B Eee")],
)
def test_changes_before_a_mass_deletion_outlast_the_daily_backups(budget, limit, left) -> None:
    assert left_after_eviction(history_of(keys_in_b=200), budget, limit) == left


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(("other_ended_at", "is_own"), [(99, True), (100, False)])
def test_changes_without_a_full_backup_are_deleted_only_if_no_other_cluster_can_own_them(
    other_ended_at: int, is_own: bool, order: int
) -> None:
    history, failed, uploading = history_of(), backup(150), backup(3 * DAY)
    kept = [backup(50), backup(150, cluster=2), uploading]
    storage = store(history, [failed, *kept])
    listing = Listing([[changed(backup(other_ended_at), generation=1)], history][::order], {})
    Inventory(storage, listing, history, CONFIG, None).evict(0, 0, lambda _: True)
    expected = change_files([history[-1], *kept, *([] if is_own else [failed])])
    assert set(storage.content) == {history[-1].name.file, *expected}


@pytest.mark.parametrize("is_listed", [False, True])
def test_backup_stays_while_it_has_the_only_copy_of_the_newest_changes(is_listed: bool) -> None:
    history = history_of(kept_changes=((40, 50),) if is_listed else ())
    storage, needed = store(history), f"{history[-2].name.folder}/{change_name(45, 55)}"
    storage.content[needed] = bytes(BLOCK)
    measure(storage, history).evict(0, 0, lambda _: True)
    # Release 1.5 ignores a folder without its full backup.
    newest = {history[-1].name.file, *change_files(history[-1:])}
    kept = {history[-2].name.file, needed, *change_files(history[-2:-1] if is_listed else [])}
    assert set(storage.content) == newest | kept
    storage.content[shipped := f"{history[-1].name.folder}/{change_name(51, 55)}"] = bytes(BLOCK)
    history = history[-2:]
    measure(storage, history).evict(0, 0, lambda _: True)
    assert set(storage.content) == {*newest, shipped}


@pytest.mark.parametrize("listed", ["", "B", "D", "BD"])
def test_only_its_own_listing_keeps_a_partly_needed_folder_whole(listed: str) -> None:
    spans = {"B": (20, 30), "D": (40, 50)}
    history = history_of(kept_changes=tuple(map(spans.get, listed)), keys_in_b=200)
    storage, folder = store(history), history[3].name.folder
    storage.content[f"{folder}/{change_name(45, 55)}"] = bytes(BLOCK)
    inventory = measure(storage, history)
    inventory.evict(0, 0, lambda _: True)
    assert len(storage.files(folder)) == (3 if "D" in listed else 1)
    assert inventory.total_bytes == len(storage.content) * BLOCK


@pytest.mark.parametrize(("keys_in_b", "is_kept"), [(100, False), (200, True)])
def test_later_folder_keeps_changes_only_for_a_backup_that_keeps_its_own(keys_in_b, is_kept):
    history = history_of(keys_in_b=keys_in_b)
    storage, of_b = store(history), f"{history[2].name.folder}/{change_name(21, 30)}"
    storage.content[of_b] = bytes(BLOCK)
    measure(storage, history).evict(8 * BLOCK, 15 * BLOCK, lambda _: True)
    assert (history[1].name.file in storage.content, of_b in storage.content) == (True, is_kept)


@pytest.mark.parametrize("newest", range(5))
def test_folders_that_may_have_grown_are_measured_again(newest: int) -> None:
    history = [
        changed(saved, has_changes=number <= newest) for number, saved in enumerate(history_of())
    ]
    storage = store(history)
    previous = measure(storage, history)
    for saved in history[: newest + 1][-2:]:
        storage.content[f"{saved.name.folder}/late"] = b"x"
    assert measure(storage, history, previous).total_bytes == len(storage.content) * BLOCK


def test_folder_that_has_shrunk_since_it_was_measured_causes_no_further_eviction() -> None:
    storage = store(history := history_of())
    inventory = measure(storage, history)
    storage.delete(change_files(history)[0])
    inventory.evict(12 * BLOCK, 15 * BLOCK, lambda _: True)
    assert len(storage.content) == 12


def test_restorable_period_begins_after_the_last_gap() -> None:
    for states in product(("complete", "gap", "no changes"), repeat=3):
        history, storage, expected = history_of()[:4], Storage(), TIMES["A"]
        for number, state in enumerate(states):
            saved = history[number] = changed(history[number], has_changes=state != "no changes")
            name = change_name(saved.index + 1, saved.index + (10 if state == "complete" else 9))
            storage.content[f"{saved.name.folder}/{name}"] = b""
            if state == "gap":
                expected = history[number + 1].name.time
        assert measure(storage, history).restorable_since == expected, states
