"""Limits the CPU time of a member with a cgroup, as a container's CPU limit does. Needs root."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from scripts.harness.processes import Member

_MOUNT: Final = Path("/sys/fs/cgroup")
# The kernel's default, which Docker and Kubernetes keep
_PERIOD_MICROSECONDS: Final = 100_000


def why_not() -> str:
    """Return why quotas cannot be set here, or "" if they can."""
    controllers = _MOUNT / "cgroup.subtree_control"
    has_cpu = _is_version_1() or (controllers.exists() and "cpu" in controllers.read_text().split())
    if has_cpu and os.access(_parent(), os.W_OK):
        return ""
    return f"needs root and the CPU controller in {_MOUNT}"


@contextmanager
def own_cgroup(member: Member) -> Iterator[Path]:
    """Yield a new cgroup, in which the member starts from now on. Stops the member afterwards."""
    cgroup = _parent() / f"pyetcd-{os.getpid()}-{member.name}"
    cgroup.mkdir()
    with running_in(cgroup, member):
        yield cgroup


@contextmanager
def running_in(cgroup: Path, member: Member) -> Iterator[None]:
    """Start the member in a cgroup from now on. Stops it and removes the cgroup afterwards."""
    join = 'echo $$ > "$0/cgroup.procs"; exec "$@"'
    member.command = ["sh", "-ec", join, str(cgroup), *member.command]
    try:
        yield
    finally:
        member.close()
        cgroup.rmdir()


def set_quotas(cgroups: list[Path], cpus: float) -> None:
    name = "cpu.cfs_quota_us" if _is_version_1() else "cpu.max"
    for cgroup in cgroups:
        (cgroup / name).write_text(str(round(cpus * _PERIOD_MICROSECONDS)))


def _is_version_1() -> bool:
    return (_MOUNT / "cpu/cpu.cfs_quota_us").exists()


def _parent() -> Path:
    return _MOUNT / "cpu" if _is_version_1() else _MOUNT
