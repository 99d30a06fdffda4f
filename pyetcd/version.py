"""The version of pyetcd, and the version of etcd whose API it serves.

`/version` reports etcd's version numbers, because clients use them to detect supported features.
Do not move this file: the `pyetcd apply` of every release recognizes the sources by it.
"""

import re
from typing import Final

from pyetcd.protocol import v2_errors

VERSION: Final = "2.0.0"

# The release to which a cluster can roll back, and the latest command version that it understands
PREVIOUS_RELEASE: Final = "1.11"
PREVIOUS_COMMAND_VERSION: Final = 3

# The value of "etcdserver" in the `/version` response.
ETCD_VERSION: Final = "3.7.5"

# The value of "etcdcluster" in that response. Its patch level is always 0.
CLUSTER_VERSION: Final = "3.7.0"

# The version in the log and in snapshots. It stays at 3.6, because etcd 3.6 rejects a snapshot of a
# later version.
STORAGE_VERSION: Final = "3.6.0"

# The value of "etcdcluster" until the cluster version is set.
UNDECIDED_CLUSTER_VERSION: Final = "not_decided"

# Whether pyetcd runs compiled, judging by the file from which `v2_errors` was loaded.
IS_COMPILED: Final = not v2_errors.__file__.endswith((".py", ".pyc"))


def major_minor(version: str) -> str:
    """Shorten a version for log lines, for example "3.6.0" to "3.6"."""
    return ".".join(version.split(".")[:2])


def version_key(version: str) -> tuple[int, ...]:
    """Return the numbers in a version, which order "1.9.0" before "1.10.0", unlike its text."""
    return tuple(map(int, re.findall(r"[0-9]{1,9}", version)))
