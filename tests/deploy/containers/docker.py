"""Starts containers, volumes and Compose projects under names of their own, and removes them."""

import secrets
import shlex
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from scripts.harness.processes import wait_for
from scripts.harness.releases import ROOT

IMAGE: Final = "pyetcd-test"
# The image of release 1.7, and stand-ins that run real etcd in the layouts of two other images
OLD_IMAGE: Final = "pyetcd-test-old"
ETCD_IMAGE: Final = "pyetcd-test-etcd"
BITNAMI_IMAGE: Final = "pyetcd-test-bitnami"
SECONDS: Final = 120
READY: Final = "ready to serve client requests"


def docker(line: str, *, status: int | None = 0, seconds: float = SECONDS) -> str:
    """Run a command of Docker, require its exit status unless None, and return all its output."""
    done = subprocess.run(
        ["docker", *shlex.split(line)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=seconds,
        check=False,
    )
    assert status in (None, done.returncode), f"docker {line}: {done.returncode}\n{done.stdout}"
    return done.stdout.strip()


def state_of(container: str, field: str) -> str:
    return docker(f"inspect --format={{{{.State.{field}}}}} {container}")


def wait_for_log(container: str, text: str) -> None:
    def has_logged() -> bool:
        is_running = state_of(container, "Running") == "true"
        log = docker(f"logs --since={state_of(container, 'StartedAt')} {container}")
        assert is_running or text in log, f"the container has exited without {text!r}:\n{log}"
        return text in log

    wait_for(has_logged, SECONDS, repr(text))


class Resources(ExitStack):
    """What one test has created."""

    def volume(self) -> str:
        name = docker(f"volume create {_new_name()}")
        self.callback(docker, f"volume rm {name}")
        return name

    def start(self, arguments: str, until: str = READY) -> str:
        """Start a container, and return its name once it has logged a text."""
        name = _new_name()
        self.callback(docker, f"rm --force --volumes {name}")
        docker(f"run --detach --name={name} {arguments}")
        wait_for_log(name, until)
        return name

    def compose(self) -> tuple[str, Callable[[str], str]]:
        """Return the name of a project with our Compose file, and a function for its commands."""
        name, directory = _new_name(), Path(self.enter_context(tempfile.TemporaryDirectory()))
        text = (ROOT / "deploy" / "compose.yaml").read_text()
        text = text.replace("image: pyetcd", f"image: {IMAGE}").replace(":2379:2379", "::2379")
        (directory / "compose.yaml").write_text(text)
        (directory / ".env").write_text("ETCD_ROOT_PASSWORD='pa$$ word'\n")

        def compose(line: str) -> str:
            return docker(f"compose --project-name={name} --file={directory}/compose.yaml {line}")

        self.callback(compose, "down --volumes --timeout=0")
        return name, compose


def _new_name() -> str:
    return f"pyetcd-test-{secrets.token_hex(4)}"
