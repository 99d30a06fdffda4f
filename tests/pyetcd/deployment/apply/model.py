"""A model of the machines and of their cluster, in memory and with virtual time.

`Host` follows steps.sh and install.sh. `World` follows the members, and checks after each event
that `pyetcd apply` has done nothing unsafe.
"""

import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache
from itertools import product
from pathlib import Path
from typing import NamedTuple

from pyetcd.client import ClientError
from pyetcd.client.v3.admin import Member
from pyetcd.deployment import authority, settings
from pyetcd.deployment.apply.cluster import FailedProbe, Probe, View
from pyetcd.deployment.apply.desired import CREDENTIALS, UNIT_PATH
from pyetcd.deployment.apply.health import Health, Issue
from pyetcd.deployment.apply.remote import Installed, Service, StepFailed
from pyetcd.deployment.draft import digest
from pyetcd.deployment.revocation import read_entries

ETC = "/etc/pyetcd/"
SETTINGS = "/etc/pyetcd.env"
GENERATED = ETC + "generated.env"
ADMIN = Path("cluster/admin")
# Valid settings with which a member exits, or never comes up
CRASHING, HANGING = "ETCD_MAX_WALS=13", "ETCD_MAX_WALS=14"
# Valid settings with which a member rejects writes, or cannot save its backups
TINY_QUOTA, BAD_BACKUPS = "ETCD_QUOTA_BACKEND_BYTES=20MiB", "ETCD_BACKUP_DIR=/mnt/missing"
# A valid setting with which a member raises an alarm
ALARMING = "ETCD_MAX_WALS=15"
# The time that a member needs to start, and to catch up
START_SECONDS, CATCH_UP_SECONDS = 1, 2

trusts = cache(authority.trusts)


@cache
def is_accepted(bundle: bytes, certificate: bytes) -> bool:
    end = authority.parse_certificates(certificate)[0].not_valid_after_utc
    return trusts(bundle, certificate) and end > datetime.now(UTC)


@cache
def is_revoked(crl: bytes, certificate: bytes) -> bool:
    return authority.parse_certificates(certificate)[0].serial_number in read_entries(crl)


def data_dir_of(variables: Mapping[str, str]) -> str:
    """Return the data directory of a member that runs in the unit's working directory."""
    path = variables.get("ETCD_DATA_DIR") or f"{variables.get('ETCD_NAME')}.etcd"
    return path if path.startswith("/") else f"/var/lib/pyetcd/{path}"


class Rejected(Exception):
    """The program rejects the settings."""


class Program(NamedTuple):
    release: str = ""
    # "unbuildable" fails to build, "strict" rejects the settings, and "crashing" exits.
    version: str = ""


class Data(NamedTuple):
    cluster_id: int
    member_id: int


@dataclass
class Process:
    variables: dict[str, str]
    program: Program
    # The machine's files as the member has last read them
    loaded: dict[str, bytes]
    invocation: str
    age: int = 0
    # For how long it has been connected to a quorum, and whether it has ever been ready
    connected_seconds: int = 0
    is_active: bool = False

    def has(self, line: str) -> bool:
        name, _, value = line.partition("=")
        return self.variables.get(name) == value

    @property
    def peer_url(self) -> str:
        return self.variables["ETCD_INITIAL_ADVERTISE_PEER_URLS"]

    @property
    def client_url(self) -> str:
        return self.variables["ETCD_ADVERTISE_CLIENT_URLS"]

    @property
    def is_started(self) -> bool:
        return self.age >= START_SECONDS and not self.has(HANGING)

    def accepts(self, other: Process) -> bool:
        return self.admits(other.loaded[ETC + "peer.pem"], "PEER")

    def admits(self, certificate: bytes, port: str = "CLIENT") -> bool:
        bundle = self.loaded[ETC + ("peer-ca.pem" if port == "PEER" else "ca.pem")]
        crl = self.variables.get(f"ETCD_{port}_CRL_FILE")
        return is_accepted(bundle, certificate) and not (
            crl and is_revoked(self.loaded[crl], certificate)
        )

    def talks_to(self, client: Mapping[str, bytes]) -> bool:
        server = self.loaded[ETC + "server.pem"]
        return self.admits(client["client.pem"]) and is_accepted(client["ca.pem"], server)


