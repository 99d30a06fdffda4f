"""Identifies the commit from which this installation was built."""

import subprocess
from importlib import metadata
from pathlib import Path


def commit() -> str:
    """Return this installation's Git commit hash, or "" for a release or if it is unknown."""
    sources = Path(__file__).parents[3]
    try:
        if (sources / ".git").exists():
            command = ["git", "-C", str(sources), "rev-parse", "--short", "HEAD"]
            return subprocess.run(command, capture_output=True, text=True).stdout.strip()
        return metadata.version("pyetcd-server").partition("+g")[2]
    except OSError, metadata.PackageNotFoundError:
        return ""
