"""Runs the real `pyetcd init` and `pyetcd apply` in the current directory, against the model."""

import json
import os
import pickle
import zipfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext, redirect_stderr, redirect_stdout, suppress
from functools import cache, partial
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from typing import IO, Any, NamedTuple

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from pyetcd.deployment import authority, command, journal, overrides, settings
from pyetcd.deployment.apply import command as apply_command
from pyetcd.deployment.apply import connections, monitor, plan, rollout
from pyetcd.deployment.apply.cluster import View
from pyetcd.deployment.apply.health import Health
from pyetcd.deployment.apply.remote import Installed, Service, StepFailed, Usage, pack
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.rebuild import reading
from pyetcd.deployment.validation import validate
from tests.pyetcd.deployment.apply import model
from tests.pyetcd.deployment.apply.model import ADMIN, ETC, SETTINGS, Data, Host, World


class Result(NamedTuple):
    status: int
    output: str
    # The steps and membership changes, such as "activate restart node1"
    events: list[str]


class State(NamedTuple):
    """The world and the folders at one moment."""

    world: World
    files: dict[str, bytes]


CRLS = ("crl.pem", "peer-crl.pem")
# The flags that each lift some of the safeguards
OVERRIDES = ("--allow-downtime", "--ignore-health", "--take-over")
_deployed: dict[int, State] = {}


