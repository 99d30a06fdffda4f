"""The simulated disk loses only unflushed data, and each fault can be injected."""

import errno
import random
from pathlib import Path

import pytest

from raft.sim.disk import SECTOR, PowerLoss, SimulatedDisk

ROOT = Path("/1")
FILE = ROOT / "file"


def make_disk(seed: int = 0) -> SimulatedDisk:
    return SimulatedDisk(random.Random(seed), ROOT)


def make_file(disk: SimulatedDisk, data: bytes) -> int:
    """Create a durable file and leave it open."""
    descriptor = disk.create(FILE)
    disk.write(descriptor, data, 0)
    disk.flush(descriptor)
    disk.flush_directory(ROOT)
    return descriptor


def test_flushed_bytes_survive_power_loss() -> None:
    for seed in range(20):
        disk = make_disk(seed)
        descriptor = make_file(disk, b"flushed")
        disk.write_durably(descriptor, b"!", 7)
        disk.lose_power()
        assert disk.read(FILE) == b"flushed!"


def test_unflushed_sectors_can_be_lost() -> None:
    seen = set()
    for seed in range(40):
        disk = make_disk(seed)
        descriptor = make_file(disk, bytes(2 * SECTOR))
        disk.write(descriptor, b"x" * 2 * SECTOR, 0)
        assert disk.read(FILE) == b"x" * 2 * SECTOR
        disk.lose_power()
        content = disk.read(FILE)
        seen.add((content[:SECTOR] == b"x" * SECTOR, content[SECTOR:] == b"x" * SECTOR))
    assert seen == {(False, False), (False, True), (True, False), (True, True)}


def test_unflushed_bytes_survive_killed_process() -> None:
    disk = make_disk()
    descriptor = make_file(disk, b"old")
    disk.write(descriptor, b"new", 0)
    disk.kill()
    assert disk.read(FILE) == b"new"


def test_unflushed_name_can_be_lost() -> None:
    seen = set()
    for seed in range(20):
        disk = make_disk(seed)
        disk.flush(disk.create(FILE))
        disk.lose_power()
        seen.add(bool(disk.list_directory(ROOT)))
    assert seen == {False, True}


def test_rename_is_atomic() -> None:
    for seed in range(20):
        disk = make_disk(seed)
        make_file(disk, b"x")
        disk.rename(FILE, ROOT / "other")
        disk.lose_power()
        assert len(disk.list_directory(ROOT)) == 1


def test_power_fails_at_chosen_operation() -> None:
    disk = make_disk()
    descriptor = make_file(disk, b"x")
    disk.operations_left = 1
    disk.write(descriptor, b"y", 0)
    with pytest.raises(PowerLoss):
        disk.flush(descriptor)


def test_failed_flush_can_lose_bytes() -> None:
    kept = set()
    for seed in range(20):
        disk = make_disk(seed)
        descriptor = make_file(disk, b"old")
        disk.write(descriptor, b"new", 0)
        disk.is_broken = True
        with pytest.raises(OSError) as caught:
            disk.flush(descriptor)
        assert caught.value.errno == errno.EIO
        kept.add(disk.read(FILE))
    assert kept == {b"old", b"new"}


def test_full_disk_accepts_writes_to_allocated_files() -> None:
    disk = make_disk()
    descriptor = make_file(disk, bytes(10))
    disk.is_full = True
    disk.write(descriptor, b"0123456789", 0)
    with pytest.raises(OSError) as caught:
        disk.write(descriptor, b"x", 10)
    assert caught.value.errno == errno.ENOSPC
    with pytest.raises(OSError):
        disk.create(ROOT / "other")


def test_flipped_bit_changes_one_bit() -> None:
    disk = make_disk()
    make_file(disk, b"\xff" * 8)
    assert disk.flip_bit().startswith("/1/file bit ")
    assert bin(int.from_bytes(disk.read(FILE), "big")).count("0") - 1 == 1


def test_lock_is_released_when_process_exits() -> None:
    disk = make_disk()
    disk.lock(ROOT / "LOCK")
    with pytest.raises(BlockingIOError):
        disk.lock(ROOT / "LOCK")
    disk.kill()
    disk.lock(ROOT / "LOCK")
