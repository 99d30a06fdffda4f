"""What the mutants of all languages have in common."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Mutant:
    """A source file with one small change."""

    path: Path
    lines: range  # of the statement, or of its header if it has a body
    original: str
    replacement: str
    source: Callable[[], str]

    def __str__(self) -> str:
        return f"{self.path}:{self.lines.start}: {self.original}  ->  {self.replacement}"