class Lab:
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = World({f"10.0.0.{number}": Host() for number in range(1, 6)})
        self.now = 0
        # Called with "before EVENT" and "after EVENT", also for saving the folder
        self.observer: Callable[[str], None] = lambda _: None
        # Whether each of the next requests for the cluster's health fails
        self.lost_verdicts: Iterator[bool] = iter(())
        # By the machine's identity, the ID of the run that has locked it
        self.locks: dict[int, str] = {}
        # The arguments and the backups of the last restore
        self.restore_arguments: tuple[str, ...] = ()
        self.restore_upload = b""
        # The free bytes on the only disk of each host that has few, and the size of the data
        self.free_bytes: dict[str, int] = {}
        self.state_bytes = 10**6
        # The last arguments of each step, by its event
        self.arguments: dict[str, tuple[str, ...]] = {}
        # Why members have not responded, with one item for each attempt
        self.failed_probes: list[str] = []
        # The `TLS.Login` records by host and directory
        self.logins: dict[tuple[str, str], bytes] = {}
        self._idle: list[object] = []
        self._begin_run([])

        def commit(_: Path, changes: journal.Changes, *__: object) -> None:
            self.observer("before save")
            had_trust = self._rotates and not [*self.world.distrust()]
            _write_files(changes)
            assert not had_trust or [*self.world.distrust()] == []
            self.observer("after save")

        serial = SimpleNamespace(map=map)
        clock = SimpleNamespace(monotonic=lambda: self.now, sleep=self.wait)
        for module in (connections, reading):
            monkeypatch.setattr(module, "Remote", partial(_Remote, self))
            monkeypatch.setattr(module, "Cluster", partial(_Cluster, self))
        monkeypatch.setattr(monitor, "time", clock)
        # The journal makes a save atomic, and has its own tests.
        monkeypatch.setattr(journal, "commit", commit)
        for module in (connections, rollout):
            monkeypatch.setattr(module, "ThreadPoolExecutor", lambda: nullcontext(serial))
        # The rest only saves time.
        monkeypatch.setattr(settings, "parse", lambda *arguments: dict(_parse(*arguments)))
        monkeypatch.setattr(ClusterFolder, "_trust_folders", lambda _: None)
        monkeypatch.setattr(authority, "parse_certificates", lambda pem: [*_certificates(pem)])
        monkeypatch.setattr(plan, "trusts", model.trusts)
        monkeypatch.setattr(authority, "_is_issued_by", _is_issued_by)
        monkeypatch.setattr(authority.KeyPair, "load", _load)
        monkeypatch.setattr(
            overrides,
            "validate",
            lambda found, in_use, is_lenient: _validate(
                frozenset(found.items()), frozenset(in_use), is_lenient
            ),
        )

    def init(self, line: str) -> str:
        self._begin_run([])
        with redirect_stdout(StringIO()) as output:
            assert command.main(line.split()) == 0
        return output.getvalue()

    def deploy(self, size: int = 3) -> None:
        """Set up a running cluster of release 2.5, which node1 leads."""
        if size not in _deployed:
            self.init(members(*range(1, size + 1)))
            self.apply(source("2.5"))
            _deployed[size] = self.state()
        self.load(_deployed[size])

    def run(self, line: str = "") -> Result:
        """Run `pyetcd apply` with these flags."""
        self._begin_run(line.split())
        output = StringIO()
        with redirect_stdout(output), redirect_stderr(output):
            status = apply_command.main(line.split())
        print(f"$ pyetcd apply {line}\n{output.getvalue()}")  # noqa: T201 (shown after a failure)
        assert set(self.locks.values()) <= {"another run"}
        return Result(status, output.getvalue(), self._events)

    def apply(self, line: str = "") -> Result:
        result = self.run(f"--yes {line}")
        assert result.status == 0, result.output
        return result

    def rotate(self) -> None:
        self.init("rotate")
        self.apply()
        self.apply("--finish-rotation")

    def fail(self, line: str = "") -> Result:
        result = self.run(f"--yes {line}")
        assert result.status == 1, result.output
        return result

    def refuse(self, line: str = "", *, unless: str = "") -> str:
        """Run a command that must fail without changing anything, and return its output.

        No flag may change that, apart from `unless` and those that the output suggests.
        """
        before = self.state()
        output = self.fail(line).output
        self.fail(f"{line} {overrides_except(unless + output)}")
        assert self.state() == before
        return output

    def when(self, moment: str, action: Callable[[], object]) -> None:
        """Act at a moment, such as "after stop node1", until `observer` is replaced."""
        others = self.observer
        self.observer = lambda seen: action() if seen == moment else others(seen)

    def wait(self, seconds: float = 5) -> None:
        for _ in range(int(seconds)):
            self.now += 1
            self.world.tick()

    def set(self, line: str, file: str = "shared.env") -> None:
        path = ADMIN / file
        path.parent.mkdir(exist_ok=True)
        with path.open("a") as opened:
            opened.write(f"{line}\n")

    def edit(self, number: int, line: str) -> None:
        """Add a line to the settings on a machine."""
        host = self.world.host(number)
        host.files = host.files | {SETTINGS: host.files[SETTINGS] + f"{line}\n".encode()}
        self.world.edits.append((host.variables["ETCD_NAME"], line))

    def erase(self, *numbers: int) -> None:
        self.world.hosts |= {f"10.0.0.{number}": Host() for number in numbers}

    def power_off(self, *numbers: int) -> None:
        for host in map(self.world.host, numbers):
            host.process, host.has_ssh = None, False
        self.wait()

    def power_on(self, *numbers: int) -> None:
        for host in map(self.world.host, numbers):
            host.has_ssh = True
            if host.is_enabled:
                host.start()
        self.wait()

    def state(self) -> State:
        return State(_copy(self.world), _read_files())

    def load(self, state: State) -> None:
        self.world = _copy(state.world)
        self.load_folder(state)

    def load_folder(self, state: State) -> None:
        current, wanted = _read_files(), state.files
        _write_files({Path(name): wanted.get(name) for name, _ in current.items() ^ wanted.items()})

    def check_converged(self) -> None:
        """Check that exactly the listed members serve, each with what its folder has."""
        world, listed = self.world, []
        shared = settings.parse((ADMIN / "shared.env").read_bytes(), "")
        for machine in settings.parse_member_list(shared, ""):
            host, folder = world.hosts[str(machine.host)], ADMIN.parent / machine.name
            listed.append(host)
            assert host.process is not None
            assert (world.is_ready(host), host.is_enabled, host.previous) == (True, True, None)
            assert world.members[host.own_data.member_id].peer_urls == (machine.url(2380),)
            assert host.files[SETTINGS] == (folder / "pyetcd.env").read_bytes()
            assert {*settings.differences(host.process.variables, host.variables)} <= {
                settings.MEMBER_LIST
            }
            assert host.process.program == host.program
            for name in ("ca.pem", "peer-ca.pem", "server.pem", "peer.pem", *CRLS):
                assert host.files[ETC + name] == (folder / name).read_bytes()
        assert len(world.members) == len(listed)
        # Nothing that another disk has ever had works.
        for disk, port, certificate in world.delivered:
            if not any(host.disk == disk for host in listed):
                assert not any(host.process.admits(certificate, port) for host in listed)
        assert len({host.program for host in listed}) == 1
        for host in world.hosts.values():
            if host.has_ssh and not any(host is other for other in listed):
                assert (host.files, host.process) == ({}, None)

    def check_idle(self, flags: str = "") -> None:
        """Check that a run changes nothing, unless one has done so in an equivalent state."""
        before = _read_files()
        state = json.loads(before[str(ADMIN / "state.json")]) | {"runs": [], "digests": {}}
        hosts = [
            (*host.files, host.program, host.previous, host.is_enabled, host.status("").is_outdated)
            for host in self.world.hosts.values()
        ]
        if (summary := (state, sorted(before), hosts)) in self._idle:
            return
        self._idle.append(summary)
        result = self.apply(flags)
        assert "There is nothing to change" in result.output
        assert (result.events, _read_files()) == ([], before)

    # --------------------------------------------------------------------------------- invariants

    def _begin_run(self, flags: list[str]) -> None:
        self._events: list[str] = []
        self._rotates = "--finish-rotation" in flags
        self._restores = "--restore" in flags
        self._allows_outage = not {"--restore", "--uninstall", "--allow-downtime"}.isdisjoint(flags)
        # The settings that each machine has validated in this run
        self._validated: dict[str, dict[str, str]] = {}
        # The members that this run has taken down, and whether each was the leader
        self._stopped: list[tuple[Host, bool]] = []

    @contextmanager
    def event(self, label: str) -> Iterator[None]:
        self.observer(f"before {label}")
        had_quorum = self.world.quorum()
        installs = label.startswith(("claim", "revoke", "activate", "revert"))
        had_trust = installs and not [*self.world.distrust()]
        self._events.append(label)
        yield
        self.world.elect()
        assert [*self.world.violations()] == [], label
        if not self._allows_outage:
            assert self.world.quorum() or not had_quorum, f"{label} has cost the quorum"
            assert not had_trust or [*self.world.distrust()] == [], label
        self.observer(f"after {label}")

    def check_step(self, name: str, host: Host, step: str, arguments: tuple[str, ...], upload: Any):
        """Check the rules about the order of steps."""
        world, member = self.world, self.world.member_of(host)
        if isinstance(upload, dict):
            keys = {Path(path).stem for path in upload if b"PRIVATE KEY" in upload[path]}
            own = {"client-key", "peer-key", "server-key"}
            assert keys == (own if step in ("prepare", "activate") else set())
        if step == "claim":  # A new plan begins.
            self._stopped.clear()
        elif step == "prepare":
            assert not self._stopped, "a member was stopped before all machines were prepared"
            self._validated[name] = json.loads(upload["settings.json"])
        elif step == "activate":
            assert settings.parse(upload["member/pyetcd.env"], "") == self._validated[name]
            if arguments == ("restart",) and world.is_ready(host) and not self._restores:
                for earlier, was_leader in self._stopped:
                    assert world.is_ready(earlier), "two members are restarted at once"
                    assert not was_leader, "the leader was not restarted last"
                is_moving = host.process.peer_url not in member.peer_urls
                self._stopped.append((host, member.id == world.leader and not is_moving))
        elif step == "restore":
            assert not world.running(), "the backups may lack the last writes"
        elif step == "set_aside":
            assert member not in world.members.values(), "a current member loses its data"


