"""Large files are freed in pieces, unless somebody could notice."""

import errno
import fcntl
import os
import signal
import sys

import pytest

from raft.storage.filesystem import DiskFiles
from raft.storage.removal import PIECE_BYTES

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs file leases")
SIZE = 3 * PIECE_BYTES + 1


@pytest.fixture
def large(tmp_path):
    path = tmp_path / "large"
    with path.open("wb") as file:
        file.truncate(SIZE)
        try:
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        except OSError:
            pytest.skip("this file system has no leases, so files are removed in one step")
    return path


def test_large_file_is_truncated_in_pieces_once_its_removal_is_durable(large, monkeypatch):
    events = []
    monkeypatch.setattr(os, "fsync", lambda _: events.append(("flush", large.exists())))
    monkeypatch.setattr(os, "ftruncate", lambda _, size: events.append(size))
    DiskFiles().remove(large)
    assert events == [("flush", False), 2 * PIECE_BYTES + 1, PIECE_BYTES + 1, 1]


def test_open_reader_can_read_a_removed_file_to_the_end(large):
    files = DiskFiles()
    with files.open_for_reading(large) as reader:
        files.remove(large)
        assert (large.exists(), len(reader.read())) == (False, SIZE)


def test_hard_link_to_a_removed_file_keeps_its_contents(large):
    backup = large.with_name("backup")
    backup.hardlink_to(large)
    DiskFiles().remove(large)
    assert (large.exists(), backup.stat().st_size) == (False, SIZE)


def test_target_of_a_removed_symbolic_link_is_untouched(large):
    link = large.with_name("link")
    link.symlink_to(large)
    DiskFiles().remove(link)
    assert (link.is_symlink(), large.stat().st_size) == (False, SIZE)


def test_failure_to_truncate_still_removes_and_closes_the_file(large, monkeypatch):
    opened = []

    def refuse(descriptor, size):
        opened.append(f"/proc/self/fd/{descriptor}")
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(os, "ftruncate", refuse)
    DiskFiles().remove(large)
    assert not large.exists()
    (link,) = opened
    assert not os.path.realpath(link).startswith(str(large.resolve()))


def test_descriptor_that_frees_the_pieces_is_writable_and_holds_no_lease(large, monkeypatch):
    # Opening must neither wait for another's lease, nor follow a link that has just appeared.
    states, flags = set(), os.O_NONBLOCK | os.O_NOFOLLOW

    def truncate(descriptor, _):
        mode = fcntl.fcntl(descriptor, fcntl.F_GETFL) & (os.O_ACCMODE | flags)
        lease = fcntl.fcntl(descriptor, fcntl.F_GETLEASE)
        states.add((mode, lease))

    monkeypatch.setattr(os, "ftruncate", truncate)
    DiskFiles().remove(large)
    assert states == {(os.O_WRONLY | flags, fcntl.F_UNLCK)}


def test_broken_lease_would_send_a_harmless_signal(large, monkeypatch):
    signals, control = set(), fcntl.fcntl

    def observe(descriptor, *arguments):
        result = control(descriptor, *arguments)
        if control(descriptor, fcntl.F_GETLEASE) != fcntl.F_UNLCK:
            signals.add(control(descriptor, fcntl.F_GETSIG))
        return result

    monkeypatch.setattr(fcntl, "fcntl", observe)
    DiskFiles().remove(large)
    assert signals == {signal.SIGURG}
