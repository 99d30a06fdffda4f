"""Changes several files so that a crash cannot leave only some of them changed for good.

All new contents first go to a journal, from which the next command completes an interrupted change.
"""

import json
import os
from base64 import b64decode, b64encode
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeAlias
from zlib import crc32

from pyetcd.base.system import probe
from pyetcd.base.system.files import (
    flush_directory,
    replace_file,
    temporary_path,
)
from pyetcd.deployment import InitError
from pyetcd.deployment.layout import admin_folder, name_in, path_in

_JOURNAL: Final = ".journal"

# New contents by path; None deletes a file
Changes: TypeAlias = dict[Path, bytes | None]
# What a command prints, by its arguments, so that it can do so when it is repeated after a crash
Outputs: TypeAlias = dict[str, str]


def commit(root: Path, changes: Changes, outputs: Outputs) -> None:
    """Change files below `root`. Raises OSError."""
    if not changes:
        return
    entries = [
        (
            name_in(root, path),
            crc32(read(path) or b""),
            None if content is None else b64encode(content).decode(),
        )
        for path, content in changes.items()
    ]
    _put(admin_folder(root) / _JOURNAL, json.dumps([entries, outputs]).encode())
    _complete(root, changes)


def recover(root: Path) -> Outputs:
    """Complete an interrupted `commit`, and return its outputs. Raises InitError or OSError."""
    journal = admin_folder(root) / _JOURNAL
    if (text := read(journal)) is None:
        if probe.exists(temporary_path(journal)):
            _put(journal, None)
        return {}
    try:
        entries, outputs = json.loads(text)
        changes = {
            path_in(root, name): None if new is None else b64decode(new) for name, _, new in entries
        }
    except TypeError, ValueError:
        raise InitError(f"{journal} is damaged; restore {root} from your backup") from None
    for name, old_checksum, _ in entries:
        content = read(path := path_in(root, name))
        if content not in (None, changes[path]) and crc32(content or b"") != old_checksum:
            raise InitError(
                f"{path} has been edited since a command was interrupted; move it away, run"
                " this again, and then repeat the edit"
            )
    # The interrupted command may not have flushed the journal's entry, or the folders it created.
    for folder in {parent for path in (journal, *changes) for parent in path.parents}:
        if probe.exists(folder) and os.access(folder, os.R_OK):
            flush_directory(folder)
    _complete(root, changes)
    return dict(outputs)


def read(path: Path) -> bytes | None:
    """Return a file's content, or None if it does not exist. Raises OSError."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None


def _complete(root: Path, changes: Changes) -> None:
    for path, content in changes.items():
        _put(path, content)
    _put(admin_folder(root) / _JOURNAL, None)


def _put(path: Path, content: bytes | None) -> None:
    """Replace a file atomically, or delete it. Only this user can read new files and folders."""
    if content is None:
        temporary_path(path).unlink(missing_ok=True)
        with suppress(FileNotFoundError):
            path.unlink()
            flush_directory(path.parent)
        with suppress(OSError):  # The folder has other files.
            path.parent.rmdir()
        return
    for folder in reversed(path.parents):
        if not probe.exists(folder):
            folder.mkdir(mode=0o700)
            flush_directory(folder.parent)
    replace_file(path, content, mode=0o700 if path.suffix == ".sh" else None)
