"""Mutate the changed lines of the files in safety.toml, and fail if an unmarked mutant survives."""

import argparse
import math
import sys
import tomllib
from collections import defaultdict
from collections.abc import Iterable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Final

from scripts.harness.releases import PREVIOUS, RELEASES
from tests.mutants.catches import Catches
from tests.mutants.modules import equivalents, select, try_mutants
from tests.mutants.operators import Mutant

AREAS: Final = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
CATCHES: Final = Catches(Path("build/mutants"))
# For how long the quick tests may try each mutant
QUICK_SECONDS: Final = 2


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants.safety", description=__doc__)
    parser.add_argument(
        "--area",
        action="append",
        choices=sorted(AREAS),
        metavar="NAME",
        help="a table of safety.toml (default: all)",
    )
    parser.add_argument(
        "--since",
        metavar="COMMIT",
        default=RELEASES[PREVIOUS],
        help="mutate the lines added since this commit (default: the last release)",
    )
    parser.add_argument("--seconds", type=float, default=math.inf, help="limit a mutant's tests")
    options = parser.parse_args()
    groups = group_by_tests(options.area or AREAS)
    everything = [path for paths in groups.values() for path in paths]
    # pytest can run only once in a process.
    with ProcessPoolExecutor(1, max_tasks_per_child=1) as pool:
        # The quick tests catch most mutants, for a fraction of the time that the slow ones need.
        pool.submit(try_files, everything, options.since, [], "not slow", QUICK_SECONDS).result()
        for tests, paths in groups.items():
            if uncaught(paths, options.since):
                arguments = paths, options.since, list(tests), "not extended", options.seconds
                pool.submit(try_files, *arguments).result()
    left = uncaught(everything, options.since)
    print(f"\nMutants that are neither caught nor marked: {len(left)}", *left, sep="\n")
    return 1 if left else 0


def group_by_tests(areas: Iterable[str]) -> dict[tuple[str, ...], list[str]]:
    """Return the files of these areas, each once, under the tests of all areas that list it."""
    groups = defaultdict(list)
    for path in dict.fromkeys(path for area in areas for path in AREAS[area]["modules"]):
        tests = {
            test for area in AREAS.values() if path in area["modules"] for test in area["tests"]
        }
        groups[tuple(sorted(tests))].append(path)
    return groups


def uncaught(paths: list[str], since: str) -> list[Mutant]:
    marks = equivalents()
    return [
        mutant
        for path in paths
        for mutant in select(path, since)
        if mutant not in CATCHES and mutant.name not in marks.get(path, ())
    ]


def try_files(paths: list[str], since: str, tests: list[str], markers: str, seconds: float) -> None:
    try_mutants(uncaught(paths, since), tests, markers, seconds, CATCHES)


if __name__ == "__main__":
    sys.exit(main())
