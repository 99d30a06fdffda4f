"""The tables for the manual, and the rule for a cell that is worse than on etcd."""

from collections.abc import Mapping
from statistics import mean, median
from typing import Final, NamedTuple

from scripts.bench.client_faults.outcomes import Outcome
from scripts.references.markdown import table

# How the rounds of each outcome are combined, and by how much that may exceed etcd's worst round.
# A mean exposes even one loss where etcd has none. Failed requests are not judged, because a client
# that is refused quickly sends more of them in the same outage.
RULES: Final = {
    "pause": (median, 1.0),
    "watch_pause": (median, 1.0),
    "lost_leases": (mean, 0),
    "ended_watches": (mean, 0),
    "missed_events": (mean, 0),
}
# A client that is willing to wait for the end of the fault should not get errors instead. The
# median ignores a write that happens to be in flight when its member is killed.
PATIENT_RULES: Final = RULES | {"failed_requests": (median, 0)}
VIOLATIONS: Final = {
    "missed_events": "a watch has missed or repeated events",
    "lost_writes": "acknowledged writes are lost",
}
NOT_RUN: Final = "not run"
# More would not fit a page.
LIBRARIES_PER_TABLE: Final = 4
LETTERS: Final = {
    "lost_leases": "L",
    "ended_watches": "W",
    "missed_events": "M",
    "failed_requests": "F",
}


class Cell(NamedTuple):
    """The outcomes of one library under one fault, in each round."""

    pyetcd: list[Outcome]
    etcd: list[Outcome]
    is_patient: bool = False

    def regressions(self) -> list[str]:
        """Describe each outcome that is worse than on etcd, beyond the spread of etcd's rounds."""
        found = []
        for name, (combine, tolerance) in (PATIENT_RULES if self.is_patient else RULES).items():
            if name == "watch_pause" and any(_figures(self.etcd, "ended_watches")):
                continue  # That pause has no end, so its figure is only the length of the trial.
            ours, theirs = _figures(self.pyetcd, name), _figures(self.etcd, name)
            if ours and theirs and combine(ours) > max(theirs) + tolerance:
                found.append(f"{name.replace('_', ' ')} {ours}, on etcd {theirs}")
        return found

    def __str__(self) -> str:
        text = f"{_summary(self.pyetcd)} / {_summary(self.etcd)}"
        return f"**{text}**" if self.regressions() else text


def render(cells: Mapping[tuple[str, str], Cell]) -> str:
    """Return a summary and all cells as Markdown tables, and list the worse ones."""
    faults, libraries = ([*dict.fromkeys(names)] for names in zip(*cells, strict=True))
    rows = [[fault, *_totals({name: cells[fault, name] for name in libraries})] for fault in faults]
    tables = [table(["pyetcd / etcd", "Wait in seconds", "Lost leases", "Worse on pyetcd"], rows)]
    for first in range(0, len(libraries), LIBRARIES_PER_TABLE):
        names = libraries[first : first + LIBRARIES_PER_TABLE]
        rows = [[fault, *(str(cells[fault, name]) for name in names)] for fault in faults]
        tables.append(table(["pyetcd / etcd", *names], rows))
    return "\n\n".join([*tables, "\n".join(_worse(cells))])


def _worse(cells: Mapping[tuple[str, str], Cell]) -> list[str]:
    return [
        f"- Worse: {fault}, {library}: {regression}"
        for (fault, library), cell in cells.items()
        for regression in cell.regressions()
    ]


def violations(cells: Mapping[tuple[str, str], Cell]) -> list[str]:
    """Return a line for each broken guarantee, which neither etcd nor a busy machine excuses."""
    return [
        f"- Wrong: {fault}, {library}: {problem}"
        for (fault, library), cell in cells.items()
        for name, problem in VIOLATIONS.items()
        if any(_figures(cell.pyetcd, name))
    ]


def _totals(cells: Mapping[str, Cell]) -> list[str]:
    """Return the median library's pause, all lost leases, and the worse libraries of one fault."""
    waits, losses = [], []
    for side in zip(*((cell.pyetcd, cell.etcd) for cell in cells.values()), strict=True):
        if all(side):
            waits.append(f"{median(median(_figures(rounds, 'pause')) for rounds in side):.0f}")
            losses.append(str(sum(sum(_figures(rounds, "lost_leases")) for rounds in side)))
        else:
            waits.append(NOT_RUN)
            losses.append(NOT_RUN)
    worse = [name for name, cell in cells.items() if cell.regressions()]
    return [" / ".join(waits), " / ".join(losses), ", ".join(worse) or "none"]


def _figures(rounds: list[Outcome], name: str) -> list[float]:
    return [getattr(outcome, name) for outcome in rounds]


def _summary(rounds: list[Outcome]) -> str:
    if not rounds:
        return NOT_RUN
    totals = {letter: sum(_figures(rounds, name)) for name, letter in LETTERS.items()}
    losses = [f"{letter}{total}" for letter, total in totals.items() if total]
    return " ".join([f"{median(_figures(rounds, 'pause')):.0f}", *losses])
