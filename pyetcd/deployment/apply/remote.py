"""Runs the steps of steps.sh on a machine, through one login with the user's own `ssh`."""

import base64
import gzip
import json
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from importlib.resources import files
from io import BytesIO
from tempfile import TemporaryFile, mkdtemp
from typing import IO, Final, NamedTuple

from pyetcd.deployment import InitError
from pyetcd.deployment.apply.relay import RESPONSE_SECONDS
from pyetcd.deployment.machines import PEER_PORT, Machine

# The first line of the input holds the script and its arguments. They thus need no quoting for the
# user's login shell, and appear neither in the process list nor in sudo's log.
_START: Final = (
    """sh -c '[ "$(id -u)" = 0 ] || set -- sudo -n; exec "$@" sh -c "$0"'"""
    """ 'read -r script && eval "$(echo "$script" | base64 -d)"'"""
)
_SSH: Final = (
    *("ssh", "-T", "-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=20"),
    # ssh refuses to run a command if the user's configuration has one too.
    *("-o", "RemoteCommand=none"),
)
_HEARTBEAT_SECONDS: Final = 20
_REPORT: Final = re.compile(rb"pyetcd-report (\S+) (\S*)")
# A machine's output must not control the administrator's terminal.
_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
# The default of --timeout. A longer one extends the steps' time limits in proportion.
TIMEOUT_SECONDS: Final = 300.0
_MINUTE: Final = 60.0
# What each step does, for error messages, and its time limit in minutes
_STEPS: Final = {
    "claim": ("recording this run", 1),
    "record": ("recording the state of the cluster", 1),
    "start_over": ("allowing an empty cluster", 1),
    "take_back": ("correcting the owners", 5),
    "revoke": ("installing the revocation lists", 1),
    "prepare": ("preparing the program and the settings", 60),
    "try_backups": ("testing the backup location", 2),
    "activate": ("installing the changes", 5),
    "start": ("starting the member", 1),
    "stop": ("stopping the member", 5),
    "confirm": ("confirming the changes", 5),
    "revert": ("reverting the changes", 5),
    "uninstall": ("uninstalling pyetcd", 5),
    "measure": ("measuring the free space", 1),
    "send_files": ("fetching the data", 120),
    "try_restore": ("testing the backup", 120),
    "restore": ("restoring the backup", 120),
    "send_restored": ("fetching the restored data", 120),
    "discard": ("deleting the restore's temporary files", 5),
    "set_aside": ("moving the earlier data aside", 5),
    "place": ("installing the restored data", 120),
}


class StepFailed(InitError):
    """A machine could not be reached, or a step failed on it."""

    def __init__(self, message: str, machine: Machine | None = None) -> None:
        super().__init__(message)
        # The machine that is at fault, unless the folder is
        self.machine = machine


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
    # Whether systemd has responded; otherwise, `service` is unknown
    has_systemd: bool = True

    def text(self, name: str) -> str:
        return self.files.get(name, b"").decode(errors="replace").strip()

    def is_edited(self, path: str) -> bool:
        """Return whether a file exists that install.sh did not write in this form."""
        return path in self.digests and self.digests[path] not in self.versions(path)

    def versions(self, path: str) -> list[str]:
        """Return the digests of all versions of a file that were installed, from the oldest."""
        lines = (line.partition("  - ") for line in self.text("installed.sha256").splitlines())
        return [digest for digest, _, recorded in lines if recorded == path]

    @property
    def drop_ins(self) -> dict[str, str]:
        """The digests of the service's systemd drop-ins, by path."""
        lines = _printable(self.files.get("drop-ins", b"")).splitlines()
        return {path: digest for digest, _, path in (line.partition("  ") for line in lines)}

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


class Usage(NamedTuple):
    """A directory, which need not exist yet. Sizes are in bytes."""

    # Its file system, and the space on it that a member can use
    device: str
    free: int
    # The size of the files directly in it, and of the largest one
    used: int = 0
    largest: int = 0