@dataclass
class Host:
    disk: str = field(default_factory=secrets.token_hex)
    files: dict[str, bytes] = field(default_factory=dict)
    last_run: str = ""
    outdated_process: str | None = None
    # The files of the step `record`, and further reports of the step `status`, by name
    facts: dict[str, str] = field(default_factory=dict)
    reports: dict[str, str] = field(default_factory=dict)
    starts_over: bool = False
    # The unit as install.sh has written it
    recorded_unit: bytes = b""
    # The lines of installed.sha256 for the bundles of CAs
    recorded_bundles: tuple[str, ...] = field(default=(), compare=False)
    program: Program = field(default_factory=Program)
    # No later run depends on this, so it does not distinguish two states.
    prepared: Program | None = field(default=None, compare=False)
    previous: tuple[dict[str, bytes], Program] | None = None
    # By data directory
    data: dict[str, Data] = field(default_factory=dict)
    set_aside: list[Data] = field(default_factory=list)
    has_backups: bool = False
    reaches_backups: bool = True
    process: Process | None = None
    starts: int = 0
    is_enabled: bool = False
    reloads: bool = True
    shows_certificate: bool = True
    has_ssh: bool = True
    # Whether the client port responds
    is_visible: bool = True
    # The steps that fail, as they do on a full disk
    failing_steps: tuple[str, ...] = ()
    has_systemd: bool = True
    # Whether the member exits at every start, and systemd keeps restarting it
    keeps_crashing: bool = False

    @property
    def variables(self) -> dict[str, str]:
        return settings.parse(self.files.get(SETTINGS, b""), SETTINGS)

    @property
    def own_data(self) -> Data | None:
        variables = self.process.variables if self.process else self.variables
        return self.data.get(data_dir_of(variables))

    def service(self) -> Service:
        if self.keeps_crashing:
            return Service(is_running=True, is_enabled=True, has_exited=True, invocation="0")
        if self.process is None:
            return Service(is_enabled=self.is_enabled, has_exited=True)
        process, status = self.process, "" if self.own_data else "waiting for the other members"
        return Service(True, process.is_active, self.is_enabled, False, process.invocation, status)

    def status(self, data_dir: str) -> Installed:
        digests = {path: digest(content) for path, content in self.files.items()}
        if self.previous is not None:
            digests[ETC + "previous.tar"] = ""
        if self.last_run:
            digests[ETC + "last-run"] = ""
        files = {Path(path).name: content for path, content in self.files.items()}
        files["last-run"] = self.last_run.encode()
        files["outdated-process"] = (self.outdated_process or "").encode()
        recorded = (f"{digest(self.recorded_unit)}  - {UNIT_PATH}", *self.recorded_bundles)
        files["installed.sha256"] = "\n".join(recorded).encode()
        files |= {name: text.encode() for name, text in (self.facts | self.reports).items()}
        files["release"] = self.program.release.encode()
        return Installed(
            files,
            digests,
            self.program.version,
            data_dir in self.data,
            self.service(),
            self.has_systemd,
        )

    def start(self) -> None:
        self.is_enabled = True
        if self.process is None and UNIT_PATH in self.files and not self.keeps_crashing:
            self.starts += 1
            self.process = Process(self.variables, self.program, self.files, str(self.starts))

    def stop(self) -> None:
        self.process, self.is_enabled = None, False

    def claim(self, run_id: str, settings_digest: str, is_edited: str) -> None:
        self.last_run = run_id
        if SETTINGS in self.files:
            if digest(self.files[SETTINGS]) != settings_digest:
                raise StepFailed("the settings have just been edited")
            if is_edited == "yes":
                self._mark_outdated()
            self.files = self.files | {GENERATED: self.files[SETTINGS]}

    def prepare(self, upload: Mapping[str, bytes]) -> None:
        program = self.program
        extra = "-s3" if b'"s3://' in upload["settings.json"] else ""
        for name, content in upload.items():
            if name.startswith("program/"):
                program = Program(digest(content)[:12] + extra, name.split("-")[1])
        if program.version in ("", "unbuildable"):
            raise StepFailed("preparing the program failed")
        if program.version == "strict":
            raise Rejected
        self.prepared = program

    def activate(self, action: str, folder: Mapping[str, bytes]) -> None:
        assert self.prepared is not None
        self.previous = self.previous or (self.files, self.program)
        if action != "none":
            self.process = None
        old, new = self.variables, dict(self.files)
        new |= {path: folder[name] for name, paths in CREDENTIALS.items() for path in paths}
        lines = (f"{digest(new[path])}  - {path}" for path in new if path.endswith("ca.pem"))
        self.recorded_bundles = tuple(dict.fromkeys((*self.recorded_bundles, *lines)))
        if new.get(SETTINGS) in (None, new.get(GENERATED), folder["pyetcd.env"]):
            new |= {SETTINGS: folder["pyetcd.env"], GENERATED: folder["generated.env"]}
        if new.get(UNIT_PATH) in (None, self.recorded_unit):
            new[UNIT_PATH] = self.recorded_unit = folder["pyetcd.service"]
        is_same = (self.program, self.files.get(UNIT_PATH)) == (self.prepared, new[UNIT_PATH])
        self.files, self.program = new, self.prepared
        if not is_same or {*settings.differences(old, self.variables)} - {settings.MEMBER_LIST}:
            self._mark_outdated()
        if action == "restart":
            self.start()

    def revert(self, action: str) -> None:
        if self.previous is None:
            return
        if SETTINGS not in self.previous[0]:
            self.stop()
            return
        (files, self.program), self.previous = self.previous, None
        self.files = self.files | {path: files[path] for path in files if "crl.pem" not in path}
        if action == "restart":
            self.process = None
            self.start()

    def uninstall(self) -> None:
        self.stop()
        self.files, self.program, self.last_run = {}, Program(), ""
        self.facts = {}
        self.previous = self.prepared = self.outdated_process = None

    def move_data_aside(self, data_dir: str) -> None:
        self.stop()
        if data_dir in self.data:
            self.set_aside.append(self.data.pop(data_dir))

    def _mark_outdated(self) -> None:
        self.outdated_process = self.process and self.process.invocation


