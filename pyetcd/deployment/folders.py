"""The folders of a cluster: one for each member, one for each client, and the administrator's.

The administrator's folder holds all the state: the CAs, the root password, the list of clients, and
the shared settings, which list the members. The other folders can be deleted once delivered.

Members and clients have separate CAs, so that a client's certificate is useless on the peer port.
"""

import os
import re
import secrets
from importlib.resources import files
from pathlib import Path
from typing import Final, Self

from pyetcd.client import client_folder
from pyetcd.deployment import InitError
from pyetcd.deployment.authority import CLIENT, SERVER, KeyPair
from pyetcd.deployment.machines import (
    ADMIN,
    CLIENT_PORT,
    CLIENTS,
    PEER_PORT,
    Machine,
    check_cluster,
    check_name,
    parse_machines,
)
from pyetcd.parsers.backup_location import S3Url, parse_backup_location
from pyetcd.system.files import create_private, flush_directory, flush_file

SHARED_SETTINGS: Final = "shared.env"
ROOT_PASSWORD: Final = "root-password"
CLIENT_LIST: Final = "clients.txt"
_SETTINGS: Final = "pyetcd.env"
_MEMBER_LIST: Final = re.compile(r"^ETCD_INITIAL_CLUSTER=(.*)$", re.MULTILINE)
_PEER_URL: Final = re.compile(rf"(?<==)https://([^,]*):{PEER_PORT}\b")
# What systemd and the shell both read literally, without quotes
_PLAIN: Final = re.compile(r"[\w./:@+=-]+", re.ASCII)

_OWN_TEMPLATE: Final = """\
ETCD_NAME={name}
ETCD_DATA_DIR=/var/lib/pyetcd/{name}.etcd
ETCD_LISTEN_PEER_URLS={listen_peer_url}
ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url}
ETCD_LISTEN_CLIENT_URLS={listen_client_url}
ETCD_ADVERTISE_CLIENT_URLS={client_url}
"""
_SHARED_TEMPLATE: Final = """\
{member_list}
ETCD_INITIAL_CLUSTER_TOKEN={token}
ETCD_INITIAL_CLUSTER_STATE=auto
ETCD_PEER_CERT_FILE=/etc/pyetcd/peer.pem
ETCD_PEER_KEY_FILE=/etc/pyetcd/peer-key.pem
ETCD_PEER_TRUSTED_CA_FILE=/etc/pyetcd/peer-ca.pem
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_CERT_FILE=/etc/pyetcd/server.pem
ETCD_KEY_FILE=/etc/pyetcd/server-key.pem
ETCD_TRUSTED_CA_FILE=/etc/pyetcd/ca.pem
ETCD_CLIENT_CERT_AUTH=true
ETCD_INITIAL_ROOT_PASSWORD_FILE=/etc/pyetcd/root-password
ETCD_ENABLE_V2=false
ETCD_BACKUP_DIR={backup_dir}
ETCD_IF_BACKUPS_EXIST=wait
"""


