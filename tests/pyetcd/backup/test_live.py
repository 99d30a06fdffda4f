"""Commands that read a data directory while its member replaces files."""

from collections.abc import Callable
from pathlib import Path

import pytest

import raft
from pyetcd.backup.backup import digest_of
from pyetcd.backup.doctor import examine
from pyetcd.backup.reading import read
from raft.storage.filesystem import DiskFiles
from tests.pyetcd.backup.sample_member import IDENTITY, ME, NOW, applied, log


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """A data directory with a log and a snapshot."""
    config = raft.StorageConfig(tmp_path)
    disk = raft.DiskStorage.create(config, IDENTITY.encode())
    disk.write_blocking(raft.Write(raft.HardState(1, ME.id, 2), log(), None, []))
    disk.close()
    meta = raft.SnapshotMeta(2, 1, raft.Configuration(voters=(ME.id,)), NOW)
    content = b"".join(raft.encode_snapshot(meta, applied().capture()))
    (config.snapshot_path / f"{1:016x}-{2:016x}.snap").write_bytes(content)
    return tmp_path


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize(
    "succeeds",
    [lambda path: read(path)[0].index == 2, lambda path: examine(path).is_healthy, digest_of],
    ids=["backup and restore", "doctor", "digest"],
)
def test_any_file_may_disappear_just_before_it_is_opened(
    data_dir: Path, succeeds: Callable[[Path], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: list[Path] = []
    failing = 0

    def unreliable(function: Callable[..., object], position: int) -> Callable[..., object]:
        def call(*arguments: Path, **options: object) -> object:
            if (path := arguments[position]).suffix in (".wal", ".snap"):
                opened.append(path)
                if len(opened) == failing:
                    raise FileNotFoundError(path)
            return function(*arguments, **options)

        return call

    monkeypatch.setattr(Path, "open", unreliable(Path.open, 0))
    for method in ("open_for_reading", "read"):
        monkeypatch.setattr(DiskFiles, method, unreliable(getattr(DiskFiles, method), 1))
    assert succeeds(data_dir)
    assert {path.suffix for path in opened} == {".wal", ".snap"}
    for failing in range(1, len(opened) + 1):
        opened.clear()
        assert succeeds(data_dir), failing


def test_doctor_ignores_damage_that_a_running_member_shows_only_briefly(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    intact = raft.inspect_storage(raft.StorageConfig(data_dir))
    damage = raft.CorruptRecord(str(intact.segments[0].path), 0, "a partial record")
    inspections = [intact, raft.Inspection(in_use=True, segments=intact.segments, damage=damage)]
    monkeypatch.setattr(raft, "inspect_storage", lambda _: inspections.pop())
    assert examine(data_dir).is_healthy
