"""The faulty disk of the fault tests behaves like a real one, except for the planned faults."""

import errno
import itertools
import os
from pathlib import Path
from typing import NoReturn

import pytest

from raft.codec import Batch
from raft.sim.disk import SECTOR
from raft.storage.wal import Wal
from raft.types import NORMAL, Entry, HardState
from scripts.soak.disk import FaultyFiles, Plan


class PowerLost(Exception):
    """Raised instead of ending the process."""


def lose_power() -> NoReturn:
    raise PowerLost


@pytest.fixture
def plan_path(tmp_path: Path) -> Path:
    return tmp_path / "plan.json"


@pytest.fixture
def files(plan_path: Path) -> FaultyFiles:
    return FaultyFiles(plan_path, lose_power)


@pytest.mark.parametrize("kind", ["write", "flush"])
def test_planned_error_occurs_after_two_operations(
    files: FaultyFiles, tmp_path: Path, plan_path: Path, kind: str
) -> None:
    descriptor = files.create(tmp_path / "file")
    Plan(fails=kind, after=2).write(plan_path)
    for turn in range(2):
        files.write_durably(descriptor, b"1", turn)
    with pytest.raises(OSError, match="Input/output error") as caught:
        files.write_durably(descriptor, b"1", 2)
    assert caught.value.errno == errno.EIO
    plan_path.unlink()
    files.write_durably(descriptor, b"1", 3)
    files.close(descriptor)


def test_power_loss_keeps_flushed_data(files: FaultyFiles, tmp_path: Path, plan_path: Path) -> None:
    """Unflushed data and names are lost with some of the seeds."""
    outcomes = set()
    for seed in range(30):
        directory = tmp_path / str(seed)
        directory.mkdir()
        Plan(seed=seed, power_loss=8).write(plan_path)
        safe = files.create(directory / "safe")
        files.write(safe, b"s" * SECTOR, 0)
        files.flush(safe)
        files.flush_directory(directory)
        loose = files.create(directory / "loose")
        files.write(safe, b"t" * SECTOR, 0)
        files.write(safe, b"u" * SECTOR, SECTOR)
        with pytest.raises(PowerLost):
            files.flush(loose)
        plan_path.unlink()
        files = FaultyFiles(plan_path, lose_power)
        content = (directory / "safe").read_bytes()
        outcomes.add((content[:1], content[SECTOR : SECTOR + 1], (directory / "loose").exists()))
        assert content[:1] in (b"s", b"t")
        for descriptor in (safe, loose):
            os.close(descriptor)
    assert len(outcomes) == 8


def test_power_loss_can_undo_renames_and_removals(tmp_path: Path, plan_path: Path) -> None:
    states = set()
    for seed in range(30):
        files, directory = FaultyFiles(plan_path, lose_power), tmp_path / str(seed)
        directory.mkdir()
        for name in ("a", "b"):
            files.close(files.create(directory / name))
        files.flush_directory(directory)
        Plan(seed=seed, power_loss=3).write(plan_path)
        files.rename(directory / "a", directory / "c")
        files.remove(directory / "b")
        with pytest.raises(PowerLost):
            files.flush_directory(directory)
        plan_path.unlink()
        FaultyFiles(plan_path, lose_power)
        states.add("".join(sorted(path.name for path in directory.iterdir())))
    assert states == {"ab", "bc", "c"}


@pytest.mark.parametrize("operations", range(1, 12))
def test_log_survives_power_loss_at_every_operation(
    files: FaultyFiles, tmp_path: Path, plan_path: Path, operations: int
) -> None:
    wal_path = tmp_path / "wal"
    wal_path.mkdir()
    wal = Wal.create(files, wal_path, b"", 16 * 1024)
    Plan(seed=operations, power_loss=operations).write(plan_path)
    acknowledged = _write_until_power_is_lost(wal)
    plan_path.unlink()
    wal.close()
    files = FaultyFiles(plan_path, lose_power)
    again, image, _ = Wal.open(files, wal_path, 0, 16 * 1024)
    again.close()
    assert image.last.index in (acknowledged, acknowledged + 1)
    assert [entry.data for entry in image.entries] == [
        bytes([index]) * 3_000 for index in range(1, image.last.index + 1)
    ]


def _write_until_power_is_lost(wal: Wal) -> int:
    """Return the last index that was acknowledged."""
    for index in itertools.count(1):
        entry = Entry(index, 1, NORMAL, bytes([index]) * 3_000)
        try:
            wal.write(Batch(None, [entry], HardState(1, 0, 0)))
        except PowerLost:
            return index - 1
    raise AssertionError("unreachable")


def test_full_disk_allows_writes_to_allocated_space(
    files: FaultyFiles, tmp_path: Path, plan_path: Path
) -> None:
    descriptor = files.create(tmp_path / "file")
    files.allocate(descriptor, SECTOR)
    Plan(full=True).write(plan_path)
    files.write_durably(descriptor, b"1" * SECTOR, 0)
    files.rename(tmp_path / "file", tmp_path / "other")
    for refused in (
        lambda: files.create(tmp_path / "another"),
        lambda: files.allocate(descriptor, 2 * SECTOR),
        lambda: files.write(descriptor, b"1", SECTOR),
        lambda: files.write_durably(descriptor, b"12", SECTOR - 1),
    ):
        with pytest.raises(OSError, match="no space left") as caught:
            refused()
        assert caught.value.errno == errno.ENOSPC
    plan_path.unlink()
    files.write(descriptor, b"1", SECTOR)
    files.close(descriptor)
