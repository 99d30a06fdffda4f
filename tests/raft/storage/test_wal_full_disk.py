"""A log on a full disk retries writes and keeps room for terms and votes."""

import errno
from pathlib import Path

import pytest

from raft.codec import Batch
from raft.interfaces import Write
from raft.storage.disk import DiskStorage, StorageConfig
from raft.storage.filesystem import NoRoom
from raft.storage.wal import Wal
from raft.types import HardState
from tests.raft.storage.crash_files import UnflushedFiles
from tests.raft.storage.sample_logs import SEGMENT, entries, load


class FullFiles(UnflushedFiles):
    """A disk that can be full. Counts the allocations."""

    def __init__(self) -> None:
        self.errno = 0
        self.asked = 0

    def allocate(self, descriptor: int, size: int) -> None:
        self.asked += 1
        if self.errno:
            raise OSError(self.errno, "full")
        super().allocate(descriptor, size)


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_batch_can_be_retried_after_running_out_of_space(tmp_path: Path, number: int) -> None:
    files = FullFiles()
    wal = Wal.create(files, tmp_path, b"me", SEGMENT)
    first = entries(1, 1, 6000)
    wal.write(Batch(None, first, HardState(1, 1, 0)))
    names = sorted(tmp_path.iterdir())
    files.errno = number
    second = Batch(None, entries(2, 1, 6000), HardState(2, 1, 1))
    for _ in range(2):
        with pytest.raises(NoRoom):
            wal.write(second)
        assert sorted(tmp_path.iterdir()) == names
    # Small batches still fit.
    wal.write(Batch(None, [], HardState(2, 1, 0)))
    files.errno = 0
    wal.write(second)
    wal.close()
    image = load(tmp_path)
    assert (image.entries, image.hard_state) == (first + second.entries, second.hard_state)


def test_successful_retry_clears_each_space_shortage(tmp_path: Path) -> None:
    files = FullFiles()
    wal = Wal.create(files, tmp_path, b"me", SEGMENT)
    for index in (1, 2):
        batch = Batch(None, entries(index, 1, 2 * SEGMENT), HardState(1, 1, 0))
        files.errno = errno.ENOSPC
        with pytest.raises(NoRoom):
            wal.write(batch)
        assert not wal.make_room()
        files.errno = 0
        wal.write(batch)
        assert wal._missing_bytes == 0
    wal.close()
    assert len(load(tmp_path).entries) == 2


def test_write_after_io_error_is_refused(tmp_path: Path) -> None:
    files = FullFiles()
    wal = Wal.create(files, tmp_path, b"me", SEGMENT)
    files.errno = errno.EIO
    batch = Batch(None, entries(1, 1, 9000), HardState(1, 1, 0))
    with pytest.raises(OSError, match="full"):
        wal.write(batch)
    with pytest.raises(AssertionError, match="after one that failed"):
        wal.write(batch)


def test_next_segment_is_preallocated_when_the_current_one_is_half_full(tmp_path: Path) -> None:
    files = FullFiles()
    wal = Wal.create(files, tmp_path, b"me", SEGMENT)
    assert not wal.wants_room
    wal.write(Batch(None, entries(1, 1, 4200), HardState(1, 1, 0)))
    assert wal.wants_room
    assert wal.make_room()
    assert not wal.wants_room
    assert wal.make_room()
    assert files.asked == 2
    files.errno = errno.ENOSPC
    with pytest.raises(NoRoom):
        wal.write(Batch(None, entries(2, 1, 9000), HardState(1, 1, 0)))
    wal.write(Batch(None, entries(2, 1, 3950), HardState(1, 1, 0)))
    assert wal.make_room()
    wal.close()
    assert len(load(tmp_path).entries) == 2
    assert len(list(tmp_path.glob("*.wal"))) == 2


def test_disk_counts_as_full_until_the_failed_batch_fits(tmp_path: Path) -> None:
    """Otherwise, the server would try the same batch again and again."""
    files = FullFiles()
    wal = Wal.create(files, tmp_path, b"me", SEGMENT)
    assert not wal.wants_room
    files.errno = errno.ENOSPC
    batch = Batch(None, entries(1, 1, 2 * SEGMENT), HardState(1, 1, 0))
    with pytest.raises(NoRoom):
        wal.write(batch)
    assert wal.wants_room
    assert not wal.make_room()
    wal.write(Batch(None, [], HardState(1, 1, 0)))
    assert not wal.make_room()
    files.errno = 0
    assert wal.make_room()
    assert not wal.is_short
    wal.write(batch)
    wal.close()
    assert load(tmp_path).entries == batch.entries
    assert list(tmp_path.glob("*.tmp")) == []


def test_last_quarter_is_reserved_for_terms_and_votes(tmp_path: Path) -> None:
    files = FullFiles()
    wal = Wal.create(files, tmp_path, b"me", SEGMENT)
    files.errno = errno.ENOSPC
    wal.write(Batch(None, entries(1, 1, 4200), HardState(1, 1, 0)))
    assert wal.make_room()
    wal.write(Batch(None, entries(2, 1, 1900), HardState(1, 1, 0)))
    assert not wal.make_room()
    for term in range(2, 32):
        wal.write(Batch(None, [], HardState(term, 1, 0)))
    files.errno = 0
    assert wal.make_room()
    wal.close()
    assert load(tmp_path).hard_state.term == 31


def test_open_removes_spare_segment(tmp_path: Path) -> None:
    config = StorageConfig(tmp_path, segment_bytes=SEGMENT)
    disk = DiskStorage.create(config, b"me", UnflushedFiles())
    disk.write_blocking(Write(HardState(1, 1, 0), entries(1, 1, 4200), None, []))
    assert disk.wants_room
    assert disk.make_room()
    disk.close()
    assert [path.name for path in config.wal_path.glob("*.tmp")] == ["spare.tmp"]
    disk, recovered = DiskStorage.open(config, UnflushedFiles())
    assert list(config.wal_path.glob("*.tmp")) == []
    assert len(recovered.entries) == 1
    disk.close()
