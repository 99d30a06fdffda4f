"""Derives each member's settings from the administrator's folder, and moves edits back there."""

from collections import Counter, defaultdict
from pathlib import Path
from typing import Final

from pyetcd.deployment import InitError, settings
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.layout import GENERATED_SETTINGS, OVERRIDES, SETTINGS, SHARED_SETTINGS
from pyetcd.deployment.machines import ADMIN, Machine
from pyetcd.deployment.settings import ADDRESS_MATCH, MEMBER_LIST, Variables
from pyetcd.deployment.validation import validate

# The endings of the copies that editors leave beside a file
_EDITOR_SUFFIXES: Final = ("~", "#", ".bak", ".orig", ".swp")


class MemberSettings:
    """The environment files of a cluster. Methods raise InitError or OSError."""

    def __init__(self, draft: Draft, root: Path) -> None:
        self._draft = draft
        self._root = root
        self._admin = root / ADMIN
        self._shared_file = self._admin / SHARED_SETTINGS
        shared = settings.parse(draft.require(self._shared_file), self._shared_file)
        self.machines = settings.parse_member_list(shared, self._shared_file)
        # As it was before this command, since scripts make the same edit in every file
        self._first_list = settings.value(shared, MEMBER_LIST)
        self._in_use: set[tuple[str, str]] | None = None
        # The files whose edits have been adopted, by member name
        self._edited: defaultdict[str, list[str | Path]] = defaultdict(list)

    def variables(self, machine: Machine) -> Variables:
        """Return a member's settings. An override with an empty value removes a variable."""
        path = self._overrides_file(machine)
        shared, overrides = self._read(self._shared_file), self._read(path)
        if MEMBER_LIST in overrides:
            raise InitError(f"{path} sets {MEMBER_LIST}, which belongs in {self._shared_file}")
        if names := [name for name, text in overrides.items() if shared.get(name, text) != text]:
            self._draft.note(f"{path} overrides {', '.join(names)} of {SHARED_SETTINGS}.")
        shared[MEMBER_LIST] = settings.member_list(self.machines)
        merged = settings.own_variables(machine) | shared | overrides
        return {name: text for name, text in merged.items() if text}

    def in_use(self) -> set[tuple[str, str]]:
        """Return the names and values that any member was given before this command.

        The first call must precede any change of the member list or the generated files.
        """
        if self._in_use is None:
            self._in_use = set()
            for machine in self.machines:
                path, copy = self._generated_files(machine)
                found, wanted = self._read(copy) or self._read(path), self.variables(machine)
                # The member's folder may have been deleted.
                is_current = self._draft.was_generated_as(path, settings.render(wanted))
                self._in_use.update(settings.values(wanted if is_current else found).items())
        return self._in_use

    def check(self, *, is_lenient: bool) -> None:
        """Raise InitError if a member has an invalid setting, and note any warnings."""
        urls = Counter(settings.client_url(self.variables(machine)) for machine in self.machines)
        for machine in self.machines:
            variables = self.variables(machine)
            try:
                if (name := settings.value(variables, "ETCD_NAME")) != machine.name:
                    raise InitError(f"ETCD_NAME is {name!r}, but must be the name in {MEMBER_LIST}")
                if urls[url := settings.client_url(variables)] > 1:
                    raise InitError(f"ETCD_ADVERTISE_CLIENT_URLS is {url!r} for another member too")
                warnings = validate(settings.values(variables), self.in_use(), is_lenient)
            except InitError as error:
                others = "".join(f"{source}, " for source in self._edited[machine.name])
                raise InitError(
                    f"invalid settings for {machine.name}: {error}\nCorrect {others}"
                    f"{self._shared_file}, or {self._overrides_file(machine)} if it exists."
                ) from None
            for warning in warnings:
                self._draft.note(f"Warning: {warning}.")

    def source(self, machine: Machine, name: str) -> Path:
        """Return the file in which to change one of a member's variables."""
        path = self._overrides_file(machine)
        return path if name in self._read(path) else self._shared_file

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
        text = self._text(self._shared_file)
        self._draft.write(self._shared_file, settings.with_member_list(text, machines))

    def require(self, variables: Variables, purpose: str) -> None:
        """Share the variables that are not set yet, and name the members that have other values."""
        shared = self._read(self._shared_file)
        if missing := {name: text for name, text in variables.items() if name not in shared}:
            text = self._text(self._shared_file)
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
        known = settings.comments(self._text(self._shared_file) + self._text(path))
        comments = settings.comments(settings.decode(content, source))
        if added := "".join(f"{line}\n" for line in comments if line not in known):
            self._draft.write(path, (self._text(path) + added).encode())
            self._draft.note(f"The comments in {source} are kept in {path}.")
        if not edits:
            return
        self._edited[machine.name].append(source)
        earlier = self._read(path)
        self._draft.write(path, settings.with_variables(self._text(path), edits))
        self._draft.note(f"The edits of {', '.join(edits)} in {source} are kept in {path}.")
        if names := [name for name, text in edits.items() if earlier.get(name, text) != text]:
            self._draft.note(
                f"The earlier values of {', '.join(names)} in {path} are now comments."
            )

    def generate(self, machine: Machine) -> None:
        """Write the settings into a member's folder, after adopting any edits there."""
        path, copy = self._generated_files(machine)
        self.in_use()
        if self._draft.is_edited(copy) and self._text(copy) != self._text(path):
            raise InitError(
                f"{copy} has been edited, but is only a record; make the edit in"
                f" {self._overrides_file(machine)} instead, and delete this file"
            )
        if self._draft.is_edited(path):
            has_copy = self._draft.read(copy) is not None and not self._draft.is_edited(copy)
            self._adopt_file(machine, path, self._read(copy) if has_copy else None)
        for file in (path, copy):
            self._draft.generate(file, settings.render(self.variables(machine)))

    def review(self) -> None:
        """Point out the files and lines in the administrator's folder that have no effect."""
        known = [self._shared_file, *map(self._overrides_file, self.machines)]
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

    def _adopt_file(self, machine: Machine, path: Path, generated: Variables | None) -> None:
        found, wanted = self._read(path), self.variables(machine)
        lists = [settings.value(content, MEMBER_LIST) for content in (wanted, generated or found)]
        listed = settings.value(found, MEMBER_LIST)
        if not listed or listed not in (self._first_list, *lists):
            raise InitError(
                f"{MEMBER_LIST} has been edited in {path}, but all members share that list; undo"
                f" the edit, and use pyetcd init add, move or remove, or edit {self._shared_file}"
            )
        edits = settings.edits(found, generated, wanted, path)
        self.adopt(machine, edits, self._draft.require(path), path)
        if generated is None:
            # Without the copy, a line that was deleted here looks like one that was added there.
            before = wanted | edits | {MEMBER_LIST: self._first_list}
            if names := settings.differences(found, before):
                self._draft.note(f"{path} now follows {self._admin} in {', '.join(names)}.")

    def _generated_files(self, machine: Machine) -> tuple[Path, Path]:
        folder = self._root / machine.name
        return folder / SETTINGS, folder / GENERATED_SETTINGS

    def _overrides_file(self, machine: Machine) -> Path:
        return self._admin / OVERRIDES / f"{machine.name}.env"

    def _read(self, path: Path) -> Variables:
        return settings.parse(self._draft.read(path) or b"", path)

    def _text(self, path: Path) -> str:
        return settings.decode(self._draft.read(path) or b"", path)
