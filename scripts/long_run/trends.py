"""Decides whether the measurements of a long run have levelled off, and plots them."""

import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, TypeAlias

# The measurements of one round, by column name.
Sample: TypeAlias = Mapping[str, float]

# Fewer rounds do not outlast the warm-up, in which logs, backups and leases accumulate.
MIN_ROUNDS: Final = 45
# By how much a column may grow. Memory and open files tell only for the member that never restarts.
TOLERANCES: Final = {
    "memory infra0": 0.05,
    "files infra0": 0.1,
    # These rise and fall with each snapshot or backup.
    "disk infra0": 0.2,
    "disk infra1": 0.2,
    "disk backups": 0.2,
    # This also depends on whatever else the machine is doing.
    "latency p99": 1.0,
}
PANELS: Final = {
    "memory": "Resident memory (MB)",
    "files": "Open files",
    "disk": "Disk use (MB)",
    "latency": "Write latency between faults (ms)",
}
COLORS: Final = {"infra0": "#0969da", "infra1": "#8c959f", "infra2": "#d0d7de", "median": "#8c959f"}


def still_growing(samples: Sequence[Sample]) -> list[str]:
    """Describe each column whose median in the last third is too far above the middle third's."""
    third = len(samples) // 3
    problems = []
    for column, tolerance in TOLERANCES.items():
        values = [sample[column] for sample in samples]
        middle = statistics.median(values[-2 * third : -third])
        last = statistics.median(values[-third:])
        if last > middle * (1 + tolerance):
            problems.append(f"{column} has not levelled off: it grew from {middle:g} to {last:g}")
    return problems


def plot(samples: Sequence[Sample], path: Path) -> None:
    # Imported here, because the tests of the verdict run without it.
    from matplotlib.figure import Figure

    figure = Figure(figsize=(8, 4.6), layout="constrained")
    figure.supxlabel("Minutes", fontsize=10)
    minutes = [sample["minute"] for sample in samples]
    panels = figure.subplots(2, 2, sharex=True).flat
    for axes, (quantity, title) in zip(panels, PANELS.items(), strict=True):
        columns = [heading for heading in samples[0] if heading.startswith(quantity)]
        for position, column in enumerate(columns):
            name = column.split()[1]
            values = [sample[column] for sample in samples]
            color = COLORS.get(name, "#bc4c00")
            axes.plot(minutes, values, color=color, label=name, zorder=10 - position)
        axes.set_title(title, fontsize=10, loc="left")
        axes.set_ylim(0, axes.get_ylim()[1] * 1.25)
        axes.spines[["top", "right"]].set_visible(False)
        axes.legend(frameon=False, fontsize=8, ncols=4, loc="upper left", columnspacing=1)
    figure.savefig(path, dpi=110)
