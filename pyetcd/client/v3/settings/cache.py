"""The file with the last accepted settings, which the processes of an application share."""

import json
import logging
import os
import secrets
import stat
import sys
import time
import zlib
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Final
lazy import fcntl

from pyetcd.base.system import probe
from pyetcd.base.system.files import Replacement
from pyetcd.client import sandbox
from pyetcd.client.v3.settings.snapshot import Snapshot

log = logging.getLogger(__name__)

# How long a writer waits for another, which may have been suspended
_LOCK_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.01


class CacheFile:
    """Reads and writes the file. Its methods block, and log failures instead of raising them."""

    def __init__(self, path: str | os.PathLike[str], prefix: str, endpoints: Iterable[str]) -> None:
        if not Path(path).name:
            raise ValueError(f"cache_file must name a file, not {path!r}")
        self.path = sandbox.relocate(Path(os.path.expanduser(path)).absolute())
        # Whether the last `save` has failed
        self.is_behind = False
        self._prefix = prefix
        self._endpoints = sorted(endpoints)

    def load(self) -> Snapshot | None:
        """Return the saved settings, or None if the file is missing or unusable."""
        try:
            return self._read()
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            log.warning("ignoring the settings cache %s: %s", self.path, error)
            return None

    def save(self, snapshot: Snapshot) -> None:
        """Replace the file, unless another process has already saved these or newer settings."""
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            if probe.exists(self.path) and not probe.is_file(self.path):
                raise OSError("it is not a regular file")
            with _locking(self.path.parent) as is_locked:
                saved = None
                with suppress(OSError, ValueError):
                    saved = self._read()
                if saved is None or snapshot.supersedes(saved):
                    self._write(snapshot, is_locked=is_locked, keeps_owner=saved is not None)
        except OSError as error:
            if not self.is_behind:
                log.warning("cannot write the settings cache %s: %s", self.path, error)
            self.is_behind = True
        else:
            self.is_behind = False

    def _read(self) -> Snapshot:
        """Raises OSError or ValueError, whose message never quotes a value."""
        if not stat.S_ISREG(self.path.stat().st_mode):
            raise ValueError("it is not a regular file")
        with self.path.open("rb") as file:
            if sys.platform != "win32":
                # In a directory such as /tmp, anyone could have created it.
                trusted = 0, os.geteuid(), self.path.parent.stat().st_uid
                if os.fstat(file.fileno()).st_uid not in trusted:
                    raise ValueError("it belongs to another user")
            content = file.read()
        try:
            fields = {**json.loads(content)}
            if fields.pop("checksum") != _checksum(fields):
                raise ValueError
            prefix, endpoints = fields["prefix"], {*fields["endpoints"]}
            snapshot = Snapshot(**fields["snapshot"])
        except ValueError, TypeError, KeyError, RecursionError:
            raise ValueError("it is damaged") from None
        if prefix != self._prefix:
            raise ValueError(f"it is for the prefix {prefix!r}, not {self._prefix!r}")
        if endpoints.isdisjoint(self._endpoints):
            raise ValueError(f"it is for another cluster, at {', '.join(sorted(endpoints))}")
        return snapshot

    def _write(self, snapshot: Snapshot, *, is_locked: bool, keeps_owner: bool) -> None:
        fields = {
            "prefix": self._prefix,
            "endpoints": self._endpoints,
            "snapshot": asdict(snapshot),
        }
        content = json.dumps({**fields, "checksum": _checksum(fields)}, indent=2)
        # With the usual temporary name, the next writer removes what a killed one has left behind.
        unique = self.path.with_name(f".{self.path.name}.{secrets.token_hex(8)}")
        with Replacement(self.path, None if is_locked else unique) as replacement:
            replacement.file.write(f"{content}\n".encode())
            if sys.platform != "win32" and keeps_owner:
                # A command that root runs must not lock the application out of its file.
                with suppress(OSError):
                    os.fchown(replacement.file.fileno(), self.path.stat().st_uid, -1)
            replacement.commit()


def _checksum(fields: object) -> int:
    return zlib.crc32(json.dumps(fields, sort_keys=True).encode())


@contextmanager
def _locking(directory: Path) -> Iterator[bool]:
    """Exclude other writers, or yield False if the system cannot. Raises TimeoutError."""
    is_locked = False
    with ExitStack() as stack:
        if sys.platform != "win32":
            descriptor = os.open(directory, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            for _ in range(round(_LOCK_SECONDS / _POLL_SECONDS)):
                try:
                    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    time.sleep(_POLL_SECONDS)
                except OSError:  # Some network file systems cannot lock a directory.
                    break
                else:
                    # Closing would not release the lock if a forked child has the descriptor too.
                    stack.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)
                    is_locked = True
                    break
            else:
                raise TimeoutError("another process keeps its directory locked")
        yield is_locked
