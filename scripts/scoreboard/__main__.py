"""Runs overload scenarios, and prints what each costs a member and its well-behaved clients.

With --baseline, it exits with status 1 if a row is worse. Needs Linux.
"""

import argparse
import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Final

from scripts.bench.options import is_chosen, parse, require_rows
from scripts.scoreboard import borrowed, scenarios
from scripts.scoreboard.meter import ROOT, run
from scripts.scoreboard.score import MEMORY_MB, REAL_MS, VIRTUAL_MS, Score

ROWS: Final = borrowed.ROWS | scenarios.ROWS
# How often a row is run before its memory or its delays count as worse
ATTEMPTS: Final = 3


def checkout(text: str) -> Path:
    path = Path(text).resolve()
    if not (path / "pyetcd/__main__.py").is_file():
        raise argparse.ArgumentTypeError(f"{text} is not a checkout of pyetcd")
    return path


def load(path: str) -> dict[str, Score]:
    """Return the scores in a file that --save has written."""
    try:
        return {name: Score(**row) for name, row in json.loads(Path(path).read_text()).items()}
    except (OSError, ValueError, TypeError, AttributeError) as error:
        raise argparse.ArgumentTypeError(f"cannot read scores from {path}: {error}") from None


def measure(name: str, source: Path, baseline: Score | None) -> Score:
    """Run a row, and repeat it while noise could be the reason that it looks worse."""
    score = run(ROWS[name], source)
    for _ in range(ATTEMPTS - 1):
        if score.is_virtual or score.errors or not baseline or not any(score.regressions(baseline)):
            break
        score = score.best_of(run(ROWS[name], source))
    return score


def show(name: str, score: Score, baseline: Score | None) -> bool:
    """Print a row, and return whether it is worse than its baseline."""
    print(f"{name:38}{score}")
    regressions = [*score.regressions(baseline)] if baseline else []
    if baseline:
        print(f"{'  baseline':38}{baseline}")
    for error in dict.fromkeys(score.errors):
        print(f"  error: {error}")
    for regression in regressions:
        print(f"  WORSE: {regression}")
    sys.stdout.flush()
    return bool(regressions)


def main() -> int:
    tolerances = {"memory (MB)": MEMORY_MB, "virtual ms": VIRTUAL_MS, "real ms": REAL_MS}
    limits = [f"{name} x {factor} + {margin}" for name, (factor, margin) in tolerances.items()]
    epilog = f"Tolerances: no additional errors; {'; '.join(limits)}."
    parser = argparse.ArgumentParser("python -m scripts.scoreboard", None, __doc__, epilog)
    add = parser.add_argument
    add("--only", action="append", metavar="TEXT", help="run the rows with this text; repeatable")
    add("--source", type=checkout, default=ROOT, metavar="DIR", help="the checkout to measure")
    add("--save", type=Path, metavar="FILE", help="write the scores to this file")
    add("--baseline", type=load, default={}, metavar="FILE", help="compare with saved scores")
    add("--scores", type=load, metavar="FILE", help="show saved scores instead of running the rows")
    options = parse(parser)
    rows, texts = [*(ROWS if options.scores is None else options.scores)], options.only or [""]
    for text in texts:
        require_rows("--only", text, rows)
    print(f"{'':38}{'peak MB':>7} errors  worst delays in ms")
    saved, worse = {}, 0
    for name in rows:
        if any(is_chosen(name, text) for text in texts):
            baseline = options.baseline.get(name)
            score = (options.scores or {}).get(name) or measure(name, options.source, baseline)
            worse += show(name, score, baseline)
            saved[name] = asdict(score)
            if options.save:
                options.save.write_text(json.dumps(saved, indent=1))
    if options.baseline:
        compared = len(saved.keys() & options.baseline.keys())
        print(f"{worse} of {compared} compared rows are worse. {epilog}")
    return int(worse > 0)


if __name__ == "__main__":
    sys.exit(main())
