"""Finds the sources of earlier releases in the history of git."""

import shutil
import subprocess
from pathlib import Path
from typing import Final

ROOT = Path(__file__).parents[2]


# The commits of the releases. The first two both call themselves 1.0.0.
RELEASES: Final = {
    "1.0.0": "7fceedb",
    "1.0.0-edbdab7": "edbdab7",
    "1.1.0": "54a9d991",
    "1.2.0": "1a7bd69e",
    "1.3.0": "05b5c7e1",
}
# The latest release, to which a cluster that runs these sources must be able to roll back
PREVIOUS: Final = list(RELEASES)[-1]
# The releases that run beside these sources in mixed-version tests: one for each version number
MIXED: Final = tuple(name for name in RELEASES if "-" not in name)


def extract(commit: str, directory: Path) -> Path | None:
    """Write the sources of a commit into a directory; return None if git lacks it."""
    git = ["git", "-C", str(ROOT)]
    sources, archive = directory / commit, directory / f"{commit}.zip"
    found = subprocess.run([*git, "cat-file", "-e", commit], capture_output=True, check=False)
    if found.returncode:
        return None
    subprocess.run([*git, "archive", "-o", archive, commit, "raft", "pyetcd"], check=True)
    shutil.unpack_archive(archive, sources)
    return sources
