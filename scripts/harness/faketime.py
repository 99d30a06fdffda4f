"""The environment variables with which libfaketime changes the wall clock of a process."""

from pathlib import Path
from typing import Final

# "" if it is not installed.
LIBFAKETIME: Final = next(map(str, Path("/usr/lib").glob("*/faketime/libfaketime.so.1")), "")
_WALL_CLOCK_ONLY: Final = {
    "LD_PRELOAD": LIBFAKETIME,
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    # Otherwise, a thread can wait for half a second until Python lets it run.
    "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    # If the times of files shifted too, Python would take all bytecode for stale, and replace it
    # with bytecode that is stale for every other process.
    "NO_FAKE_STAT": "1",
}


def shifted_clock(offset: str) -> dict[str, str]:
    """Return the variables for a clock with a fixed offset, like "-200d"."""
    return _WALL_CLOCK_ONLY | {"FAKETIME": offset}


def changeable_clock(path: Path) -> dict[str, str]:
    """Return the variables for a clock whose offset is read from a file once a second."""
    return _WALL_CLOCK_ONLY | {"FAKETIME_TIMESTAMP_FILE": str(path), "FAKETIME_CACHE_DURATION": "1"}
