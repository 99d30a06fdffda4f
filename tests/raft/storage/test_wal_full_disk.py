"""A log on a full disk retries writes and keeps room for terms and votes."""

import errno
from pathlib import Path
from random import Random

import pytest

from raft.codec import Batch
from raft.interfaces import Write
from raft.sim.disk import SimulatedDisk
from raft.storage.disk import DiskStorage, StorageConfig
from raft.storage.filesystem import NoRoom
from raft.storage.wal import SPARE, Wal
from raft.types import Entry, HardState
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
def test_vote_still_fits_after_a_batch_has_been_refused(tmp_path: Path, number: int) -> None:
    files = FullFiles()
    wal = Wal.create(files, tmp_path, b"me", SEGMENT)
    files.errno = number
    with pytest.raises(NoRoom):
        wal.write(Batch(None, entries(1, 1, SEGMENT), HardState(1, 1, 0)))
    wal.write(Batch(None, [], HardState(2, 1, 0)))
    assert not wal.make_room()
    wal.close()
    assert load(tmp_path).hard_state == HardState(2, 1, 0)


@pytest.mark.parametrize("seed", range(8))
def test_log_keeps_exactly_the_accepted_batches_while_free_space_varies(seed: int) -> None:
    random, directory = Random(seed), Path("/wal")
    disk = SimulatedDisk(random, directory)
    wal = Wal.create(disk, directory, b"me", SEGMENT)
    accepted: list[Entry] = []
    refusals = 0

    def leave_free(size: int) -> None:
        disk.size_bytes = size + sum(map(len, map(disk.read, disk.list_directory(directory))))

    for term in range(1, 60):
        leave_free(random.choice((0, SEGMENT // 2, SEGMENT, 4 * SEGMENT)))
        if wal.wants_room:
            wal.make_room()
        size = random.choice((10, SEGMENT // 8, SEGMENT // 3, 2 * SEGMENT))
        batch = Batch(None, entries(len(accepted) + 1, 1, size, term), HardState(term, 1, 0))
        names = disk.list_directory(directory)
        try:
            wal.write(batch)
        except NoRoom:
            refusals += 1
            assert disk.list_directory(directory) == names
            # The disk counts as full until the batch fits, or the server would retry it for ever.
            assert wal.wants_room
            assert not wal.make_room()
            if random.random() < 0.5:
                continue
            leave_free(4 * SEGMENT)
            if random.random() < 0.5:
                assert wal.make_room()
                assert not wal.is_short
            wal.write(batch)
            leave_free(SEGMENT)
            assert wal.make_room()
        accepted += batch.entries
        left = [path for path in disk.list_directory(directory) if path.suffix != ".wal"]
        assert left in ([], [directory / SPARE])
        if random.random() < 0.2:
            disk.lose_power()
            for path in disk.list_directory(directory):
                if path.suffix == ".tmp":
                    disk.remove(path)  # As `DiskStorage.open` does
            wal, image, _ = Wal.open(disk, directory, 0, SEGMENT)
            assert (image.entries, image.hard_state) == (accepted, batch.hard_state)
    assert refusals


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
