"""Mutate the modules in safety.toml, and fail unless each mutant is caught or marked equivalent."""

import argparse
import math
import sys
import tomllib
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Final

from tests.mutants.modules import select, try_mutants
from tests.mutants.runner import summary

AREAS: Final = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants.safety", description=__doc__)
    parser.add_argument(
        "--area",
        action="append",
        choices=sorted(AREAS),
        metavar="NAME",
        help="a table of safety.toml (default: all)",
    )
    parser.add_argument("--since", metavar="COMMIT", help="only the lines added since this commit")
    parser.add_argument("--seconds", type=float, default=math.inf, help="limit a mutant's tests")
    options = parser.parse_args()
    outcomes: Counter[str] = Counter()
    # pytest can run only once in a process.
    with ProcessPoolExecutor(1, max_tasks_per_child=1) as pool:
        for area in options.area or AREAS:
            outcomes += pool.submit(try_area, area, options.since, options.seconds).result()
    print(summary(outcomes) or "these lines have no mutants")
    return 0 if outcomes.keys() <= {"caught", "equivalent"} else 1


def try_area(area: str, since: str | None, seconds: float) -> Counter[str]:
    mutants = [mutant for module in AREAS[area]["modules"] for mutant in select(module, since)]
    return try_mutants(mutants, AREAS[area]["tests"], "not extended", seconds)


if __name__ == "__main__":
    sys.exit(main())
