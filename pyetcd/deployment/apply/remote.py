"""Runs the steps of steps.sh on a machine, through the user's own `ssh`."""

import base64
import re
import shlex
import shutil
import subprocess
import tarfile
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from importlib.resources import files
from io import BytesIO
from tempfile import TemporaryFile
from typing import IO, Final, NamedTuple

from pyetcd.deployment import InitError
from pyetcd.deployment.machines import Machine

# The first line of the input holds the script and its arguments. They thus need no quoting for the
# user's login shell, and appear neither in the process list nor in sudo's log.
_START: Final = (
    """sh -c '[ "$(id -u)" = 0 ] || set -- sudo -n; exec "$@" sh -c "$0"'"""
    """ 'read -r script && eval "$(echo "$script" | base64 -d)"'"""
)
_SSH: Final = ("ssh", "-T", "-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=20")
_HEARTBEAT_SECONDS: Final = 20
_REPORT: Final = re.compile(rb"pyetcd-report (\S+) (\S*)")
# A machine's output must not control the administrator's terminal.
_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
# What each step does, for error messages
_ACTIVITIES: Final = {
    "claim": "recording this run",
    "prepare": "preparing the program and the settings",
    "activate": "installing the changes",
    "start": "starting the member",
    "stop": "stopping the member",
    "confirm": "confirming the changes",
    "revert": "reverting the changes",
    "uninstall": "uninstalling pyetcd",
    "send_backups": "fetching the backups or data",
    "try_restore": "testing the backup",
    "restore": "restoring the backup",
    "set_aside": "moving the earlier data aside",
    "place": "installing the restored data",
}


class StepFailed(InitError):
    """A machine could not be reached, or a step failed on it."""


class Service(NamedTuple):
    """What systemd knows about the member."""

    # Whether it has a process, and whether that process has reported that it is ready
    is_running: bool = False
    is_active: bool = False
    is_enabled: bool = False
    # Whether it has exited since it was last started
    has_exited: bool = False
    invocation: str = ""
    # Why the member is waiting, if it is
    status: str = ""


class Installed(NamedTuple):
    """What a machine has. The defaults describe an empty one."""

    # The contents of the files that `status` in steps.sh reports, by name
    files: Mapping[str, bytes] = {}
    # The digests of all installed files, by path
    digests: Mapping[str, str] = {}
    # The output of `pyetcd --version`, which is empty if the program is missing or broken
    version: str = ""
    has_data: bool = False
    service: Service = Service()

    def text(self, name: str) -> str:
        return self.files.get(name, b"").decode(errors="replace").strip()

    def is_edited(self, path: str) -> bool:
        """Return whether a file exists that install.sh did not write in this form."""
        recorded = self.text("installed.sha256").splitlines()
        return path in self.digests and f"{self.digests[path]}  - {path}" not in recorded

    @property
    def is_unconfirmed(self) -> bool:
        """Whether a run was interrupted before it saw the last change work."""
        return "/etc/pyetcd/previous.tar" in self.digests

    @property
    def is_outdated(self) -> bool:
        """Whether the running member may predate its machine's settings or program."""
        is_marked = self.text("outdated-process") == self.service.invocation
        return self.service.is_running and (is_marked or self.has_edited_settings)

    @property
    def has_edited_settings(self) -> bool:
        return self.files.get("pyetcd.env") != self.files.get("generated.env")


