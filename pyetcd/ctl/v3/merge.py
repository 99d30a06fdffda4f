"""Three-way merge of concurrent edits to a text."""

from collections.abc import Sequence
from difflib import SequenceMatcher
from typing import Final, NamedTuple

# The conflict markers that go before, between and after the two versions
MARKS: Final = ("<<<<<<< yours", "=======", ">>>>>>> theirs")


class Hunk(NamedTuple):
    """A replacement for the lines from `start` to `end`."""

    start: int
    end: int
    lines: list[str]


def merge(base: str, mine: str, theirs: str) -> tuple[str, bool]:
    """Return the merged text and whether the merge was clean.

    At each conflict, the text contains both versions, delimited by `MARKS`.
    """
    original = base.splitlines(keepends=True)
    queues = [_changes(original, text.splitlines(keepends=True)) for text in (mine, theirs)]
    merged: list[str] = []
    is_clean, done = True, 0
    while any(queues):
        start = end = min(queue[0].start for queue in queues if queue)
        taken: list[list[Hunk]] = [[], []]
        # Collect the changes that overlap. Insertions at the same position count as overlapping,
        # because their order is ambiguous. So does any change after a line that has lost its
        # newline, because the two would otherwise run together.
        while more := [
            (queue, changes)
            for queue, changes in zip(queues, taken, strict=True)
            if queue
            and (queue[0].start < end or queue[0].start == start or _is_open(*taken[0], *taken[1]))
        ]:
            for queue, changes in more:
                changes.append(queue.pop(0))
                end = max(end, changes[-1].end)
        before = original[start:end]
        own, other = (_applied(original, start, end, changes) for changes in taken)
        merged += original[done:start]
        if other in (before, own):
            merged += own
        elif own == before:
            merged += other
        else:
            is_clean = False
            merged += _both(own, other)
        done = end
    return "".join(merged + original[done:]), is_clean


def has_marks(text: str) -> bool:
    return any(line.rstrip() in (MARKS[0], MARKS[2]) for line in text.splitlines())


def _changes(before: Sequence[str], after: Sequence[str]) -> list[Hunk]:
    changes = []
    for kind, start, end, new_start, new_end in SequenceMatcher(
        None, before, after, autojunk=False
    ).get_opcodes():
        if kind == "equal":
            continue
        lines = list(after[new_start:new_end])
        if end - start == len(lines):
            # The lines are replaced one for one, so treat each as a separate change.
            changes += [Hunk(start + n, start + n + 1, [line]) for n, line in enumerate(lines)]
        else:
            changes.append(Hunk(start, end, lines))
    return changes


def _is_open(*changes: Hunk) -> bool:
    """Return whether any of the changes ends without a newline."""
    return any(each.lines and not each.lines[-1].endswith(("\n", "\r")) for each in changes)


def _applied(original: list[str], start: int, end: int, changes: list[Hunk]) -> list[str]:
    """Return the lines from `start` to `end` with the changes applied."""
    lines: list[str] = []
    for change in changes:
        lines += original[start : change.start] + change.lines
        start = change.end
    return lines + original[start:end]


def _both(own: list[str], other: list[str]) -> list[str]:
    sides = [
        "".join(lines) if not lines or lines[-1].endswith("\n") else "".join(lines) + "\n"
        for lines in (own, other)
    ]
    return [f"{MARKS[0]}\n", sides[0], f"{MARKS[1]}\n", sides[1], f"{MARKS[2]}\n"]
