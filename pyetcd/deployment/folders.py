"""The folders of a cluster: one for each member, one for each client, and the administrator's.

The administrator's folder is the only source of truth. The others are generated from it, and can be
deleted once delivered. A generated file that someone has edited is never overwritten. Edits of a
member's settings move to the administrator's folder, and other edited files are used as they are.
"""

import os
import secrets
import shlex
from collections.abc import Iterable
from importlib.resources import files
from pathlib import Path
from typing import Final, Self

from cryptography import x509

from pyetcd.client import client_folder
from pyetcd.deployment import InitError, settings
from pyetcd.deployment.authority import CLIENT, SERVER, KeyPair, trusts
from pyetcd.deployment.draft import Draft, digest
from pyetcd.deployment.machines import (
    ADMIN,
    CLIENT_PORT,
    CLIENTS,
    Machine,
    check_cluster,
    check_name,
)
from pyetcd.deployment.rotation import SWITCHING, TRUSTING, Authority
from pyetcd.deployment.settings import MEMBER_LIST, Variables

DEFAULT_DIR: Final = "cluster"
# Where the cluster is if the user has entered its directory, or a folder in it
ENCLOSING: Final = (Path(), Path(os.pardir))

# Files in the administrator's folder
SHARED_SETTINGS: Final = "shared.env"
ROOT_PASSWORD: Final = "root-password"
CLIENT_LIST: Final = "clients.txt"
# The folder in which NAME.env overrides the shared settings for one member
OVERRIDES: Final = "members"

# Files in a member's folder
SETTINGS: Final = "pyetcd.env"
# A copy of SETTINGS that shows what has been edited, here and on the machine
GENERATED_SETTINGS: Final = "generated.env"
IDENTITY: Final = "member"
UNIT: Final = "pyetcd.service"
SCRIPT: Final = "install.sh"

# Release 1.4 recorded no digests. These are the units and scripts that it wrote.
_UNRECORDED_DIGESTS: Final = (
    "43c699c234dff67f5bc2d2a41df6a24ac17579773ab8fd703e1191ecc85618ef",
    "baa860def1823d94b6e4690d0eb820bda40f54afa20cef75582a3720e6b9b606",
    "c0159ebcd7bad88babe64bf6bd0270e9319ad2a16d8192455bd1eaf7af31340e",
)
_CERTIFIED_BY: Final = ", certified by "


