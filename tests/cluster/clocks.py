"""Shifts the wall clocks of members with libfaketime."""

from pathlib import Path

from scripts.harness.faketime import changeable_clock
from scripts.harness.processes import Cluster, Member


class Clocks:
    """The wall clocks of a cluster's members."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._directory = directory
        for member in cluster.members:
            self.set(member, "+0")
            member.environment |= changeable_clock(self._path(member))

    def set(self, member: Member, how: str) -> None:
        """Change a clock by an offset in seconds, like "+3600"."""
        fresh = self._path(member).with_suffix(".new")
        fresh.write_text(how + "\n")
        fresh.rename(self._path(member))

    def _path(self, member: Member) -> Path:
        return self._directory / f"clock-{member.name}"
