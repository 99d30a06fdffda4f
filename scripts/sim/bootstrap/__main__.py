"""Runs the bootstrap simulation for a range of seeds."""

import argparse
import logging
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from raft.sim import run_series
from scripts.sim.bootstrap import simulate

_COMMAND: Final = "python -m scripts.sim.bootstrap"


def simulate_seed(seed: int) -> Counter[str]:
    """Call `simulate` with a temporary directory."""
    with TemporaryDirectory() as directory:
        return simulate(seed, Path(directory))


def replay_command(seed: int) -> str:
    return f"{_COMMAND} {seed} --log"


def main() -> None:
    """Print statistics for all runs, or exit with the traceback of the first failure."""
    parser = argparse.ArgumentParser(prog=_COMMAND, description=__doc__)
    parser.add_argument("seed", type=int, help="the first seed")
    parser.add_argument("count", type=int, nargs="?", default=1, help="the number of seeds")
    parser.add_argument("--log", action="store_true", help="show the faults and the members' logs")
    options = parser.parse_args()
    logging.basicConfig(level=logging.INFO if options.log else logging.CRITICAL)
    counts: Counter[str] = Counter()
    seeds = range(options.seed, options.seed + options.count)
    for _, events in run_series(seeds, simulate_seed, replay_command):
        counts += events
    for name, count in sorted(counts.items()):
        print(f"{count:8} {name}")


if __name__ == "__main__":
    main()
