"""A path that cannot be examined is neither present nor missing."""

import ctypes
import errno
import os
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

import raft
from pyetcd.backup.backup import digest_of
from pyetcd.backup.etcd import log as etcd_log
from pyetcd.backup.etcd.files import read_data_dir
from pyetcd.base.system import probe
from pyetcd.config import parse, served
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.in_place import is_running
from pyetcd.deployment.sharing import protect_secrets
from pyetcd.member.bootstrap.facts import read_facts
from pyetcd.member.bootstrap.set_aside import has_snapshots, set_aside
from pyetcd.server.startup.data_dir import CONFLICT, needs_conversion
from pyetcd.v3.store import Store
from tests.pyetcd.backup.etcd_files import write_database, write_log
from tests.support.failing_directory import failing_directory

IS_WINE = sys.platform == "win32" and hasattr(ctypes.windll.ntdll, "wine_get_version")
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
    found = [probe.matching(tmp_path / name, "*.wal") for name in (".", "missing")]
    assert found == [[tmp_path / "0.wal"], []]


@pytest.mark.skipif(IS_WINE, reason="Wine reports an invalid name instead of a wrong kind of file")
def test_file_has_no_entries(tmp_path):
    (tmp_path / "0.wal").touch()
    assert probe.matching(tmp_path / "0.wal", "*") == []


@pytest.mark.parametrize(
    "ask",
    [
        etcd_log.has_log,
        lambda directory: has_snapshots(raft.StorageConfig(directory)),
        lambda directory: needs_conversion(raft.StorageConfig(directory)),
        lambda directory: Draft(directory).files_in(directory),
        lambda directory: protect_secrets(Draft(directory), directory),
        is_running,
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


@pytest.mark.skipif(sys.platform == "win32", reason="needs symbolic links")
def test_files_are_found_at_any_depth_but_not_behind_links_to_directories(tmp_path):
    (tmp_path / "a/b").mkdir(parents=True)
    for name in (".hidden", "a/b/file"):
        (tmp_path / name).touch()
    for name, target in (("linked", ".hidden"), ("again", "a"), ("dangling", "missing")):
        (tmp_path / name).symlink_to(target)
    expected = [tmp_path / name for name in (".hidden", "a/b/file", "linked")]
    assert sorted(probe.files_below(tmp_path)) == expected
    assert list(probe.files_below(tmp_path / "missing")) == []


def test_digest_of_a_data_directory_skips_only_private_directories(tmp_path):
    for name in ("wal", "lost+found"):
        (tmp_path / name).mkdir()
    (tmp_path / "wal/0.wal").write_bytes(b"log")
    digest = digest_of(tmp_path)
    with failing_directory("wal"), pytest.raises(OSError, match="imitated"):
        digest_of(tmp_path)
    with failing_directory("lost+found", errno.EACCES):
        assert digest_of(tmp_path) == digest


def test_earlier_copy_that_cannot_be_listed_is_not_overwritten(tmp_path):
    storage = raft.StorageConfig(tmp_path)
    storage.wal_path.mkdir(parents=True)
    log = storage.wal_path / "0000000000000000-0000000000000000.wal"
    log.write_bytes(b"first")
    set_aside(storage)
    log.write_bytes(b"second")
    with failing_directory("set-aside"), pytest.raises(OSError, match="imitated"):
        set_aside(storage)
    set_aside(storage)
    copies = sorted(tmp_path.glob("set-aside/**/*.wal"))
    assert [copy.read_bytes() for copy in copies] == [b"first", b"second"]


def fail_at(patch: pytest.MonkeyPatch, name: str, *functions: str) -> None:
    """Make these functions of `os` fail for each path that ends with `name`."""

    def failing(function):
        def call(path, *arguments, **options):
            if not isinstance(path, int) and Path(path).name == name:
                raise OSError(errno.EIO, "imitated")
            return function(path, *arguments, **options)

        return call

    for function in functions:
        patch.setattr(os, function, failing(getattr(os, function)))


@pytest.mark.parametrize("failure", [("member", "stat"), ("LOCK", "open")])
def test_member_that_cannot_be_examined_is_not_taken_for_stopped(tmp_path, monkeypatch, failure):
    (tmp_path / "data/a.etcd/member").mkdir(parents=True)
    with monkeypatch.context() as patch:
        fail_at(patch, *failure)
        with pytest.raises(OSError, match="imitated"):
            is_running(tmp_path)
    assert not is_running(tmp_path)


def test_unreadable_record_does_not_mean_that_a_cluster_has_never_served(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", Mock(side_effect=OSError(errno.EIO, "imitated")))
        with pytest.raises(OSError, match="imitated"):
            served.lists_cluster(f"{tmp_path}/served", "token")
    assert not served.lists_cluster(f"{tmp_path}/served", "token")


@pytest.mark.parametrize("failure", [("db", "stat"), ("snap", "scandir", "listdir")])
def test_data_of_etcd_is_not_read_without_its_database_or_snapshots(tmp_path, monkeypatch, failure):
    write_database(tmp_path, Store(), raft_index=0)
    write_log(tmp_path, [])
    read_data_dir(tmp_path)
    with monkeypatch.context() as patch:
        fail_at(patch, *failure)
        with pytest.raises(OSError, match="imitated"):
            read_data_dir(tmp_path)


@pytest.mark.parametrize(
    "name",
    [
        CONFLICT,
        "yielded",
        ".unfinished",
        "LOCK",
        "samples",
        "initial-size",
        "member",
        "snap",
        "wal",
    ],
)
def test_member_does_not_start_while_a_fact_is_unknown(tmp_path, monkeypatch, name):
    config, storage = parse(["--data-dir", str(tmp_path)], {}), raft.StorageConfig(tmp_path)
    with monkeypatch.context() as patch:
        fail_at(patch, name, "stat", "listdir", "scandir")
        with pytest.raises(OSError, match="imitated"):
            read_facts(config, storage)
    read_facts(config, storage)
