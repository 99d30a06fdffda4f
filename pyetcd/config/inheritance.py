"""Keeps a temporary member away from the real cluster whose settings are in the environment."""

import os
from collections.abc import Iterable
from typing import Final

# The prefixes of the flags that could lead to the files, backups or members of another cluster
_OTHER_CLUSTER: Final = (
    *("config-file", "discovery", "wal-dir", "take-over-data-dir"),
    *("backup-", "if-backups-exist", "audit-log-output"),
)


def harmless_variables(also_without: Iterable[str] = ()) -> dict[str, str]:
    """Return the environment for such a member. `also_without` has further prefixes of flags."""
    flags = (*_OTHER_CLUSTER, *also_without)
    ignored = tuple(f"ETCD_{flag.upper().replace('-', '_')}" for flag in flags)
    return {name: value for name, value in os.environ.items() if not name.startswith(ignored)}
