"""Runs Debian's Docker Engine in namespaces of its own, on a machine that has no engine."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import pytest

from scripts.harness.processes import wait_for
from tests.deploy.containers.confinement import confined
from tests.deploy.containers.systems import CACHE, TOOLS

_STATE: Final = CACHE / "engine"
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


@contextmanager
def private_engine(options: tuple[str, ...]) -> Iterator[None]:
    """Run the engine, and make the `docker` command of this process and its children use it."""
    _install_client()
    command = "dockerd", "--data-root=/state/data", "--host=unix:///state/socket", *options
    with (
        pytest.MonkeyPatch.context() as patch,
        confined(command, _STATE, has_own_network=options == OWN_NETWORK) as engine,
    ):
        patch.setenv("PATH", str(_STATE / "bin"), prepend=os.pathsep)
        patch.setenv("DOCKER_CONFIG", str(_STATE))
        patch.setenv("DOCKER_HOST", f"unix://{_STATE}/socket")
        patch.setenv("DOCKER_BUILDKIT", "0")
        patch.setenv("TESTCONTAINERS_HOST_OVERRIDE", "127.0.0.1")
        wait_for(lambda: engine.poll() is not None or is_running(), 120, "the engine")
        assert engine.returncode is None, f"the engine has exited; see {_STATE}/log"
        yield


def _install_client() -> None:
    for link, program in (
        (_STATE / "bin/docker", "usr/bin/docker"),
        (_STATE / "cli-plugins/docker-compose", "usr/libexec/docker/cli-plugins/docker-compose"),
    ):
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(TOOLS / program)
