"""Collects changes to a cluster's folders in memory, and saves them together.

A command that fails or is only a dry run therefore writes nothing.

The digest of a generated file is recorded twice. The state file has the latest one, from whichever
copy of the administrator's folder was last used. The file's own folder has the one with which it
was written there. A file that matches only the second is stale, and one that matches neither has
been edited.
"""

import hashlib
import hmac
import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final
lazy import fcntl

from pyetcd.base.system import probe
from pyetcd.deployment import REBUILD, InitError, conflicts, journal, settings
from pyetcd.deployment.layout import (
    GENERATED_SETTINGS,
    GITIGNORE,
    RECORD,
    ROOT_PASSWORD,
    SECRET_SETTINGS,
    SETTINGS,
    STATE,
    admin_folder,
    name_in,
    path_in,
)

# The files in which only a person can resolve a merge conflict
_EDITED_SUFFIXES: Final = (".env", ".pem", ".endpoints")


@dataclass(unsafe_hash=True)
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
    """What the commands remember between runs. Nobody is meant to edit it.

    A file with other fields is refused, also after a rollback, so new facts belong in history.py.
    """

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
    # The last record of each holder is its current certificate.
    certificates: list[Record] = field(default_factory=list)
    # Until which day each CA may have issued certificates that are not recorded, by its subject
    gaps: dict[str, str] = field(default_factory=dict)
    # Saved only if true
    has_secret_settings: bool = False


class Draft:
    """The files below `root`, as `save` will leave them. Methods raise InitError or OSError."""

    def __init__(self, root: Path) -> None:
        """Read the state file. Raises InitError if it is damaged."""
        self._root = root
        self._admin = admin_folder(root)
        self._state_file = self._admin / STATE
        self._changes: journal.Changes = {}
        # What was on the disk when each file was first read, and when it was changed in the draft
        self._first_read: journal.Changes = {}
        self._replaced: journal.Changes = {}
        # The digests that each folder has recorded, by file name
        self._records: dict[Path, dict[str, str]] = {}
        # What the user should know, such as the edits that were kept; a dict for its order
        self.notes: dict[str, None] = {}
        self._resolve_conflicts()
        content = self.read(self._state_file)
        self.state = State() if content is None else parse_state(content, self._state_file)

    def note(self, text: str) -> None:
        self.notes[text] = None

    def read(self, path: Path) -> bytes | None:
        """Return a file's content, or None if it does not exist."""
        if path in self._changes:
            return self._changes[path]
        content = _read(path)
        if path.suffix in _EDITED_SUFFIXES and conflicts.has_conflict(content or b""):
            raise conflicts.unresolved(path)
        self._first_read.setdefault(path, content)
        return content

    def text(self, path: Path) -> str:
        """Return a file's text, or "" if it does not exist. Raises InitError if it is not UTF-8."""
        return settings.decode(self.read(path) or b"", path)

    def require(self, path: Path) -> bytes:
        """Return a file's content. Raises InitError if it does not exist."""
        content = self.read(path)
        if content is None:
            raise InitError(
                f"{path} is missing; restore it from your backup, or get it from another"
                f" administrator. If it is lost, run {REBUILD} with a member's address."
            )
        return content

    def files_in(self, folder: Path) -> list[Path]:
        """Return the files in a folder, except hidden ones, such as those that editors leave."""
        paths = {path for path in self._changes if path.parent == folder}
        paths.update(probe.matching(folder, "*"))
        return sorted(
            path
            for path in paths
            if self._changes.get(path, b"") is not None
            and not (probe.is_dir(path) or path.name.startswith("."))
        )

    def write(self, path: Path, content: bytes | None) -> None:
        """Replace a file, or delete it if `content` is None."""
        if (current := self.read(path)) != content:
            self._replaced.setdefault(path, current)
            self._changes[path] = content
            if content is not None and probe.is_symlink(path):
                self.note(f"{path} is no longer a link to {path.readlink()}, which is unchanged.")

    def generate(self, path: Path, content: bytes | None) -> None:
        """Like `write`, and remember the content, so that the file does not count as edited."""
        self.write(path, content)
        if content is None:
            self.state.digests.pop(self._key(path), None)
        else:
            self.record(path, content)

    def generate_own(self, path: Path, content: bytes) -> None:
        """Like `generate`, for a version that does not supersede those of other copies."""
        self.write(path, content)
        self.record_own(path, content)

    def record(self, path: Path, content: bytes) -> None:
        """Remember that this is a file's latest content."""
        self.state.digests[self._key(path)] = self._state_digest(path, content)

    def record_own(self, path: Path, content: bytes) -> None:
        """Remember that a file with this content has not been edited, although it may be stale."""
        self._record_of(path.parent)[path.name] = digest(content)
        self.state.digests.setdefault(self._key(path), self._state_digest(path, content))

    def update(self, path: Path, content: bytes, advice: str) -> None:
        """Like `generate`, but keep an edited file. `advice` completes the note that says so."""
        if self.is_edited(path) and self.read(path) != content:
            self.note(f"{path} is kept, because it has been edited; {advice}.")
        else:
            self.generate(path, content)

    def was_generated(self, path: Path) -> bool:
        """Return whether a file has been generated, even if it was edited or deleted since."""
        return self._key(path) in self.state.digests

    def recorded_digest(self, path: Path) -> str:
        """Return the digest of a file's latest version, in whichever copy that was generated."""
        return self.state.digests.get(self._key(path), "")

    def is_edited(self, path: Path) -> bool:
        content = self.read(path)
        if content is None or self._is_latest(path, content):
            return False
        return digest(content) != self._record_of(path.parent).get(path.name)

    def is_stale(self, path: Path) -> bool:
        """Return whether a file is unedited, but another copy has a later version."""
        if (content := self.read(path)) is None or self.is_edited(path):
            return False
        found, latest = self._state_digest(path, content), self.recorded_digest(path)
        # Digests with different keys, as after a CA rotation, cannot be compared.
        return latest not in ("", found) and found.rpartition(":")[0] == latest.rpartition(":")[0]

    def has_record(self, folder: Path) -> bool:
        return bool(self._record_of(folder))

    def has_changes_in(self, folder: Path) -> bool:
        return any(path.parent == folder for path in self._changes)

    def originals(self) -> dict[Path, bytes]:
        """Return the files that `save` will replace or delete, with their contents on the disk."""
        return {path: old for path, old in self._replaced.items() if old and old != self.read(path)}

    def check_current(self) -> None:
        """Raise InitError if someone has changed a file since it was first read."""
        _require_contents(self._first_read)

    def save(self, outputs: journal.Outputs | None = None) -> None:
        """Write all changes. If that is interrupted, `locked` completes it.

        Raises InitError instead of overwriting a file that someone has changed meanwhile.
        """
        _require_contents(self._replaced)
        self._write_records()
        state = asdict(self.state)
        if not self.state.has_secret_settings:
            del state["has_secret_settings"]
        self.write(self._state_file, _encode(state))
        journal.commit(self._root, self._changes, outputs or {})
        self._first_read |= self._changes
        self._changes.clear()
        self._replaced.clear()

    def _key(self, path: Path) -> str:
        return name_in(self._root, path)

    def _state_digest(self, path: Path, content: bytes) -> str:
        """Return a digest with which the state file's readers cannot test guesses at a secret."""
        copies = (SETTINGS, GENERATED_SETTINGS) if self.state.has_secret_settings else ()
        if path.name not in (ROOT_PASSWORD, SECRET_SETTINGS, *copies):
            return digest(content)
        # Every administrator has this key, but git does not. If it is lost, another secret serves.
        key = self.read(self._admin / "peer-ca-key.pem")
        key = key or self.read(self._admin / "client-key.pem") or b""
        return f"{digest(key)[:8]}:{hmac.digest(key, content, 'sha256').hex()}"

    def _is_latest(self, path: Path, content: bytes) -> bool:
        return self.recorded_digest(path) in (digest(content), self._state_digest(path, content))

    def _record_of(self, folder: Path) -> dict[str, str]:
        if folder not in self._records:
            self._records[folder] = {}
            with suppress(TypeError, ValueError):  # adoption.py copes without a record.
                self._records[folder] = dict(json.loads(self.read(folder / RECORD) or "{}"))
        return self._records[folder]

    def _write_records(self) -> None:
        for name in self.state.digests:
            path = path_in(self._root, name)
            if "/" in name and (content := self.read(path)) is not None:
                if self._is_latest(path, content):
                    self._record_of(path.parent)[path.name] = digest(content)
        for folder, record in self._records.items():
            kept = {
                name: record[name]
                for name in sorted(record)
                if self.read(folder / name) is not None
            }
            if kept or self.read(folder / RECORD):
                self.write(folder / RECORD, _encode(kept) if kept else None)
                if folder != self._admin:
                    self.write(folder / GITIGNORE, b"*\n" if kept else None)

    def _resolve_conflicts(self) -> None:
        for name in conflicts.RESOLVABLE:
            path = self._admin / name
            if (content := _read(path)) and conflicts.has_conflict(content):
                self._first_read[path] = self._replaced[path] = content
                self._changes[path] = conflicts.resolve(path, content)
        if names := ", ".join(path.name for path in self._changes):
            self.note(
                f"Git has left a merge conflict in {names}. The changes of both sides are kept"
                " when pyetcd init or apply changes the folder; commit it after that."
            )


