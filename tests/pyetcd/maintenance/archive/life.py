"""Lives through a cluster's disasters and recoveries in random order, and checks each outcome.

    python -m tests.pyetcd.maintenance.archive.life --first 1 --seeds 10

Members, their disks, the backup locations and pyetcdctl are real, and time is virtual. There are
two kinds of life: `years` concentrates on retention and restorable periods, and `recoveries` on
revisions and the choice of a backup when one recovery follows another.
"""

import argparse
import asyncio
import logging
import sys
import tempfile
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path

from raft.testing import VirtualLoop
from tests.pyetcd.maintenance.archive.machines import without_threads
from tests.pyetcd.maintenance.archive.procedures import OldManual
from tests.pyetcd.maintenance.archive.recoveries import live_through_recoveries
from tests.pyetcd.maintenance.archive.years import live_through_years

Life = Callable[[Path, int, int, list[str]], Coroutine[None, None, None]]


def live(life: Life, seed: int, rounds: int) -> list[str]:
    """Let each event happen `rounds` times, and return what went wrong."""
    violations: list[str] = []
    with (
        tempfile.TemporaryDirectory() as root,
        without_threads(),
        asyncio.Runner(loop_factory=VirtualLoop) as runner,
    ):
        runner.run(life(Path(root), seed, rounds, violations))
    return violations


def main() -> int:
    lives: dict[str, Life] = {"years": live_through_years, "recoveries": live_through_recoveries}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="how many lives of each kind")
    parser.add_argument("--rounds", type=int, default=4, help="how often each event happens")
    parser.add_argument("--only", choices=lives, help="run one kind of life")
    parser.add_argument(
        "--old-manual", action="store_true", help="follow the manual of release 1.3, to test it"
    )
    options = parser.parse_args()
    if options.old_manual:
        lives["recoveries"] = partial(live_through_recoveries, manual=OldManual)
    logging.getLogger().addHandler(logging.NullHandler())
    for seed in range(options.first, options.first + options.seeds):
        for name in [options.only] if options.only else lives:
            violations = live(lives[name], seed, options.rounds)
            sys.stdout.writelines(f"{name}, seed {seed}: {text}\n" for text in violations or ["ok"])
            sys.stdout.flush()
            if violations:
                return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
