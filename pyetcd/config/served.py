"""The files through which `pyetcd apply` tells its members whether they may start empty.

They are files rather than settings, because they need no restart. Each line names a cluster, so
other members on the same machine are unaffected.
"""

import hashlib
from pathlib import Path
from typing import Final

# Lists the cluster once it has served
SERVED_FILE: Final = "/etc/pyetcd/served"
# Lists the cluster only while `pyetcd apply --start-over` runs
START_OVER_FILE: Final = "/run/pyetcd-start-over"


def cluster_line(token: str) -> str:
    """Return the line for a cluster, given its --initial-cluster-token."""
    return hashlib.sha256(token.encode(errors="surrogateescape")).hexdigest()


def lists_cluster(path: str, token: str) -> bool:
    """Return whether a file exists and names the cluster. Raises OSError."""
    try:
        return cluster_line(token).encode() in Path(path).read_bytes().split()
    except FileNotFoundError, NotADirectoryError:
        return False
