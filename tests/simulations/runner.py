"""Runs the simulators with fresh seeds, and continues after a failure. See tests/faults.md."""

import argparse
import gc
import logging
import secrets
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from raft.sim.series import parse_seed, run_series, seeds_from
from tests.simulations.isolation import find_problem

SEEDS_FILE: Final = "tests/simulations/seeds.txt"


class Simulator(NamedTuple):
    # Returns the description of a seed's run.
    describe: Callable[[int], str]
    # Simulates a described run, and raises an exception if it fails.
    check: Callable[[str], object]
    # Returns the command that repeats a seed's run.
    replay_command: Callable[[int], str]


class Search:
    """The runs of one simulator, and their results so far."""

    def __init__(
        self, name: str, simulator: Simulator, seeds: Iterable[int], seconds: float, timeout: float
    ) -> None:
        self.spent_seconds = 0.0
        self.failed: list[int] = []
        self._passed = 0
        self._name = name
        self._simulator = simulator
        self._timeout = timeout
        self._results = run_series(seeds, self._find_problem, simulator.replay_command, seconds)

    def __str__(self) -> str:
        counts = f"{self._passed:6} seeds passed, {len(self.failed)} failed"
        seeds = "".join(f" {seed}" for seed in self.failed)
        return f"{self._name:12} {counts} in {self.spent_seconds:.0f} s{seeds and ':'}{seeds}"

    def run_next(self) -> bool:
        """Run the next seed, and print a failure. Return False if no seed or no time is left."""
        began = time.monotonic()
        if (result := next(self._results, None)) is None:
            return False
        self.spent_seconds += time.monotonic() - began
        seed, problem = result
        if problem:
            self.failed.append(seed)
            print(
                f"\n{self._name}, seed {seed}: {problem}",
                f"replay: {self._simulator.replay_command(seed)}",
                f"after the fix, add this line to {SEEDS_FILE}:",
                f"{self._name} {self._simulator.describe(seed)}  # WHAT WAS WRONG\n",
                sep="\n",
                flush=True,
            )
        else:
            self._passed += 1
        return True

    def _find_problem(self, seed: int) -> str:
        run = self._simulator.describe(seed)
        return find_problem(partial(self._simulator.check, run), self._timeout)


def main(simulators: Mapping[str, Simulator]) -> int:
    """Run the command line, and return the exit code."""
    options = _parse(simulators)
    # Errors are expected in a simulation.
    logging.getLogger().addHandler(logging.NullHandler())
    limits = options.seconds, options.timeout
    searches = [
        Search(name, simulator, seeds_from(options.first, options.seeds), *limits)
        for name, simulator in simulators.items()
        if name in (options.simulator or simulators)
    ]
    print(f"the seeds start at {options.first}", flush=True)
    # Otherwise, a child's first garbage collection would copy all of this process's memory.
    gc.freeze()
    unfinished = list(searches)
    with suppress(KeyboardInterrupt):
        while unfinished:
            # Share the time evenly, because the user may interrupt at any moment.
            search = min(unfinished, key=lambda search: search.spent_seconds)
            if not search.run_next():
                unfinished.remove(search)
    print(*searches, sep="\n")
    return int(any(search.failed for search in searches))


def _parse(simulators: Mapping[str, Simulator]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulations",
        description=__doc__,
        epilog="Without --seeds or --seconds, or if they are 0, it runs until you press Ctrl-C.",
        # Otherwise, --seed would silently mean --seeds.
        allow_abbrev=False,
    )
    names = ", ".join(simulators)
    parser.add_argument("simulator", nargs="*", help=f"any of {names}; default: all")
    parser.add_argument("--seeds", type=int, default=0, help="the number of runs of each simulator")
    parser.add_argument(
        "--seconds",
        type=float,
        default=0,
        help="run each simulator for this long, and finish its last run",
    )
    parser.add_argument(
        "--first",
        type=parse_seed,
        default=secrets.randbelow(10**12),
        help="the first seed: a number or a commit's hash; default: random",
    )
    parser.add_argument(
        "--timeout",
        type=float,
        default=600,
        help="the seconds after which a run fails as hung; default: %(default)s",
    )
    options = parser.parse_args()
    if unknown := [name for name in options.simulator if name not in simulators]:
        parser.error(f'unknown simulator "{unknown[0]}": expected any of {names}')
    if options.seeds < 0 or options.seconds < 0 or options.timeout <= 0:
        parser.error("--seeds, --seconds and --timeout must be positive")
    return options
