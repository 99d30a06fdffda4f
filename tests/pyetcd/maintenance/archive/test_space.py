"""Backups in a directory on a small volume."""

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from pyetcd.maintenance.archive.choice.best_copy import read_archive
from pyetcd.maintenance.archive.directory import Directory
from pyetcd.v3.messages.rpc import PutRequest
from tests.pyetcd.maintenance.archive.simulated import BackedUpCluster, restored_content
from tests.pyetcd.server.cluster import propose

pytestmark = pytest.mark.slow

INTERVAL = 10
# Much less than a full backup, and more than the changes of a test
CHANGES_BYTES = 40_000


class Volume:
    """A cluster that keeps one full backup, on a volume whose size a test sets."""

    def __init__(self, path: Path, cluster: BackedUpCluster) -> None:
        self.path, self.cluster = path, cluster
        self.size = 10**9

    def usage(self, _: Path) -> SimpleNamespace:
        used = sum(path.stat().st_size for path in self.path.rglob("*") if path.is_file())
        return SimpleNamespace(free=self.size - used)

    def resize(self, spare_backups: float) -> None:
        backup = max(path.stat().st_size for path in self.path.glob("*.db"))
        self.size += int(spare_backups * backup) + 3 * CHANGES_BYTES - self.usage(self.path).free

    def is_complete_after(self, seconds: float) -> bool:
        self.cluster.write(seconds)
        self.cluster.run(2)
        return restored_content(read_archive(Directory(self.path))) == self.cluster.content()


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Volume]:
    with BackedUpCluster(1, storage=Directory(tmp_path), interval=INTERVAL, max_files=1) as cluster:
        propose(cluster.leader, PutRequest(b"large", bytes(1_000_000)))
        cluster.run(2 * INTERVAL)
        volume = Volume(tmp_path, cluster)
        monkeypatch.setattr("pyetcd.maintenance.archive.shipper._FILE_BYTES", CHANGES_BYTES)
        monkeypatch.setattr("shutil.disk_usage", volume.usage)
        yield volume


def test_documented_amount_of_space_is_sufficient(volume: Volume) -> None:
    volume.resize(spare_backups=3)
    assert volume.is_complete_after(2 * INTERVAL)
    assert volume.cluster.metric(volume.cluster.leader, "failures_total") == 0


def test_backups_pause_each_time_the_volume_is_too_small_and_then_resume(volume: Volume) -> None:
    for _ in range(2):
        volume.resize(spare_backups=1.5)
        free = volume.usage(volume.path).free
        assert not volume.is_complete_after(INTERVAL)
        assert volume.usage(volume.path).free == free
        volume.resize(spare_backups=2)
        assert volume.is_complete_after(2 * INTERVAL)
