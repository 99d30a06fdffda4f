"""When `Space` evicts backups, and whose. test_eviction.py tests which files that deletes.

The disk has 100 bytes for backups, and the next one needs 10. Beside the member's reserve, the
history's budget is therefore 50, its allowance 70, and its limit 80.
"""

from itertools import permutations, product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from pyetcd.backup.archive import space
from pyetcd.backup.archive.catalog import Listing
from pyetcd.backup.archive.directory import Directory
from pyetcd.backup.archive.reserve import Reserve
from pyetcd.config.backups import BackupConfig
from raft import StorageConfig
from tests.pyetcd.backup.archive.sample_backups import backup, changed
from tests.support.virtual_time import virtual

OWN = backup(100)


class Disk:
    """Stands in for the inventory and for everything else that `Space` measures."""

    def __init__(self, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.path, self.backups, self.is_damaged = path, [OWN], False
        self.total_bytes, self.kept_bytes, self.newest_changes, self.least_useful = 90, 60, 0, 0
        self.size, self.member_bytes, self.evictable_bytes, self.restorable_since = 100, 50, 0, 1
        self.evictions: list[tuple[int, int]] = []
        for name in ("Catalog", "DataFiles"):
            monkeypatch.setattr(space, name, lambda *_: self)
        monkeypatch.setattr(space, "Inventory", self.take_inventory)
        monkeypatch.setattr(space, "check_digest", self.check_digest)
        monkeypatch.setattr(space.Sizes, "of", lambda _: SimpleNamespace(state=10))
        monkeypatch.setattr(
            "shutil.disk_usage", lambda _: SimpleNamespace(free=self.size - self.total_bytes)
        )
        self.location = Directory(path)

    def manage(self, history: list, max_files: int = 24) -> space.Space:
        config = BackupConfig(self.path, 100, max_files, 7, 4, 1)
        managed = space.Space(config, None, self.location, StorageConfig(self.path))
        managed.follow(history)
        self.evictions, self.history = [], []
        return managed

    async def run(self, job: Any) -> int:
        return job()

    def read(self) -> Listing:
        return Listing([[saved] for saved in self.backups], {})

    def reserve(self, _: object) -> Reserve:
        return Reserve(
            required=10,
            upcoming=20,
            preferred=40,
            used=self.member_bytes,
            least_useful=self.least_useful,
        )

    def take_inventory(self, _location: object, _listing: object, history: list, *_: object) -> Any:
        self.history, self.newest = history, history[-1]
        return self

    def bytes_of_changes(self, _: object) -> int:
        return self.newest_changes

    def evict(self, allowance: int, limit: int, _: object) -> None:
        self.evictions.append((allowance, limit))
        self.total_bytes -= self.evictable_bytes

    def check_digest(self, _: Path) -> None:
        if self.is_damaged:
            raise ValueError("wrong checksum")


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Disk:
    return Disk(tmp_path, monkeypatch)


@virtual
async def test_backups_are_evicted_only_above_the_allowance_and_if_that_helps(disk: Disk) -> None:
    for total, changes, kept, useful in product((65, 66, 70, 71), (0, 5), (80, 81), (0, 70, 71)):
        disk.total_bytes, disk.kept_bytes, disk.least_useful = total, kept, useful
        await disk.manage([OWN]).make_room(disk, changes=changes)
        is_due = total + changes > 70 and (kept == 80 or 0 < useful <= total)
        assert disk.evictions == ([(70 - changes, 80 - changes)] if is_due else [])


@virtual
async def test_unlimited_retention_evicts_nothing_and_stays_within_the_budget(disk: Disk) -> None:
    assert await disk.manage([OWN], max_files=0).make_room(disk) == 100 - 50
    assert disk.evictions == []


@virtual
async def test_only_the_history_that_the_member_now_follows_is_evicted(disk: Disk) -> None:
    others = [backup(100, cluster=2), changed(OWN, generation=1), OWN._replace(namesakes=1)]
    for backups, followed in product(permutations([OWN, *others], 3), ([], [OWN])):
        disk.backups, managed = backups, disk.manage(others[:1])
        await managed.make_room(disk)
        managed.follow(followed)
        disk.evictions, disk.history = [], []
        for _ in range(2):
            await managed.make_room(disk)
        assert disk.history == (followed if OWN in disk.backups else [])
        assert len(disk.evictions) == len(disk.history)
        assert bool(managed.shortage.advice) == bool(followed)


@virtual
async def test_extra_backup_is_requested_only_if_it_allows_a_needed_eviction(disk: Disk) -> None:
    for total, changes, newest, spans, is_damaged in product(
        (50, 51), (0, 21), (10, 11), ((), ((1, 2),)), (False, True)
    ):
        disk.total_bytes, disk.newest_changes, disk.is_damaged = total, newest, is_damaged
        disk.backups = [changed(OWN, kept_changes=spans)]
        await (managed := disk.manage(disk.backups)).make_room(disk, changes=changes)
        is_blocked = (spans or is_damaged) if total + changes > 70 else (is_damaged and total > 50)
        assert managed.needs_full_backup == bool(is_blocked or newest > 10)


@virtual
async def test_backup_that_is_deleted_and_copied_back_is_verified_again(
    disk: Disk, caplog: pytest.LogCaptureFixture
) -> None:
    managed, saved = disk.manage([]), [OWN, backup(200, cluster=2)]
    for is_damaged in (False, True):
        disk.is_damaged, disk.backups = is_damaged, saved
        for newest in saved:
            managed.follow([newest])
            await managed.make_room(disk)
            assert managed.needs_full_backup == (newest.name.file in caplog.text) == is_damaged
        disk.backups = []
        await managed.make_room(disk, changes=1)


@virtual
async def test_shortage_ends_if_the_disk_grows_but_not_if_the_members_files_shrink(
    disk: Disk,
) -> None:
    disk.evictable_bytes, managed = 20, disk.manage([OWN])
    for size, member_bytes, is_short in ((100, 50, True), (150, 0, True), (200, 0, False)):
        disk.size, disk.member_bytes = size, member_bytes
        await managed.make_room(disk)
        assert managed.is_short == is_short
