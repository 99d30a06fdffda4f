"""Collects changes to a cluster's folders in memory, and saves them together.

A command that fails or is only a dry run therefore writes nothing. The state file records a digest
of each generated file, which shows whether someone has edited it since.
"""

import hashlib
import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from pyetcd.deployment import InitError
from pyetcd.deployment.machines import ADMIN
from pyetcd.system.files import create_private, flush_directory, flush_file

STATE: Final = "state.json"


@dataclass
class State:
    """What the commands remember between runs. Nobody is meant to edit it."""

    # Identifies the cluster on its machines, and stays the same when the CAs are rotated
    identity: str = ""
    # By relative path; a file has two digests while it is being replaced
    digests: dict[str, list[str]] = field(default_factory=dict)
    # NAME=HOST of every machine that may have the service, including those of former members
    machines: list[str] = field(default_factory=list)
    # The IDs of the runs of `pyetcd apply` that have changed a machine
    runs: list[str] = field(default_factory=list)
    # The stage of a CA rotation; see rotation.py
    rotation: str = ""
    # Whether the cluster has ever been seen with a quorum
    has_served: bool = False
    # Whether only some of the members may have the restored data
    is_restoring: bool = False


class Draft:
    """The files below `root`, as they will be after `save`. Methods raise OSError."""

    def __init__(self, root: Path) -> None:
        """Read the state file. Raises InitError if it is damaged."""
        self._root = root
        self._state_file = root / ADMIN / STATE
        # The new contents in the order in which they are written; None deletes a file
        self._changes: dict[Path, bytes | None] = {}
        self.state = self._read_state()

    def read(self, path: Path) -> bytes | None:
        """Return a file's content, or None if it does not exist."""
        if path in self._changes:
            return self._changes[path]
        try:
            return path.read_bytes()
        except FileNotFoundError:
            return None

    def require(self, path: Path) -> bytes:
        """Return a file's content. Raises InitError if it does not exist."""
        content = self.read(path)
        if content is None:
            raise InitError(f"{path} is missing; restore it from your backup")
        return content

    def files_in(self, folder: Path) -> list[Path]:
        """Return the files in a folder, except hidden ones, such as those that editors leave."""
        paths = {*folder.glob("*"), *(path for path in self._changes if path.parent == folder)}
        return sorted(
            path
            for path in paths
            if self._changes.get(path, b"") is not None
            and not (path.is_dir() or path.name.startswith("."))
        )

    def write(self, path: Path, content: bytes | None) -> None:
        """Replace a file, or delete it if `content` is None."""
        if self.read(path) != content:
            self._changes[path] = content

    def generate(self, path: Path, content: bytes | None) -> None:
        """Like `write`, and remember that this content is no edit."""
        self.write(path, content)
        if content is None:
            self.state.digests.pop(self._key(path), None)
        else:
            self.state.digests[self._key(path)] = [digest(content)]

    def is_edited(self, path: Path) -> bool:
        content = self.read(path)
        known = self.state.digests.get(self._key(path), [])
        return content is not None and digest(content) not in known

    def save(self) -> None:
        """Write all changes. After a crash, no generated file is mistaken for an edited one."""
        if self._changes:
            before = self._read_state()
            for key, digests in self.state.digests.items():
                before.digests[key] = sorted({*before.digests.get(key, []), *digests})
            self._write_state(before)
        for path, content in self._changes.items():
            if content is None:
                _delete(path)
            else:
                _write(path, content)
        self._changes.clear()
        if self.state != self._read_state():
            self._write_state(self.state)

    def _key(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix()

    def _read_state(self) -> State:
        content = self.read(self._state_file)
        try:
            return State() if content is None else State(**json.loads(content))
        except (TypeError, ValueError):
            raise InitError(
                f"{self._state_file} is damaged, or from a newer pyetcd; restore it from your"
                " backup, or upgrade pyetcd on this machine"
            ) from None

    def _write_state(self, state: State) -> None:
        _write(self._state_file, f"{json.dumps(asdict(state), indent=1)}\n".encode())


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


@contextmanager
def locked(root: Path) -> Iterator[None]:
    """Keep other commands from using the folders. Raises InitError if one is doing so."""
    if sys.platform == "win32":
        yield
        return
    import fcntl

    descriptor = os.open(root / ADMIN, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise InitError(
                f"another pyetcd init or pyetcd apply is using {root}; wait until it has finished"
            ) from None
        except OSError:
            pass  # Some network file systems cannot lock a directory. Each machine has a lock too.
        yield
    finally:
        os.close(descriptor)


def _write(path: Path, content: bytes) -> None:
    """Replace a file atomically. Only this user can read it, or enter a new directory above it."""
    for folder in reversed(path.parents):
        if not folder.exists():
            folder.mkdir(mode=0o700)
    temporary = path.with_name(f".{path.name}.new")
    with create_private(temporary) as file:
        file.write(content)
        flush_file(file)
    if path.suffix == ".sh":
        temporary.chmod(0o700)
    temporary.replace(path)
    flush_directory(path.parent)


def _delete(path: Path) -> None:
    path.unlink(missing_ok=True)
    flush_directory(path.parent)
    with suppress(OSError):  # The folder has other files.
        path.parent.rmdir()
