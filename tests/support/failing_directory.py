"""Imitates a disk on which some directories cannot be listed."""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch


@contextmanager
def failing_directory(name: str, code: int = errno.EIO) -> Iterator[None]:
    """Make every attempt to list a directory with this name fail with an error."""
    original = os.scandir

    def scandir(path="."):
        if not isinstance(path, int) and Path(path).name == name:
            raise OSError(code, "imitated")
        return original(path)

    with patch("os.scandir", scandir):
        yield
