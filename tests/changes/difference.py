"""Asks git how the working tree differs from a commit."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

_PATCH = ("--unified=0", "--no-color", "--no-ext-diff", "--dst-prefix=b/", "--find-renames")
_CODE = ("*.py", "*.sh")


def branch_point() -> str | None:
    """Return the commit at which this branch has left main, or None if there is no history."""
    if shutil.which("git") and Path(".git").exists():
        for branch in ("main", "origin/main", "HEAD"):
            command = ["git", "merge-base", "HEAD", branch]
            if commit := subprocess.run(command, capture_output=True, text=True).stdout.strip():
                return commit
    return None


def changed_files(since: str) -> list[Path]:
    """Return the files that were edited, added or deleted since a commit."""
    return [*_paths("diff", "-z", "--name-only", "--no-renames", since, "--"), *_untracked()]


def added_lines(since: str) -> dict[Path, set[int]]:
    """Return the lines of Python and shell that are new since a commit. Moving a file adds none."""
    difference = _git("diff", *_PATCH, since, "--", *_CODE)
    _, *parts = re.split(r"^\+\+\+ (?:b/)?(.*)$", difference, flags=re.MULTILINE)
    added = {
        Path(name): {
            int(first) + offset
            for first, count in re.findall(r"^@@ \S+ \+(\d+),?(\d*)", hunks, re.MULTILINE)
            for offset in range(int(count or 1))
        }
        for name, hunks in zip(parts[::2], parts[1::2], strict=True)
    }
    for path in _untracked(*_CODE):
        added[path] = set(range(1, len(path.read_bytes().splitlines()) + 1))
    return {path: lines for path, lines in added.items() if lines}


def _untracked(*patterns: str) -> list[Path]:
    return _paths("ls-files", "-z", "--others", "--exclude-standard", *patterns)


def _paths(*arguments: str) -> list[Path]:
    return [Path(name) for name in _git(*arguments).split("\0") if name]


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], capture_output=True, text=True)
    if done.returncode:
        sys.exit(f"cannot find the changes: {done.stderr.strip()}")
    return done.stdout
