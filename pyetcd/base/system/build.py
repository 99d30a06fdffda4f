"""Identifies the commit from which this installation was built."""

import subprocess
from importlib import metadata
from pathlib import Path

from pyetcd.base.system import probe


def commit() -> str:
    """Return this installation's Git commit hash, or "" for a release or if it is unknown."""
    sources = Path(__file__).parents[3]
    try:
        if probe.exists(sources / ".git"):
            command = ["git", "-C", str(sources), "rev-parse", "--short", "HEAD"]
            return subprocess.run(command, capture_output=True, text=True).stdout.strip()
        return metadata.version("pyetcd-server").partition("+g")[2]
    except OSError, metadata.PackageNotFoundError:
        return ""