class _Remote:
    def __init__(
        self, lab: Lab, machine: Machine, run_id: str, _say: object, _seconds: float = 0
    ) -> None:
        self._lab, self.machine, self._run_id = lab, machine, run_id
        self._host = lab.world.hosts[str(machine.host)]
        self._holds = False

    def lock(self) -> str:
        if not self._host.has_ssh:
            raise StepFailed(f"ssh: connect to host {self.machine.host} port 22: No route to host")
        if holder := self._lab.locks.get(id(self._host)):
            return "same" if holder == self._run_id else "busy"
        self._lab.locks[id(self._host)], self._holds = self._run_id, True
        return "held"

    def close(self) -> None:
        if self._holds:
            del self._lab.locks[id(self._host)]
            self._host.starts_over = False

    def status(self, data_dir: str, *_others: str) -> Installed:
        return self._connect("status").status(data_dir)

    def service(self) -> Service:
        return self._connect("service").service()

    def journal(self) -> str:
        self._connect("journal")
        return f"the journal of {self.machine.name}\n" * 3

    def logins(self, directory: str, _days: int) -> bytes:
        self._connect("logins")
        return self._lab.logins.get((str(self.machine.host), directory), b"")

    def reach(self, others: list[Machine]) -> dict[str, str]:
        self._connect("reach")
        world, hosts = self._lab.world, [str(other.host) for other in others]
        return {
            host: world.blocked.get(host, "" if world.hosts[host].process else "Connection refused")
            for host in hosts
        }

    def measure(self, *directories: str) -> list[Usage]:
        self._connect("measure")
        free, size = self._lab.free_bytes.get(str(self.machine.host), 10**12), self._lab.state_bytes
        return [Usage("disk", free, size, size) for _ in directories]

    @contextmanager
    def share(self, directory: str) -> Iterator[Callable[[bytes], bytes] | None]:
        self.run("share", directory)
        content = zlib.compress(f"\na backup from {self.machine.host}:{directory}".encode())
        yield (lambda _: content) if self._host.has_backups else None

    def run(
        self,
        step: str,
        *arguments: str,
        upload: Any = None,
        download: Any = None,
        serve: Any = None,
    ) -> dict[str, bytes]:
        try:
            self._run(step, arguments, serve or upload, download)
            return {"size": b"%d" % self._lab.state_bytes}
        except StepFailed as error:
            raise StepFailed(str(error), self.machine) from None
        except model.Rejected:
            raise StepFailed("the program rejects the settings") from None

    def _run(self, step: str, arguments: tuple[str, ...], upload: Any, download: Any) -> None:
        assert all(isinstance(argument, str) for argument in arguments)
        name, host = self.machine.name, self._host
        if (step, *arguments) == ("send_files", "/opt/pyetcd/source"):
            pack(self._lab.world.sources[self._connect(step).program], download)
            return
        mode = arguments[:1] if step in ("activate", "revert") else ()
        with self._lab.event(event := " ".join((step, *mode, name))):
            self._lab.arguments[event] = arguments
            self._connect(step)
            self._lab.check_step(name, host, step, arguments, upload)
            self._perform(host, step, arguments, upload, download)
        self._connect(step)

    def _connect(self, step: str) -> Host:
        assert self._holds
        if not self._host.has_ssh or step in self._host.failing_steps:
            raise StepFailed(f"{step} failed on {self.machine.host}", self.machine)
        return self._host

    def _perform(
        self, host: Host, step: str, arguments: tuple[str, ...], upload: Any, download: IO[bytes]
    ) -> None:
        match step:
            case "claim":
                host.claim(self._run_id, *arguments)
            case "record":
                host.facts = host.facts | dict(zip(arguments[::2], arguments[1::2], strict=True))
            case "start_over":
                host.starts_over = True
            case "take_back":
                host.reports = {}
            case "revoke":
                lists = zip(arguments[::2], arguments[1::2], strict=True)
                host.files = host.files | {ETC + name: text.encode() for name, text in lists}
            case "prepare":
                host.prepare(upload)
                program = {name: upload[name] for name in upload if name.startswith("program/")}
                self._lab.world.sources.setdefault(host.prepared, program)
            case "try_backups":
                if not host.reaches_backups:
                    raise model.Rejected
            case "activate":
                assert host.last_run == self._run_id, "another copy of the folder may undo this"
                host.activate(*arguments, {Path(name).name: upload[name] for name in upload})
                self._lab.world.delivered |= {
                    (host.disk, port, upload[f"member/{port.lower()}.pem"])
                    for port in ("CLIENT", "PEER")
                }
            case "start" | "stop" | "revert":
                getattr(host, step)(*arguments)
            case "confirm":
                host.previous = None
            case "uninstall":
                assert host.files.get(ETC + "member") in (None, upload["member/member"])
                host.uninstall()
            case "set_aside":
                host.move_data_aside(arguments[0])
            case "share" | "send_files":
                assert arguments[0].startswith("/")
            case "try_restore" | "restore":
                job = json.loads(arguments[arguments.index("--") + 1])
                backups = b"".join(_read_source(upload, name) for name in job["sources"])
                self._lab.restore_upload = backups
                if b"a backup" not in backups and "s3://bucket" not in arguments:
                    raise StepFailed(f"{step} failed")
                if step == "try_restore":
                    return
                self._lab.restore_arguments = arguments
                flags = dict(flag.split("=", 1) for flag in arguments if "=" in flag)
                self._restored = self._lab.world.new_cluster(flags["--initial-cluster"])
            case "send_restored":
                download.write(json.dumps(self._restored[arguments[0]]).encode())
            case "discard":
                self._restored = {}
            case "place":
                assert all(path.startswith("/") for path in arguments if path)
                upload.seek(0)
                host.move_data_aside(arguments[0])
                host.data[arguments[0]] = Data(*json.loads(upload.read()))
            case _:
                raise AssertionError(f"the model lacks the step {step}")


