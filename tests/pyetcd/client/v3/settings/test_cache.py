"""The cache file: what it accepts, who may overwrite it, and what a bad disk does."""

import errno
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import pytest

from pyetcd.client.v3.settings import cache
from pyetcd.client.v3.settings.cache import CacheFile
from pyetcd.client.v3.settings.snapshot import Snapshot

needs_posix = pytest.mark.skipif(sys.platform == "win32", reason="needs POSIX")


def snapshot(revision=5, loaded_at=10, received_at=20):
    return Snapshot({"password": "hunter2", "\udcff": "é\r\n\0"}, revision, loaded_at, received_at)


@pytest.fixture
def file(tmp_path):
    file = CacheFile(tmp_path / "new" / "app" / "cache.json", "app/", ["http://a", "http://b"])
    file.save(snapshot())
    return file


@needs_posix
def test_file_is_private(file):
    assert [path.stat().st_mode & 0o777 for path in (file.path, file.path.parent)] == [0o600, 0o700]


@pytest.mark.slow
def test_damage_never_yields_other_settings_and_is_repaired(file, caplog):
    content, rng = file.path.read_bytes(), random.Random(1)
    for _ in range(300):
        at = rng.randrange(len(content))
        file.path.write_bytes(content[:at] + rng.randbytes(1) + content[at + rng.randrange(3) :])
        assert file.load() in (None, snapshot())
    for damaged in b"", b"{}", b"[]", b"null", b"[" * 100_000, content[:-9]:
        caplog.clear()
        file.path.write_bytes(damaged)
        assert file.load() is None
        assert caplog.messages == [f"ignoring the settings cache {file.path}: it is damaged"]
    file.save(snapshot(1))
    assert file.load() == snapshot(1)


def test_file_is_only_for_its_prefix_and_cluster(file, caplog):
    assert CacheFile(file.path, "app/", ["http://b", "http://c"]).load() == snapshot()
    assert CacheFile(file.path, "other/", ["http://a"]).load() is None
    assert CacheFile(file.path, "app/", ["http://c"]).load() is None
    assert "for the prefix 'app/'" in caplog.messages[0]
    assert "for another cluster" in caplog.messages[1]


@pytest.mark.parametrize(
    ("other", "wins"),
    [
        pytest.param(snapshot(6, 5, 19), True, id="next revision"),
        pytest.param(snapshot(4, 5, 30), False, id="lagging watch"),
        pytest.param(snapshot(2, 30, 31), True, id="after a restore"),
        pytest.param(snapshot(9, 1, 2), False, id="slow worker from before a restore"),
        pytest.param(snapshot(6, 10, 3), True, id="clock set back"),
    ],
)
def test_only_newer_settings_replace_the_file(file, other, wins):
    file.save(other)
    assert file.load() == (other if wins else snapshot())


def test_file_from_the_future_is_replaced(file):
    file.save(snapshot(9, time.time() + 1000, time.time() + 1000))
    file.save(snapshot())
    assert file.load() == snapshot()


@pytest.mark.slow
@needs_posix
def test_concurrent_writers_never_tear_the_file_or_take_it_back(file, monkeypatch):
    monkeypatch.setattr(cache, "_LOCK_SECONDS", 60)

    def write(revision):
        file.save(snapshot(revision))
        return file.load().revision >= revision

    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(write, range(100)))
    assert [*file.path.parent.iterdir()] == [file.path]


@needs_posix
def test_stuck_writer_and_lack_of_locks_block_nobody(file, monkeypatch):
    monkeypatch.setattr(cache, "_LOCK_SECONDS", 0.02)
    with cache._locking(file.path.parent):
        file.save(snapshot(6))
    assert file.is_behind
    with patch("fcntl.flock", side_effect=OSError(errno.EBADF, "as on NFS")):
        file.save(snapshot(6))
    assert file.load() == snapshot(6)


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EROFS])
def test_failed_writes_keep_the_file_and_are_logged_once_per_episode(file, code, caplog):
    for episode in 1, 2:
        saved = file.load()
        with patch("pyetcd.base.system.files.flush_file", side_effect=OSError(code, "imitated")):
            file.save(snapshot(8))
            file.save(snapshot(9))
        assert (file.load(), len(caplog.messages)) == (saved, episode)
        assert [*file.path.parent.iterdir()] == [file.path]
        file.save(snapshot(6))


@needs_posix
def test_special_file_is_neither_read_nor_replaced(file):
    file.path.unlink()
    os.mkfifo(file.path)
    file.save(snapshot())
    assert file.load() is None
    assert file.path.is_fifo()


@pytest.mark.skipif(sys.platform == "win32" or os.geteuid() != 0, reason="needs root")
def test_strangers_file_is_not_trusted_but_the_applications_keeps_its_owner(file):
    os.chown(file.path, 1234, -1)
    assert file.load() is None
    file.save(snapshot())
    assert file.path.stat().st_uid == 0
    for path in file.path, file.path.parent:
        os.chown(path, 1234, -1)
    file.save(snapshot(6))
    assert (file.load(), file.path.stat().st_uid) == (snapshot(6), 1234)
