"""Runs the bootstrap simulation for a range of seeds."""

import argparse
import logging
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

from pyetcd.sim.bootstrap import simulate


def main() -> None:
    """Print statistics for all runs, or exit with the traceback of the first failure."""
    parser = argparse.ArgumentParser(prog="python -m pyetcd.sim.bootstrap", description=__doc__)
    parser.add_argument("seed", type=int, help="the first seed")
    parser.add_argument("count", type=int, nargs="?", default=1, help="the number of seeds")
    parser.add_argument("--log", action="store_true", help="show the faults and the members' logs")
    options = parser.parse_args()
    logging.basicConfig(level=logging.INFO if options.log else logging.CRITICAL)
    counts: Counter[str] = Counter()
    for seed in range(options.seed, options.seed + options.count):
        with TemporaryDirectory() as directory:
            try:
                counts += simulate(seed, Path(directory))
            except Exception as error:
                error.add_note(f"repeat this run with: {parser.prog} {seed} --log")
                raise
    for name, count in sorted(counts.items()):
        print(f"{count:8} {name}")


if __name__ == "__main__":
    main()
