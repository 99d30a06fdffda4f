"""The restore procedure as an operator follows it from the manual."""

import re
import shlex
from pathlib import Path

from scripts.sim.machine import Machine
from tests.pyetcd.backup.archive.machines import BackedUpSite, Outcome

_ONLY_CHANGES = re.compile(r"Error: (.*) has no backups, but it is not empty \(changes/\)")


class Manual:
    """One restore: pass all locations on one machine, and run what it prints on the others."""

    def __init__(self, site: BackedUpSite, sources: list[Path], *flags: str) -> None:
        self._site = site
        self._command = ["snapshot", "restore", *sources, site.initial_cluster, *flags]
        self._printed = ""

    def restore_first(self, machine: Machine) -> Outcome:
        outcome = self._restore(machine)
        # A member was lost during its first full backup, and the error says to omit its location.
        while found := _ONLY_CHANGES.search(outcome.err):
            assert not any(Path(found[1]).glob("*.db")), outcome.err
            self._command.remove(Path(found[1]))
            outcome = self._restore(machine)
        self._printed = outcome.out + outcome.err
        return outcome

    def restore_other(self, machine: Machine) -> None:
        found = re.search(rf"^pyetcdctl (.* --name {machine.name} .*)", self._printed, re.MULTILINE)
        outcome = self._site.ctl(*shlex.split(found[1])) if found else self._restore(machine)
        assert outcome.status == 0, outcome.err

    def _restore(self, machine: Machine) -> Outcome:
        own = "--name", machine.name, "--data-dir", machine.directory
        return self._site.ctl(*self._command, *own)


class OldManual(Manual):
    """Release 1.3 takes one location: that whose current cluster has the highest last log entry."""

    def __init__(self, site: BackedUpSite, sources: list[Path], *flags: str) -> None:
        def last_log_entry(source: Path) -> int:
            status = site.ctl("snapshot", "status", source).err
            found = re.search(r"\(current\).*\n.*\n  last log entry: (\d+)", status)
            return int(found[1]) if found else 0

        super().__init__(site, [max(sources, key=last_log_entry)], *flags)
