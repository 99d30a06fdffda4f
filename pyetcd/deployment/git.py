"""Reads earlier versions of the administrator's folder from git. It never changes a repository."""

import subprocess
from collections.abc import Sequence
from io import BytesIO
from pathlib import Path


def is_in_git(path: Path) -> bool:
    """Return whether a folder is in the working tree of a repository."""
    resolved = path.resolve()
    return any((folder / ".git").exists() for folder in (resolved, *resolved.parents))


def merges(path: Path) -> list[list[str]]:
    """Return the parents of each merge that affects a file, from the oldest to one in progress."""
    options = ("--merges", "--parents", "--full-history", "--topo-order", "--reverse")
    lines = _run(path.parent, "rev-list", *options, "HEAD", "--", path.name).decode().splitlines()
    found = [line.split()[1:] for line in lines]
    pending = versions(path, ["MERGE_HEAD", "REBASE_HEAD"])
    return [*found, ["HEAD", *pending]] if pending else found


def versions(path: Path, revisions: Sequence[str]) -> dict[str, bytes]:
    """Return a file's content in each of the revisions that has it."""
    if not revisions:
        return {}
    requests = "".join(f"{revision}:./{path.name}\n" for revision in revisions)
    output, found = BytesIO(_run(path.parent, "cat-file", "--batch", stdin=requests)), {}
    for revision in revisions:
        header = output.readline().split()
        if header[1:2] == [b"blob"]:
            found[revision] = output.read(int(header[2]) + 1)[:-1]
    return found


def _run(folder: Path, *arguments: str, stdin: str = "") -> bytes:
    """Return a command's output, which is empty without git, a repository or a commit."""
    if not is_in_git(folder):
        return b""
    try:
        command = ["git", *arguments]
        return subprocess.run(command, cwd=folder, input=stdin.encode(), capture_output=True).stdout
    except OSError:
        return b""
