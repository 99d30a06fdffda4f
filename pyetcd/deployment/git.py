"""Reads earlier versions of the administrator's folder from git. It never changes a repository.

Outside a repository, there are no versions. Inside one, the functions may raise GitError.
"""

import subprocess
from collections.abc import Sequence
from io import BytesIO
from pathlib import Path
from typing import Final

from pyetcd.base.system import probe

# HEAD is missing until the first commit.
_LIST: Final = ("rev-list", "--ignore-missing")
_WHOLE_HISTORY: Final = ("--full-history", "--topo-order", "--reverse")


class GitError(Exception):
    """Git is missing, or cannot read the repository."""


def is_in_git(path: Path) -> bool:
    """Return whether a folder is in the working tree of a repository."""
    resolved = path.resolve()
    return any(probe.exists(folder / ".git") for folder in (resolved, *resolved.parents))


def would_commit(folder: Path, path: Path) -> bool:
    """Return whether a file below `folder` is in a repository that is not known to ignore it."""
    try:
        _run(folder, "check-ignore", "--quiet", str(path.relative_to(folder)))
    except GitError:
        return True
    return False


def is_shallow(folder: Path) -> bool:
    return _run(folder, "rev-parse", "--is-shallow-repository").strip() == b"true"


def commits(folder: Path, *names: str) -> list[str]:
    """Return the ancestors of HEAD that change some files, from the oldest.

    Another branch may be a mere proposal, even if someone has checked it out.
    """
    return _run(folder, *_LIST, *_WHOLE_HISTORY, "HEAD", "--", *names).decode().split()


def merges(path: Path) -> list[list[str]]:
    """Return the parents of each merge that affects a file, from the oldest to one in progress."""
    options = ("--merges", "--parents", *_WHOLE_HISTORY)
    lines = _run(path.parent, *_LIST, *options, "HEAD", "--", path.name).decode().splitlines()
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
    """Return a command's output, which is empty outside a repository."""
    if not probe.is_dir(folder) or not is_in_git(folder):
        return b""
    try:
        command = ["git", *arguments]
        ended = subprocess.run(command, cwd=folder, input=stdin.encode(), capture_output=True)
    except OSError as error:
        raise GitError(f"cannot run git: {error.strerror}") from None
    if ended.returncode:
        raise GitError(ended.stderr.decode(errors="replace").partition("\n")[0] or "git has failed")
    return ended.stdout
