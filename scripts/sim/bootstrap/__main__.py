"""Runs the bootstrap simulation for a range of seeds."""

import argparse
import logging
from collections import Counter
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from raft.sim import run_series
from scripts.sim.bootstrap import simulate, simulate_disasters

_COMMAND: Final = "python -m scripts.sim.bootstrap"


def simulate_seed(seed: int, disasters: bool = False) -> Counter[str]:
    """Call `simulate` or `simulate_disasters` with a temporary directory."""
    with TemporaryDirectory() as directory:
        return (simulate_disasters if disasters else simulate)(seed, Path(directory))


def replay_command(seed: int, disasters: bool = False) -> str:
    return f"{_COMMAND} {seed} --log" + (" --disasters" if disasters else "")


def main() -> None:
    """Print statistics for all runs, or exit with the traceback of the first failure."""
    parser = argparse.ArgumentParser(prog=_COMMAND, description=__doc__)
    parser.add_argument("seed", type=int, help="the first seed")
    parser.add_argument("count", type=int, nargs="?", default=1, help="the number of seeds")
    parser.add_argument("--log", action="store_true", help="show the faults and the members' logs")
    parser.add_argument(
        "--disasters", action="store_true", help="harm more directories than Raft can tolerate"
    )
    options = parser.parse_args()
    logging.basicConfig(level=logging.INFO if options.log else logging.CRITICAL)
    counts: Counter[str] = Counter()
    seeds = range(options.seed, options.seed + options.count)
    run = partial(simulate_seed, disasters=options.disasters)
    for _, events in run_series(seeds, run, partial(replay_command, disasters=options.disasters)):
        counts += events
    for name, count in sorted(counts.items()):
        print(f"{count:8} {name}")


if __name__ == "__main__":
    main()