class Relay:
    """A `relay.Socket` on a machine. Methods raise OSError."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process

    def connect(self, host: str, port: int) -> None:
        self._call("connect", host, port)

    def exchange(self, data: bytes) -> bytes:
        return self._call("exchange", base64.b64encode(data).decode())

    def close(self) -> None:
        self._call("close")

    def _call(self, *request: object) -> bytes:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        try:
            self.process.stdin.write(f"{json.dumps(request)}\n".encode())
            self.process.stdin.flush()
            line = _in_background(self.process.stdout.readline).result(2 * RESPONSE_SECONDS)
            data, problem, is_refused = json.loads(line)
        except OSError, ValueError:
            self.process.kill()
            self.process.wait()
            raise OSError("the SSH connection was lost") from None
        if problem:
            kind = ConnectionRefusedError if is_refused else OSError
            raise kind(_CONTROL.sub("", problem).lower())
        return base64.b64decode(data)


class Remote:
    """A machine. Methods raise StepFailed."""

    def __init__(
        self,
        machine: Machine,
        run_id: str,
        say: Callable[[str], None],
        timeout_seconds: float = TIMEOUT_SECONDS,
    ) -> None:
        self.machine = machine
        self._run_id = run_id
        self._say = say
        self._timeout_seconds = timeout_seconds
        # Holds the socket through which all sessions share the first one's login
        self._control_folder = ""
        # The sessions that last until `close`, and the relays among them by the URL that they serve
        self._sessions: list[subprocess.Popen[bytes]] = []
        self._relays: dict[str, Relay] = {}
        self._is_closed = threading.Event()

    def lock(self) -> str:
        """Log in, lock the machine until `close`, and return "held".

        Returns "busy" if another run has the lock, or "same" if this run has it under another name.
        """
        if sys.platform != "win32":
            # The path of a socket must be short, which TMPDIR often is not.
            self._control_folder = mkdtemp(prefix="pyetcd-", dir="/tmp")
        holder, outcome, reason = self._open("hold")
        if outcome:
            threading.Thread(target=self._keep_lock, args=(holder.stdin,), daemon=True).start()
            return outcome
        if "sudo" in reason:
            reason += "; log in as root, or as a user who can run sudo without a password"
        raise StepFailed(reason or "ssh printed nothing", self.machine)

    def close(self) -> None:
        self._is_closed.set()
        for session in reversed(self._sessions):
            _end(session)
        if self._control_folder:
            shutil.rmtree(self._control_folder, ignore_errors=True)

    def relay(self, url: str) -> Relay | None:
        """Return the relay for one member's connections, or None if the machine cannot run one."""
        if self._sessions[0].poll() is not None:
            return None  # The login has been lost.
        if url not in self._relays or self._relays[url].process.poll() is not None:
            process, outcome, _ = self._open("relay", read_program("relay.py"))
            if not outcome:
                self._sessions.remove(process)
                _end(process)
                return None
            self._relays[url] = Relay(process)
        return self._relays[url]

    @contextmanager
    def share(self, directory: str) -> Iterator[Callable[[bytes], bytes] | None]:
        """Provide `share.respond` for a directory, or None if that does not exist."""
        session, outcome, reason = self._open("share", read_program("share.py"), directory)
        failure = f"fetching the backups failed on {self.machine.host}"

        def respond(request: bytes) -> bytes:
            assert session.stdin is not None
            assert session.stdout is not None
            with suppress(OSError, ValueError):
                session.stdin.write(request + b"\n")
                session.stdin.flush()
                size = int(session.stdout.readline())
                if len(response := session.stdout.read(size)) == size:
                    return response
            raise StepFailed(f"{failure} (the SSH connection was lost)", self.machine)

        try:
            if not outcome:
                raise StepFailed(f"{failure} ({reason or 'found no Python'})", self.machine)
            yield None if outcome == "missing" else respond
        finally:
            self._sessions.remove(session)
            _end(session)

    def measure(self, *directories: str) -> list[Usage]:
        reports = self.run("measure", *directories)
        usages = []
        for number in range(len(directories)):
            device, *figures = reports[str(number)].decode().split()
            blocks, block_bytes, *sizes = map(int, figures)
            usages.append(Usage(device, blocks * block_bytes, sum(sizes), max(sizes, default=0)))
        return usages

    def reach(self, others: Iterable[Machine]) -> dict[str, str]:
        """Return why this machine cannot connect to each host's peer port, or "" if it can."""
        reports = self.run("reach", str(PEER_PORT), *(str(other.host) for other in others))
        return {host: _printable(reason) for host, reason in reports.items()}

    def status(self, data_dir: str, wal_dir: str = "", backup_dir: str = "") -> Installed:
        reports = self.run("status", data_dir, wal_dir, backup_dir)
        lines = reports["digests"].decode(errors="replace").splitlines()
        version = re.search(rb"pyetcd Version: (.*)", reports["version"])
        return Installed(
            reports,
            {path: digest for digest, _, path in (line.partition("  ") for line in lines)},
            _printable(version[1]) if version else "",
            "data" in reports,
            _parse_service(reports.get("service", b"")),
            "service" in reports,
        )

    def service(self) -> Service:
        return _parse_service(self.run("service")["service"])

    def journal(self) -> str:
        return _printable(self.run("journal")["journal"])

    def logins(self, directory: str, days: int) -> bytes:
        """Return an audit log's `TLS.Login` records, for at least this many days."""
        return gzip.decompress(self.run("logins", directory, str(days))["logins"])

    def run(
        self,
        step: str,
        *arguments: str,
        upload: Mapping[str, bytes] | IO[bytes] | None = None,
        download: IO[bytes] | None = None,
        serve: Callable[[bytes], bytes] | None = None,
    ) -> dict[str, bytes]:
        """Run a step, show its output as it arrives, and return its reports by name.

        `upload` is the step's input, or the files for a tar archive. `download` receives its
        output. A step without either can make requests, to which `serve` returns the responses.
        """
        with TemporaryFile() as errors:
            process = subprocess.Popen(
                self._command(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors if download else subprocess.STDOUT,
            )
            stdin, script = process.stdin, self._script(step, *arguments)
            assert stdin is not None
            sending = _in_background(lambda: _send(stdin, script, upload, closes=serve is None))
            reports: dict[str, bytes] = {}

            def reply(request: bytes) -> None:
                if not request:  # There will be no more.
                    _send(stdin, b"", None, closes=True)
                elif serve is not None:
                    response = serve(request)
                    _send(stdin, b"%d\n" % len(response) + response, None, closes=False)

            login = _in_background(lambda: self._follow(process, download, reports, reply))
            activity, minutes = _STEPS.get(step, ("checking the member", 1))
            seconds = minutes * _MINUTE * max(1, self._timeout_seconds / TIMEOUT_SECONDS)
            try:
                if not wait([login], seconds).done and "waiting" in reports:
                    wait([login], self._timeout_seconds)
                if not login.done():
                    raise StepFailed(
                        f"{activity} failed on {self.machine.host} (it has exceeded its time limit"
                        f" of {seconds:g} s, which a longer --timeout extends)",
                        self.machine,
                    )
            finally:
                process.kill()
                process.wait()
                # This blocks while a thread still writes to a child of ssh.
                wait([sending, _in_background(stdin.close)], 1)
            errors.seek(0)
            self._read(errors, reports, reply)
        reason = f" ({login.result()})" if login.result() else ""
        if process.returncode:
            culprit = None if "rejected" in reports else self.machine
            raise StepFailed(f"{activity} failed on {self.machine.host}{reason}", culprit)
        return reports

    def _open(self, step: str, *arguments: str) -> tuple[subprocess.Popen[bytes], str, str]:
        """Begin a session that lasts. Return it, and either its first report or an error."""
        pipe, command = subprocess.PIPE, self._command()
        session = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT)
        self._sessions.append(session)

        def begin() -> tuple[str, str]:
            assert session.stdin is not None
            assert session.stdout is not None
            with suppress(BrokenPipeError):
                session.stdin.write(self._script(step, *arguments))
                session.stdin.flush()
            return _await_report(session.stdout)

        # The user may have to type a password for the first one.
        seconds = RESPONSE_SECONDS if step == "relay" else 2 * _MINUTE
        try:
            return session, *_in_background(begin).result(seconds)
        except TimeoutError:
            session.kill()
            return session, "", f"the login has not completed within {seconds:g} s"

    def _follow(
        self,
        process: subprocess.Popen[bytes],
        download: IO[bytes] | None,
        reports: dict[str, bytes],
        reply: Callable[[bytes], None],
    ) -> str:
        """Read a step's output until it exits, and return why the login has failed, or ""."""
        assert process.stdout is not None
        with process.stdout as output:
            _, login = _await_report(output)
            if download is not None:
                shutil.copyfileobj(output, download)
            self._read(output, reports, reply)
        process.wait()
        return login

    def _read(
        self, output: IO[bytes], reports: dict[str, bytes], reply: Callable[[bytes], None]
    ) -> None:
        """Show a step's messages, and collect its reports."""
        for line in output:
            if report := _REPORT.search(line):
                with suppress(ValueError):  # The connection was lost, so the step fails anyway.
                    reports[report[1].decode()] = base64.b64decode(report[2])
                if "request" in reports and line.endswith(b"\n"):
                    reply(reports.pop("request"))
                if report[1] == b"waiting":
                    self._say(f"  {self.machine.name}: waiting for a step of an interrupted run")
            elif text := _printable(line):
                self._say(f"  {self.machine.name}: {text}")

    def _command(self) -> list[str]:
        options = []
        if self._control_folder:
            master = f"ControlMaster={'no' if self._sessions else 'yes'}"
            for option in (master, f"ControlPath={self._control_folder}/ssh", "ControlPersist=no"):
                options += ["-o", option]
        return [*_SSH, *options, str(self.machine.host), _START]

    def _script(self, step: str, *arguments: str) -> bytes:
        script = read_program("steps.sh")
        text = f"set -- {shlex.join((self._run_id, step, *arguments))}\n{script}"
        return base64.b64encode(text.encode()) + b"\n"

    def _keep_lock(self, connection: IO[bytes]) -> None:
        with suppress(OSError, ValueError):  # The next step notices a lost connection.
            while not self._is_closed.wait(_HEARTBEAT_SECONDS):
                connection.write(b"alive\n")
                connection.flush()


