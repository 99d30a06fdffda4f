"""Reads how many CPUs this process may use, which in a container is fewer than the host has."""

import math
import os
from pathlib import Path

from pyetcd.base.system import cgroups


def usable_cpus(root: Path = Path("/")) -> int:
    """Return the number of CPUs that both the affinity and the cgroup quotas allow, rounded up.

    `root` is the directory that contains `proc` and `sys`.
    """
    affinity = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else ()
    quotas = map(_quota, cgroups.directories("cpu", root))
    return math.ceil(min([len(affinity) or os.cpu_count() or 1, *quotas]))


def _quota(cgroup: Path) -> float:
    for names in ["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]:
        try:
            words = b" ".join((cgroup / name).read_bytes() for name in names).split()
            quota, period = map(int, words)
        except OSError, ValueError:
            continue  # The file belongs to the other version of cgroups, or it contains "max".
        if quota > 0 and period > 0:
            return quota / period
    return math.inf
