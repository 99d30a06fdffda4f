"""A member restarts before the last write of the killed process has ended.

That write could otherwise reach the disk after the writes of the new process, and overwrite them.
"""

import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from scripts.harness.processes import NO_ANSWER, OTHER_SERVER, Cluster, Member, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(180),
    pytest.mark.skipif(OTHER_SERVER, reason="checks the log lines of pyetcd"),
    pytest.mark.skipif(
        os.getuid() != 0 or shutil.which("mkfs.ext4") is None,
        reason="needs root and ext4 to stall a disk",
    ),
]


@contextmanager
def file_system(path: Path, mebibytes: int) -> Iterator[Path]:
    """Mount a new file system, whose image lies beside it."""
    image = path.with_suffix(".image")
    path.mkdir()
    with image.open("wb") as file:
        file.truncate(mebibytes << 20)
    subprocess.run(["mkfs.ext4", "-q", "-b4096", "-Elazy_itable_init=0", image], check=True)
    subprocess.run(["mount", "-o", "loop,noatime", image, path], check=True)
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with (
        file_system(tmp_path / "outer", 256) as outer,
        file_system(outer / "inner", 128) as inner,
    ):
        yield inner


@contextmanager
def stalled(disk: Path) -> Iterator[None]:
    """Let the disk accept writes but not complete them, by freezing the file system below it."""
    # The shell thaws it when its input is closed, which also happens if pytest is killed.
    script = 'trap "" INT TERM; fsfreeze --freeze "$0" && echo; read _; fsfreeze --unfreeze "$0"'
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["sh", "-c", script, disk.parent], start_new_session=True, **pipes) as sh:
        assert sh.stdout.readline() == b"\n"
        yield


def is_writing(pid: int, disk: Path) -> bool:
    """Return whether the disk has a write in flight, and a thread of the process is waiting."""
    device = disk.stat().st_dev
    counts = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/inflight").read_text()
    stats = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # It has ended since it was listed.
            stats.append((thread / "stat").read_text())
    return counts.split()[1] != "0" and any(stat.rpartition(") ")[2][0] == "D" for stat in stats)


def try_to_put(member: Member, value: str) -> None:
    try:
        member.put("key", value)
    except NO_ANSWER:
        pass


def test_restart_during_last_write_loses_no_acknowledged_write(tmp_path: Path, disk: Path) -> None:
    cluster = Cluster(tmp_path, size=1, flags=["--data-dir", str(disk / "data")])
    with cluster, ExitStack() as stack:
        (member,) = cluster.members
        assert member.put("key", "first").status == 201
        # Leave the kernel nothing of its own to write.
        subprocess.run(["sync", "--file-system", disk], check=True)
        with stalled(disk):
            client = threading.Thread(target=try_to_put, args=(member, "unanswered"))
            client.start()
            stack.callback(client.join)
            wait_for(lambda: is_writing(member.process.pid, disk), 30, "a write")
            killed, member.process = member.process, None
            killed.send_signal(signal.SIGKILL)
            stack.callback(killed.wait)
            member.start()
            wait_for(lambda: "waiting for it to exit" in member.log, 60, "the member to wait")
            assert killed.poll() is None
        member.wait_serving()
        assert member.put("key", "acknowledged").status == 200
        member.kill()
        member.start()
        member.wait_serving()
        assert member.value("key") == "acknowledged"
