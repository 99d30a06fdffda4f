"""Small changes to a shell script that skip a command or decide a condition in advance."""

import re
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from tests.mutation.mutant import Mutant

# A line that is not a comment, together with the lines that continue it
_COMMAND: Final = re.compile(r"^ *([^#\s](?:.*(?:\\|\||&&)\n)*.*)", re.MULTILINE)
_MESSAGE: Final = re.compile(r"echo [^>|]*(>&2)?")


def mutants_of(path: Path, source: str) -> Iterator[Mutant]:
    """Yield the mutants of a script whose syntax is valid."""
    for found in _COMMAND.finditer(source):
        command = found[1]
        first = source.count("\n", 0, found.start()) + 1
        lines = range(first, first + command.count("\n") + 1)
        for variant in _variants(command):
            changed = partial("".join, [source[: found.start(1)], variant, source[found.end() :]])
            check = subprocess.run(["sh", "-n"], input=changed().encode(), capture_output=True)
            if check.returncode == 0:
                yield Mutant(path, lines, re.sub(r"\s*\\?\n\s*", " ", command), variant, changed)


def _variants(command: str) -> list[str]:
    if branch := re.fullmatch(r"(if|elif) .*?(; then\b.*)", command, re.DOTALL):
        return [f"{branch[1]} {outcome}{branch[2]}" for outcome in ("true", "false")]
    if function := re.fullmatch(r"(\w+\(\)) \{.*\}", command):
        return [f"{function[1]} {{ :; }}"]
    return [] if command == "else" or _MESSAGE.fullmatch(command) else [":"]
