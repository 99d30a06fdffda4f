"""Finds the cgroups that limit this process."""

import os
from collections.abc import Iterator
from pathlib import Path, PurePosixPath


def directories(controller: str, root: Path) -> Iterator[Path]:
    """Yield this process's cgroups and their ancestors, in versions 1 and 2. Some may not exist.

    `controller` is a name such as "cpu", and `root` is the directory with `proc` and `sys`.
    """
    try:
        lines = os.fsdecode((root / "proc/self/cgroup").read_bytes()).splitlines()
    except OSError:
        return  # not Linux
    for line in lines:
        controllers, _, group = line.partition(":")[2].partition(":")
        if not controllers:
            mount = root / "sys/fs/cgroup"
        elif controller in controllers.split(","):
            mount = root / "sys/fs/cgroup" / controller
        else:
            continue
        # Without a cgroup namespace, `group` is a path on the host, but the container has only its
        # own cgroup mounted, at the root. Walking up the ancestors eventually reaches that root.
        path = PurePosixPath(group.lstrip("/"))
        if ".." not in path.parts:
            yield from (mount / ancestor for ancestor in (path, *path.parents))
