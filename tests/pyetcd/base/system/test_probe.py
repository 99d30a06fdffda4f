"""A path that cannot be examined is neither present nor missing."""

import errno
import os
import sys

import pytest

import raft
from pyetcd.backup.etcd import log as etcd_log
from pyetcd.base.system import probe
from pyetcd.member.bootstrap.set_aside import has_snapshots
from pyetcd.server.startup.data_dir import needs_conversion

TESTS = probe.exists, probe.is_dir, probe.is_file, probe.is_symlink


@pytest.mark.skipif(sys.platform == "win32", reason="needs symbolic links")
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        (".", {"exists", "is_dir"}),
        ("file", {"exists", "is_file"}),
        ("link", {"exists", "is_file", "is_symlink"}),
        ("loop", {"is_symlink"}),
        ("missing", set()),
        ("file/below", set()),
        ("zero\0byte", set()),
    ],
)
def test_each_kind_of_path_is_recognized(tmp_path, name, expected):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("file")
    (tmp_path / "loop").symlink_to("loop")
    assert {test.__name__ for test in TESTS if test(tmp_path / name)} == expected


@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO])
@pytest.mark.parametrize("test", TESTS)
def test_failure_is_raised_while_it_lasts(tmp_path, monkeypatch, test, code):
    def fail(*_arguments, **_options):
        raise OSError(code, "imitated")

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", fail)
        with pytest.raises(OSError, match="imitated"):
            test(tmp_path / "missing")
    assert not test(tmp_path / "missing")


def test_only_entries_that_match_are_listed(tmp_path):
    for name in ("0.wal", "0.wal.tmp", "0.snap"):
        (tmp_path / name).touch()
    found = [probe.matching(tmp_path / name, "*.wal") for name in (".", "missing", "0.snap")]
    assert found == [[tmp_path / "0.wal"], [], []]


@pytest.mark.parametrize(
    "ask",
    [
        etcd_log.has_log,
        lambda directory: has_snapshots(raft.StorageConfig(directory)),
        lambda directory: needs_conversion(raft.StorageConfig(directory)),
    ],
)
def test_directory_that_cannot_be_listed_is_not_taken_for_empty(tmp_path, monkeypatch, ask):
    def fail(*_arguments):
        raise OSError(errno.EIO, "imitated")

    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", fail)
        patch.setattr(os, "listdir", fail)
        with pytest.raises(OSError, match="imitated"):
            ask(tmp_path)
    assert not ask(tmp_path)
