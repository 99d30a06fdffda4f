"""Compares the backups with the log of a member that is about to force a new cluster."""

import shlex

from pyetcd.bootstrap import Comparison
from pyetcd.maintenance.archive.branches import Branches, ancestry_of
from pyetcd.maintenance.archive.catalog import Catalog, History
from pyetcd.maintenance.archive.choice import current_histories
from pyetcd.maintenance.archive.location import Location


def compare_with_log(location: Location, cluster_id: int, raft_index: int) -> Comparison:
    """Compare with a log that ends at `raft_index`. Blocks, and may raise OSError."""
    branches = Branches(location, Catalog(location).read())
    advice = ""
    for history in current_histories(branches, lambda _: False):
        if lead := _describe_lead(branches, history, cluster_id, raft_index):
            command = ["pyetcdctl", "snapshot", "restore", str(location)]
            advice = (
                f"this member is behind its own backups, which hold {lead}; to keep those writes,"
                " stop it and restore the backups instead, with your --initial-cluster:"
                f" {shlex.join([*command, '--from', history[-1].name.file])}"
            )
    return Comparison(branches.highest_revision(), advice)


def _describe_lead(branches: Branches, history: History, cluster_id: int, raft_index: int) -> str:
    """Describe what a history holds beyond the member's log, or return "" if it holds nothing."""
    end, ancestry = branches.end_of(history), ancestry_of(history)
    if end.cluster_id == cluster_id and end.raft_index > raft_index:
        return f"the log up to entry {end.raft_index}, while its own ends at {raft_index}"
    if end.cluster_id != cluster_id and ancestry is not None and ancestry.cluster_id == cluster_id:
        return f"cluster {end.cluster_id:x}, which was restored from this one"
    return ""
