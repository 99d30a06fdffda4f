"""Finds and reads the members' machines over SSH, and changes nothing on them."""

import re
import secrets
import tarfile
import zlib
from collections.abc import Callable
from io import BytesIO
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply.changes import SETTINGS_PATH
from pyetcd.deployment.apply.cluster import Cluster
from pyetcd.deployment.apply.remote import Installed, Remote, StepFailed
from pyetcd.deployment.apply.tunnel import Routes
from pyetcd.deployment.authority import KeyPair, hosts_of, is_supplied, parse_certificates
from pyetcd.deployment.layout import (
    BUNDLES,
    CERTIFICATES,
    CERTIFIED_BY,
    CRL,
    IDENTITY,
    PEER_CRL,
    ROOT_PASSWORD,
    SETTINGS,
)
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.revocation import read_entries
from pyetcd.deployment.settings import Variables

# Where install.sh keeps the files that it has installed the program from
_SOURCE: Final = "/opt/pyetcd/source"
# Excludes hidden files, and names that would lead out of a directory on any system
_FILE_NAME: Final = re.compile(r"(?!\.)[^\\:\x00-\x1f]+")
_ADDRESS: Final = re.compile(r"(?P<login>\w[\w.@-]*@)?\[?(?P<host>[\w:][\w.:-]*)\]?", re.ASCII)


class Reading(NamedTuple):
    """What one member's machine has."""

    machine: Machine
    # That of its cluster
    identity: str
    members: list[Machine]
    variables: Variables
    # By the names of the certificates' files
    pairs: dict[str, KeyPair]
    installed: Installed

    @property
    def program(self) -> str:
        """The digest of the program's source, or "" if it was not installed from one."""
        return self.installed.text("release").removesuffix("-s3")

    @property
    def balancers(self) -> list[str] | None:
        """The further hosts in the server's certificate, or None if someone has supplied that."""
        certificate, _, issuers = self.pairs["server.pem"]
        return None if is_supplied(certificate, [*issuers]) else hosts_of(certificate)[1:]


class Reader:
    """Holds the machines' locks until `close`. Methods raise InitError."""

    def __init__(self, address: str, say: Callable[[str], None]) -> None:
        parts = _ADDRESS.fullmatch(address)
        if parts is None or parts["host"].count(":") == 1:
            raise InitError(
                f"invalid SSH address {address!r}: expected HOST or USER@HOST, such as 10.0.0.1;"
                " set any port in ~/.ssh/config"
            )
        # USER@, or ""
        self.login, self._first_host = parts["login"] or "", parts["host"]
        self._say = say
        self._run_id = secrets.token_hex(8)
        self._remotes: list[Remote] = []
        # By the client URLs of their members
        self._homes: dict[str, Remote] = {}

    def close(self) -> None:
        for remote in self._remotes:
            remote.close()

    def read_all(self) -> list[Reading]:
        """Return the given machine, followed by all readable ones that any of them lists."""
        try:
            first = self._read(self._first_host)
        except StepFailed as error:
            raise InitError(f"cannot read {self._first_host}: {error}") from None
        readings, tried = [first], {first.machine}
        while untried := [
            machine for reading in readings for machine in reading.members if machine not in tried
        ]:
            tried.add(machine := untried[0])
            try:
                reading = self._read(str(machine.host))
                if (reading.machine, reading.identity) != (machine, first.identity):
                    raise StepFailed("its machine has another member")
                readings.append(reading)
            except StepFailed as error:
                self._say(f"  cannot read {machine.name}: {error}")
        return readings

    def connect(self, reading: Reading) -> Cluster:
        """Return the cluster, reached with the root certificate of one machine."""
        cluster = Cluster(reading.installed.files.__getitem__, self._homes, Routes(self._homes))
        cluster.skipped = {machine.client_url for machine in reading.members} - {*self._homes}
        return cluster

    def fetch_source(self, reading: Reading) -> dict[str, bytes]:
        """Return the files of a machine's program by name, or none if it cannot provide them."""
        remote, packed = self._homes[settings.client_url(reading.variables)], BytesIO()
        try:
            remote.run("send_files", _SOURCE, download=packed)
            packed.seek(0)
            with tarfile.open(fileobj=packed) as archive:
                return {
                    name: file.read()
                    for entry in archive
                    if _FILE_NAME.fullmatch(name := PurePosixPath(entry.name).name)
                    if entry.isfile() and (file := archive.extractfile(entry))
                }
        except StepFailed, tarfile.TarError, zlib.error, EOFError:
            return {}

    def _read(self, host: str) -> Reading:
        """Raises StepFailed if the other machines may still do."""
        self._say(f"Reading {host}")
        remote = Remote(Machine(host, self.login + host), self._run_id, self._say)
        self._remotes.append(remote)
        if remote.lock() == "busy":
            raise InitError(f"pyetcd apply is running on {host}; wait until it has finished")
        try:
            reading = _parse(remote.status(""))
        except InitError as error:
            raise StepFailed(str(error)) from None
        self._homes[settings.client_url(reading.variables)] = remote
        return reading


def _parse(installed: Installed) -> Reading:
    name, _, identity = installed.text(IDENTITY).partition(CERTIFIED_BY)
    if not identity:
        raise InitError(
            f"it has no member from pyetcd init (/etc/pyetcd/{IDENTITY} is missing). A cluster"
            " that was built by hand has no administrator's folder to rebuild."
        )
    files, pairs = installed.files, {}
    for file in (SETTINGS, ROOT_PASSWORD, *BUNDLES, *CERTIFICATES, *({CRL, PEER_CRL} & {*files})):
        try:
            content = files[file]
            if file in BUNDLES:
                parse_certificates(content)
            elif file in CERTIFICATES:
                bundle = next(bundle for bundle in BUNDLES if file in BUNDLES[bundle])
                key = files[file.replace(".pem", "-key.pem")]
                pairs[file] = KeyPair.load(content + b"\n" + files[bundle], key)
            elif file in (CRL, PEER_CRL):
                read_entries(content)
        except KeyError, ValueError:
            raise InitError(f"its {file} is missing or damaged") from None
    found = settings.parse(files[SETTINGS], SETTINGS_PATH)
    variables = {variable: text for variable, text in found.items() if text}
    members = settings.parse_member_list(variables, SETTINGS_PATH)
    for machine in members:
        if machine.name == name:
            return Reading(machine, identity, members, variables, pairs, installed)
    raise InitError(f"its {settings.MEMBER_LIST} lacks its own member, {name!r}")
