"""The figures of one row, and the tolerance for comparing them."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple


class Tolerance(NamedTuple):
    """A figure is worse if it exceeds its baseline times `factor`, plus `margin`."""

    factor: float
    margin: float

    def limit(self, baseline: float) -> float:
        return baseline * self.factor + self.margin


MEMORY_MB: Final = Tolerance(1.1, 4)
# Virtual time is exact, but any change to the order of events changes which request is unluckiest.
VIRTUAL_MS: Final = Tolerance(1.25, 50)
# Real time includes fsync calls, and the time in which the client's threads wait for a CPU.
REAL_MS: Final = Tolerance(1.5, 250)


@dataclass
class Score:
    """The result of one scenario."""

    peak_mb: float = 0.0
    # The errors of well-behaved clients, and any check of the scenario that failed
    errors: list[str] = field(default_factory=list)
    # The worst delay of each kind of well-behaved request
    delays_ms: dict[str, float] = field(default_factory=dict)
    is_virtual: bool = False

    def add_delay(self, kind: str, milliseconds: float) -> None:
        self.delays_ms[kind] = max(self.delays_ms.get(kind, 0.0), milliseconds)

    def regressions(self, baseline: "Score") -> Iterator[str]:
        """Describe each figure that is worse than the baseline's by more than its tolerance."""
        if len(self.errors) > len(baseline.errors):
            yield f"{len(self.errors)} errors instead of {len(baseline.errors)}"
        if self.peak_mb > MEMORY_MB.limit(baseline.peak_mb):
            yield f"{self.peak_mb:.0f} MB instead of {baseline.peak_mb:.0f}"
        tolerance = VIRTUAL_MS if self.is_virtual else REAL_MS
        for kind, before in baseline.delays_ms.items():
            if kind not in self.delays_ms:
                yield f"no {kind} was measured"
            elif self.delays_ms[kind] > tolerance.limit(before):
                yield f"{kind} {self.delays_ms[kind]:.0f} ms instead of {before:.0f}"

    def best_of(self, other: "Score") -> "Score":
        """Combine two runs. Noise only adds to a figure, so the lower counts; all errors count."""
        delays = {
            kind: min(delay, other.delays_ms.get(kind, delay))
            for kind, delay in self.delays_ms.items()
        }
        peak = min(self.peak_mb, other.peak_mb)
        return Score(peak, self.errors + other.errors, delays, self.is_virtual)

    def __str__(self) -> str:
        delays = ", ".join(f"{kind} {delay:.0f}" for kind, delay in sorted(self.delays_ms.items()))
        return f"{self.peak_mb:7.1f} {len(self.errors):6}  {delays}"
