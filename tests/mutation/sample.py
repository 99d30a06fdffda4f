"""Finds the mutants of the changed lines, and puts them into a random order."""

from pathlib import Path
from random import Random
from typing import Final

from tests.changes.difference import added_lines
from tests.mutation import python, shell
from tests.mutation.mutant import Mutant

PRODUCT: Final = ("raft", "pyetcd", "deploy", "scripts/container.sh", "scripts/archive/launcher.sh")
_LANGUAGES: Final = {".py": python.mutants_of, ".sh": shell.mutants_of}
# Each file costs a run of its tests without a mutant, which this many mutants share.
_BATCH: Final = 5


def shuffled_mutants(sources: list[str], since: str, seed: int) -> list[Mutant]:
    """Return all mutants of the lines added since a commit. Any prefix is a random sample."""
    random = Random(seed)
    roots = [Path(source).resolve() for source in sources]
    batches = []
    for path, added in sorted(added_lines(since).items()):
        if any(map(path.resolve().is_relative_to, roots)):
            found = _LANGUAGES[path.suffix](path, path.read_text("utf-8"))
            mutants = [mutant for mutant in found if not added.isdisjoint(mutant.lines)]
            random.shuffle(mutants)
            batches += [mutants[start : start + _BATCH] for start in range(0, len(mutants), _BATCH)]
    random.shuffle(batches)
    return [mutant for batch in batches for mutant in batch]
