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

# "etcdcluster" at `/version` once the leader has set the cluster version. etcd always stores it
# with a patch level of 0.
CLUSTER_VERSION: Final = "3.6.0"

# "etcdcluster" at `/version` until the cluster version is set.
UNDECIDED_CLUSTER_VERSION: Final = "not_decided"

# Compiled modules are installed next to their sources, and Python imports them in preference.
IS_COMPILED: Final = not errors.__file__.endswith((".py", ".pyc"))


def major_minor(version: str) -> str:
    """Shorten a version for log lines, for example "3.6.0" to "3.6"."""
    return ".".join(version.split(".")[:2])