def _read_source(serve: Callable[[bytes], bytes], name: str) -> bytes:
    """Return a line with the text of a file, or of a directory's file `content`, and its name."""
    requests = (json.dumps([name, "read", "", [file, 0, 100]]) for file in ("", "content"))
    texts = (zlib.decompress(serve(request.encode())).partition(b"\n")[2] for request in requests)
    return max(texts) + f" as {name}\n".encode()


class _Cluster:
    def __init__(
        self, lab: Lab, read: Callable[[str], bytes], urls: Iterable[str], _: object = None
    ) -> None:
        self._lab, self._read, self._urls = lab, read, set(urls)
        self.skipped: set[str] = set()

    def view(self) -> View:
        client = {name: self._read(name) for name in ("ca.pem", "client.pem")}
        view = self._lab.world.view(self._urls, self.skipped, client)
        self._lab.failed_probes += [error.url for error in view.errors]
        return view

    def health(self, view: View) -> Health | None:
        is_lost = next(self._lab.lost_verdicts, False)
        return self._lab.world.health() if view.probes and not is_lost else None

    def state_bytes(self, view: View) -> int:
        return self._lab.state_bytes if view.probes else 0

    def users(self, view: View) -> tuple[str, ...]:
        return tuple(self._lab.world.passwords) if view.is_serving else ()

    def lacks_root(self, view: View) -> bool:
        return bool(view.ready) and not self._lab.world.has_authentication

    def certificate(self, url: str) -> bytes:
        for host, process in self._lab.world.running():
            if process.client_url == url and host.shows_certificate:
                certificates = authority.parse_certificates(process.loaded[ETC + "server.pem"])
                return certificates[0].public_bytes(Encoding.DER)
        return b""

    def change(self, _: View, call: Callable[[World], Any]) -> None:
        coroutine = call(self._lab.world)
        try:
            with self._lab.event(coroutine.__name__), suppress(StopIteration):
                coroutine.send(None)
        finally:
            coroutine.close()


