"""Tells the audit log that a member starts from restored data, or with `--force-new-cluster`.

Both work on files while no member runs, so the start is the first chance to record them.
"""

import raft
from pyetcd.audit.classes import Audit
from pyetcd.audit.log import APPLIED, AuditLog, Sender, Target
from pyetcd.member.bootstrap.force_new_cluster import ForcedStart
from pyetcd.server.branches.ancestry import Ancestry


def record_recovery(
    audit: AuditLog,
    recovered: raft.Recovered,
    ancestry: Ancestry | None,
    forced: ForcedStart | None,
) -> None:
    """`ancestry` is that of the recovered snapshot, before any later entry has been applied."""

    def record(method: str, target: Target) -> None:
        audit.event(Audit.ADMIN, method, Sender(), [target]).finish(APPLIED)

    last = recovered.entries[-1] if recovered.entries else recovered.snapshot
    # The log ends where the branch begins only until a member has run with the restored data.
    if ancestry and last and ancestry.raft_index == (forced.last_index if forced else last.index):
        source = f"{ancestry.cluster_id:x}" if ancestry.cluster_id else ""
        record(
            "Cluster.Restore",
            {"cluster": source, "revision": ancestry.revision, "index": ancestry.raft_index},
        )
    if forced:
        removed = ",".join(f"{member:x}" for member in forced.removed_members)
        record("Cluster.ForceNewCluster", {"index": forced.last_index, "removed": removed})
