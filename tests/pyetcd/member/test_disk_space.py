"""`health` warns before the data's disk is full. The sizes of the disks are imitated."""

import json
import shutil
from types import SimpleNamespace
from urllib.request import urlopen

import pytest

from pyetcd.backup.archive.reserve import Sizes
from pyetcd.member import disk_space
from pyetcd.testing import Server
from raft import StorageConfig
from scripts.harness.processes import wait_for

MIB = 1 << 20


@pytest.mark.parametrize(
    ("total", "free", "quota", "state", "own", "is_low"),
    [
        (10_000, 1_100, 2048, 1, 0, False),
        (10_000, 900, 2048, 1, 0, True),
        (1_000_000, 3_000, 2048, 1, 0, False),
        (1_000_000, 2_000, 2048, 1, 0, True),
        # The next snapshots would not fit.
        (4_000, 1_500, 2048, 1_000, 0, True),
        # A disk as small as the manual allows, filled by files that the member can delete
        (416, 20, 40, 1, 384, False),
        (0, 0, 2048, 1, 0, False),
    ],
)
def test_space_is_low_only_if_the_member_may_need_it(
    tmp_path, monkeypatch, total, free, quota, state, own, is_low
):
    storage, disk = StorageConfig(tmp_path), SimpleNamespace(total=total * MIB, free=free * MIB)
    storage.wal_path.mkdir(parents=True)
    storage.snapshot_path.mkdir()
    with (storage.wal_path / "sparse").open("wb") as file:
        file.truncate(own * MIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    assert bool(disk_space.find_low_disk(storage, Sizes(quota * MIB, state * MIB, 0))) == is_low


@pytest.mark.slow
def test_health_and_the_log_warn_whenever_either_disk_is_nearly_full(tmp_path, monkeypatch, caplog):
    low = []

    def usage(path):
        return SimpleNamespace(total=10_000 * MIB, free=(300 if path.name in low else 9_000) * MIB)

    def warning() -> str:
        with urlopen(f"{server.url}/health/cluster") as page:
            issues = json.load(page)["issues"]
        return "".join(issue["text"] for issue in issues if issue["check"] == "disk_space")

    monkeypatch.setattr(shutil, "disk_usage", usage)
    monkeypatch.setattr(disk_space, "POLL_SECONDS", 0.01)
    with Server(f"--data-dir={tmp_path}/data") as server:
        for name in ("wal", "snap"):
            low.append(name)
            assert f"/{name} has 315 MB of space left" in wait_for(warning, 30, "the warning")
            low.clear()
            wait_for(lambda: not warning(), 30, "the warning to clear")
    assert caplog.text.count("only 315 MB are free") == 2