class Remote:
    """A machine. Methods raise StepFailed."""

    def __init__(self, machine: Machine, run_id: str, say: Callable[[str], None]) -> None:
        self.machine = machine
        self._run_id = run_id
        self._say = say
        self._holder: subprocess.Popen[bytes] | None = None
        self._is_closed = threading.Event()

    def lock(self) -> str:
        """Lock the machine until `close`, and return "held".

        Returns "busy" if another run has the lock, or "same" if this run has it under another name.
        """
        pipe = subprocess.PIPE
        self._holder = holder = subprocess.Popen(
            self._command(), stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, bufsize=0
        )
        assert holder.stdin is not None
        assert holder.stdout is not None
        with suppress(BrokenPipeError):
            holder.stdin.write(self._script("hold"))
        outcome, reason = _await_report(holder.stdout)
        if outcome:
            threading.Thread(target=self._keep_lock, args=(holder.stdin,), daemon=True).start()
            return outcome
        if "sudo" in reason:
            reason += "; log in as root, or as a user who can run sudo without a password"
        raise StepFailed(reason or "ssh printed nothing")

    def close(self) -> None:
        self._is_closed.set()
        if self._holder is not None:
            try:
                self._holder.communicate(timeout=5)
            except subprocess.TimeoutExpired:
                self._holder.kill()
                self._holder.communicate()

    def status(self, data_dir: str) -> Installed:
        reports = self.run("status", data_dir)
        lines = reports["digests"].decode(errors="replace").splitlines()
        version = re.search(rb"pyetcd Version: (.*)", reports["version"])
        return Installed(
            reports,
            {path: digest for digest, _, path in (line.partition("  ") for line in lines)},
            _printable(version[1]) if version else "",
            "data" in reports,
            _parse_service(reports["service"]),
        )

    def service(self) -> Service:
        return _parse_service(self.run("service")["service"])

    def journal(self) -> str:
        return _printable(self.run("journal")["journal"])

    def run(
        self,
        step: str,
        *arguments: str,
        upload: Mapping[str, bytes] | IO[bytes] | None = None,
        download: IO[bytes] | None = None,
    ) -> dict[str, bytes]:
        """Run a step, show its output as it arrives, and return its reports by name.

        `upload` is a tar archive, or the files for one. `download` receives the step's archive.
        """
        with TemporaryFile() as payload, TemporaryFile() as errors:
            payload.write(self._script(step, *arguments))
            if isinstance(upload, Mapping):
                pack(upload, payload)
            elif upload is not None:
                upload.seek(0)
                shutil.copyfileobj(upload, payload)
            if upload is not None:
                pack({"complete": b""}, payload)
            payload.seek(0)
            with subprocess.Popen(
                self._command(),
                stdin=payload,
                stdout=subprocess.PIPE,
                stderr=errors if download else subprocess.STDOUT,
            ) as process:
                assert process.stdout is not None
                _, login = _await_report(process.stdout)
                if download is not None:
                    shutil.copyfileobj(process.stdout, download)
                reports = self._read(process.stdout)
            errors.seek(0)
            self._read(errors)
        if process.returncode:
            reason = f" ({login})" if login else ""
            activity = _ACTIVITIES.get(step, "checking the member")
            raise StepFailed(f"{activity} failed on {self.machine.host}{reason}")
        return reports

    def _read(self, output: IO[bytes]) -> dict[str, bytes]:
        """Show a step's messages, and return its reports."""
        reports = {}
        for line in output:
            if report := _REPORT.search(line):
                with suppress(ValueError):  # The connection was lost, so the step fails anyway.
                    reports[report[1].decode()] = base64.b64decode(report[2])
            elif text := _printable(line):
                self._say(f"  {self.machine.name}: {text}")
        return reports

    def _command(self) -> list[str]:
        return [*_SSH, str(self.machine.host), _START]

    def _script(self, step: str, *arguments: str) -> bytes:
        script = files(__package__).joinpath("steps.sh").read_text("utf-8")
        text = f"set -- {shlex.join((self._run_id, step, *arguments))}\n{script}"
        return base64.b64encode(text.encode()) + b"\n"

    def _keep_lock(self, connection: IO[bytes]) -> None:
        with suppress(OSError, ValueError):  # The next step notices a lost connection.
            while not self._is_closed.wait(_HEARTBEAT_SECONDS):
                connection.write(b"alive\n")


def pack(contents: Mapping[str, bytes], output: IO[bytes]) -> None:
    """Write a tar archive of files that only their owner can read."""
    with tarfile.open(fileobj=output, mode="w|") as archive:
        for name, content in contents.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o600
            archive.addfile(entry, BytesIO(content))


def in_folder(folder: str, contents: Mapping[str, bytes]) -> dict[str, bytes]:
    return {f"{folder}/{name}": content for name, content in contents.items()}


def _await_report(output: IO[bytes]) -> tuple[str, str]:
    """Skip the login's output. Return the first report, or else "" and the last line."""
    last = ""
    for line in output:
        if report := _REPORT.search(line):
            return base64.b64decode(report[2]).decode().strip(), ""
        last = _printable(line) or last
    return "", last


def _parse_service(output: bytes) -> Service:
    fields = dict(re.findall(r"^(\w+)=(.*)$", output.decode(errors="replace"), re.MULTILINE))
    return Service(
        is_running=fields.get("MainPID", "0") != "0",
        is_active=fields.get("ActiveState") == "active",
        is_enabled=fields.get("UnitFileState") == "enabled",
        has_exited=fields.get("NRestarts", "0") != "0"
        or (fields.get("ActiveState") in ("failed", "inactive") and not fields.get("Job")),
        invocation=fields.get("InvocationID", ""),
        status=_CONTROL.sub("", fields.get("StatusText", "")),
    )


def _printable(output: bytes) -> str:
    return _CONTROL.sub("", output.decode(errors="replace")).rstrip()
