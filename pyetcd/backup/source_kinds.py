"""Recognizes what a path to restore from is: a file, a member's data, or a backup location.

`pyetcd apply` recreates a path's `outline` on the machine that restores, where these same rules
then give the same results. So a rule may look only at what the outline includes.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from pyetcd.backup.errors import BackupError
from pyetcd.base.system import probe


class Outline(NamedTuple):
    """The parts of a source that a restore accesses directly, instead of through a `Location`.

    The names are relative, and "" is the source itself. The default describes a backup location.
    """

    folders: Sequence[str] = ("",)
    files: Sequence[str] = ()


def is_data_directory(path: Path) -> bool:
    return os.path.isdir(path / "member")


def is_single_backup(path: Path) -> bool:
    """Return whether a path is a file or a member's data, rather than a backup location."""
    return os.path.isfile(path) or is_data_directory(path) or os.path.isdir(path / "wal")


def find_data_directory(path: Path) -> Path:
    """Return the data directory: `path` or its parent. Raises BackupError if neither qualifies."""
    if member := _member_folder(path):
        return path.resolve().parent if member == path else path
    if below := [folder.parent for folder in _members_below(path)]:
        raise BackupError(
            f"{path} contains no member data, but its subdirectories do; specify one of them:"
            f" {' '.join(map(str, below))}"
        )
    raise BackupError(
        f'{path} has no "member" subdirectory, so it is not a member\'s data directory, and it has'
        " no backups that a member has saved (--backup-dir)"
    )


def outline(path: Path) -> Outline:
    """Raises OSError if a member's data cannot be listed."""
    if not probe.is_dir(path):
        return Outline([], [""])
    if member := _member_folder(path):
        parts = sorted(filter(probe.is_dir, member.iterdir()))
        folders = [member, *parts]
        files = sorted(file for part in parts for file in part.iterdir() if probe.is_file(file))
    else:
        folders, files = [*_members_below(path), *filter(os.path.isdir, [path / "wal"])], []
    return Outline(
        ["", *(folder.relative_to(path).as_posix() for folder in folders if folder != path)],
        [file.relative_to(path).as_posix() for file in files],
    )


def _member_folder(path: Path) -> Path | None:
    if probe.is_dir(path / "member"):
        return path / "member"
    has_data = probe.is_dir(path / "wal") or probe.is_dir(path / "snap")
    return path if has_data and path.resolve().name == "member" else None


def _members_below(path: Path) -> list[Path]:
    return [folder / "member" for folder in probe.visible(path, "*") if is_data_directory(folder)]
