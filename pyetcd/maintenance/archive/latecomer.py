"""Recognizes a member that is restored after the rest of its new cluster has started.

By then, the location also holds the new cluster's backups. A normal restore would skip past their
revisions too, giving the late member a different revision and cluster ID than its peers.
"""

from collections.abc import Callable

from pyetcd.maintenance.archive.branches import Branches
from pyetcd.maintenance.archive.catalog import Catalog, History
from pyetcd.maintenance.archive.choice import current_histories
from pyetcd.maintenance.archive.location import Location
from pyetcd.maintenance.archive.replay import newest_members
from pyetcd.maintenance.errors import BackupError


def find_awaiting(
    location: Location, name: str, id_at_revision: Callable[[int], int]
) -> int | None:
    """Return the first known revision of the cluster that is waiting for member `name`, or None.

    `id_at_revision` maps a starting revision to the cluster ID that this restore would assign.
    Raises OSError if the storage fails.
    """
    branches = Branches(location, Catalog(location).read())
    for history in current_histories(branches, lambda _: False):
        revision = history[0].summary.revision
        if id_at_revision(revision) == history[0].name.cluster_id:
            return revision if _awaits(branches, history, name) else None
    return None


def _awaits(branches: Branches, history: History, name: str) -> bool:
    """Return whether a majority of the members has started, but the member `name` never has."""
    try:
        members = newest_members(branches, history)
    except BackupError:
        return False
    absent = [it.name for it in members if not it.client_urls]
    return name in absent and 2 * len(absent) < len(members)