class ClusterFolder:
    """The directory that holds a cluster's folders. Methods raise InitError or OSError."""

    def __init__(self, path: Path) -> None:
        """Read the administrator's folder in `path`."""
        self.path = path
        self.admin = path / ADMIN
        self._settings = _read_settings(self.admin / SHARED_SETTINGS)
        listed = _MEMBER_LIST.findall(self._settings)[-1]
        try:
            self.machines = parse_machines([_PEER_URL.sub(r"\1", listed.strip().strip("\"'"))])
            check_cluster(self.machines)
        except InitError as error:
            raise InitError(f"{self.admin / SHARED_SETTINGS}: {error}") from None
        self._client_names = _read_names(self.admin / CLIENT_LIST)
        self._password = (self.admin / ROOT_PASSWORD).read_bytes()
        self._ca, self._peer_ca = self._read_authority("ca"), self._read_authority("peer-ca")

    @classmethod
    def create(cls, path: Path, machines: list[Machine], backup_dir: str) -> Self:
        """Write the folders of a new cluster into `path`, which must be missing or empty."""
        check_cluster(machines)
        token = f"pyetcd-{secrets.token_hex(8)}"
        settings = _SHARED_TEMPLATE.format(
            member_list=_member_list(machines), token=token, backup_dir=_check_backups(backup_dir)
        )
        if path.exists() and any(path.iterdir()):
            raise InitError(
                f"{path} is not empty; choose another --dir for a new cluster, or see pyetcd init"
                " --help for how to change an existing one"
            )
        # The directory is often inside a clone, from which no key must ever be committed.
        _write(path / ".gitignore", b"*\n")
        admin = path / ADMIN
        _write_pair(admin, "ca", KeyPair.new_authority(f"{token} client CA"))
        _write_pair(admin, "peer-ca", KeyPair.new_authority(f"{token} peer CA"))
        _write(admin / ROOT_PASSWORD, f"{secrets.token_hex(16)}\n".encode())
        _write(admin / SHARED_SETTINGS, settings.encode())
        _write(admin / CLIENT_LIST, b"")
        cluster = cls(path)
        cluster.renew()
        return cluster

    def clients(self) -> list[Path]:
        """Return the folders of all clients except the administrator, even deleted ones."""
        return [self.path / CLIENTS / name for name in sorted(self._client_names)]

    def folders(self) -> list[Path]:
        """Return the folders of all members, all clients and the administrator that still exist."""
        members = [self.path / machine.name for machine in self.machines]
        return [folder for folder in (*members, *self.clients(), self.admin) if folder.exists()]

    def add_member(self, machine: Machine) -> None:
        """Write a new member's folder, and add the member to the lists in all other folders."""
        try:
            check_cluster([*self.machines, machine])
        except InitError as error:
            raise InitError(
                f"{error}. To undo an earlier add, delete that member's folder and its entry in"
                f" {self.admin / SHARED_SETTINGS}"
            ) from None
        _require_unused(self.path / machine.name)
        self.machines.append(machine)
        self._write_member(machine)
        self._write_lists()

    def add_client(self, name: str) -> Path:
        """Write and return a folder for a client that logs in as the user `name`."""
        folder = self.path / CLIENTS / check_name(name)
        _require_unused(folder)
        self._client_names.add(name)
        listed = "".join(f"{client}\n" for client in sorted(self._client_names))
        _write(self.admin / CLIENT_LIST, listed.encode())
        self._write_client(folder, name)
        return folder

    def renew(self) -> None:
        """Replace the certificates and keys of all members and clients, but keep their settings."""
        _write(self.admin / "peer-ca.pem", self._peer_ca.certificate_pem)
        self._write_client(self.admin, "root")
        for folder in self.clients():
            self._write_client(folder, folder.name)
        for machine in self.machines:
            self._write_member(machine)
        self._write_lists()

    def _read_authority(self, name: str) -> KeyPair:
        certificate, key = self.admin / f"{name}.pem", self.admin / f"{name}-key.pem"
        try:
            return KeyPair.load(certificate.read_bytes(), key.read_bytes()).extended()
        except ValueError as error:
            raise InitError(
                f"cannot use {certificate} with {key}: {error}; restore both from your backup"
            ) from None

    def _write_client(self, folder: Path, user: str) -> None:
        _write(folder / client_folder.CA, self._ca.certificate_pem)
        _write_pair(folder, "client", self._ca.issue(user, [CLIENT]))
        self._write_endpoints(folder)

    def _write_member(self, machine: Machine) -> None:
        folder = self.path / machine.name
        self._write_client(folder, "root")
        _write_pair(folder, "server", self._ca.issue(machine.name, [SERVER], machine))
        _write_pair(folder, "peer", self._peer_ca.issue(machine.name, [SERVER, CLIENT], machine))
        _write(folder / "peer-ca.pem", self._peer_ca.certificate_pem)
        # The install script compares this with what the machine already has.
        issuer = self._peer_ca.certificate.subject.rfc4514_string()
        _write(folder / "member", f"{machine.name}, certified by {issuer}\n".encode())
        own = _OWN_TEMPLATE.format(
            name=machine.name,
            listen_peer_url=machine.listen_url(PEER_PORT),
            peer_url=machine.url(PEER_PORT),
            listen_client_url=machine.listen_url(CLIENT_PORT),
            client_url=machine.url(CLIENT_PORT),
        )
        package = files("pyetcd.deployment")
        # The administrator may have edited these.
        for name, content in (
            (_SETTINGS, (own + self._settings).encode()),
            (ROOT_PASSWORD, self._password),
            ("pyetcd.service", package.joinpath("pyetcd.service").read_bytes()),
            ("install.sh", package.joinpath("install.sh").read_bytes()),
        ):
            if not (folder / name).exists():
                _write(folder / name, content)
                if name == "install.sh":
                    (folder / name).chmod(0o700)

    def _write_lists(self) -> None:
        """Bring the list of members up to date in every folder that exists."""
        members = [self.path / machine.name for machine in self.machines]
        for folder in self.folders():
            self._write_endpoints(folder)
        # The shared settings come last, because they decide whether a member has been added.
        paths = [*(folder / _SETTINGS for folder in members), self.admin / SHARED_SETTINGS]
        for path in filter(Path.exists, paths):
            settings = _MEMBER_LIST.sub(_member_list(self.machines), _read_settings(path))
            _write(path, settings.encode())

    def _write_endpoints(self, folder: Path) -> None:
        # A member's own URL comes first, since commands such as `snapshot save` use only one.
        ordered = sorted(self.machines, key=lambda machine: self.path / machine.name != folder)
        urls = ",".join(machine.url(CLIENT_PORT) for machine in ordered)
        _write(folder / client_folder.ENDPOINTS, f"{urls}\n".encode())


