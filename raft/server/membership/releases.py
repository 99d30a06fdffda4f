"""Tracks which release of this library each peer runs.

A server must not write entries that a peer would misinterpret, even while that peer is down. It
therefore stores each peer's last known release on disk, in the name of an empty file.
"""

import logging
import re
from collections.abc import Collection
from enum import IntEnum
from pathlib import Path
from typing import Final

from raft.moved import logger_name
from raft.server.membership.directories import KnownDirectories
from raft.storage.filesystem import Files

_NAME: Final = re.compile(r"release-([0-9]+)-([0-3])")

log = logging.getLogger(logger_name(__name__))


class Release(IntEnum):
    """Library releases, distinguished by the entries they understand. The values are persisted."""

    # Treats every entry as a command.
    FIRST = 0
    # Understands the failure reports defined in `raft.server.divergence.outcomes`.
    REPORTS = 1
    # Release 1.1: understands versions and consistency checks.
    VERSIONS = 2
    # Supports whole-state comparisons and the conditional operations in `raft.objects`.
    CURRENT = 3


class KnownReleases:
    """The release that each other server ran when it last connected."""

    def __init__(
        self,
        files: Files,
        directory: Path,
        directories: KnownDirectories,
        founders: Collection[int],
    ) -> None:
        self._files = files
        self._directory = directory
        self._directories = directories
        self._founders = founders
        names = [_NAME.fullmatch(path.name) for path in files.list_directory(directory)]
        # If a failed write has left two files for a server, assume the older release.
        found = sorted(
            (int(match[1]), Release(int(match[2]))) for match in names if match is not None
        )
        self._known = dict(reversed(found))

    def find(self, server_id: int) -> Release:
        """Return the release that a server can be assumed to run."""
        if server_id in self._known:
            return self._known[server_id]
        if self._directories.knows(server_id):
            # No release is on record, but the peer sent a directory ID, so it is newer than FIRST.
            return Release.REPORTS
        # Assume that the initial servers run the current release, because a new cluster must be
        # fully usable even before all of them have started.
        return Release.CURRENT if server_id in self._founders else Release.FIRST

    def remember(self, server_id: int, release: Release) -> None:
        before = self._known.get(server_id)
        if before == release:
            return
        self._known[server_id] = release
        path = self._path(server_id, release)
        try:
            # This blocks the event loop for one flush, but only when a release changes.
            if before is None:
                self._files.close(self._files.create(path))
            else:
                self._files.rename(self._path(server_id, before), path)
            self._files.flush_directory(self._directory)
        except OSError as error:
            log.warning("cannot record the release of server %d: %s", server_id, error)

    def _path(self, server_id: int, release: Release) -> Path:
        return self._directory / f"release-{server_id}-{release.value}"
