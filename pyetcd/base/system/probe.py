"""Tests what is at a path, and raises OSError if that cannot be found out.

The methods of `Path` find nothing in that case, so data on a failing disk or in another user's
directory would look as if it did not exist. Where that does no harm, use `os.path` or `visible`.
"""

import errno
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_ABSENT: Final = frozenset((errno.ENOENT, errno.ENOTDIR, errno.ELOOP))
# On Windows, an empty drive, an invalid name, and a loop of links
_ABSENT_ON_WINDOWS: Final = frozenset((21, 123, 1921))


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def is_symlink(path: Path) -> bool:
    return stat.S_ISLNK(_mode(path, follow_symlinks=False) or 0)


def matching(directory: Path, pattern: str) -> list[Path]:
    """Return the entries whose names match a pattern, or none if there is no such directory."""
    try:
        return [path for path in directory.iterdir() if path.match(pattern)]
    except FileNotFoundError, NotADirectoryError:
        return []


def files_below(directory: Path) -> Iterator[Path]:
    """Yield the files at any depth, without entering links or private directories."""
    try:
        entries = matching(directory, "*")
    except PermissionError:  # For example, every volume has a lost+found that only root can read.
        return
    for path in entries:
        if is_file(path):
            yield path
        elif not is_symlink(path):
            yield from files_below(path)


def visible(directory: Path, pattern: str) -> list[Path]:
    """Return the sorted paths that match a pattern, overlooking whatever cannot be examined."""
    return sorted(directory.glob(pattern))


def means_absent(error: OSError) -> bool:
    """Return whether an error shows that a path leads nowhere, and not just that access failed."""
    return error.errno in _ABSENT or getattr(error, "winerror", 0) in _ABSENT_ON_WINDOWS


def _mode(path: Path, *, follow_symlinks: bool = True) -> int | None:
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except OSError as error:
        if means_absent(error):
            return None
        raise
    except ValueError:  # No file can have this name.
        return None
