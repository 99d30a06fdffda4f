"""A backup directory deletes nothing that another member may have written meanwhile."""

import os
from itertools import product
from pathlib import Path

import pytest

from pyetcd.backup.archive.directory import Directory
from pyetcd.server.startup.data_dir import UNFINISHED


def test_folder_is_deleted_only_once_it_is_empty(tmp_path: Path) -> None:
    location = Directory(tmp_path)
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder/late").touch()
    with pytest.raises(OSError, match="not empty"):
        location.delete_folder("folder")
    assert location.files("folder") == {"late": 0}
    for _ in range(2):
        location.delete("folder/late")
        location.delete_folder("folder")
        assert not any(tmp_path.iterdir())


def test_only_old_unfinished_uploads_of_the_own_cluster_are_abandoned(tmp_path: Path) -> None:
    for cluster, time, suffix in product(("a", "ab", "ba"), range(1, 5), (UNFINISHED, ".db")):
        (path := tmp_path / f"{cluster}-{time}{suffix}").touch()
        os.utime(path, (0, time))
    location = Directory(tmp_path, "a-1")
    before = location.files()
    location.delete_abandoned(3)
    assert before.keys() - location.files().keys() == {f"a-{time}{UNFINISHED}" for time in (1, 2)}