def parse_state(content: bytes, path: Path) -> State:
    """Raises InitError if the content of the state file is invalid."""
    with suppress(TypeError, ValueError):
        state = State(**json.loads(content))
        if [*map(type, vars(state).values())] == [*map(type, vars(State()).values())]:
            state.certificates = [Record(**record) for record in vars(state)["certificates"]]
            return state
    raise InitError(
        f"{path} is damaged, or from a newer pyetcd; restore it from your backup, or upgrade pyetcd"
        " on this machine"
    )


def _encode(content: object) -> bytes:
    return f"{json.dumps(content, indent=1)}\n".encode()


def _read(path: Path) -> bytes | None:
    """Return a file's content, with Unix line endings unless it is binary."""
    content = journal.read(path)
    if content and b"\r\n" in content and b"\0" not in content:
        with suppress(UnicodeError):
            return content.decode().replace("\r\n", "\n").encode()
    return content


def _require_contents(expected: journal.Changes) -> None:
    for path, content in expected.items():
        if _read(path) != content:
            raise InitError(f"{path} was edited while this command was running; run it again")


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


@contextmanager
def locked(root: Path) -> Iterator[journal.Outputs]:
    """Keep other commands from using the folders. Raises InitError if one is doing so.

    If the last command was interrupted while it saved, this completes it and yields its output.
    """
    if sys.platform == "win32" or not probe.is_dir(admin_folder(root)):
        yield journal.recover(root)
        return
    descriptor = os.open(admin_folder(root), os.O_RDONLY)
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
