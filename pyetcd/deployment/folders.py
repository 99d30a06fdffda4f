"""The folders of a cluster: one for each member, one for each client, and the administrator's.

The administrator's folder is the only source of truth. The others are generated from it, and can be
deleted once delivered. A generated file that someone has edited is used as it is, and never
overwritten; overrides.py describes what happens to the settings.
"""

import os
import re
import secrets
import shlex
from collections.abc import Iterable
from datetime import timedelta
from importlib.resources import files
from pathlib import Path
from typing import Final, Self

from pyetcd.base.system import probe
from pyetcd.client import client_folder
from pyetcd.deployment import InitError, adoption, git, settings, sharing
from pyetcd.deployment.balancers import read_balancers
from pyetcd.deployment.clients import ClientList
from pyetcd.deployment.credentials import Credentials
from pyetcd.deployment.draft import Draft, Record
from pyetcd.deployment.journal import Outputs
from pyetcd.deployment.layout import (
    BALANCER_LIST,
    CERTIFIED_BY,
    CLIENT_LIST,
    CRL,
    GITIGNORE,
    IDENTITY,
    PENDING_PASSWORD,
    ROOT_PASSWORD,
    SCRIPT,
    SHARED_SETTINGS,
    UNIT,
    UNREAD_LIST,
    admin_folder,
    path_in,
)
from pyetcd.deployment.machines import (
    ADMIN,
    CLIENTS,
    Host,
    Machine,
    check_cluster,
    check_name,
    endpoints,
)
from pyetcd.deployment.overrides import MemberSettings
from pyetcd.deployment.rotation import SWITCHING, TRUSTING
from pyetcd.deployment.settings import Variables
from pyetcd.deployment.validation import validate

_PENDING_PASSWORD_TEXT: Final = b"The next pyetcd apply gives root the password in root-password.\n"


