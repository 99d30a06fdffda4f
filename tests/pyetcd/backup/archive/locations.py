"""What a backup location must hold, judging only by file names and by the time that has passed."""

import shutil
from dataclasses import dataclass, field
from pathlib import Path

from tests.pyetcd.backup.archive.clients import Branch


@dataclass(eq=False)
class Location:
    path: Path
    # The branch that was running when each full backup appeared
    files: dict[str, Branch] = field(default_factory=dict)
    # How many of each branch's keys have had enough time to arrive
    complete: dict[Branch, int] = field(default_factory=dict)

    def list_files(self, running: Branch) -> None:
        names = sorted(file.name for file in self.path.glob("*.db"))
        self.files = {name: self.files.get(name, running) for name in names}

    def holds(self, branch: Branch) -> bool:
        return branch in self.files.values()

    def certain_keys(self, branch: Branch) -> list[str]:
        """Return the keys that any backup of `branch` in this location must contain."""
        return branch.keys[: self.complete.get(branch, len(branch.keys) - len(branch.writes))]

    def copy(self, path: Path) -> Location:
        return Location(shutil.copytree(self.path, path), dict(self.files), dict(self.complete))


def branches_in(locations: list[Location]) -> list[Branch]:
    """Return the branches that have a backup in any of the locations, oldest first."""
    found = {branch for location in locations for branch in location.files.values()}
    return sorted(found, key=lambda branch: branch.number)


def is_evidently_later(later: Branch, earlier: Branch, locations: list[Location]) -> bool:
    """Return whether a restore can tell the order of two branches. Wrong clocks can prevent it."""
    holders = [location for location in locations if location.holds(earlier)]
    is_witnessed = all(location.holds(later) for location in holders)
    return earlier in later.exceeds and (is_witnessed or earlier.ended <= later.began)


def newest_file(branch: Branch, locations: list[Location]) -> str:
    files = (file for location in locations for file in location.files.items())
    return max(name for name, owner in files if owner is branch)
