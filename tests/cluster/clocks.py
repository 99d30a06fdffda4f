"""Shifts the wall clocks of members with libfaketime."""

from pathlib import Path

from scripts.harness.processes import Cluster, Member

# "" if it is not installed.
LIBFAKETIME = next(map(str, Path("/usr/lib").glob("*/faketime/libfaketime.so.1")), "")


class Clocks:
    """The wall clocks of a cluster's members."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self._directory = directory
        for member in cluster.members:
            self.set(member, "+0")
            member.environment |= {
                "LD_PRELOAD": LIBFAKETIME,
                "FAKETIME_TIMESTAMP_FILE": str(self._path(member)),
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                # Otherwise, a thread can wait for half a second until Python lets it run.
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            }

    def set(self, member: Member, how: str) -> None:
        """Change a clock by an offset in seconds, like "+3600"."""
        fresh = self._path(member).with_suffix(".new")
        fresh.write_text(how + "\n")
        fresh.rename(self._path(member))

    def _path(self, member: Member) -> Path:
        return self._directory / f"clock-{member.name}"
