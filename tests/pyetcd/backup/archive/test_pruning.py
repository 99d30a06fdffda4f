"""Wherever its change files lie, pruning and eviction keep what a restore needs."""

from itertools import combinations_with_replacement, product
from pathlib import Path
from unittest.mock import Mock

import pytest

from pyetcd.backup.archive.catalog import History, Listing
from pyetcd.backup.archive.changes import Position
from pyetcd.backup.archive.eviction import Inventory
from pyetcd.backup.archive.retention import prune, unneeded_changes
from pyetcd.config.backups import BackupConfig
from tests.pyetcd.backup.archive.sample_backups import backup, change_name, changed
from tests.pyetcd.backup.archive.simulated import Storage

DAY, BLOCK = 86_400, 4096


def daily(keys=(9,) * 4, has_changes=(True,) * 4) -> History:
    """Return four backups, at the entries 2, 4, 6 and 8."""
    return [
        changed(backup(day * DAY, count), position=Position(2 * day, 1), has_changes=flag)
        for day, (count, flag) in enumerate(zip(keys, has_changes, strict=True), start=1)
    ]


def stored(history: History, files) -> Storage:
    storage = Storage()
    storage.content = dict.fromkeys([*(saved.name.file for saved in history), *files], b"x")
    storage.delete_folder, storage.delete_abandoned = Mock(), Mock()
    return storage


@pytest.mark.sampled
@pytest.mark.parametrize("recent", range(1, 4))
@pytest.mark.parametrize("days", [0, 3])
def test_prune_keeps_exactly_the_entries_after_the_oldest_recent_backup(recent, days):
    history = daily()
    config = BackupConfig(Path(), DAY, recent, days, 0)
    # A member ships an entry to the folder of any earlier backup.
    entries = range(4, 10)
    for owners in product(*(history[: (index - 1) // 2] for index in entries)):
        files = {
            f"{owner.name.folder}/{change_name(index, index)}": (index, owner)
            for index, owner in zip(entries, owners, strict=True)
        }
        storage = stored(history, files)
        list(prune(storage, Listing([history], {}), history, config, 5 * DAY))
        needed = {
            path: owner for path, (index, owner) in files.items() if index > history[-recent].index
        }
        kept = {*history[-max(recent, days) :], *needed.values()}
        assert storage.content.keys() == {*needed, *(saved.name.file for saved in kept)}


@pytest.mark.slow
@pytest.mark.parametrize("position", range(4))
def test_file_is_needed_exactly_if_it_has_an_entry_that_a_kept_backup_lacks(position):
    other = backup(1).name
    files = {
        f"{other.folder}/{change_name(first, last)}": range(first, last + 1)
        for first, last in combinations_with_replacement(range(1, 11), 2)
    }
    for flags, own_entries in product(product((False, True), repeat=4), range(4)):
        history = daily(has_changes=flags)
        kept, *later = history[position:]
        reach = kept.index + own_entries
        own = [f"{kept.name.folder}/{change_name(kept.index, reach)}"]
        end = next((saved.index for saved in later if saved.summary.has_changes), 10)
        lacking = {*range(reach + 1, end + 1)} if flags[position] else set()
        sizes, is_all = unneeded_changes(
            stored(history, [*files, *own]), other, history, [kept.name]
        )
        assert sizes.keys() == {path for path in files if lacking.isdisjoint(files[path])}
        assert is_all == (not lacking)


@pytest.mark.slow
@pytest.mark.parametrize("recent", [0, 9])
def test_prune_deletes_uploads_only_after_a_day_and_their_last_files_first(recent):
    history, now = daily(), 4 * DAY + 5
    folders = [backup(now - DAY + seconds).name.folder for seconds in range(-2, 2)]
    files = [f"{folder}/{number}" for folder in folders for number in (2, 1)]
    storage, config = stored(history, files), BackupConfig(Path(), DAY, recent)
    assert [*prune(storage, Listing([history], {}), [], config, now)] == []
    assert [*prune(storage, Listing([history], {}), history, config, now)] == (
        files[:4] if recent else []
    )
    assert storage.delete_folder.call_count == (2 if recent else 0)
    storage.delete_abandoned.assert_called_with(now - DAY)


@pytest.mark.sampled
@pytest.mark.parametrize("shipped_to", range(3))
def test_prune_keeps_changes_that_reach_beyond_later_backups_without_changes(shipped_to):
    history = daily(has_changes=[number <= shipped_to for number in range(4)])
    base = history[shipped_to]
    storage = stored(history, [file := f"{base.name.folder}/{change_name(base.index + 1, 9)}"])
    list(
        prune(storage, Listing([history], {}), history, BackupConfig(Path(), DAY, 1, 0, 0), 5 * DAY)
    )
    assert storage.content.keys() == {base.name.file, file, history[-1].name.file}


@pytest.mark.slow
@pytest.mark.parametrize("continuous", range(5))
def test_eviction_keeps_the_backup_that_receives_changes_and_those_before_deletions(continuous):
    config = BackupConfig(Path(), DAY, 9, 9, changes_seconds=1)
    for keys in product((0, 1, 2), repeat=4):
        history = daily(keys, [number < continuous for number in range(4)])
        orphans = [f"{backup(DAY + seconds).name.folder}/1" for seconds in (1, 2)]
        storage = stored(history, orphans)
        protected = {history[continuous - 1]} | {
            history[number]
            for number, count in enumerate(keys)
            if count and all(count >= 2 * later for later in keys[number + 1 :])
        }
        inventory = Inventory(storage, Listing([history], {}), history, config, None)
        assert (inventory.kept_bytes, inventory.total_bytes) == (len(protected) * BLOCK, 6 * BLOCK)
        inventory.evict(100, 100, lambda _: True)
        kept = {saved.name.file for saved in (*protected, *history[continuous - 1 :])}
        assert storage.content.keys() == kept.union(orphans if continuous == 1 else ())
        assert storage.delete_folder.called == (continuous != 1)


@pytest.mark.sampled
@pytest.mark.parametrize("evicts", [False, True])
@pytest.mark.parametrize("folder", [DAY, DAY + 1, 3 * DAY])
def test_only_copy_of_a_change_survives_whenever_it_arrives(evicts, folder):
    history, config = daily(), BackupConfig(Path(), DAY, 1, 0, 0, changes_seconds=1)
    old, late = (f"{backup(folder).name.folder}/{change_name(index, index)}" for index in (1, 9))

    def clean_up(arrival: int) -> int:
        """Ship the file after that many listings, and return how many there were."""
        storage, listings = stored(history, [old]), 0
        list_files = storage.files

        def files(*arguments, **options):
            nonlocal listings
            found, listings = list_files(*arguments, **options), listings + 1
            if listings == arrival:
                storage.content[late] = b"x"
            return found

        storage.files, listing = files, Listing([history], {})
        if evicts:
            Inventory(storage, listing, history, config, None).evict(100, 100, lambda _: True)
        else:
            list(prune(storage, listing, history, config, 5 * DAY))
        assert (old in storage.content, late in storage.content) == (False, arrival > 0)
        return listings

    for earlier in range(clean_up(0)):
        clean_up(earlier + 1)
