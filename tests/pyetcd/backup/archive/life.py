"""Lives through a cluster's disasters and recoveries in random order, and checks each outcome.

    python -m tests.pyetcd.backup.archive.life --first 1 --seeds 10

Members, their disks, the backup locations and pyetcdctl are real, and time is virtual. There are
four kinds of life: `years` concentrates on retention and restorable periods, `recoveries` on
revisions and the choice of a backup when one recovery follows another, `promises` on the writes
that the metric reports as restorable, and `rollbacks` on machines that return to old copies.
"""

import argparse
import asyncio
import logging
import tempfile
from functools import partial
from pathlib import Path
from typing import NamedTuple

from raft.sim import run_series
from raft.testing import VirtualLoop
from tests.pyetcd.backup.archive.machines import without_threads
from tests.pyetcd.backup.archive.procedures import OldManual
from tests.pyetcd.backup.archive.promises import live_through_promises
from tests.pyetcd.backup.archive.recoveries import live_through_recoveries
from tests.pyetcd.backup.archive.rollbacks import live_through_rollbacks
from tests.pyetcd.backup.archive.years import live_through_years

KINDS = {
    "years": live_through_years,
    "recoveries": live_through_recoveries,
    "promises": live_through_promises,
    "rollbacks": live_through_rollbacks,
}


class Life(NamedTuple):
    kind: str
    seed: int
    # How often each event happens
    rounds: int
    # Whether the operator follows the manual of release 1.3 in `recoveries`
    has_old_manual: bool = False


def live(life: Life) -> list[str]:
    """Return what went wrong."""
    violations: list[str] = []
    live_through = KINDS[life.kind]
    if life.has_old_manual and life.kind == "recoveries":
        live_through = partial(live_through, manual=OldManual)
    with (
        tempfile.TemporaryDirectory() as root,
        without_threads(),
        asyncio.Runner(loop_factory=VirtualLoop) as runner,
    ):
        runner.run(live_through(Path(root), life.seed, life.rounds, violations))
    return violations


def replay_command(life: Life) -> str:
    flags = f"--only {life.kind} --first {life.seed} --rounds {life.rounds}"
    return f"python -m {__spec__.name} {flags}" + (" --old-manual" if life.has_old_manual else "")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="how many lives of each kind")
    parser.add_argument("--rounds", type=int, default=4, help="how often each event happens")
    parser.add_argument("--only", choices=KINDS, help="run one kind of life")
    parser.add_argument(
        "--old-manual", action="store_true", help="follow the manual of release 1.3, to test it"
    )
    options = parser.parse_args()
    logging.getLogger().addHandler(logging.NullHandler())
    lives = (
        Life(kind, seed, options.rounds, options.old_manual)
        for seed in range(options.first, options.first + options.seeds)
        for kind in ([options.only] if options.only else KINDS)
    )
    for life, violations in run_series(lives, live, replay_command):
        for text in violations or ["ok"]:
            print(f"{life.kind}, seed {life.seed}: {text}", flush=True)  # noqa: T201
        if violations:
            return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