def read_program(name: str) -> str:
    """Return the text of a file that runs on the machines."""
    return files("pyetcd.deployment.apply").joinpath(name).read_text("utf-8")


def pack(contents: Mapping[str, bytes], output: IO[bytes]) -> None:
    """Write a tar archive of files that only their owner can read."""
    with tarfile.open(fileobj=output, mode="w|") as archive:
        for name, content in contents.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o600
            archive.addfile(entry, BytesIO(content))


def in_folder(folder: str, contents: Mapping[str, bytes]) -> dict[str, bytes]:
    return {f"{folder}/{name}": content for name, content in contents.items()}


def _send(
    stdin: IO[bytes], head: bytes, upload: Mapping[str, bytes] | IO[bytes] | None, *, closes: bool
) -> None:
    """Write to a step. Errors are left to the step, which fails if its input is incomplete."""
    with suppress(OSError, ValueError):
        try:
            stdin.write(head)
            if isinstance(upload, Mapping):
                pack({**upload, "complete": b""}, stdin)
            elif upload is not None:
                upload.seek(0)
                shutil.copyfileobj(upload, stdin)
            stdin.flush()
        finally:
            if closes:
                stdin.close()


def _in_background[Result](function: Callable[[], Result]) -> Future[Result]:
    """Call a function that may block forever, in a thread that does not keep the process alive."""
    future: Future[Result] = Future()

    def call() -> None:
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=call, daemon=True).start()
    return future


def _end(session: subprocess.Popen[bytes]) -> None:
    """Close a session's input, and kill it unless it then exits."""
    assert session.stdin is not None
    assert session.stdout is not None
    with suppress(OSError):
        session.stdin.close()
    with suppress(subprocess.TimeoutExpired):
        session.wait(5)
    session.kill()
    session.wait()
    # This blocks while a thread still reads from a child of ssh, such as a jump host's ssh.
    wait([_in_background(session.stdout.close)], 1)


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
