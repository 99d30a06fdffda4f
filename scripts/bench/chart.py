"""Draws the throughput chart from the v3 table in docs/reference/performance.md."""

from pathlib import Path
from typing import Final

from matplotlib.figure import Figure

DOCS: Final = Path(__file__).resolve().parents[2] / "docs"
# The rows to draw, and their labels. All have the same load.
ROWS: Final = {
    "Put, 4 connections with 64 streams each": "Put",
    "Txn that compares a revision": "Transaction",
    "Range of one key, linearizable": "Range of one key",
    "Range of 100 keys": "Range of 100 keys",
}
COLORS: Final = {"compiled": "#0969da", "uncompiled": "#afb8c1"}


def ratios(build: str) -> list[float]:
    """Return the throughput of a build as a multiple of etcd's, for each of `ROWS`."""
    page = (DOCS / "reference" / "performance.md").read_text()
    lines = page.partition("\n## Throughput\n")[2].splitlines()
    header, *rows = [
        [cell.strip() for cell in line.split("|")] for line in lines if line[:1] == "|"
    ]
    column = header.index(f"{build} / etcd")
    return [next(float(row[column]) for row in rows if row[1] == name) for name in ROWS]


def main() -> None:
    figure = Figure(figsize=(7, 3), layout="constrained")
    axes = figure.subplots()
    for offset, (build, color) in zip((-0.2, 0.2), COLORS.items(), strict=True):
        positions = [row + offset for row in range(len(ROWS))]
        bars = axes.barh(positions, ratios(build), 0.4, color=color, label=build)
        axes.bar_label(bars, fmt="%.1f", padding=3, fontsize=8, bbox={"color": "white", "pad": 0})
    axes.axvline(1, color="#24292f", linewidth=1, linestyle="--", label="etcd", zorder=0)
    axes.set_yticks(range(len(ROWS)), ROWS.values())
    figure.supxlabel("Throughput as a multiple of etcd 3.7's (one member, 256 streams)", size=10)
    axes.invert_yaxis()
    axes.spines[["top", "right"]].set_visible(False)
    figure.legend(frameon=False, loc="outside upper center", ncols=3)
    figure.savefig(DOCS / "pictures" / "throughput.png", dpi=110)


if __name__ == "__main__":
    main()