class ClusterFolder:
    """The directory that holds a cluster's folders.

    Nothing is written until `save` is called. Methods raise InitError or OSError.
    """

    def __init__(
        self, path: Path, draft: Draft | None = None, *, adopts_edits: bool = False
    ) -> None:
        """Read the administrator's folder. `adopts_edits` is for a command that shows a plan."""
        self.path = path
        self.admin = admin_folder(path)
        self.draft = draft or Draft(path)
        self.state = self.draft.state
        self.notes = self.draft.notes
        sharing.protect_secrets(self.draft, self.admin)
        sharing.configure_git(self.draft, self.admin)
        self.settings = MemberSettings(self.draft, path, adopts_edits=adopts_edits)
        self.credentials = Credentials(self.draft, self.admin)
        self.client_list = ClientList(self.draft, self.admin)
        members = self._member_folders()
        if not self.state.identity:
            peer_ca = self.credentials.peer_ca.issuer()
            self.state.identity = adoption.find_identity(self.draft, members, peer_ca)
            self.remember(self.machines)
            for folder in (*members, *self.clients()):
                if not self.draft.files_in(folder):  # It has been delivered.
                    self.draft.record(folder / client_folder.ENDPOINTS, b"")
        adoption.record_files(self.draft, self.admin, members, self.clients())
        users = {folder: self.client_list.users[folder.name] for folder in self.clients()}
        adoption.record_certificates(self.draft, self.admin, members, users)
        self.credentials.reconcile(self.holders())
        if not self.state.certificates:
            self.credentials.record_gap()
        if git.is_in_git(self.admin):
            self._drop_revoked_clients()
        self.credentials.record_issued(self.holders())

    @classmethod
    def create(cls, path: Path, machines: list[Machine], backup_dir: str) -> Self:
        """Prepare the folders of a new cluster in `path`, which must be missing or empty."""
        check_cluster(machines)
        token = f"pyetcd-{secrets.token_hex(8)}"
        try:
            validate({settings.BACKUP_DIR: backup_dir})
        except InitError as error:
            raise InitError(
                str(error).replace(settings.BACKUP_DIR, "invalid --backup-dir")
            ) from None
        shared = settings.shared_variables(machines, token, backup_dir.rstrip("/"))
        if probe.exists(path) and any(
            entry.name != ADMIN or any(entry.iterdir()) for entry in path.iterdir()
        ):
            raise InitError(
                f"{path} is not empty; choose another --dir for a new cluster, or see pyetcd init"
                " --help for how to change an existing one"
            )
        draft, admin = Draft(path), path / ADMIN
        # The directory is often inside a clone, from which no key must ever be committed.
        draft.write(path / GITIGNORE, b"*\n")
        for authority in Credentials(draft, admin).authorities:
            authority.create(token)
        draft.write(admin / ROOT_PASSWORD, _new_password())
        draft.write(admin / CLIENT_LIST, b"")
        draft.write(admin / SHARED_SETTINGS, settings.render(shared))
        cluster = cls(path, draft)
        cluster.state.gaps.clear()
        cluster.renew()
        return cluster

    @property
    def machines(self) -> list[Machine]:
        return self.settings.machines

    @property
    def is_local(self) -> bool:
        """Whether the members run from their folders, as opposed to being installed."""
        return not self.state.runs and all(machine.is_loopback for machine in self.machines)

    @property
    def has_lost_authorities(self) -> bool:
        return any(authority.lost for authority in self.credentials.authorities)

    @property
    def unread(self) -> list[Machine]:
        """The machines that were down when the folder was rebuilt, and have not been read since."""
        listed = self.draft.text(self.admin / UNREAD_LIST).split()
        return [machine for machine in self.machines if str(machine) in listed]

    @unread.setter
    def unread(self, machines: list[Machine]) -> None:
        lines = "".join(f"{machine}\n" for machine in machines)
        self.draft.write(self.admin / UNREAD_LIST, lines.encode() or None)

    def clients(self) -> list[Path]:
        """Return the folders of all clients except the administrator, even deleted ones."""
        return [self.path / CLIENTS / name for name in sorted(self.client_list.users)]

    def holders(self) -> dict[Path, str]:
        """Return who holds the certificates in each listed folder, as the ledger names them."""
        members = {self.path / machine.name: str(machine) for machine in self.machines}
        clients = {folder: f"{CLIENTS}/{folder.name}" for folder in self.clients()}
        return {self.admin: ADMIN} | members | clients

    def folders(self) -> list[Path]:
        """Return the folders of all members, all clients and the administrator that still exist."""
        return [
            *filter(self.draft.files_in, (*self._member_folders(), *self.clients(), self.admin))
        ]

    def identity(self, machine: Machine) -> bytes:
        """Return the text by which the install script recognizes a member's machine."""
        return f"{machine.name}{CERTIFIED_BY}{self.state.identity}\n".encode()

    def save(self, outputs: Outputs | None = None) -> None:
        """Write all changes, and let pyetcdctl use the client folders."""
        self.credentials.ledger.write()
        self.draft.save(outputs)
        self._trust_folders()

    def _trust_folders(self) -> None:
        try:
            for folder in self.folders():
                if probe.exists(folder / client_folder.KEY):
                    client_folder.trust(str(folder))
        except OSError as error:
            self.draft.note(
                f"Cannot record that pyetcdctl may use these folders ({error}). Instead, run:\n\n"
                f"  export {client_folder.VARIABLE}={shlex.quote(str(self.admin.resolve()))}"
            )

    # ------------------------------------------------------------------------------------ changes

    def add_member(self, machine: Machine) -> None:
        """Prepare a new member's folder, and add the member to the lists in all other folders."""
        self.credentials.require_keys()
        try:
            check_cluster([*self.machines, machine])
        except InitError as error:
            raise InitError(
                f"{error}. To replace a member's machine, use pyetcd init move. To undo an"
                " earlier add, use pyetcd init remove"
            ) from None
        _require_unused(self.path / machine.name)
        self._set_machines([*self.machines, machine])
        self.generate(self._member_folders())

    def move_member(self, machine: Machine) -> Machine:
        """Give a member another address, and return it with the previous one."""
        self.credentials.require_keys()
        old = self._find(machine.name)
        self._set_machines([machine if other == old else other for other in self.machines])
        self.generate([self.path / machine.name] if old == machine else self._member_folders())
        old_url = re.compile(rf"//{re.escape(old.url_host)}(?![\w.-])")
        for name, text in self.settings.variables(machine).items():
            if old.host != machine.host and old_url.search(text):
                self.draft.note(
                    f"{name} of {machine.name} still has the address {old.host}; change it in"
                    f" {self.settings.source(machine, name)}."
                )
        return old

    def remove_member(self, name: str) -> None:
        """Take a member off all lists, revoke its certificates, and delete its generated files."""
        machine, folder = self._find(name), self.path / name
        if len(self.machines) == 1:
            how = "stop it and delete its data" if self.is_local else "use pyetcd apply --uninstall"
            raise InitError(f"{name} is the only member; to remove it, {how}")
        self._set_machines([other for other in self.machines if other != machine])
        self.credentials.discard(folder, str(machine))
        self._delete(folder)
        self.generate()

    def add_client(self, name: str, *, is_proxy: bool = False) -> Path:
        """Prepare and return a folder for the user `name`, or for a proxy, which has no user."""
        self.credentials.ca.issuer(for_client=True)  # This refuses if the key is lost.
        folder = self.path / CLIENTS / check_name(name)
        if folder in self.clients() and os.path.lexists(folder):
            raise InitError(
                f"{folder} already exists; choose another name, or to replace its certificate,"
                f" first run pyetcd init revoke {name}"
            )
        # After another copy's revocation, this one still has the client's folder.
        if not self.credentials.is_revoked(folder):
            _require_unused(folder)
        self.client_list.add(name, is_proxy=is_proxy)
        self.generate([folder])
        return folder

    def add_balancers(self, hosts: list[Host]) -> None:
        """Give all members server certificates that also name these hosts."""
        self.credentials.require_keys()
        path, listed = self.admin / BALANCER_LIST, read_balancers(self.draft, self.admin)
        added = "".join(f"{host}\n" for host in dict.fromkeys(hosts) if host not in listed)
        self.draft.write(path, (self.draft.text(path) + added).encode())
        self.generate(self._member_folders())

    def find_folder(self, name: str) -> Path:
        """Return the folder of a current or former holder, given its name or its relative path."""
        known = {
            *self.holders(),
            *(self._folder_of(record.holder) for record in self.state.certificates),
        }
        for pattern in ("*", f"{CLIENTS}/*"):
            paths = probe.visible(self.path, f"{pattern}/{client_folder.CERTIFICATE}")
            known |= {path.parent for path in paths}
        found = sorted(
            folder
            for folder in known
            if (folder == path_in(self.path, name) if "/" in name else self.name_of(folder) == name)
        )
        if len(found) > 1:
            paths_text = " or ".join(
                f"{self._holder_of(candidate).partition('=')[0]}/" for candidate in found
            )
            raise InitError(f"the name {name!r} is ambiguous; specify {paths_text}")
        if not found:
            names = ", ".join(sorted({*map(self.name_of, known)}))
            problem = self.credentials.ledger.committed.problem
            hint = problem and f". {problem} to find those of reverted commits"
            raise InitError(f"there is no client or member {name!r}; the names are {names}{hint}")
        return found[0]

    def name_of(self, folder: Path) -> str:
        return ADMIN if folder == self.admin else folder.name

    def revoke(self, folder: Path) -> list[Record]:
        """Revoke and return all certificates that a folder has ever had.

        The administrator and a current member get new ones, and a client is taken off its list.
        """
        credentials, is_client = self.credentials, folder.parent == self.path / CLIENTS
        if not is_client and folder in self.holders():
            credentials.require_keys()
        credentials.discard(folder, self._holder_of(folder))
        records = credentials.ledger.revoke(
            lambda holder: self._folder_of(holder) == folder, again=True
        )
        if not records:
            raise InitError(
                f"no certificate of {folder.name} is recorded, because the folder is older than"
                f" its records. If you have a copy, put it in {folder / client_folder.CERTIFICATE},"
                " and run this again. Otherwise, only a CA rotation helps: pyetcd init rotate"
            )
        if is_client:
            self.client_list.remove(folder.name)
            self._delete(folder)
        self.generate(self._member_folders())
        return records

    def renew(self) -> timedelta:
        """Replace the certificates of all members and clients, and return their lifetime."""
        with self.credentials.renewing():
            self.generate([*self.clients(), *self._member_folders()])
        return self.credentials.lifetime

    def begin_rotation(self) -> None:
        """Trust the successors of both CAs, and give the clients certificates from them."""
        if self.state.rotation:
            first = "" if self.is_local else "run pyetcd apply, "
            last = "init finish-rotation" if self.is_local else "apply --finish-rotation"
            raise InitError(
                f"the CAs are already being rotated; {first}give the clients their new folders, and"
                f" then run pyetcd {last}"
            )
        for authority in self.credentials.authorities:
            authority.trust_successor()
        self.state.rotation = TRUSTING
        self.generate(self.clients())

    def advance_rotation(self) -> None:
        """Enter the next stage of a rotation, once all machines have the current one."""
        if self.state.rotation == TRUSTING:
            self.state.rotation = SWITCHING
        else:
            self.generate()  # This refuses edits that would keep an old CA in use.
            if self.has_lost_authorities:
                # Whoever has the lost keys has the password too.
                self.draft.write(self.admin / ROOT_PASSWORD, _new_password())
                self.draft.write(self.admin / PENDING_PASSWORD, _PENDING_PASSWORD_TEXT)
            for authority in self.credentials.authorities:
                self.credentials.ledger.forget(authority.drop_predecessor())
            self.state.rotation = ""
        self.generate()

    def adopt(self, machine: Machine, edits: Variables, content: bytes, source: str) -> None:
        """Add the edits and comments of a member's settings, `content`, to its overrides."""
        self.settings.adopt(machine, edits, content, source)
        self.settings.accept(edits)

    def remember(self, machines: list[Machine]) -> None:
        """Record machines that may have the service, so that it is uninstalled when they leave."""
        self.state.machines = sorted({*self.state.machines, *map(str, machines)})

    def drop_rejected_clients(self) -> None:
        """Keep the clients that a lost copy of the folder has revoked from getting certificates."""
        rejected, holders = self.credentials.lists[CRL].entries, self.holders()
        for folder in self.clients():
            current = self.credentials.ledger.current(holders[folder], client_folder.CERTIFICATE)
            if current.keys() & rejected.keys():
                self._unlist(folder.name)
                self._delete(folder)

    def _drop_revoked_clients(self) -> None:
        """Keep a merge of the lists from readmitting a client."""
        locked_out, holders = self.credentials.ledger.locked_out(), self.holders()
        for folder in self.clients():
            if holders[folder] in locked_out:
                self._unlist(folder.name)

    def _unlist(self, name: str) -> None:
        self.client_list.remove(name)
        self.draft.note(
            f"{name} has been revoked, so it is taken off the list. To give it a new certificate,"
            " use pyetcd init client or proxy."
        )

    def _folder_of(self, holder: str) -> Path:
        return path_in(self.path, holder.partition("=")[0])

    def _holder_of(self, folder: Path) -> str:
        return self.holders().get(folder) or folder.relative_to(self.path).as_posix()

    def _delete(self, folder: Path) -> None:
        for path in self.draft.files_in(folder):
            if self.draft.is_edited(path):
                self.draft.note(f"{path} is kept, because pyetcd init did not write it like this.")
            else:
                self.draft.generate(path, None)

    def _find(self, name: str) -> Machine:
        for machine in self.machines:
            if machine.name == name:
                return machine
        names = ", ".join(machine.name for machine in self.machines)
        raise InitError(f"there is no member {name!r}; the members are {names}")

    def _set_machines(self, machines: list[Machine]) -> None:
        check_cluster(machines)
        self.remember([machine for machine in self.machines if machine not in machines])
        self.settings.set_machines(machines)
        self.unread = [machine for machine in self.unread if machine in machines]

    # --------------------------------------------------------------------------------- generation

    def generate(self, required: Iterable[Path] = ()) -> None:
        """Bring all existing folders up to date, and create new ones and those in `required`."""
        sharing.check_secrets(self.draft, self.admin)
        self.settings.review()
        self.credentials.review([*map(self.settings.variables, self.machines)])
        folders = {*self.folders(), *required}
        self._update_revocations()
        ledger = self.credentials.ledger
        for folder, holder in self.holders().items():
            was_generated = self.draft.was_generated(folder / client_folder.ENDPOINTS)
            if not was_generated and not ledger.current(holder, client_folder.CERTIFICATE):
                folders.add(folder)
        self.credentials.borrow_pair(self.admin, self._member_folders())
        self._generate_client(self.admin, "root")
        if self.has_lost_authorities:  # The secrets' digests then depend on that client's key.
            sharing.check_secrets(self.draft, self.admin)
        for folder in self.clients():
            if folder in folders:
                self._generate_client(folder, self.client_list.users[folder.name])
        for machine in self.machines:
            if self.path / machine.name in folders:
                self._generate_member(machine)
        for parent, listing in ((self.path, SHARED_SETTINGS), (self.path / CLIENTS, CLIENT_LIST)):
            for key in probe.visible(parent, f"*/{client_folder.KEY}"):
                if key.parent not in folders and self.draft.read(key):
                    is_revoked = listing == CLIENT_LIST and self.credentials.is_revoked(key.parent)
                    self.draft.note(
                        f"{key.parent} has been revoked, so you can delete that folder."
                        if is_revoked
                        else f"{key.parent} is not updated, because {listing} does not list it. Its"
                        " certificate works until it expires or is revoked."
                    )

    def _update_revocations(self) -> None:
        credentials, holders = self.credentials, self.holders()
        # This covers every way in which a member can leave a machine, also an edit of the list.
        credentials.ledger.revoke(lambda holder: "=" in holder and holder not in holders.values())
        credentials.update_lists(holders)
        # Old folders lack the variables, and a restart has to wait for a reason.
        if any(crl.entries for crl in credentials.lists.values()):
            self.settings.require(settings.CRL_VARIABLES, "reject revoked certificates")

    def _generate_client(self, folder: Path, user: str) -> None:
        holder, is_operator = self.holders()[folder], folder not in self.clients()
        self.credentials.generate_client(folder, holder, user, is_operator=is_operator)
        # A member's own URL comes first, since commands such as `snapshot save` use only one.
        urls = endpoints(
            sorted(self.machines, key=lambda machine: self.path / machine.name != folder)
        )
        advice = f"it applies only to that folder, and the members are now at {urls}"
        self.draft.update(folder / client_folder.ENDPOINTS, f"{urls}\n".encode(), advice)

    def _generate_member(self, machine: Machine) -> None:
        folder, identity = self.path / machine.name, self.identity(machine)
        self._generate_client(folder, "root")
        self.credentials.generate_member(folder, machine, read_balancers(self.draft, self.admin))
        self.settings.generate(machine)
        path = folder / IDENTITY
        if self.draft.is_edited(path) and self.draft.read(path) != identity:
            raise InitError(
                f"{path} has been edited, so the machine would not recognize this folder; delete"
                " the file to get the original"
            )
        self.draft.generate(path, identity)
        package = files("pyetcd.deployment")
        for name, content in (
            (ROOT_PASSWORD, self.draft.require(self.admin / ROOT_PASSWORD)),
            *((name, package.joinpath(name).read_bytes()) for name in (UNIT, SCRIPT)),
        ):
            self.draft.update(folder / name, content, "delete it to undo that")

    def _member_folders(self) -> list[Path]:
        return [self.path / machine.name for machine in self.machines]


def _new_password() -> bytes:
    return f"{secrets.token_hex(16)}\n".encode()


def _require_unused(folder: Path) -> None:
    if os.path.lexists(folder):
        raise InitError(f"{folder} already exists; choose another name, or delete it first")
