"""The person who deploys a cluster on the machines of `machines.py`."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from pyetcd.deployment import settings
from scripts.harness.releases import extract, interpreter
from tests.docs import pipx
from tests.docs.machines import Machines

# Longer than any command takes on a busy machine
_SECONDS: Final = 400
# New members need a few seconds to find each other and to save their first backups, and a busy
# machine can cause a warning about a slow disk at any time.
HEALTHY: Final = "until pyetcdctl health; do sleep 1; done"
MEMBERS: Final = "node1=10.0.0.1 node2=10.0.0.2 node3=10.0.0.3"
HOSTS: Final = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
# The application's user, prefix and folder
APP: Final = "app"


class Administrator:
    """Types commands into a terminal, and answers every question with yes."""

    def __init__(self, machines: Machines, directory: Path) -> None:
        self.machines = machines
        self.home = self.directory = directory
        self.folder = directory / "cluster" / "admin"
        # Lists the keys that the clients of `writing` have written
        self.acknowledged = directory / "acknowledged"
        self.acknowledged.touch()
        self.install()

    @property
    def members(self) -> dict[str, str]:
        """The hosts that the folder lists, by the names of their members."""
        path = self.folder / "shared.env"
        members = settings.parse_member_list(settings.parse(path.read_bytes(), path), path)
        return {member.name: str(member.host) for member in members}

    def deploy(self, source: Path, *lines: str, flags: str = "", commit: str = "HEAD") -> None:
        """Deploy three members with these settings and the application, and go to `folder`.

        `flags` are for `init`, and the administrator uses the commands of `commit`.
        """
        pyetcd = "pyetcd" if commit == "HEAD" else command_of(commit)
        self.machines.boot(*(host for host in HOSTS if host not in self.machines.running))
        self.run(f"{pyetcd} init {MEMBERS} {flags}\ncd {self.folder}")
        self.run(f"{pyetcd} init client {APP} --prefix {APP}/")
        self.configure(*lines)
        self.run(f"{pyetcd} apply --yes --source {source}")

    def configure(self, *lines: str) -> None:
        """Add settings to the folder."""
        with (self.folder / "shared.env").open("a") as shared:
            shared.writelines(f"{line}\n" for line in lines)

    def deliver(self) -> None:
        """Give the application its current folder."""
        shutil.copytree(self.folder.parent / "clients" / APP, self.home / APP, dirs_exist_ok=True)

    def install(self, extra: str = "") -> None:
        """Install pyetcd as the README says, or with an extra such as s3."""
        self._commands = pipx.install(self.home / ".pipx", extra)

    def run(self, commands: str) -> str:
        """Run commands that must succeed, and return their output."""
        keyboard, terminal = os.openpty()
        os.write(keyboard, b"y\n" * 5)
        place = self.home / ".directory"
        # Only `pyetcd apply` asks questions; other programs would take the answers for input.
        script = f'pyetcd() {{ command pyetcd "$@" <&{terminal}; }}\n{commands}\npwd > {place}'
        try:
            with self.start(script, pass_fds=[terminal]) as shell:
                try:
                    output, _ = shell.communicate(timeout=_SECONDS)
                except subprocess.TimeoutExpired as error:
                    error.add_note((error.output or b"").decode(errors="replace"))
                    raise
                finally:
                    shell.kill()
        finally:
            os.close(keyboard)
            os.close(terminal)
        print(f"$ {commands}\n{output}")  # noqa: T201 (shown after a failure)
        assert shell.returncode == 0, f"{commands}\n{output}"
        assert "Traceback" not in output
        self.directory = Path(place.read_text().strip())
        return output

    def fail(self, command: str) -> str:
        """Run a command that must fail, and return its output."""
        return self.run(f"if {command}; then echo it succeeded; false; fi")

    def refusal(self, command: str = "pyetcd apply", status: int = 1) -> str:
        """Run a command that must exit with this status, and return its output."""
        return self.run(f"if {command}; then echo it succeeded; false; else test $? = {status}; fi")

    def on(self, host: str, commands: str) -> str:
        """Run commands that must succeed on a machine as root, and return their output."""
        return self.run(f"on {host} {shlex.quote(commands)}")

    def everywhere(self, commands: str) -> list[str]:
        """Run commands that do not wait on each member's machine, and return their output."""
        return [self.machines.run(host, commands) for host in self.members.values()]

    def steps(self, command: str) -> list[str]:
        """Run `pyetcd init`, and return the commands that it prints."""
        return re.findall(r"^  (\w+ .*)$", self.run(command), re.MULTILINE)

    def start(self, commands: str, **options) -> subprocess.Popen[str]:
        """Start commands, and do not wait for them."""
        variables = {name: text for name, text in os.environ.items() if not name.startswith("ETCD")}
        variables["PATH"] = f"{self._commands}:{Path(sys.executable).parent}:{variables['PATH']}"
        return subprocess.Popen(
            self.machines.beside(["bash", "-ec", commands]),
            cwd=self.directory,
            env=variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            **{"stdin": subprocess.PIPE} | options,
        )

    @contextmanager
    def writing(self, folder: Path | str = ".", *, may_fail: bool = True) -> Iterator[None]:
        """Check that a client with this folder keeps its lock and its writes during a block.

        Unless `may_fail` is set, every write must also succeed.
        """
        program = Path(__file__).with_name("writer.py")
        command = f"PYETCDCTL_DIR={folder} exec python {program} {self.acknowledged}"
        with self.start(command) as writer:
            try:
                assert writer.stdout is not None
                assert writer.stdout.readline() == "locked\n", writer.communicate()[0]
                yield
                output, _ = writer.communicate(timeout=_SECONDS)
                print(output)  # noqa: T201 (shown after a failure)
                assert writer.returncode == 0, output
                assert may_fail or "has failed" not in output
            finally:
                writer.kill()


def command_of(commit: str) -> str:
    """Return the command `pyetcd` of an earlier commit. Nobody answers its questions."""
    sources = extract(commit) or pytest.skip(f"git lacks {commit}")
    return f"{shlex.join(interpreter(sources))} -m pyetcd"
