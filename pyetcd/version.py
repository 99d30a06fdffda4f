"""The version of pyetcd, and the version of etcd whose API it serves.

Clients use `/version` to find out what a server supports, so that page shows etcd's versions.
"""

from typing import Final

from pyetcd import errors

VERSION: Final = "1.3.0"

# The release to which a cluster can roll back, and the latest command version that it understands
PREVIOUS_RELEASE: Final = "1.2"
PREVIOUS_COMMAND_VERSION: Final = 3

# "etcdserver" at `/version`.
ETCD_VERSION: Final = "3.6.14"

# "etcdcluster" at `/version`, after the leader has set the cluster version. etcd stores it without
# the patch level.
CLUSTER_VERSION: Final = "3.6.0"

# "etcdcluster" at `/version` before that.
UNDECIDED_CLUSTER_VERSION: Final = "not_decided"

# Compiled modules lie beside their sources, where Python prefers them.
IS_COMPILED: Final = not errors.__file__.endswith((".py", ".pyc"))


def major_minor(version: str) -> str:
    """Return "3.6" for "3.6.0", as log lines show it."""
    return ".".join(version.split(".")[:2])
