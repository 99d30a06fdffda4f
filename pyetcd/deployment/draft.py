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

from pyetcd.deployment import InitError, journal
from pyetcd.deployment.machines import ADMIN

STATE: Final = "state.json"


@dataclass
class Record:
    """A certificate that someone has had; see ledger.py."""

    holder: str
    # Its name in the holder's folder
    file: str
    # In hexadecimal
    serial: str
    expiry: str
    # The identifier of the CA's key, or "" if the certificate has none
    issuer: str
    # When it was marked for revocation, or ""
    revoked_at: str = field(default="", compare=False)

    @property
    def number(self) -> int:
        return int(self.serial, 16)


@dataclass
class State:
    """What the commands remember between runs. Nobody is meant to edit it."""

    # Identifies the cluster on its machines, and stays the same when the CAs are rotated
    identity: str = ""
    # Of the generated files, by relative path
    digests: dict[str, str] = field(default_factory=dict)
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
    # In the order in which they were issued or found
    certificates: list[Record] = field(default_factory=list)
    # Until which day each CA may have issued certificates that are not recorded, by its subject
    gaps: dict[str, str] = field(default_factory=dict)


class Draft:
    """The files below `root`, as they will be after `save`. Methods raise OSError."""

    def __init__(self, root: Path) -> None:
        """Read the state file. Raises InitError if it is damaged."""
        self._root = root
        self._state_file = root / ADMIN / STATE
        self._changes: journal.Changes = {}
        # What was on the disk when each file was first read, and when it was changed in the draft
        self._first_read: journal.Changes = {}
        self._replaced: journal.Changes = {}
        self.state = self._read_state()
        # What the user should know, such as the edits that were kept; a dict for its order
        self.notes: dict[str, None] = {}

    def note(self, text: str) -> None:
        self.notes[text] = None

    def read(self, path: Path) -> bytes | None:
        """Return a file's content, or None if it does not exist."""
        if path in self._changes:
            return self._changes[path]
        content = journal.read(path)
        self._first_read.setdefault(path, content)
        return content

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
        if (current := self.read(path)) != content:
            self._replaced.setdefault(path, current)
            self._changes[path] = content
            if content is not None and path.is_symlink():
                self.note(f"{path} is no longer a link to {path.readlink()}, which is unchanged.")

    def generate(self, path: Path, content: bytes | None) -> None:
        """Like `write`, and remember the content, so that the file does not count as edited."""
        self.write(path, content)
        if content is None:
            self.state.digests.pop(self._key(path), None)
        else:
            self.record(path, content)

    def record(self, path: Path, content: bytes) -> None:
        """Remember that a file with this content has not been edited."""
        self.state.digests[self._key(path)] = digest(content)

    def update(self, path: Path, content: bytes, advice: str) -> None:
        """Like `generate`, but keep an edited file. `advice` completes the note that says so."""
        if self.is_edited(path) and self.read(path) != content:
            self.note(f"{path} is kept, because it has been edited; {advice}.")
        else:
            self.generate(path, content)

    def was_generated(self, path: Path) -> bool:
        """Return whether a file has been generated, even if it was edited or deleted since."""
        return self._key(path) in self.state.digests

    def was_generated_as(self, path: Path, content: bytes) -> bool:
        return self.state.digests.get(self._key(path)) == digest(content)

    def is_edited(self, path: Path) -> bool:
        content = self.read(path)
        return content is not None and digest(content) != self.state.digests.get(self._key(path))

    def check_current(self) -> None:
        """Raise InitError if someone has changed a file since it was first read."""
        _require_contents(self._first_read)

    def save(self, outputs: journal.Outputs | None = None) -> None:
        """Write all changes. If that is interrupted, `locked` completes it.

        Raises InitError instead of overwriting a file that someone has changed meanwhile.
        """
        _require_contents(self._replaced)
        self.write(self._state_file, f"{json.dumps(asdict(self.state), indent=1)}\n".encode())
        journal.commit(self._root, self._changes, outputs or {})
        self._first_read |= self._changes
        self._changes.clear()
        self._replaced.clear()

    def _key(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix()

    def _read_state(self) -> State:
        content = self.read(self._state_file)
        with suppress(TypeError, ValueError):
            state = State() if content is None else State(**json.loads(content))
            if [*map(type, vars(state).values())] == [*map(type, vars(State()).values())]:
                state.certificates = [Record(**record) for record in vars(state)["certificates"]]
                return state
        raise InitError(
            f"{self._state_file} is damaged, or from a newer pyetcd; restore it from your backup,"
            " or upgrade pyetcd on this machine"
        )


def _require_contents(expected: journal.Changes) -> None:
    for path, content in expected.items():
        if journal.read(path) != content:
            raise InitError(f"{path} was edited while this command was running; run it again")


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


@contextmanager
def locked(root: Path) -> Iterator[journal.Outputs]:
    """Keep other commands from using the folders. Raises InitError if one is doing so.

    If the last command was interrupted while it saved, this completes it and yields its output.
    """
    if sys.platform == "win32" or not (root / ADMIN).is_dir():
        yield journal.recover(root)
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
        yield journal.recover(root)
    finally:
        os.close(descriptor)
