"""What the mutants of all languages have in common."""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import takewhile
from operator import eq
from pathlib import Path
from typing import Final

# How many unchanged characters the report shows on each side of a change
_CONTEXT: Final = 60


@dataclass(frozen=True)
class Mutant:
    """A source file with one small change."""

    path: Path
    lines: range  # of the statement, or of its header if it has a body
    original: str
    replacement: str
    source: Callable[[], str]

    def __str__(self) -> str:
        texts = [self.original, self.replacement]
        same_start = _common_length(*texts)
        same_end = _common_length(*(text[same_start:][::-1] for text in texts))
        if same_start > _CONTEXT:
            texts = [f"...{text[same_start - _CONTEXT :]}" for text in texts]
        if same_end > _CONTEXT:
            texts = [f"{text[: _CONTEXT - same_end]}..." for text in texts]
        return f"{self.path}:{self.lines.start}: {'  ->  '.join(texts)}"


def _common_length(first: str, second: str) -> int:
    """Return the number of characters with which both texts begin."""
    return sum(takewhile(bool, map(eq, first, second, strict=False)))