def _member_list(machines: list[Machine]) -> str:
    pairs = (f"{machine.name}={machine.url(PEER_PORT)}" for machine in machines)
    return f"ETCD_INITIAL_CLUSTER={','.join(pairs)}"


def _read_settings(path: Path) -> str:
    try:
        settings = path.read_text(encoding="utf-8-sig")
    except UnicodeError:
        raise InitError(f"{path} is not valid UTF-8; save it in that encoding") from None
    if not _MEMBER_LIST.search(settings):
        raise InitError(f"{path} has no line that starts with ETCD_INITIAL_CLUSTER=; restore it")
    return settings.removesuffix("\n") + "\n"


def _read_names(path: Path) -> set[str]:
    try:
        return set(map(check_name, path.read_text("utf-8-sig", errors="replace").split()))
    except InitError as error:
        raise InitError(f"{path}: {error}") from None


def _check_backups(text: str) -> str:
    try:
        location = parse_backup_location(text)
    except ValueError as error:
        raise InitError(f"--backup-dir: {error}") from None
    if not (isinstance(location, S3Url) or text.startswith("/")) or not _PLAIN.fullmatch(text):
        raise InitError(
            f"invalid --backup-dir {text!r}: expected s3://bucket/prefix or an absolute path on"
            " the members' machines, without spaces or special characters"
        )
    return str(location) if isinstance(location, S3Url) else location.as_posix()


def _require_unused(folder: Path) -> None:
    if os.path.lexists(folder):
        raise InitError(f"{folder} already exists; choose another name, or delete it first")


def _write_pair(folder: Path, name: str, pair: KeyPair) -> None:
    _write(folder / f"{name}-key.pem", pair.key_pem)
    _write(folder / f"{name}.pem", pair.certificate_pem)


def _write(path: Path, content: bytes) -> None:
    """Replace a file atomically. Only this user can read it, or enter a new directory above it."""
    for folder in reversed(path.parents):
        if not folder.exists():
            folder.mkdir(mode=0o700)
    temporary = path.with_name(f"{path.name}.new")
    with create_private(temporary) as file:
        file.write(content)
        flush_file(file)
    temporary.replace(path)
    flush_directory(path.parent)
