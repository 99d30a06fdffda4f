"""Plant small bugs in the changed lines of the product, and print those that the tests miss.

Survivors do not fail the command. It fails if tests fail without a mutant, or if it tries none.
"""

import argparse
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

from scripts.harness.releases import PREVIOUS, RELEASES
from tests.mutation.sample import PRODUCT, shuffled_mutants
from tests.mutation.trials import Baseline, BudgetSpentError, Trials


def main() -> None:
    options = parse_options()
    deadline = time.monotonic() + options.seconds
    mutants = shuffled_mutants(options.sources, options.since, options.seed)
    print(f"Mutants of the lines changed since {options.since}: {len(mutants)}")
    print(f"Trying them for {options.seconds:g} seconds, with --seed {options.seed}", flush=True)
    outcomes: Counter[str] = Counter()
    baselines: dict[Path, Baseline] = {}
    # Without a prefix, because tests create Unix sockets here, whose paths must be short.
    with tempfile.TemporaryDirectory(prefix="") as scratch, suppress(BudgetSpentError):
        trials = Trials(Path(scratch), deadline, options.test_seconds)
        for mutant in mutants:
            if mutant.path not in baselines:
                baselines[mutant.path] = baseline = trials.baseline(mutant.path)
                used = f"using {len(baseline.lines)} of its {baseline.selected} tests"
                print(f"{mutant.path}: {used}", flush=True)
            outcome = trials.outcome(mutant, baselines[mutant.path])
            outcomes[outcome] += 1
            if outcome != "caught":
                print(f"  {outcome}: {mutant}", flush=True)
    counts = [f"{count} {outcome}" for outcome, count in sorted(outcomes.items())]
    print(*counts, f"{len(mutants) - outcomes.total()} left untried", sep=", ")
    if not outcomes["caught"] + outcomes["survived"]:
        sys.exit("no mutant could be tried; check the sources, --since and --seconds")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutation",
        description=__doc__,
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    parser.add_argument("sources", nargs="*", default=PRODUCT, help="files or directories")
    parser.add_argument("--since", default=RELEASES[PREVIOUS], help="the commit to compare with")
    parser.add_argument("--seed", type=int, default=1, help="determines the order of the mutants")
    parser.add_argument("--seconds", type=float, default=600, help="the time for the whole run")
    parser.add_argument("--test-seconds", type=float, default=20, help="for the tests of one file")
    return parser.parse_args()


if __name__ == "__main__":
    main()
