"""Recognizes a member that is restored after the rest of its new cluster has started.

By then, the location also holds the new cluster's backups. A normal restore would skip past their
revisions too, giving the late member a different revision and cluster ID than its peers.
"""

from collections.abc import Callable, Sequence

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import History
from pyetcd.backup.archive.choice.survey import Survey
from pyetcd.backup.archive.replay import replay_to
from pyetcd.backup.errors import BackupError
from pyetcd.protocol.majority import is_majority
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS


def find_awaiting(
    listed: Sequence[Branches], state: tuple[int, int, int], name: str, id_of: Callable[[int], int]
) -> int | None:
    """Return the later revisions that the cluster waiting for member `name` skipped, or None.

    `state` is the cluster ID, log index and revision of the restored data. `id_of` maps a number of
    later revisions to the cluster ID that this restore would assign. Raises OSError.
    """
    survey = Survey(listed)
    for branch in survey.locations.current():
        sources = [survey.source_of(copy) for copy in branch]
        own = [history for _, history in sources]
        rest = ([one for one in each.listing.histories if one not in own] for each in listed)
        limited = map(Branches.limited_to, listed, rest, strict=True)
        later = max(each.revisions_after(*state) for each in limited)
        # The estimate has a margin for any change files that the omitted backups leave behind.
        margin = 2 * SKIPPED_REVISIONS
        for earlier in (later, max(later - margin, 0)):
            if id_of(earlier) == branch[0].cluster_id:
                return earlier if _awaits(*sources[0], name) else None
    return None


def _awaits(branches: Branches, history: History, name: str) -> bool:
    """Return whether a majority of the members has started, but the member `name` never has."""
    try:
        members = replay_to(branches, history).applier.cluster.in_order()
    except BackupError:
        return False
    absent = [member.name for member in members if not member.client_urls]
    return name in absent and is_majority(len(members) - len(absent), len(members))
