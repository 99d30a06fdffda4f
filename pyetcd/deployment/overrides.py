"""Derives each member's settings from the administrator's folder.

Edits that were made elsewhere move there only through a plan of `pyetcd apply`. Until then, they
stay in the member's folder.
"""

from collections import Counter, defaultdict
from pathlib import Path
from typing import Final

from pyetcd.base.system import probe
from pyetcd.deployment import InitError, git, settings
from pyetcd.deployment.draft import Draft, digest
from pyetcd.deployment.layout import (
    GENERATED_SETTINGS,
    GITIGNORE,
    OVERRIDES,
    SECRET_SETTINGS,
    SETTINGS,
    SHARED_SETTINGS,
    admin_folder,
)
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.settings import ADDRESS_MATCH, MEMBER_LIST, Variables
from pyetcd.deployment.validation import validate

# The endings of the copies that editors leave beside a file
_EDITOR_SUFFIXES: Final = ("~", "#", ".bak", ".orig", ".swp")
# The entry among the state's digests that has the fingerprints of all accepted settings
_IN_USE: Final = "settings"


class MemberSettings:
    """The environment files of a cluster. Methods raise InitError or OSError."""

    def __init__(self, draft: Draft, root: Path, *, adopts_edits: bool) -> None:
        self._draft = draft
        self._root = root
        self._adopts_edits = adopts_edits
        self._admin = admin_folder(root)
        self._secrets_file = self._admin / SECRET_SETTINGS
        self._shared_file = self._admin / SHARED_SETTINGS
        shared = settings.parse(draft.require(self._shared_file), self._shared_file)
        self.machines = settings.parse_member_list(shared, self._shared_file)
        # As it was before this command, since scripts make the same edit in every file
        self._first_list = settings.value(shared, MEMBER_LIST)
        self._in_use: set[str] | None = None
        self.has_adopted = False
        # The edits that stay in the members' folders, and all edited files, by member name
        self._pending: dict[str, Variables] = {}
        self._edited: defaultdict[str, list[str | Path]] = defaultdict(list)

    @property
    def secrets(self) -> Variables:
        """The settings that the user has marked as secret."""
        return self._read(self._secrets_file)

    def variables(self, machine: Machine) -> Variables:
        """Return a member's settings. An override with an empty value removes a variable."""
        path = self._overrides_file(machine)
        shared, overrides = self._read(self._shared_file), self._read(path)
        for file, variables in ((path, overrides), (self._secrets_file, self.secrets)):
            if MEMBER_LIST in variables:
                raise InitError(f"{file} sets {MEMBER_LIST}, which belongs in {self._shared_file}")
        if names := [name for name in self.secrets if name in shared]:
            self._draft.note(
                f"{self._secrets_file} overrides {', '.join(names)} of {SHARED_SETTINGS}."
            )
        shared |= self.secrets
        if names := [name for name, text in overrides.items() if shared.get(name, text) != text]:
            self._draft.note(f"{path} overrides {', '.join(names)} of {SHARED_SETTINGS}.")
        shared[MEMBER_LIST] = settings.member_list(self.machines)
        merged = settings.own_variables(machine) | shared | overrides
        return {name: text for name, text in merged.items() if text}

    def current(self, machine: Machine) -> Variables:
        """Like `variables`, but with the edits in the member's folder. This changes no file."""
        if self._draft.state.has_secret_settings:
            self._draft.require(self._secrets_file)
        path, copy = self._generated_files(machine)
        found, wanted = self._read(path), self.variables(machine)
        merged = wanted | settings.edits(found, self._read(copy) or None, wanted, path)
        # A script may have edited the list here, as `pyetcdctl member add` suggests.
        if MEMBER_LIST in settings.differences(self._read(copy), found):
            merged[MEMBER_LIST] = found.get(MEMBER_LIST, "")
        return {name: text for name, text in merged.items() if text}

    def in_use(self) -> set[str]:
        """Return the fingerprints of the settings that an earlier command has accepted.

        The first call must precede any change of the member list or the generated files.
        """
        if self._in_use is None:
            self._in_use = {*self._draft.state.digests.get(_IN_USE, "").split()}
            # Old folders have them only in the members' folders, which may be deleted.
            for machine in [] if self._in_use else self.machines:
                path, copy = self._generated_files(machine)
                found, wanted = self._read(copy) or self._read(path), self.variables(machine)
                is_current = self._draft.recorded_digest(path) == digest(settings.render(wanted))
                self.accept(wanted if is_current else found)
        return self._in_use

    def is_new_edit(self, name: str, old: Variables, new: Variables) -> bool:
        """Return whether the user has just changed a variable, from a value that was in use."""
        before, after = (self._fingerprints(variables).get(name) for variables in (old, new))
        return (before is None or before in self.in_use()) and after not in self.in_use()

    def accept(self, variables: Variables) -> None:
        """Count settings as being in use."""
        self.in_use().update(self._fingerprints(variables).values())

    def check(self, *, is_lenient: bool = False) -> None:
        """Raise InitError if a member has an invalid setting, and note any warnings."""
        members = {machine: self._with_edits(machine) for machine in self.machines}
        urls = Counter(map(settings.client_url, members.values()))
        accepted: set[str] = set()
        for machine, variables in members.items():
            values, fingerprints = settings.values(variables), self._fingerprints(variables)
            in_use = {pair for pair in values.items() if fingerprints[pair[0]] in self.in_use()}
            accepted.update(fingerprints.values())
            # Such members can run, but `pyetcd apply` cannot tell them apart.
            warnings = []
            if (name := settings.value(variables, "ETCD_NAME")) != machine.name:
                warnings.append(f"ETCD_NAME is {name!r}, but must be the name in {MEMBER_LIST}")
            if urls[url := settings.client_url(variables)] > 1:
                warnings.append(f"ETCD_ADVERTISE_CLIENT_URLS is {url!r} for another member too")
            try:
                if warnings and not is_lenient:
                    raise InitError(warnings[0])
                warnings += validate(values, in_use, is_lenient)
            except InitError as error:
                others = "".join(f"{source}, " for source in self._edited[machine.name])
                raise InitError(
                    f"invalid settings for {machine.name}: {error}\nCorrect {others}"
                    f"{self._shared_file}, or {self._overrides_file(machine)} if it exists."
                ) from None
            for warning in warnings:
                self._draft.note(f"Warning: {warning}.")
        self._draft.state.digests[_IN_USE] = " ".join(sorted(accepted))

    def source(self, machine: Machine, name: str) -> Path:
        """Return the file in which to change one of a member's variables."""
        paths = (self._overrides_file(machine), self._secrets_file)
        return next((path for path in paths if name in self._read(path)), self._shared_file)

    def set_machines(self, machines: list[Machine]) -> None:
        self.in_use()
        for machine in {*machines} - {*self.machines}:
            is_checked = settings.value(self._read(self._shared_file), ADDRESS_MATCH) == "true"
            if is_checked and isinstance(machine.host, str):
                self._draft.note(
                    f"The members accept {machine.name} only from an address that {machine.host}"
                    f" resolves to. If it connects from another one, delete {ADDRESS_MATCH} from"
                    f" {self._shared_file}, and apply that first."
                )
        self.machines = machines
        text = self._draft.text(self._shared_file)
        self._draft.write(self._shared_file, settings.with_member_list(text, machines))

    def require(self, variables: Variables, purpose: str) -> None:
        """Share the variables that are not set yet, and name the members that have other values."""
        shared = self._read(self._shared_file)
        if missing := {name: text for name, text in variables.items() if name not in shared}:
            text = self._draft.text(self._shared_file)
            self._draft.write(self._shared_file, settings.with_variables(text, missing))
            self._draft.note(
                f"Added {' and '.join(missing)} to {self._shared_file}. The members must be"
                f" restarted once to {purpose}, which pyetcd apply does."
            )
        for machine in self.machines:
            for name, text in variables.items():
                if settings.value(self.variables(machine), name) != text:
                    self._draft.note(
                        f"Warning: {machine.name} does not {purpose}; set {name}={text} in"
                        f" {self.source(machine, name)}."
                    )

    def adopt(self, machine: Machine, edits: Variables, content: bytes, source: str | Path) -> None:
        """Add the edits and comments of a member's settings, `content`, to its overrides."""
        path = self._overrides_file(machine)
        if added := self._new_comments(machine, content, source):
            self.has_adopted = True
            self._draft.write(path, (self._draft.text(path) + added).encode())
            self._draft.note(f"The comments in {source} are kept in {path}.")
        if not edits:
            return
        self.has_adopted = True
        self._edited[machine.name].append(source)
        earlier, old = self._read(path), self.variables(machine)
        self._draft.write(path, settings.with_variables(self._draft.text(path), edits))
        self._draft.note(
            f"The edits of {', '.join(edits)} in {source} are kept in {path}."
            + "".join(
                f"\n  {settings.describe_change(name, old, edits, self.secrets)}" for name in edits
            )
        )
        if names := [name for name, text in edits.items() if earlier.get(name, text) != text]:
            self._draft.note(
                f"The earlier values of {', '.join(names)} in {path} are now comments."
            )

    def generate(self, machine: Machine) -> None:
        """Write the settings into a member's folder, without losing any edits there."""
        path, copy = self._generated_files(machine)
        self.in_use()
        if self._draft.is_edited(copy) and self._draft.text(copy) != self._draft.text(path):
            raise InitError(
                f"{copy} has been edited, but is only a record; make the edit in"
                f" {self._overrides_file(machine)} instead, and delete this file"
            )
        comments = ""
        if self._draft.is_edited(path):
            has_copy = self._draft.read(copy) is not None and not self._draft.is_edited(copy)
            comments = self._keep_edits(machine, path, self._read(copy) if has_copy else None)
        for file in (path, copy):
            self._draft.generate(file, settings.render(self.variables(machine)))
        self._draft.write(path, comments.encode() + settings.render(self._with_edits(machine)))

    def review(self) -> None:
        """Point out the files and lines in the administrator's folder that have no effect."""
        known = [self._secrets_file, self._shared_file, *map(self._overrides_file, self.machines)]
        names = ", ".join(file.relative_to(self._admin).as_posix() for file in known)
        misplaced = [path for path in self._draft.files_in(self._admin) if path.suffix == ".env"]
        for path in (*misplaced, *self._draft.files_in(self._admin / OVERRIDES)):
            if path not in known:
                if not path.name.endswith(_EDITOR_SUFFIXES):
                    self._draft.note(
                        f"Warning: {path} has no effect. Delete it, or move its settings to one"
                        f" of the files that are read in {self._admin}: {names}."
                    )
                continue
            distinct = dict.fromkeys(settings.assignments(self._draft.require(path), path))
            for name, count in Counter(name for name, _ in distinct).items():
                if count > 1:
                    self._draft.note(f"{path} sets {name} more than once; the last line counts.")

    def require_private_secrets(self) -> None:
        """Raise InitError if git would commit a secret with the settings."""
        if probe.exists(self._root / GITIGNORE) and not probe.exists(self._admin / ".git"):
            return
        for path in (self._shared_file, *map(self._overrides_file, self.machines)):
            names = self._secret_names(self._read(path))
            if names and git.would_commit(self._admin, path):
                raise InitError(
                    f"git would commit {', '.join(names)} with {path}; move secrets to"
                    f" {self._secrets_file}, which it ignores"
                )

    def _secret_names(self, variables: Variables) -> list[str]:
        marked = self.secrets
        return [
            name
            for name, text in variables.items()
            if (text and name in marked) or settings.is_secret(variables, name)
        ]

    def _fingerprints(self, variables: Variables) -> dict[str, str]:
        """Return a short digest of each setting by name. That of a secret omits the value."""
        values = settings.values(variables) | dict.fromkeys(self._secret_names(variables), "")
        return {name: digest(f"{name}={text}".encode())[:6] for name, text in values.items()}

    def _with_edits(self, machine: Machine) -> Variables:
        merged = self.variables(machine) | self._pending.get(machine.name, {})
        return {name: text for name, text in merged.items() if text}

    def _new_comments(self, machine: Machine, content: bytes, source: str | Path) -> str:
        texts = map(self._draft.text, (self._shared_file, self._overrides_file(machine)))
        known = settings.comments("".join(texts))
        comments = settings.comments(settings.decode(content, source))
        return "".join(f"{line}\n" for line in comments if line not in known)

    def _keep_edits(self, machine: Machine, path: Path, generated: Variables | None) -> str:
        """Adopt the edits in a member's folder, or leave them pending and return the comments."""
        found, wanted = self._read(path), self.variables(machine)
        lists = [settings.value(content, MEMBER_LIST) for content in (wanted, generated or found)]
        listed = settings.value(found, MEMBER_LIST)
        if not listed or listed not in (self._first_list, *lists):
            raise InitError(
                f"{MEMBER_LIST} has been edited in {path}, but all members share that list; undo"
                f" the edit, and use pyetcd init add, move or remove, or edit {self._shared_file}"
            )
        edits = settings.edits(found, generated, wanted, path)
        content, comments = self._draft.require(path), ""
        if self._adopts_edits:
            self.adopt(machine, edits, content, path)
        else:
            comments = self._new_comments(machine, content, path)
            self._pending[machine.name] = edits
            self._edited[machine.name] = [path] if edits else []
            if edits or comments:
                self._draft.note(
                    f"{path} keeps the edits of {', '.join(edits) or 'its comments'}. Move them to"
                    f" {self._overrides_file(machine)}, or let pyetcd apply do that."
                )
        if generated is None:
            # Without the copy, a line that was deleted here looks like one that was added there.
            before = wanted | edits | {MEMBER_LIST: self._first_list}
            if names := settings.differences(found, before):
                self._draft.note(f"{path} now follows {self._admin} in {', '.join(names)}.")
        return comments

    def _generated_files(self, machine: Machine) -> tuple[Path, Path]:
        folder = self._root / machine.name
        return folder / SETTINGS, folder / GENERATED_SETTINGS

    def _overrides_file(self, machine: Machine) -> Path:
        return self._admin / OVERRIDES / f"{machine.name}.env"

    def _read(self, path: Path) -> Variables:
        return settings.parse(self._draft.read(path) or b"", path)
