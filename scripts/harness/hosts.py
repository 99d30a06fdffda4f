"""Host names that only the processes of a test can resolve.

These processes get a mount namespace in which another file covers `/etc/hosts`, so they use the
system's resolver as usual, and the machine's own file never changes.
"""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path


class Hosts:
    """A hosts file."""

    def __init__(self, path: Path, addresses: Mapping[str, str]) -> None:
        """`addresses` maps host names to IP addresses."""
        self.path = path
        lines = "".join(f"{address} {name}\n" for name, address in addresses.items())
        path.write_text(f"127.0.0.1 localhost\n{lines}")

    def enter(self, command: Sequence[str]) -> list[str]:
        """Return a command that runs `command` with these names, under the same process ID."""
        return _with_hosts_file(self.path, command)


def why_not() -> str:
    """Return why this user cannot have private host names, or "" if that is possible."""
    command = _with_hosts_file(Path("/etc/hosts"), ["true"])
    try:
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return "needs Linux with util-linux (apt-get install util-linux)"
    if result.returncode:
        return f"needs root or user namespaces, for private host names: {result.stderr.strip()}"
    return ""


def _with_hosts_file(path: Path, command: Sequence[str]) -> list[str]:
    as_root = ["--map-root-user"] if os.geteuid() else []
    script = 'mount --bind "$0" /etc/hosts && exec "$@"'
    return ["unshare", *as_root, "--mount", "sh", "-c", script, str(path), *command]
