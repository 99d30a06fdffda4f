"""The metric types and their constructors.

Metrics are computed only when they are scraped, from counters that each component keeps anyway.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, TypeAlias

from raft import Durations

# A metric's samples, as (label values, value) pairs
Rows: TypeAlias = Iterable[tuple[tuple[str, ...], float]]


class Metric(NamedTuple):
    """One metric, with a value for each combination of labels."""

    # "counter" or "gauge"
    kind: str
    name: str
    text: str
    labels: tuple[str, ...]
    rows: Rows


class Histogram(NamedTuple):
    """A duration histogram for each combination of labels."""

    name: str
    text: str
    labels: tuple[str, ...]
    rows: Iterable[tuple[tuple[str, ...], Durations]]
    # The number of metric units per second, such as 1000 for milliseconds
    units: int = 1


Collect: TypeAlias = Callable[[], Iterator[Metric | Histogram]]


def gauge(name: str, text: str, value: float) -> Metric:
    return Metric("gauge", name, text, (), [((), value)])


def gauges(name: str, text: str, labels: tuple[str, ...], rows: Rows) -> Metric:
    return Metric("gauge", name, text, labels, rows)


def counter(name: str, text: str, value: float) -> Metric:
    return Metric("counter", name, text, (), [((), value)])


def counters(name: str, text: str, labels: tuple[str, ...], rows: Rows) -> Metric:
    return Metric("counter", name, text, labels, rows)


def histogram(name: str, text: str, durations: Durations, units: int = 1) -> Histogram:
    return Histogram(name, text, (), [((), durations)], units)
