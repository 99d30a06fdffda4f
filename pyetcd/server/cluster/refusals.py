"""Suggests which flags to correct when a peer rejects a connection."""

from typing import Final

# The reason that a member gives when it rejects a peer from another cluster
CLUSTER_MISMATCH: Final = "cluster ID mismatch"

# Advice for the operator, keyed by a substring of the rejection message from `raft.transport`
_FLAGS: Final = {
    CLUSTER_MISMATCH: (
        "--initial-cluster and --initial-cluster-token must be the same on all members, and"
        " --data-dir must not belong to another cluster"
    ),
    "cannot be its own peer": (
        "each member needs its own --name, --initial-advertise-peer-urls and --data-dir"
    ),
}
_ID_MISMATCH: Final = "member ID mismatch"
_PEER_URLS: Final = (
    "correct the peer URLs in --initial-cluster; a member that joins a cluster needs"
    " --initial-cluster-state existing or auto"
)


def name_flags(refusal: str, *, is_list_of_flags: bool) -> str:
    """Return advice on which flags to correct, or "" if there is none.

    `is_list_of_flags` is true while the membership still comes from `--initial-cluster`. Later on,
    an ID mismatch only means that a lagging member dialed a peer that has since been replaced.
    """
    if _ID_MISMATCH in refusal:
        return _PEER_URLS if is_list_of_flags else ""
    return next((flags for problem, flags in _FLAGS.items() if problem in refusal), "")
