"""The person who deploys a cluster on the machines of `machines.py`, and what they deploy."""

import os
import re
import shlex
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import Final

from tests.docs import pipx
from tests.docs.machines import Machines

# Longer than any command takes on a busy machine
_SECONDS: Final = 400
# New members need a few seconds to find each other and to save their first backups, and a busy
# machine can cause a warning about a slow disk at any time.
HEALTHY: Final = "until pyetcdctl health; do sleep 1; done"
# For `release`: a program that accepts all settings and becomes ready, but serves nothing
IDLE: Final = """\
[ "$*" != "-m pyetcd" ] || exec $PYTHON -S -c 'import _signal, _socket
_socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM).sendto(b"READY=1", "\\0notify")
_signal.pause()'
[ "$1" = -m ] || exit 0"""


class Administrator:
    """Types commands into a terminal, and answers every question with yes."""

    def __init__(self, machines: Machines, directory: Path) -> None:
        self._machines = machines
        self.home = self.directory = directory
        self.install()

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

    def on(self, host: str, commands: str) -> str:
        """Run commands that must succeed on a machine, and return their output."""
        return self.run(f"ssh {host} {shlex.quote(commands)}")

    def steps(self, command: str) -> list[str]:
        """Run `pyetcd init`, and return the commands that it prints."""
        return re.findall(r"^  (\w+ .*)$", self.run(command), re.MULTILINE)

    def start(self, commands: str, **options) -> subprocess.Popen[str]:
        """Start commands, and do not wait for them."""
        variables = {name: text for name, text in os.environ.items() if not name.startswith("ETCD")}
        variables["PATH"] = f"{self._commands}:{Path(sys.executable).parent}:{variables['PATH']}"
        return subprocess.Popen(
            self._machines.beside(["bash", "-ec", commands]),
            cwd=self.directory,
            env=variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            **{"stdin": subprocess.PIPE} | options,
        )

    @contextmanager
    def writing(self, folder: str = ".") -> Iterator[None]:
        """Check that a client with this folder keeps its lock and its writes during a block."""
        program = Path(__file__).with_name("writer.py")
        with self.start(f"PYETCDCTL_DIR={folder} exec python {program}") as writer:
            try:
                assert writer.stdout is not None
                assert writer.stdout.readline() == "locked\n", writer.communicate()[0]
                yield
                output, _ = writer.communicate()
                print(output)  # noqa: T201 (shown after a failure)
                assert writer.returncode == 0, output
            finally:
                writer.kill()


def release(path: Path, program: str = "") -> None:
    """Write a source archive for the stand-in for pip. `program` runs before each command."""
    contents = {"pyetcd/version.py": b"", "program": f"VERSION={path.stem}\n{program}".encode()}
    with tarfile.open(path, "w") as archive:
        for name, content in contents.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, BytesIO(content))
