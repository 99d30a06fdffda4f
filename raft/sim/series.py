"""The loop that the commands of all simulators share."""

import time
from collections.abc import Callable, Iterable, Iterator
from itertools import count, islice


def parse_seed(text: str) -> int:
    """Parse a seed, which is either a number or a commit hash."""
    return int(text) if text.isdecimal() and len(text) < 19 else int(text[:12], 16)


def seeds_from(first: int, limit: int) -> Iterator[int]:
    """Return `limit` consecutive seeds, or all of them if `limit` is 0."""
    return islice(count(first), limit or None)


def run_series[Run, Result](
    runs: Iterable[Run],
    simulate: Callable[[Run], Result],
    replay: Callable[[Run], str],
    seconds: float = 0,
) -> Iterator[tuple[Run, Result]]:
    """Yield each run with its result, until the runs have taken `seconds`, unless that is 0.

    If `simulate` raises an exception, it gets a note with the command that `replay` returns.
    """
    spent = 0.0
    for run in runs:
        began = time.monotonic()
        try:
            result = simulate(run)
        except Exception as error:
            error.add_note(f"repeat this run with: {replay(run)}")
            raise
        spent += time.monotonic() - began
        yield run, result
        if seconds and spent > seconds:
            return
