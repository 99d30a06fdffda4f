"""Proves that the source of a planned move has the old cluster's last write.

One member's word is not enough, because the others may have continued without it. But every
committed entry is in the logs of a quorum, and any two quorums overlap. So once a quorum has
stopped, nothing is committed beyond the ends of their logs. Those ends are known from the members'
data directories, or from the markers that they leave in their backup locations.

No source can show that the cluster ran again without updating it, for example after it was copied.
"""

import logging
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import raft
from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.markers import Marker, list_markers
from pyetcd.backup.archive.replay import Restored
from pyetcd.backup.errors import BackupError
from pyetcd.backup.live import despite_deletions, inspect_live
from pyetcd.backup.reading import origin_of, read_member
from pyetcd.moved import logger_name
from pyetcd.server.branches.revision_floor import Revisions
from pyetcd.server.cluster.membership import Member

log = logging.getLogger(logger_name(__name__))

_USE_DATA_DIRECTORIES: Final = (
    "stop the old members, and pass their data directories as the source; to accept that writes may"
    " be lost, omit --bump-revision=0"
)


class LogEnd(NamedTuple):
    """The last state in a member's data directory."""

    directory: Path
    cluster_id: int
    member_id: int
    # The term and the index of the last entry
    entry: tuple[int, int]
    revisions: Revisions
    members: Sequence[Member]
    is_running: bool
    # The cluster that wrote the data, which is another one if it was restored and never started
    origin: int
    # Whether this is the result of a planned move that was never started
    is_moved_copy: bool


def read_log_end(directory: Path) -> LogEnd | None:
    """Return None unless this is the intact data directory of a pyetcd member. Raises OSError."""
    storage = raft.StorageConfig(directory)
    try:
        found = despite_deletions(lambda: inspect_live(storage))
        if found.recovered is None or found.is_outdated:
            return None
        is_running = found.in_use
        del found  # Free the memory before reading the log again.
        identity, last, applier, v2, v3 = read_member(storage)
    except (BackupError, raft.RaftError):
        return None
    ancestry = applier.ancestry
    return LogEnd(
        directory,
        identity.cluster_id,
        identity.member_id,
        (last.term, last.index),
        Revisions(v2.revision, v3.revision),
        applier.cluster.in_order(),
        is_running,
        origin_of(applier, last.index),
        ancestry is not None and ancestry.is_move and ancestry.raft_index == last.index,
    )


def find_complete(ends: Sequence[LogEnd]) -> LogEnd | None:
    """Return the log that has all committed entries, if these are of a cluster's stopped quorum."""
    if len({end.cluster_id for end in ends}) != 1:
        return None
    # As in an election, the last term decides before the length.
    newest = max(ends, key=lambda end: end.entry)
    stopped = {end.member_id for end in ends if not end.is_running}
    return newest if not newest.is_running and _is_quorum(stopped, newest.members) else None


def choose_directory(directories: Sequence[Path]) -> Path | None:
    """Return the data directory that has the last write, or None if a sole one may lack it.

    Raises BackupError if several directories cannot prove it, and OSError if one is unreadable.
    """
    ends = [end for end in map(read_log_end, directories) if end is not None]
    if (complete := find_complete(ends)) is not None:
        return complete.directory
    if len(directories) > 1:
        raise BackupError(
            "cannot prove that these data directories have the old cluster's last write; pass the"
            " intact directories of a quorum of its members, once they have stopped"
        )
    for end in ends:
        log.warning(
            "cannot prove that this data directory has the old cluster's last write, because %s;"
            " stop the old members, and pass all their data directories",
            "its member is still running" if end.is_running else "its member may have lagged",
        )
    return None


def check_backups(listed: Sequence[Branches], restored: Restored) -> int | None:
    """Return the Unix time by which the old cluster had stopped, if its last write was restored.

    Warns and returns None if the members' release kept no record. Raises BackupError if writes may
    be missing, and OSError if a storage fails.
    """
    cluster_id, index = restored.backup.name.cluster_id, restored.data[0].index
    markers = [marker for branches in listed for marker in list_markers(branches.location)]
    markers.sort(key=lambda marker: (marker.time, marker.stop is None))
    latest = {marker.member_id: marker for marker in markers if marker.cluster_id == cluster_id}
    last_seen = max([restored.backup.name.time, *(marker.time for marker in latest.values())])
    backed_up = {name.cluster_id for branches in listed for name in branches.listing.names}
    for marker in markers:
        if marker.time > last_seen and marker.cluster_id not in backed_up:
            raise unproven(f"cluster {marker.cluster_id:x} ran later, but saved no backup")
    stops = {member_id: marker.stop for member_id, marker in latest.items() if marker.stop}
    overtaken = {member_id for member_id, stop in stops.items() if stop.last_index < index}
    # Without any marker, only the full backup shows whether there should be one.
    if overtaken == latest.keys() and (latest or not restored.backup.summary.has_markers):
        log.warning(
            "cannot prove that the backups have the old cluster's last write, because an earlier"
            " release saved them; stop the old members, and pass their data directories instead"
        )
        return None
    included = {member_id for member_id, stop in stops.items() if stop.last_write <= index}
    # If the cluster got beyond the ends of a quorum's logs, one of those members ran again.
    if _is_quorum(overtaken, restored.members):
        included -= overtaken
    if not _is_quorum(included, restored.members):
        doubtful = (member for member in restored.members if member.id not in included)
        raise unproven(
            ", ".join(_doubt(member, latest.get(member.id), index) for member in doubtful)
        )
    return max(latest[member_id].time for member_id in included)


def _is_quorum(member_ids: Collection[int], members: Iterable[Member]) -> bool:
    voters = [member.id for member in members if not member.is_learner]
    return 2 * sum(voter in member_ids for voter in voters) > len(voters)


def _doubt(member: Member, marker: Marker | None, index: int) -> str:
    name = member.name or f"member {member.id:x}"
    if marker is None or (marker.stop and marker.stop.last_write <= index):
        return f"{name} has not recorded its last stop in these locations"
    if marker.stop is None:
        return f"{name} is still running or could not record a clean stop"
    return f"{name} stopped at log entry {marker.stop.last_write} but the restore ends at {index}"


def unproven(reason: str) -> BackupError:
    """Return the error that refuses a move from backups."""
    return BackupError(
        f"cannot prove that the backups have the old cluster's last write: {reason};"
        f" {_USE_DATA_DIRECTORIES}"
    )
