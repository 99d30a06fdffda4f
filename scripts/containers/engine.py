"""Runs Debian's Docker Engine in namespaces of its own, on a machine that has no engine."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from scripts.containers.systems import CACHE, TOOLS
from scripts.harness.processes import wait_for

_STATE: Final = CACHE / "engine"
_CONTROLLERS: Final = ("memory", "devices", "freezer", "pids", "cpuset", "cpu", "cpuacct", "blkio")
_UNSHARE: Final = (
    "unshare",
    "--cgroup",
    "--mount",
    "--uts",
    "--ipc",
    "--pid",
    "--fork",
    "--kill-child",
)
# For a build, which needs the host's network and must not change it
HOST_NETWORK: Final = (
    "--bridge=none",
    "--iptables=false",
    "--ip6tables=false",
    "--ip-forward=false",
)
OWN_NETWORK: Final = ("--dns=127.0.0.1",)


def is_running() -> bool:
    if shutil.which("docker") is None:
        return False
    return subprocess.run(["docker", "ps"], capture_output=True, check=False).returncode == 0


def can_start() -> bool:
    if sys.platform != "linux" or os.geteuid() != 0 or shutil.which("debootstrap") is None:
        return False
    return _own_cgroups().keys() >= set(_CONTROLLERS)


@contextmanager
def private_engine(options: tuple[str, ...]) -> Iterator[None]:
    """Run the engine, and make the `docker` command of this process and its children use it."""
    _install_client()
    with ExitStack() as stack, (_STATE / "log").open("w") as log:
        groups = [stack.enter_context(_child_of(_own_cgroups()[name])) for name in _CONTROLLERS]

        def join() -> None:
            for group in groups:
                (group / "cgroup.procs").write_text("0")

        script = Path(__file__).with_name("engine.sh")
        command = [*_UNSHARE, "sh", "-e", script, TOOLS, _STATE, " ".join(_CONTROLLERS), *options]
        engine = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", *command], stdout=log, stderr=log, preexec_fn=join
        )
        stack.enter_context(engine)
        stack.callback(engine.kill)
        wait_for(lambda: engine.poll() is not None or is_running(), 120, "the engine")
        assert engine.returncode is None, f"the engine has exited; see {log.name}"
        yield


def _install_client() -> None:
    for link, program in (
        (_STATE / "bin/docker", "usr/bin/docker"),
        (_STATE / "cli-plugins/docker-compose", "usr/libexec/docker/cli-plugins/docker-compose"),
    ):
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(TOOLS / program)
    os.environ["PATH"] = f"{_STATE / 'bin'}:{os.environ['PATH']}"
    os.environ["TESTCONTAINERS_HOST_OVERRIDE"] = "127.0.0.1"
    os.environ.update(
        DOCKER_CONFIG=str(_STATE), DOCKER_HOST=f"unix://{_STATE}/socket", DOCKER_BUILDKIT="0"
    )


def _own_cgroups() -> dict[str, Path]:
    rows = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {name: Path(f"/sys/fs/cgroup/{name}{path}") for _, name, path in rows}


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
