"""The lab's scripts: text files that record a series of commands and the resulting output.

A script consists of blocks separated by blank lines. Each block has comments (`#`), commands, a
`---` line, and the output of the commands.
"""

import os
from importlib.resources import files
from pathlib import Path
from typing import Final

from raft.lab.words import LabError, suggest

_SCRIPTS: Final = files("raft.lab") / "scripts"


def names() -> list[str]:
    return sorted(path.name.removesuffix(".txt") for path in _SCRIPTS.iterdir())


def read(name: str) -> str:
    """Return the text of a built-in script or a file. Raises LabError if it cannot be read."""
    known = names()
    if name not in known:
        if os.path.isfile(name):
            try:
                return Path(name).read_text(encoding="utf-8-sig").strip() + "\n"
            except (UnicodeDecodeError, OSError) as error:
                raise LabError(f"cannot read {name}: {error}") from error
        raise LabError(f"no script or file {name!r}{suggest(name, known)}; see `list`")
    return (_SCRIPTS / f"{name}.txt").read_text(encoding="utf-8")


def summary(text: str) -> str:
    """Return a script's first sentence, which says what it demonstrates."""
    lines = []
    for line in text.splitlines():
        if not line.startswith("#"):
            break
        lines.append(line[1:].strip())
    return " ".join(lines).partition(". ")[0].rstrip(".")


def parse(text: str) -> list[list[str]]:
    """Return the comments and the commands of each block."""
    blocks = text.strip("\n").split("\n\n")
    return [block.partition("---")[0].strip("\n").split("\n") for block in blocks]