def source(version: str) -> str:
    """Write a wheel, and return the flag that installs it. See `Program` for special versions."""
    name = f"pyetcd_server-{version}-py3-none-any.whl"
    with zipfile.ZipFile(name, "w") as wheel:
        wheel.writestr(zipfile.ZipInfo("version"), version)
    return f"--source {name}"


def members(*numbers: int) -> str:
    return " ".join(f"node{number}=10.0.0.{number}" for number in numbers)


def overrides_except(text: str = "") -> str:
    return " ".join(flag for flag in OVERRIDES if flag not in text)


def _copy(world: World) -> World:
    return pickle.loads(pickle.dumps(world))  # This is several times faster than `deepcopy`.


def _write_files(changes: journal.Changes) -> None:
    for path, content in changes.items():
        path.unlink(missing_ok=True)  # On ext4, overwriting a file would flush it.
        if content is None:
            with suppress(OSError):
                path.parent.rmdir()
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(0o600)
            path.write_bytes(content)


def _read_files() -> dict[str, bytes]:
    files = {}
    for folder, _, names in os.walk("cluster"):
        for name in names:
            with open(f"{folder}/{name}", "rb", buffering=0) as file:
                files[file.name] = file.read()
    return files


_is_issued_by = cache(authority._is_issued_by)
_parse = cache(settings.parse)
_certificates = cache(authority.parse_certificates)
_load = cache(authority.KeyPair.load)


@cache
def _validate(
    found: frozenset[tuple[str, str]], in_use: frozenset[tuple[str, str]], is_lenient: bool
) -> list[str]:
    return validate(dict(sorted(found)), in_use, is_lenient)
