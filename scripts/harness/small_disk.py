"""A small disk for one member, which a test can fill."""

import itertools
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from scripts.harness.processes import Member, Response


class SmallDisk:
    """A mounted disk, and a file that fills it."""

    def __init__(self, directory: Path) -> None:
        self._ballast = directory / "ballast"

    def fill(self) -> None:
        """Use all free space."""
        with self._ballast.open("ab") as file:
            left = os.statvfs(self._ballast)
            os.posix_fallocate(file.fileno(), file.tell(), left.f_bavail * left.f_frsize)

    def free(self) -> None:
        """Free the space again."""
        self._ballast.unlink()


@contextmanager
def small_disk(directory: Path, *, megabytes: int) -> Iterator[SmallDisk]:
    """Mount a disk at a new directory. Skip the test if this user may not do that."""
    directory.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", f"size={megabytes}m,mode=0700", "tmpfs"]
    mounted = subprocess.run([*command, str(directory)], capture_output=True, text=True)
    if mounted.returncode != 0:
        pytest.skip(f"cannot mount a disk: {mounted.stderr.strip()}")
    try:
        yield SmallDisk(directory)
    finally:
        subprocess.run(["umount", str(directory)], check=True)


# Enough for two log files, but not for many more.
MEGABYTES = 40
VALUE = "x" * 60_000
# More values than a log file can hold.
MOST = 300
KEY_NUMBERS = itertools.count()


def fill_log(member: Member) -> tuple[dict[str, str], Response]:
    """Write until a write is refused; return the acknowledged writes and the refusal."""
    acknowledged: dict[str, str] = {}
    for _ in range(MOST):
        key, value = f"key{next(KEY_NUMBERS)}", VALUE + str(len(acknowledged))
        answer = member.put(key, value)
        if answer.status != 201:
            return acknowledged, answer
        acknowledged[key] = value
    raise AssertionError(f"a member with a full disk acknowledged {MOST} writes")
