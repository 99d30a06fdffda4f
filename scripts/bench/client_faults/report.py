"""The table for the manual, and the rule for a cell that is worse than on etcd."""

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
    """Return a Markdown table of cells by fault and library, and a list of the worse ones."""
    faults, libraries = (dict.fromkeys(names) for names in zip(*cells, strict=True))
    rows = [[fault, *(str(cells[fault, library]) for library in libraries)] for fault in faults]
    worse = [
        f"- Worse: {fault}, {library}: {regression}"
        for (fault, library), cell in cells.items()
        for regression in cell.regressions()
    ]
    return "\n".join([table(["pyetcd / etcd", *libraries], rows), "", *worse])


def _figures(rounds: list[Outcome], name: str) -> list[float]:
    return [getattr(outcome, name) for outcome in rounds]


def _summary(rounds: list[Outcome]) -> str:
    if not rounds:
        return "not run"
    totals = {letter: sum(_figures(rounds, name)) for name, letter in LETTERS.items()}
    losses = [f"{letter}{total}" for letter, total in totals.items() if total]
    return " ".join([f"{median(_figures(rounds, 'pause')):.0f}", *losses])
