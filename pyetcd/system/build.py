"""Identifies the commit from which this installation was built."""

import subprocess
from importlib import metadata
from pathlib import Path


def commit() -> str:
    """Return the commit of this checkout or installed package, or "" for a release."""
    sources = Path(__file__).parents[2]
    try:
        if (sources / ".git").exists():
            command = ["git", "-C", str(sources), "rev-parse", "--short", "HEAD"]
            return subprocess.run(command, capture_output=True, text=True).stdout.strip()
        return metadata.version("pyetcd-server").partition("+g")[2]
    except (OSError, metadata.PackageNotFoundError):
        return ""
