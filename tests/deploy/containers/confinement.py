"""Runs a container runtime in its own namespaces and cgroups, where it cannot change the host."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from scripts.harness.processes import wait_for
from tests.deploy.containers.systems import TOOLS

_CONTROLLERS: Final = ("memory", "devices", "freezer", "pids", "cpuset", "cpu", "cpuacct", "blkio")
_CGROUPS: Final = Path("/sys/fs/cgroup")
# With version 2 of cgroups, this file lists the controllers that a new group gets.
_ENABLED: Final = _CGROUPS / "cgroup.subtree_control"
_UNSHARE: Final = ("unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child")
# After the fork, because version 2 delegates controllers only from a group without processes.
_JOIN: Final = 'for path in $0; do echo 0 >"$path/cgroup.procs"; done; exec unshare --cgroup "$@"'


def why_not() -> str:
    """Return what this machine lacks for `confined`, or "" if nothing."""
    if sys.platform != "linux" or os.geteuid() != 0 or shutil.which("debootstrap") is None:
        return "needs Linux, root and debootstrap"
    if _ENABLED.exists():
        missing = {"cpu", "memory", "pids"} - set(_ENABLED.read_text().split())
    else:
        missing = set(_CONTROLLERS) - _own_cgroups().keys()
    return f"needs these controllers in {_CGROUPS}: {' '.join(sorted(missing))}" if missing else ""


@contextmanager
def confined(
    command: Sequence[str], state: Path, *, has_own_network: bool
) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command in the system `TOOLS`, and kill all its processes at the end.

    The directory `state` appears there as /state, and gets the output in the file `log`.
    `has_own_network` says that the caller runs in a network namespace that the command may change.
    """
    controllers = () if _ENABLED.exists() else _CONTROLLERS
    with ExitStack() as stack, (state / "log").open("w") as log:
        parents = [_own_cgroups()[name] for name in controllers] or [_CGROUPS]
        groups = " ".join(str(stack.enter_context(_child_of(parent))) for parent in parents)
        script = "sh", "-e", Path(__file__).with_suffix(".sh")
        arguments = TOOLS, state, " ".join(controllers), "own" if has_own_network else "host"
        enter = "setpriv", "--pdeathsig=KILL", *_UNSHARE, "sh", "-ec", _JOIN, groups
        process = subprocess.Popen(
            [*enter, *script, *arguments, *command],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        yield process


def _own_cgroups() -> dict[str, Path]:
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {name: Path(f"{_CGROUPS}/{name}{path}") for _, name, path in rows}


@contextmanager
def _child_of(parent: Path) -> Iterator[Path]:
    group = parent / f"pyetcd-containers-{os.getpid()}"

    def remove() -> bool:
        for directory, _, _ in os.walk(group, topdown=False):
            with suppress(OSError):
                os.rmdir(directory)
        return not group.exists()

    group.mkdir()
    try:
        for name in ("cpuset.cpus", "cpuset.mems"):
            if (parent / name).exists():
                (group / name).write_text((parent / name).read_text())
        yield group
    finally:
        wait_for(remove, 60, f"the processes in {group} to exit")