class ClusterFolder:
    """The directory that holds a cluster's folders.

    Nothing is written until `save` is called. Methods raise InitError or OSError.
    """

    def __init__(self, path: Path, draft: Draft | None = None) -> None:
        """Read the administrator's folder in `path`."""
        self.path = path
        self.admin = path / ADMIN
        self.draft = draft or Draft(path)
        self.state = self.draft.state
        # What the user should know, such as the edits that were kept; a dict for its order
        self.notes: dict[str, None] = {}
        self._shared_file = self.admin / SHARED_SETTINGS
        self.machines = settings.parse_member_list(self._shared(), self._shared_file)
        self._client_names = self._read_client_names()
        self._ca, self._peer_ca = _authorities(self.draft, self.admin)
        # Whether valid certificates are replaced too
        self._renews = False
        if not self.state.identity:
            self._record_existing_files()

    @classmethod
    def create(cls, path: Path, machines: list[Machine], backup_dir: str) -> Self:
        """Prepare the folders of a new cluster in `path`, which must be missing or empty."""
        check_cluster(machines)
        token = f"pyetcd-{secrets.token_hex(8)}"
        shared = settings.shared_variables(machines, token, settings.check_backups(backup_dir))
        if path.exists() and any(path.iterdir()):
            raise InitError(
                f"{path} is not empty; choose another --dir for a new cluster, or see pyetcd init"
                " --help for how to change an existing one"
            )
        draft, admin = Draft(path), path / ADMIN
        # The directory is often inside a clone, from which no key must ever be committed.
        draft.write(path / ".gitignore", b"*\n")
        for authority in _authorities(draft, admin):
            authority.create(token)
        draft.write(admin / ROOT_PASSWORD, f"{secrets.token_hex(16)}\n".encode())
        draft.write(admin / CLIENT_LIST, b"")
        draft.write(admin / SHARED_SETTINGS, settings.render(shared))
        cluster = cls(path, draft)
        cluster.renew()
        return cluster

    def clients(self) -> list[Path]:
        """Return the folders of all clients except the administrator, even deleted ones."""
        return [self.path / CLIENTS / name for name in sorted(self._client_names)]

    def folders(self) -> list[Path]:
        """Return the folders of all members, all clients and the administrator that still exist."""
        members = [self.path / machine.name for machine in self.machines]
        return [*filter(self.draft.files_in, (*members, *self.clients(), self.admin))]

    def identity(self, machine: Machine) -> bytes:
        """Return the text by which the install script recognizes a member's machine."""
        return f"{machine.name}{_CERTIFIED_BY}{self.state.identity}\n".encode()

    def variables(self, machine: Machine) -> Variables:
        """Return a member's settings. An override with an empty value removes a variable."""
        merged = settings.own_variables(machine) | self._shared() | self._overrides(machine)
        return {name: text for name, text in merged.items() if text}

    def save(self) -> None:
        """Write all changes, and let pyetcdctl use the client folders."""
        self.draft.save()
        try:
            for folder in self.folders():
                if (folder / client_folder.KEY).exists():
                    client_folder.trust(str(folder))
        except OSError as error:
            self._note(
                f"Cannot record that pyetcdctl may use these folders ({error}). Instead, run:\n\n"
                f"  export {client_folder.VARIABLE}={shlex.quote(str(self.admin.resolve()))}"
            )

    # ------------------------------------------------------------------------------------ changes

    def add_member(self, machine: Machine) -> None:
        """Prepare a new member's folder, and add the member to the lists in all other folders."""
        try:
            check_cluster([*self.machines, machine])
        except InitError as error:
            raise InitError(f"{error}. To undo an earlier add, use pyetcd init remove") from None
        _require_unused(self.path / machine.name)
        self._set_machines([*self.machines, machine])
        self._generate_member(machine)

    def move_member(self, machine: Machine) -> None:
        """Give a member another address."""
        old = self._find(machine.name)
        self._set_machines([machine if each == old else each for each in self.machines])
        self._generate_member(machine)

    def remove_member(self, name: str) -> None:
        """Take a member off all lists, and delete the files that were generated for it."""
        machine = self._find(name)
        if len(self.machines) == 1:
            raise InitError(
                f"{name} is the only member; to remove it, use pyetcd apply --uninstall"
            )
        self.generate()  # This moves any edits of its settings to the administrator's folder.
        self._set_machines([each for each in self.machines if each != machine])
        for path in self.draft.files_in(self.path / name):
            self._generate(path, None)

    def add_client(self, name: str) -> Path:
        """Prepare and return a folder for a client that logs in as the user `name`."""
        folder = self.path / CLIENTS / check_name(name)
        _require_unused(folder)
        self._client_names.add(name)
        listed = "".join(f"{client}\n" for client in sorted(self._client_names))
        self.draft.write(self.admin / CLIENT_LIST, listed.encode())
        self._generate_client(folder, name)
        return folder

    def renew(self) -> None:
        """Replace the certificates and keys of all members and clients."""
        self._renews = True
        try:
            self.generate([*self.clients(), *(self.path / each.name for each in self.machines)])
        finally:
            self._renews = False

    def begin_rotation(self) -> None:
        """Trust the successors of both CAs, and give the clients certificates from them."""
        if self.state.rotation:
            raise InitError(
                "the CAs are already being rotated; run pyetcd apply, give the clients their new"
                " folders, and then run pyetcd apply --finish-rotation"
            )
        for authority in (self._ca, self._peer_ca):
            authority.trust_successor()
        self.state.rotation = TRUSTING
        self.generate(self.clients())

    def advance_rotation(self) -> None:
        """Enter the next stage of a rotation, once all machines have the current one."""
        if self.state.rotation == TRUSTING:
            self.state.rotation = SWITCHING
        else:
            for authority in (self._ca, self._peer_ca):
                authority.drop_predecessor()
            self.state.rotation = ""
        self.generate()

    def adopt(self, machine: Machine, edits: Variables, source: str | Path) -> None:
        """Keep edits of a member's settings by adding them to its overrides."""
        if edits:
            path = self._overrides_file(machine)
            existing = self.draft.read(path)
            text = settings.decode(existing, path) if existing else ""
            self.draft.write(path, text.encode() + settings.render(edits))
            self._note(f"The edits of {', '.join(edits)} in {source} are kept in {path}.")

    def _find(self, name: str) -> Machine:
        for machine in self.machines:
            if machine.name == name:
                return machine
        names = ", ".join(machine.name for machine in self.machines)
        raise InitError(f"there is no member {name!r}; the members are {names}")

    def _set_machines(self, machines: list[Machine]) -> None:
        check_cluster(machines)
        self.remember(self.machines)
        self.machines = machines
        text = settings.decode(self.draft.require(self._shared_file), self._shared_file)
        self.draft.write(self._shared_file, settings.with_member_list(text, machines))
        self.generate()

    def remember(self, machines: list[Machine]) -> None:
        """Record machines that may have the service, so that it is uninstalled when they leave."""
        self.state.machines = sorted({*self.state.machines, *map(str, machines)})

    # --------------------------------------------------------------------------------- generation

    def generate(self, required: Iterable[Path] = ()) -> None:
        """Bring all existing folders up to date, and create those in `required`."""
        folders = {*self.folders(), *required}
        self._generate_client(self.admin, "root")
        for folder in self.clients():
            if folder in folders:
                self._generate_client(folder, folder.name)
        for machine in self.machines:
            if self.path / machine.name in folders:
                self._generate_member(machine)
        known = [self._overrides_file(machine) for machine in self.machines]
        for path in self.draft.files_in(self.admin / OVERRIDES):
            if path not in known:
                self._note(f"{path} has no effect, because it is not NAME.env of a member.")
        for authority in (self._ca, self._peer_ca):
            if authority.has_successor and not self.state.rotation:
                self._note(f"{authority.next_file} has no effect until you run pyetcd init rotate.")

    def _generate_client(self, folder: Path, user: str) -> None:
        # The administrator and the members need a certificate that the machines trust already.
        issuer = self._ca.issuer(for_client=folder in self.clients())
        if folder != self.admin:
            self._generate(folder / client_folder.CA, self._ca.bundle)
        self._generate_pair(folder / "client", self._ca, issuer, user, [CLIENT])
        # A member's own URL comes first, since commands such as `snapshot save` use only one.
        ordered = sorted(self.machines, key=lambda machine: self.path / machine.name != folder)
        urls = ",".join(machine.url(CLIENT_PORT) for machine in ordered)
        self._generate(folder / client_folder.ENDPOINTS, f"{urls}\n".encode())

    def _generate_member(self, machine: Machine) -> None:
        folder, name = self.path / machine.name, machine.name
        self._generate_client(folder, "root")
        for stem, ca, usages in (
            ("server", self._ca, [SERVER]),
            ("peer", self._peer_ca, [SERVER, CLIENT]),
        ):
            self._generate_pair(folder / stem, ca, ca.issuer(), name, usages, machine)
        self._generate(folder / "peer-ca.pem", self._peer_ca.bundle)
        self._generate(folder / IDENTITY, self.identity(machine))
        self._generate(folder / ROOT_PASSWORD, self.draft.require(self.admin / ROOT_PASSWORD))
        for file in (UNIT, SCRIPT):
            self._generate(folder / file, files("pyetcd.deployment").joinpath(file).read_bytes())
        self._generate_settings(machine)

    def _generate_settings(self, machine: Machine) -> None:
        path, copy = (self.path / machine.name / name for name in (SETTINGS, GENERATED_SETTINGS))
        if self.draft.is_edited(path):
            found, wanted = settings.parse(self.draft.require(path), path), self.variables(machine)
            content = self.draft.read(copy)
            generated = None if content is None else settings.parse(content, copy)
            if generated and found.get(MEMBER_LIST) not in (
                generated.get(MEMBER_LIST),
                wanted[MEMBER_LIST],
            ):
                self._note(f"The edit of {MEMBER_LIST} in {path} is undone; use pyetcd init.")
            self.adopt(machine, settings.edits(found, generated, wanted), path)
        for each in (path, copy):
            self.draft.generate(each, settings.render(self.variables(machine)))

    def _generate_pair(
        self,
        stem: Path,
        ca: Authority,
        issuer: KeyPair,
        name: str,
        usages: list[x509.ObjectIdentifier],
        machine: Machine | None = None,
    ) -> None:
        """Issue a certificate unless a suitable one exists. One that the user supplied must fit."""
        paths = Path(f"{stem}.pem"), Path(f"{stem}-key.pem")
        certificate, key = (self.draft.read(path) or b"" for path in paths)
        try:
            pair = KeyPair.load(certificate, key)
            if machine is not None and not pair.is_valid_for(machine):
                raise ValueError(f"it is not valid for {machine.host}")
            if not trusts(ca.bundle, certificate):
                raise ValueError(f"no CA in {ca.bundle_file} has issued it")
            problem, is_current = "", issuer.has_issued(pair)
        except ValueError as error:
            problem, is_current = str(error), False
        if any(map(self.draft.is_edited, paths)):
            if problem:
                raise InitError(
                    f"cannot use {paths[0]}, which pyetcd init did not issue: {problem}; replace it"
                    " and its key, or delete both to get new ones"
                )
            if self._renews or not is_current:
                self._note(f"{paths[0]} is kept, because pyetcd init did not issue it.")
        elif self._renews or not is_current:
            pair = issuer.issue(name, usages, machine)
            self.draft.generate(paths[1], pair.key_pem)
            self.draft.generate(paths[0], pair.certificate_pem)

    def _generate(self, path: Path, content: bytes | None) -> None:
        if self.draft.is_edited(path) and self.draft.read(path) != content:
            self._note(f"{path} is kept, because it has been edited; delete it to undo that.")
        else:
            self.draft.generate(path, content)

    def _record_existing_files(self) -> None:
        """Create the state for folders that have none, such as those of release 1.4."""
        self.state.identity = self._peer_ca.issuer().certificate.subject.rfc4514_string()
        self.remember(self.machines)
        for folder in self.folders():
            for path in self.draft.files_in(folder):
                content = self.draft.require(path)
                if path.name == IDENTITY:
                    # The machines know this name, even if the CA has been replaced since.
                    self.state.identity = content.decode().strip().partition(_CERTIFIED_BY)[2]
                if self._looks_generated(path, content):
                    self.draft.generate(path, content)

    def _looks_generated(self, path: Path, content: bytes) -> bool:
        match path.name:
            case "ca.pem" | "peer-ca.pem" | "root-password":
                return content == self.draft.read(self.admin / path.name)
            case "client.pem" | "server.pem" | "peer.pem":
                ca = self._peer_ca if path.name == "peer.pem" else self._ca
                return trusts(ca.issuer().certificate_pem, content)
            case "client-key.pem" | "server-key.pem" | "peer-key.pem":
                certificate = path.with_name(path.name.replace("-key", ""))
                return self._looks_generated(certificate, self.draft.read(certificate) or b"")
            case name:
                is_known = digest(content) in _UNRECORDED_DIGESTS
                return is_known or name in (IDENTITY, client_folder.ENDPOINTS)

    # ------------------------------------------------------------------------------------ reading

    def _shared(self) -> Variables:
        return settings.parse(self.draft.require(self._shared_file), self._shared_file)

    def _overrides_file(self, machine: Machine) -> Path:
        return self.admin / OVERRIDES / f"{machine.name}.env"

    def _overrides(self, machine: Machine) -> Variables:
        path = self._overrides_file(machine)
        overrides = settings.parse(self.draft.read(path) or b"", path)
        if MEMBER_LIST in overrides:
            raise InitError(f"{path} sets {MEMBER_LIST}, which belongs in {self._shared_file}")
        shared = self._shared()
        if names := [name for name, text in overrides.items() if shared.get(name, text) != text]:
            self._note(f"{path} overrides {', '.join(names)} of {SHARED_SETTINGS}.")
        return overrides

    def _read_client_names(self) -> set[str]:
        path = self.admin / CLIENT_LIST
        text = self.draft.require(path).decode("utf-8-sig", errors="replace")
        try:
            return set(map(check_name, text.split()))
        except InitError as error:
            raise InitError(f"{path}: {error}") from None

    def _note(self, text: str) -> None:
        self.notes[text] = None


def find_cluster(given: Path | None) -> Path:
    """Find the cluster from its directory, the one above it, or the administrator's folder."""
    candidates = [given, given / os.pardir] if given else [*ENCLOSING, Path(DEFAULT_DIR)]
    for path in candidates:
        if is_cluster(path):
            return path
    place = given or f"this directory or ./{DEFAULT_DIR}"
    raise InitError(
        f"there is no cluster in {place}; set --dir to the directory that pyetcd init wrote, which"
        f" contains {ADMIN}/{SHARED_SETTINGS}"
    )


def is_cluster(path: Path) -> bool:
    return os.path.exists(path / ADMIN / SHARED_SETTINGS)


def _authorities(draft: Draft, admin: Path) -> tuple[Authority, Authority]:
    return Authority(draft, admin, "ca", "client"), Authority(draft, admin, "peer-ca", "peer")


def _require_unused(folder: Path) -> None:
    if os.path.lexists(folder):
        raise InitError(f"{folder} already exists; choose another name, or delete it first")
