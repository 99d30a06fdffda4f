"""Tests of data directories that were used before."""

from contextlib import nullcontext
from pathlib import Path

import pytest

from pyetcd.config import parse
from pyetcd.member.bootstrap import BootstrapError, Use, used_as
from pyetcd.server.startup.data_dir import UNFINISHED, find_other_log
from raft import DiskStorage, StorageConfig


def test_role_of_a_data_dir_is_the_name_of_its_subdirectory(tmp_path: Path) -> None:
    assert used_as(tmp_path / "absent") is Use.NONE
    (tmp_path / "lost+found").mkdir()
    assert used_as(tmp_path) is Use.NONE
    (tmp_path / "proxy").mkdir()
    assert used_as(tmp_path) is Use.PROXY
    (tmp_path / "proxy").rename(tmp_path / "member")
    assert used_as(tmp_path) is Use.MEMBER


def test_data_dir_with_two_roles_is_refused(tmp_path: Path) -> None:
    (tmp_path / "proxy").mkdir()
    (tmp_path / "member").mkdir()
    with pytest.raises(BootstrapError, match=r"Both member and proxy directories exist"):
        used_as(tmp_path)


def test_log_in_the_data_dir_conflicts_with_a_separate_wal_dir(tmp_path: Path) -> None:
    """The member would start without its data."""
    DiskStorage.create(StorageConfig(tmp_path), b"").close()
    config = parse(["-data-dir", str(tmp_path), "-wal-dir", str(tmp_path / "wal")], {})
    with pytest.raises(BootstrapError, match=r"member/wal, and not in --wal-dir"):
        find_other_log(config)


def test_data_dir_without_its_log_causes_a_warning(tmp_path: Path) -> None:
    """Also after a crash during the first start, so this cannot be an error."""
    config = parse(["-data-dir", str(tmp_path)], {})
    assert find_other_log(config) == ""
    DiskStorage.create(StorageConfig(tmp_path, tmp_path / "wal"), b"").close()
    assert "start it with its old --wal-dir" in find_other_log(config)


def test_member_in_a_subdirectory_is_reported(tmp_path: Path) -> None:
    """Release 1.0.0 has restored `--data-dir DIR` into DIR/default.etcd."""
    DiskStorage.create(StorageConfig(tmp_path / "default.etcd"), b"").close()
    config = parse(["-data-dir", str(tmp_path)], {})
    with pytest.raises(BootstrapError, match=r"set --data-dir .*default.etcd"):
        find_other_log(config)
    config.member_dir.mkdir()
    assert "there is no log" in find_other_log(config)


def test_interrupted_restore_is_not_treated_as_an_empty_member(tmp_path: Path) -> None:
    wal = tmp_path / "wal"
    config = parse(["-data-dir", str(tmp_path / "data"), "-wal-dir", str(wal)], {})
    for directory in (wal, tmp_path / "data"):
        (directory / UNFINISHED).mkdir(parents=True)
        with pytest.raises(BootstrapError, match=f"the restore of {directory} is incomplete"):
            find_other_log(config)


@pytest.mark.parametrize(
    ("flags", "starts_over"),
    [
        ("--initial-cluster-state=auto --if-backups-exist=restore --backup-dir=b", True),
        ("--initial-cluster-state=auto --backup-dir=b", False),
        ("--initial-cluster-state=auto --if-backups-exist=restore", False),
        ("--initial-cluster-state=auto --if-backups-exist=ignore --backup-dir=b", False),
        ("--initial-cluster-state=existing --if-backups-exist=restore --backup-dir=b", False),
        ("--backup-dir=b", False),
    ],
)
def test_interrupted_restore_is_deleted_only_if_the_member_will_repeat_it(
    tmp_path: Path, flags: str, starts_over: bool
) -> None:
    data, wal = tmp_path / "data", tmp_path / "wal"
    for directory in (data, wal):
        (directory / UNFINISHED / "member").mkdir(parents=True)
        (directory / "other").touch()
    config = parse([*flags.split(), f"--data-dir={data}", f"--wal-dir={wal}"], {})
    with nullcontext() if starts_over else pytest.raises(BootstrapError, match="is incomplete"):
        assert find_other_log(config) == ""
    for directory in (data, wal):
        assert (directory / "other").exists()
        assert (directory / UNFINISHED).exists() != starts_over
