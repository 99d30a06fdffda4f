"""Records in a backup location whether each member is running, or where its log ended.

A marker is a file in `markers` that holds the path of the member's data directory. The rest is in
its name, so that it can usually be saved even on a full disk, where it is left empty:

    CLUSTER-MEMBER-TIME.running
    CLUSTER-MEMBER-TIME-LASTWRITE-LASTINDEX-BEGAN-SHIPPED.stopped

Only a member's latest marker counts, because a copy of the location may retain the others. A member
that has crashed therefore counts as running. Old backups have no markers.
"""

import errno
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.backup.archive.catalog import list_files
from pyetcd.backup.archive.changes import sets_clock
from pyetcd.backup.archive.location import Location, write_file
from pyetcd.server.server import MemberServer
from raft import Entry

MARKERS: Final = "markers"
_NAME: Final = re.compile(
    r"([0-9a-f]{1,16})-([0-9a-f]{1,16})-(\d{1,11})(?:\.running|((?:-\d{1,20}){4})\.stopped)",
    re.ASCII,
)
_EVERYTHING: Final = 1 << 60
_MAX_PATH_BYTES: Final = 4096


class Stop(NamedTuple):
    """The end of a stopped member's log, including entries that it has not seen committed."""

    # The index after which no entry changes any data
    last_write: int
    last_index: int
    # When the member's history began in this location, and the last entry that can be restored
    began_at: int = 0
    shipped: int = 0

    @staticmethod
    def of(server: MemberServer) -> Stop:
        log = server.node.core.log
        applied = max(server.applier.raft_index, log.base.index)
        pending = log.slice(applied + 1, _EVERYTHING) if applied < log.last_index else []
        return Stop.after(applied, pending)

    @staticmethod
    def after(index: int, entries: Sequence[Entry]) -> Stop:
        """Return the end of a log in which `entries` follow `index`."""
        # When members stop together, an election often leaves a new leader's first entries behind.
        writes = (entry.index for entry in entries if entry.data and not sets_clock(entry))
        return Stop(max(writes, default=index), index + len(entries))


class Marker(NamedTuple):
    # A Unix time, raised if necessary so that it orders the markers in a location
    time: int
    cluster_id: int
    member_id: int
    stop: Stop | None

    @property
    def file(self) -> str:
        state = f"-{'-'.join(map(str, self.stop))}.stopped" if self.stop else ".running"
        return f"{MARKERS}/{self.cluster_id:x}-{self.member_id:x}-{self.time}{state}"


def list_markers(location: Location) -> list[Marker]:
    """Return the markers of all clusters. Raises OSError."""
    return [
        Marker(
            int(found[3]),
            int(found[1], 16),
            int(found[2], 16),
            Stop(*map(int, found[4][1:].split("-"))) if found[4] else None,
        )
        for name in location.files(MARKERS)
        if (found := _NAME.fullmatch(name))
    ]


def read_directory(location: Location, marker: Marker) -> Path | None:
    """Return the data directory that a marker names, if any."""
    try:
        text = os.fsdecode(location.read(marker.file, 0, _MAX_PATH_BYTES))
    except OSError:
        return None
    return Path(text) if Path(text).root and text.isprintable() else None


def save_marker(location: Location, marker: Marker, directory: Path | None) -> bool:
    """Replace a member's marker, and return whether it was saved. Raises BackupError or OSError."""
    if not list_files(location):
        return False  # A restore skips a location without backups only if it is empty.
    markers = list_markers(location)
    time = max([marker.time, *(other.time + 1 for other in markers)])
    file, is_saved = marker._replace(time=time).file, False
    try:
        try:
            content = [os.fsencode(directory.absolute())] if directory else []
            write_file(location.upload(file, 0, 0), content)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            write_file(location.upload(file, 0, 0), [])
        is_saved = True
    finally:
        for old in markers:
            is_own = (old.cluster_id, old.member_id) == (marker.cluster_id, marker.member_id)
            # The record of an earlier stop is wrong now, even if nothing replaces it.
            if is_own and (is_saved or old.stop):
                # A location may forbid deletions, and repeating the save would only add markers.
                with suppress(OSError):
                    location.delete(old.file)
    return True
