"""Compares the backups with the log of a member that is about to force a new cluster."""

from typing import Final

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import History, ancestry_of
from pyetcd.backup.archive.choice.survey import current_histories
from pyetcd.backup.evidence import Comparison, Survivor
from pyetcd.base.system import shell
from pyetcd.server.branches.ancestry import is_same_start

# An invalid value, because a restore without the flag would create a member named "default"
_PLACEHOLDER: Final = "NAME=PEER_URL,..."


def compare_with_log(branches: Branches, survivor: Survivor) -> Comparison:
    """Return the evidence and the advice for `survivor`. Blocks, and may raise OSError."""
    advice, needs_branch = "", False
    first_revision = survivor.ancestry.first_revision if survivor.ancestry else 0
    for history, is_successor in _rivals(branches, survivor):
        if lead := _describe_lead(branches, history, survivor, is_successor=is_successor):
            command = ["pyetcdctl", "snapshot", "restore", str(branches.location)]
            command += ["--from", history[-1].name.file, "--initial-cluster", _PLACEHOLDER]
            advice = (
                f"this member is behind its own backups, which hold {lead}; to keep those writes,"
                " and drop any made since forcing, stop it, move its data directory away, and"
                f" restore the backups with your members filled in: {shell.join(command)}"
            )
            needs_branch |= history[-1].summary.revision >= first_revision
    return Comparison(branches.highest_revisions(survivor.cluster_id), advice, needs_branch)


def _rivals(branches: Branches, survivor: Survivor) -> list[tuple[History, bool]]:
    """Return the histories that may be ahead of the member, and whether each replaced its own."""
    current = current_histories(branches)
    own = [history for history in branches.listing.histories if _is_own(history, survivor)]
    if not own:
        return [(history, False) for history in current]
    # As long as the member's branch is current, the others belong to other clusters.
    return [(history, False) for history in own if history in current] or [
        (history, True)
        for history in current
        if any(branches.follows(history, earlier) for earlier in own)
    ]


def _is_own(history: History, survivor: Survivor) -> bool:
    """Return whether a history records the same origin as the member."""
    is_same_cluster = history[0].name.cluster_id == survivor.cluster_id
    return is_same_cluster and is_same_start(ancestry_of(history), survivor.ancestry)


def _describe_lead(
    branches: Branches, history: History, survivor: Survivor, *, is_successor: bool
) -> str:
    """Describe what a history holds beyond the member's log, or return "" if it holds nothing."""
    end, ancestry = branches.end_of(history), ancestry_of(history)
    cluster_id, own, raft_index = survivor
    is_same_cluster = end.cluster_id == cluster_id
    if ancestry is not None and not _is_own(history, survivor):
        if not is_same_cluster and ancestry.cluster_id == cluster_id:
            return f"cluster {end.cluster_id:x}, which was restored from this one"
        began = max(own.first_revision, own.revision) if own else 0
        if is_successor or ancestry.first_revision > began:
            first = ancestry.first_revision or ancestry.revision
            return f"a later branch, which began at revision {first}"
    if is_same_cluster and end.raft_index > raft_index:
        return f"the log up to entry {end.raft_index}, while its own ends at {raft_index}"
    return ""
