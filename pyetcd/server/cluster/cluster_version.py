"""Determines the etcd version that a cluster reports, which is the lowest among its members.

The log and snapshots contain only `STORAGE_VERSION`. Members announce a higher version in the peer
handshake instead, so it drops again when a member is rolled back.
"""

from typing import Final

from pyetcd.server.cluster.membership import Membership
from pyetcd.server.interfaces import Peers
from pyetcd.version import CLUSTER_VERSION, UNDECIDED_CLUSTER_VERSION

# Appended to a member's introduction. Earlier releases ignore it.
ANNOUNCEMENT: Final = f" etcd={CLUSTER_VERSION}"


def cluster_version(cluster: Membership, peers: Peers) -> str:
    """Return the cluster version, ignoring members that have not connected since startup."""
    if cluster.version is None:
        return UNDECIDED_CLUSTER_VERSION
    introductions = filter(None, map(peers.introduction, cluster.members))
    are_upgraded = all(ANNOUNCEMENT in text for text in introductions)
    return CLUSTER_VERSION if are_upgraded else cluster.version
