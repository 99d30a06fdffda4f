"""A member restarts before the last write of the killed process has ended."""

import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from scripts.harness.processes import NO_ANSWER, OTHER_SERVER, Cluster, Member, wait_for

BLKIO = Path("/sys/fs/cgroup/blkio")
ROUNDS = 3
# A write of one block of 4 KiB takes three seconds, which is longer than a start.
SLOW_BYTES_PER_SECOND = 1_365

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.skipif(OTHER_SERVER, reason="checks the log lines of pyetcd"),
    pytest.mark.skipif(
        os.getuid() != 0 or not BLKIO.is_dir() or shutil.which("mkfs.ext4") is None,
        reason="needs root, cgroup v1 and ext4 to slow down the disk of one process",
    ),
]


class Disk:
    """A file system that can be slow for single processes."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "disk"
        self.path.mkdir()
        image = directory / "image"
        with image.open("wb") as file:
            file.truncate(128 * 1024 * 1024)
        _run("mkfs.ext4", "-q", "-b", "4096", str(image))
        self._loop = Path(_run("losetup", "--find", "--show", str(image)))
        _run("mount", str(self._loop), str(self.path))
        self._group = BLKIO / f"test-{os.getpid()}"
        self._group.mkdir()
        device = Path(f"/sys/block/{self._loop.name}/dev").read_text().strip()
        throttle = self._group / "blkio.throttle.write_bps_device"
        throttle.write_text(f"{device} {SLOW_BYTES_PER_SECOND}")

    def slow_down(self, pid: int) -> None:
        (self._group / "cgroup.procs").write_text(str(pid))

    def close(self) -> None:
        _run("umount", str(self.path))
        _run("losetup", "--detach", str(self._loop))
        self._group.rmdir()


def _run(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path)
    yield disk
    disk.close()


def is_writing(pid: int) -> bool:
    """Return whether a thread of the process waits for the disk."""
    stats = (path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/stat"))
    return any(stat.rpartition(")")[2].split()[0] == "D" for stat in stats)


def try_to_put(member: Member, value: str) -> None:
    try:
        member.put("key", value)
    except NO_ANSWER:
        pass


def test_restart_during_last_write_loses_no_acknowledged_write(disk: Disk) -> None:
    with Cluster(disk.path, size=1) as cluster:
        (member,) = cluster.members
        for number in range(ROUNDS):
            killed = member.process
            assert killed is not None
            disk.slow_down(killed.pid)
            client = threading.Thread(target=try_to_put, args=(member, f"unanswered {number}"))
            client.start()
            wait_for(lambda pid=killed.pid: is_writing(pid), 10, "a write")
            killed.send_signal(signal.SIGKILL)
            member.process = None
            member.start()
            member.wait_serving()
            assert member.put("key", f"acknowledged {number}").status in (200, 201)
            killed.wait()
            client.join()
            member.kill()
            member.start()
            member.wait_serving()
            assert member.value("key") == f"acknowledged {number}"
        # On a busy machine, a write can end before the new process looks for it.
        assert "waiting for it to exit" in member.log
