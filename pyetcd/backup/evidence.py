"""What a starting member learns from its backups, and what it tells them about itself."""

from typing import NamedTuple

from pyetcd.backup.branch_choice import Copy
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.branches.revision_floor import Revisions


class NewestBackup(NamedTuple):
    """The newest full backup in a member's `--backup-dir`."""

    # The backup's path, or "" if there is no backup. File names sort chronologically.
    path: str = ""
    # The backup's cluster ID and generation, which identify its history; "" for an unreadable file.
    history: str = ""
    # The index of the last entry that can be restored, including the changes after the backup.
    last_index: int = 0
    # All readable histories in the location
    copies: tuple[Copy, ...] = ()


class Survivor(NamedTuple):
    """The branch of a member that is about to force a new cluster, and the end of its log."""

    cluster_id: int
    ancestry: Ancestry | None
    raft_index: int


class Comparison(NamedTuple):
    # The highest revisions that the backups show
    known: Revisions = Revisions()
    # If the backups are ahead of the member: by how much, and how to restore them
    advice: str = ""
    # Whether the member has yet to raise its revisions above those of the writes that it lacks
    needs_branch: bool = False
