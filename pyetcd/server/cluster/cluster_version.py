"""The etcd version that a cluster reports. The log and snapshots contain only `STORAGE_VERSION`."""

from typing import Final

from pyetcd.server.cluster.membership import Membership
from pyetcd.version import CLUSTER_VERSION, UNDECIDED_CLUSTER_VERSION

# Appended to a member's introduction. Without it, peers of the previous release would report
# `STORAGE_VERSION` during an upgrade.
ANNOUNCEMENT: Final = f" etcd={CLUSTER_VERSION}"


def cluster_version(cluster: Membership) -> str:
    return UNDECIDED_CLUSTER_VERSION if cluster.version is None else CLUSTER_VERSION
