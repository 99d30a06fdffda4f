"""The program `etcdutl`."""

import json
from pathlib import Path

import pytest

from pyetcd.backup.reading import read
from pyetcd.ctl.main import execute
from pyetcd.ctl.main import run as ctl
from pyetcd.ctl.utl import etcdutl
from pyetcd.testing import Server
from pyetcd.version import ETCD_VERSION


def run(*args: object) -> int:
    return execute(etcdutl, [*map(str, args)])


@pytest.fixture(scope="module")
def saved(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot with a compacted history, and deletions before, at and after the compaction."""
    path = tmp_path_factory.mktemp("saved") / "file"
    with Server() as server:
        where = ["--endpoints", server.url]
        for number in range(1, 7):
            for key in "abc":
                assert ctl([*where, "put", f"{key}{number % 3}", f"v{number}"]) == 0
        for line in ("del a0", "del b1", "put b1 again", "compaction 19", "del c1", "put a1 x"):
            assert ctl([*where, *line.split()]) == 0
        assert ctl([*where, "snapshot", "save", str(path)]) == 0
    return path


# These hashes are those of etcd 3.6 for the same commands.
@pytest.mark.parametrize(
    ("rev", "expected"), [(0, 2821874636), (24, 2821874636), (20, 35498777), (19, 747719160)]
)
def test_history_hash_matches_etcd(
    saved: Path, rev: int, expected: int, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run("-w", "json", "hashkv", "--rev", rev, saved) == 0
    found = json.loads(capsys.readouterr().out)
    assert found == {"hash": expected, "hashRevision": rev or 24, "compactRevision": 19}


def test_snapshots_are_checked_and_restored(
    saved: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run("-w", "json", "snapshot", "status", saved) == 0
    assert json.loads(capsys.readouterr().out)["totalKey"] == 7
    assert run("snapshot", "restore", saved, "--data-dir", tmp_path / "new") == 0
    assert read(tmp_path / "new")[2].store.key_count == 7
    capsys.readouterr()
    assert run("defrag", "--data-dir", tmp_path / "new") == 0
    assert run("migrate", "--data-dir", tmp_path / "new", "--target-version", "3.5") == 0
    assert "needs no migration" in capsys.readouterr().out


def test_version_and_completion_name_the_program(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--timeout=5s", "version") == 0
    assert capsys.readouterr().out == f"etcdutl version: {ETCD_VERSION}\nAPI version: 3.7\n"
    assert run("completion", "bash") == 0
    assert "_ETCDUTL_COMPLETE=bash_complete" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("args", "code", "problem"),
    [
        ("hashkv", 128, "exactly one argument"),
        ("hashkv {} --rev 18", 1, "--rev must be a revision from 19 to 24"),
        ("hashkv {} --rev 25", 1, "--rev must be a revision from 19 to 24"),
        ("hashkv {empty}", 1, "empty is not a snapshot of etcd 3"),
        ("defrag", 128, 'required flag(s) "data-dir" not set'),
        ("migrate --target-version 3", 128, 'expected "X.Y", got "3"'),
        ("migrate --target-version 3.4", 128, 'Minimal "3.5"'),
        ("migrate --target-version 3.6 --data-dir missing", 128, "is not a data directory"),
        ("migrate --target-version 3.10 --data-dir missing", 128, "is not a data directory"),
        ("snapshot save file", 3, "did you mean etcdctl snapshot save?"),
    ],
)
def test_invalid_commands_are_explained(
    args: str, code: int, problem: str, saved: Path, tmp_path, capsys: pytest.CaptureFixture[str]
) -> None:
    empty = tmp_path / "empty"
    empty.touch()
    assert run(*args.format(saved, empty=empty).split()) == code
    assert problem in capsys.readouterr().err
