"""Runs the cases of broken links: all of them, a sample, or one."""

import argparse
import asyncio
import logging
import sys
import time
from collections import Counter
from random import Random

from pyetcd.sim.links import all_cases, check
from raft.sim import parse_seed


def main() -> int:
    """Print each failure and the longest pauses, and return the exit code."""
    cases = all_cases()
    parser = argparse.ArgumentParser(prog="python -m pyetcd.sim.links", description=__doc__)
    parser.add_argument("case", type=int, nargs="*", help=f"0 to {len(cases) - 1}; default: all")
    parser.add_argument(
        "--seed", type=parse_seed, default=0, help="varies timing and the order of cases"
    )
    parser.add_argument("--seconds", type=float, default=0, help="stop after this time")
    parser.add_argument("--log", action="store_true", help="show the faults and the members' logs")
    options = parser.parse_args()
    if any(number not in range(len(cases)) for number in options.case):
        parser.error(f"the cases are numbered from 0 to {len(cases) - 1}")
    logging.basicConfig(
        level=logging.INFO if options.log else logging.CRITICAL, format="%(time)7.3f %(message)s"
    )
    logging.getLogger().handlers[0].addFilter(_add_virtual_time)
    numbers = options.case or Random(options.seed).sample(range(len(cases)), len(cases))
    counts: Counter[str] = Counter()
    pauses: dict[str, float] = {}
    began_at, failures = time.monotonic(), 0
    for number in numbers:
        case = cases[number]
        kind = f"{case.size} members, {case.condition or 'working'}"
        counts[kind] += 1
        try:
            pauses[kind] = max(pauses.get(kind, 0), check(case, options.seed + number))
        except AssertionError as error:
            failures += 1
            print(f"{case}: {error}\nreplay: {parser.prog} {number} --seed {options.seed} --log")
        if options.seconds and time.monotonic() - began_at > options.seconds:
            break
    for kind, count in sorted(counts.items()):
        print(f"{count:6} cases of {kind}; writes paused for at most {pauses.get(kind, 0):.1f} s")
    print(f"{counts.total() - failures} cases passed, {failures} failed")
    return int(failures > 0)


def _add_virtual_time(record: logging.LogRecord) -> bool:
    record.time = asyncio.get_running_loop().time() % 1000
    return True


if __name__ == "__main__":
    sys.exit(main())
