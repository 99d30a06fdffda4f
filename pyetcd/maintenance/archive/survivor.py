"""Compares the backups with the log of a member that is about to force a new cluster."""

import shlex
from typing import Final

from pyetcd.bootstrap import Comparison, Survivor
from pyetcd.maintenance.archive.branches import Branches, ancestry_of
from pyetcd.maintenance.archive.catalog import Catalog, History
from pyetcd.maintenance.archive.choice.survey import current_histories
from pyetcd.maintenance.archive.location import Location

# An invalid value, because a restore without the flag would create a member named "default"
_PLACEHOLDER: Final = "NAME=PEER_URL,..."


def compare_with_log(location: Location, survivor: Survivor) -> Comparison:
    """Return the evidence and the advice for `survivor`. Blocks, and may raise OSError."""
    branches = Branches(location, Catalog(location).read())
    advice = ""
    own = [history for history in branches.listing.histories if _is_own(history, survivor)]
    for history in current_histories(branches, lambda _: False):
        # After a wrong clock, an earlier branch can have higher revisions and remain current.
        if history not in own and any(branches.follows(later, history) for later in own):
            continue
        if lead := _describe_lead(branches, history, survivor):
            command = ["pyetcdctl", "snapshot", "restore", str(location)]
            command += ["--from", history[-1].name.file, "--initial-cluster", _PLACEHOLDER]
            advice = (
                f"this member is behind its own backups, which hold {lead}; to keep those writes,"
                " and drop any made since forcing, stop it, move its data directory away, and"
                f" restore the backups with your members filled in: {shlex.join(command)}"
            )
    return Comparison(branches.highest_revision(), advice)


def _is_own(history: History, survivor: Survivor) -> bool:
    """Return whether a history records the same restore or forced start as the member."""
    is_same_cluster = history[0].name.cluster_id == survivor.cluster_id
    ancestry = ancestry_of(history)
    return is_same_cluster and ancestry is not None and ancestry.matches(survivor.ancestry)


def _describe_lead(branches: Branches, history: History, survivor: Survivor) -> str:
    """Describe what a history holds beyond the member's log, or return "" if it holds nothing."""
    end, ancestry = branches.end_of(history), ancestry_of(history)
    cluster_id, own, raft_index = survivor
    is_same_cluster = end.cluster_id == cluster_id
    if ancestry is not None and not _is_own(history, survivor):
        if not is_same_cluster and ancestry.cluster_id == cluster_id:
            return f"cluster {end.cluster_id:x}, which was restored from this one"
        if ancestry.first_revision > (max(own.first_revision, own.revision) if own else 0):
            return f"a later branch, which began at revision {ancestry.first_revision}"
    if is_same_cluster and end.raft_index > raft_index:
        return f"the log up to entry {end.raft_index}, while its own ends at {raft_index}"
    return ""
