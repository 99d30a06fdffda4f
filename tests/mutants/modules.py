"""Change the product's code in small ways, and print the changes that the quick tests miss.

A survivor is a question for the reader: many change nothing that can be observed, and slow tests
or tests in other processes catch some of the rest.
"""

import argparse
import sys
import tomllib
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from tests.changes.difference import added_lines
from tests.mutants.catches import Catches
from tests.mutants.operators import Mutant, mutants_of
from tests.mutants.runner import Runner, summary


def main() -> None:
    """Print the survivors, and the number of mutants with each outcome."""
    parser = argparse.ArgumentParser(prog="python -m tests.mutants.modules", description=__doc__)
    parser.add_argument("sources", nargs="+", help="a directory, a file, or FILE:LINE,FUNCTION")
    parser.add_argument("--since", metavar="COMMIT", help="only the lines added since this commit")
    parser.add_argument("--sample", type=int, help="try only this many mutants")
    parser.add_argument("--tests", nargs="+", default=[], help="use only these tests")
    parser.add_argument("--slow", action="store_true", help="also use the slow tests")
    parser.add_argument("--seconds", type=float, default=3, help="of tests per mutant (default: 3)")
    options = parser.parse_args()
    mutants = [mutant for source in options.sources for mutant in select(source, options.since)]
    if not mutants:
        parser.error("these sources have no mutants")
    if options.sample is not None and options.sample < len(mutants):
        positions = sorted(Random(1).sample(range(len(mutants)), options.sample))
        mutants = [mutants[position] for position in positions]
    markers = "" if options.slow else "not slow or every_build"
    print(summary(try_mutants(mutants, options.tests, markers, options.seconds)))


def try_mutants(
    mutants: list[Mutant],
    tests: list[str],
    markers: str,
    seconds: float,
    catches: Catches | None = None,
) -> Counter[str]:
    """Print the mutants that are neither caught nor marked, and count the outcomes."""
    marks = equivalents()
    unmarked = [mutant for mutant in mutants if mutant.name not in marks.get(mutant.path, ())]
    runner = Runner(unmarked, seconds, catches)
    # Native tracebacks are the quickest to format.
    arguments = ["-qq", "--tb=native", "-ptests.mutants.no_shrinking", "-pno:cacheprovider"]
    if unmarked and (status := pytest.main([*arguments, "-m", markers, *tests], plugins=[runner])):
        sys.exit(status)
    return runner.outcomes + Counter(equivalent=len(mutants) - len(unmarked))


def equivalents() -> dict[str, dict[str, str]]:
    """Return why each marked mutant is harmless, by its file and name."""
    marks = tomllib.loads(Path(__file__).with_name("equivalent.toml").read_text())
    return {
        path: {name: reason for reason, names in groups.items() for name in names}
        for path, groups in marks.items()
    }


def select(source: str, since: str | None) -> list[Mutant]:
    """Return the mutants of a directory, a file, or some of its lines or functions."""
    name, _, places = source.partition(":")
    if not Path(name).exists():
        sys.exit(f"{name} does not exist")
    mutants = []
    for path in sorted(Path(name).rglob("*.py")) if Path(name).is_dir() else [Path(name)]:
        if since is not None and path not in added_lines(since):
            continue
        found = list(mutants_of(str(path), path.read_text()))
        if places:
            found = [mutant for place in places.split(",") for mutant in _at(place, found)]
        if since is not None:
            added = added_lines(since)[path]
            found = [mutant for mutant in found if not added.isdisjoint(mutant.lines)]
        mutants += found
    return mutants


def _at(place: str, mutants: list[Mutant]) -> list[Mutant]:
    found = [
        mutant for mutant in mutants if place in (str(mutant.original.lineno), mutant.function)
    ]
    return found or sys.exit(f"the line or function {place} has no mutants")


if __name__ == "__main__":
    main()