@dataclass
class World:
    # By address. A machine with two addresses appears twice.
    hosts: dict[str, Host]
    # The members of each cluster that has existed, by cluster ID and member ID
    clusters: dict[int, dict[int, Member]] = field(default_factory=dict)
    leader: int = 0
    last_id: int = 0
    # What the leader reports about disks and links
    has_full_disk: bool = False
    has_authentication: bool = True
    # Why no machine can connect to a host, by its address
    blocked: dict[str, str] = field(default_factory=dict)
    # The folder of a client that must always be able to connect
    client: dict[str, bytes] | None = None
    # Lines that people have added to a machine's settings, by the member's name
    edits: list[tuple[str, str]] = field(default_factory=list)
    # Each certificate that a disk has been given, with the port that accepts it
    delivered: set[tuple[str, str, bytes]] = field(default_factory=set)
    # The files that the machines keep with each program
    sources: dict[Program, dict[str, bytes]] = field(default_factory=dict, compare=False)
    # By user; "" until a command sets one
    passwords: dict[str, str] = field(default_factory=lambda: {"root": ""})

    def host(self, number: int) -> Host:
        return self.hosts[f"10.0.0.{number}"]

    def running(self) -> list[tuple[Host, Process]]:
        distinct = {id(host): host for host in self.hosts.values()}
        return [(host, host.process) for host in distinct.values() if host.process]

    def member_of(self, host: Host) -> Member | None:
        data = host.own_data
        return data and self.clusters[data.cluster_id].get(data.member_id)

    def quorum(self) -> list[Host]:
        """Return the machines whose members are connected to a quorum, including learners."""
        connected = [
            (host, process, member)
            for host, process in self.running()
            if process.is_started and (member := self.member_of(host))
            if process.peer_url in member.peer_urls or len(self._members_with(host)) == 1
        ]
        for first, center, _ in connected:
            members = self._members_with(first)
            group = [
                (host, member)
                for host, process, member in connected
                if member.id in members
                if host is first or (process.accepts(center) and center.accepts(process))
            ]
            voters = [member for member in members.values() if not member.is_learner]
            if 2 * sum(member in voters for _, member in group) > len(voters):
                return [host for host, _ in group]
        return []

    @property
    def members(self) -> dict[int, Member]:
        """The members of the cluster that has a quorum."""
        quorum = self.quorum()
        return self._members_with(quorum[0]) if quorum else {}

    def is_ready(self, host: Host) -> bool:
        member = self.member_of(host)
        has_caught_up = host.process and host.process.connected_seconds >= CATCH_UP_SECONDS
        return bool(member and has_caught_up and not member.is_learner)

    def new_cluster(self, member_list: str) -> dict[str, Data]:
        """Create a cluster, and return each member's data by its name."""
        cluster_id = self._new_id()
        pairs = [pair.split("=") for pair in member_list.split(",")]
        members = [Member(self._new_id(), name, (url,), (), False) for name, url in pairs]
        self.clusters[cluster_id] = {member.id: member for member in members}
        return {member.name: Data(cluster_id, member.id) for member in members}

    def tick(self) -> None:
        """Let one second pass."""
        for host, process in self.running():
            process.age = min(process.age + 1, START_SECONDS)
            if host.reloads:
                process.loaded = host.files
            if process.has(CRASHING) or process.program.version == "crashing":
                host.process = None
            elif process.is_started and self.member_of(host) is None:
                process.is_active = True  # It reports that it is ready while it waits.
                self._find_cluster(host, process)
        self.elect()
        for host in self.quorum():
            process, member = host.process, self.member_of(host)
            assert process is not None
            assert member is not None
            process.connected_seconds = min(process.connected_seconds + 1, CATCH_UP_SECONDS)
            if process.connected_seconds >= CATCH_UP_SECONDS:
                process.is_active = host.has_backups = True
                is_learner = member.is_learner and not process.has(
                    "ETCD_INITIAL_CLUSTER_STATE=auto"
                )
                self._members_with(host)[member.id] = replace(
                    member, name=process.variables["ETCD_NAME"], is_learner=is_learner
                )

    def elect(self) -> None:
        quorum = self.quorum()
        for host, process in self.running():
            if not any(host is voter for voter in quorum):
                process.connected_seconds = 0
        members = filter(None, map(self.member_of, quorum))
        voters = [member.id for member in members if not member.is_learner]
        if self.leader not in voters:
            self.leader = voters[0] if voters else 0

    def view(self, urls: set[str], skipped: set[str], client: Mapping[str, bytes]) -> View:
        probes, errors, members = [], [], tuple(self.members.values())
        responding = {
            process.client_url: (host, process)
            for host, process in self.running()
            if host.is_visible and process.is_started and self.member_of(host)
        }
        for url in sorted({*urls, *responding} - skipped):
            host, process = responding.get(url, (None, None))
            if host is None or process is None or not process.talks_to(client):
                errors.append(FailedProbe(url, "bad certificate" if host else "connection refused"))
            elif url in urls or self.member_of(host) in members:
                assert host.own_data is not None
                leader = self.leader if process.connected_seconds else 0
                is_ready = self.is_ready(host)
                cluster_id, member_id = host.own_data
                probes.append(
                    Probe(url, member_id, cluster_id, leader, is_ready, members if is_ready else ())
                )
        return View(tuple(probes), tuple(errors))

    def health(self) -> Health:
        up = [self.member_of(host) for host in self.quorum()]
        issues = [
            Issue("warning", "member_down", f"{member.name} is down.", member.name)
            for member in self.members.values()
            if member not in up
        ]
        for _, process in self.running():
            name = process.variables["ETCD_NAME"]
            if process.has(TINY_QUOTA):
                issues.append(Issue("warning", "quota", "The data uses 130% of the quota.", name))
            if process.has(ALARMING):
                issues.append(Issue("critical", "alarm", "The alarm CORRUPT is active.", name))
            if process.has(BAD_BACKUPS):
                issues.append(Issue("warning", "backup", f"{name} has saved no backup.", name))
        status = "critical" if not up else "warning" if issues else "healthy"
        return Health(status, f"{len(up)} members are up.", self.tolerance(), tuple(issues))

    def tolerance(self) -> int:
        voters = [member for member in self.members.values() if not member.is_learner]
        working = sum(self.member_of(host) in voters for host in self.quorum())
        return working - self.has_full_disk - len(voters) // 2 - 1

    async def member_add(self, url: str, *, is_learner: bool = False) -> None:
        if any(member.is_learner for member in self.members.values()):
            raise ClientError("too many learner members in cluster")
        member = Member(self._new_id(), "", (url,), (), is_learner)
        self.members[member.id] = member

    async def member_update(self, member_id: int, urls: tuple[str, ...]) -> None:
        self.members[member_id] = replace(self.members[member_id], peer_urls=urls)

    async def member_remove(self, member_id: int) -> None:
        del self.members[member_id]

    async def user_list(self) -> tuple[str, ...]:
        return tuple(self.passwords)

    async def user_passwd(self, name: str, password: str) -> None:
        self.passwords[name] = password

    def violations(self) -> Iterator[str]:
        """Yield what must never be the case, even during an outage."""
        starting = [host for host in self.hosts.values() if host.process or host.is_enabled]
        if len({host.own_data.cluster_id for host in starting if host.own_data}) > 1:
            yield "the data of two clusters can run together"
        runs = (ADMIN / "state.json").read_text() if (ADMIN / "state.json").exists() else ""
        if any(host.last_run not in runs for host in self.hosts.values()):
            yield "a machine would refuse this folder as outdated"
        for name, line in self.edits:
            path = ADMIN / "members" / f"{name}.env"
            copies = [host.files.get(SETTINGS, b"") for host in self.hosts.values()]
            copies += [path.read_bytes()] if path.exists() else []
            if not any(line.encode() in copy for copy in copies):
                yield f"the edit {line} is lost"

    def distrust(self) -> Iterator[str]:
        """Yield each party that rejects another, now or once it has loaded its new files."""
        processes = [
            variant
            for host, process in self.running()
            if not host.own_data or self.member_of(host)  # A removed member is about to exit.
            for variant in (process, replace(process, loaded=host.files))
        ]
        if not all(one.accepts(other) for one, other in product(processes, processes)):
            yield "two members do not trust each other"
        for client in filter(None, (self.client, read_client(ADMIN))):
            if not all(process.talks_to(client) for process in processes):
                yield "a client cannot connect"

    def _find_cluster(self, host: Host, process: Process) -> None:
        members, data_dir = self.members, data_dir_of(process.variables)
        entries = [member for member in members.values() if process.peer_url in member.peer_urls]
        if entries:
            # The member replaces its previous ID, if that is no longer in use.
            if all(
                self.member_of(running_host) != entries[0] for running_host, _ in self.running()
            ):
                other = self.quorum()[0].own_data
                assert other is not None
                member = replace(members.pop(entries[0].id), id=self._new_id(), is_learner=True)
                members[member.id] = member
                host.set_aside += filter(None, [host.own_data])
                host.data[data_dir] = Data(other.cluster_id, member.id)
        elif host.own_data:
            host.process = None  # It has been removed.
        else:
            listed = process.variables[settings.MEMBER_LIST]
            empty = [
                (running_host, other.variables)
                for running_host, other in self.running()
                if other.is_started and not running_host.own_data and other.peer_url in listed
            ]
            if len(empty) == listed.count("=") and not any(
                (other.has_backups or "served" in other.facts) and not other.starts_over
                for other, _ in empty
            ):
                data = self.new_cluster(listed)
                for empty_host, variables in empty:
                    empty_host.data[data_dir_of(variables)] = data[variables["ETCD_NAME"]]

    def _members_with(self, host: Host) -> dict[int, Member]:
        assert host.own_data is not None
        return self.clusters[host.own_data.cluster_id]

    def _new_id(self) -> int:
        self.last_id += 1
        return self.last_id


def read_client(folder: Path) -> dict[str, bytes]:
    return {name: (folder / name).read_bytes() for name in ("ca.pem", "client.pem")}
