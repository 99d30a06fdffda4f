"""Limits the memory of a member with a cgroup, as a container's memory limit does. Needs root."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from pyetcd.base.system import cgroups
from scripts.harness.cpu_quota import running_in
from scripts.harness.processes import Member

# The file with the limit, in versions 1 and 2
_LIMIT_FILES: Final = ("memory.limit_in_bytes", "memory.max")


def why_not() -> str:
    """Return why limits cannot be enforced here, or "" if they can."""
    with suppress(OSError):
        _new_limit_file().parent.rmdir()
        return ""
    return "needs root, and a cgroup whose children have the memory controller"


@contextmanager
def enforced(member: Member, mebibytes: int) -> Iterator[None]:
    """Start the member with this limit from now on. Stops the member afterwards."""
    limit_file = _new_limit_file()
    with running_in(limit_file.parent, member):
        limit_file.write_text(str(mebibytes << 20))
        yield


def _new_limit_file() -> Path:
    """Create a child of this process's cgroup, so that its limits still apply. Raises OSError."""
    for parent in cgroups.directories("memory", Path("/")):
        if (parent / "cgroup.procs").exists():
            cgroup = Path(tempfile.mkdtemp(prefix="pyetcd-", dir=parent))
            for name in _LIMIT_FILES:
                if (cgroup / name).exists():
                    return cgroup / name
            cgroup.rmdir()
            break
    raise OSError("a new cgroup has no memory controller")
