"""Remembers which test has caught each mutant, so that a later run tries only the others."""

import hashlib
from pathlib import Path

from tests.mutants.operators import Mutant


class Catches:
    """A catch counts until the mutant's file or the test's file changes."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def __contains__(self, mutant: Mutant) -> bool:
        try:
            digest, _, test = self._record(mutant).read_text().partition(" ")
            return digest == _digest(Path(test).read_bytes())
        except OSError:
            return False

    def add(self, mutant: Mutant, test: Path) -> None:
        self._folder.mkdir(parents=True, exist_ok=True)
        record = f"{_digest(test.read_bytes())} {test.relative_to(Path.cwd())}"
        self._record(mutant).write_text(record)

    def _record(self, mutant: Mutant) -> Path:
        return self._folder / _digest(str(mutant).encode() + Path(mutant.path).read_bytes())


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
