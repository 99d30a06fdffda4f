"""Names the flags to correct when another member refuses a connection."""

from typing import Final

# How a member refuses one of another cluster.
CLUSTER_MISMATCH: Final = "cluster ID mismatch"

# The beginnings of the refusals in `raft.transport`.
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
    """Return which flags the user has to correct, or "".

    `is_list_of_flags` tells whether the members are still those of `-initial-cluster`. Later, a
    member that lags behind dials some that were replaced meanwhile, and no flag is wrong.
    """
    if _ID_MISMATCH in refusal:
        return _PEER_URLS if is_list_of_flags else ""
    return next((flags for problem, flags in _FLAGS.items() if problem in refusal), "")
