"""Renders metrics in the Prometheus text format, using the official client library."""

from collections.abc import Iterable, Iterator
from copy import copy
from itertools import accumulate
from typing import Final

from prometheus_client import Metric as Family
from prometheus_client import ProcessCollector, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from pyetcd.base.scheduler import Steps
from pyetcd.base.step_size import StepSize
from pyetcd.monitoring.metric import Collect, Histogram, Metric
from raft import Durations

# The most rows of a counter or gauge in one step. Each row of a histogram is a step of its own.
STEP_ROWS: Final[StepSize] = 40


def exposition(functions: Iterable[Collect]) -> Steps[bytes]:
    """Render the metrics that `functions` yield, followed by the process metrics.

    The first step reads all values, so that they describe one moment and agree with each other.
    """
    metrics = [_frozen(metric) for function in functions for metric in function()]
    pieces = []
    for metric in metrics:
        for piece in _pieces(metric):
            yield
            pieces.append(piece)
    yield
    pieces.append(_render(ProcessCollector(registry=None)))
    return b"".join(pieces)


def _frozen(metric: Metric | Histogram) -> Metric | Histogram:
    if isinstance(metric, Metric):
        return metric._replace(rows=list(metric.rows))
    rows = [(values, copy(durations)) for values, durations in metric.rows]
    for _, durations in rows:
        durations.counts = durations.counts.copy()
    return metric._replace(rows=rows)


def _pieces(metric: Metric | Histogram) -> Iterator[bytes]:
    """Yield the text of a metric, a few rows at a time."""
    rows, size = list(metric.rows), STEP_ROWS if isinstance(metric, Metric) else 1
    for first in range(0, max(len(rows), 1), size):
        part = metric._replace(rows=rows[first : first + size])  # type: ignore[arg-type]
        text = _render(_OneMetric(part))
        if first:
            text = text.split(b"\n", 2)[2]  # Only the first piece has the HELP and TYPE lines.
        elif _is_short_counter(metric):
            name = metric.name.encode()
            text = text.replace(b"# TYPE %b gauge\n" % name, b"# TYPE %b counter\n" % name)
        yield text


def _render(collector: Collector) -> bytes:
    # Strip the ".0" that the library appends to whole numbers, because scripts expect integers.
    return generate_latest(collector).replace(b".0\n", b"\n")


def _is_short_counter(metric: Metric | Histogram) -> bool:
    """Return whether a counter lacks the suffix "_total".

    The library would append it, so such a counter is rendered as a gauge, and its type corrected.
    """
    is_counter = isinstance(metric, Metric) and metric.kind == "counter"
    return is_counter and not metric.name.endswith("_total")


class _OneMetric(Collector):
    def __init__(self, metric: Metric | Histogram) -> None:
        self._metric = metric

    def collect(self) -> Iterator[Family]:
        yield _family(self._metric)


def _family(metric: Metric | Histogram) -> Family:
    if isinstance(metric, Histogram):
        histogram = HistogramMetricFamily(metric.name, metric.text, labels=metric.labels)
        for values, durations in metric.rows:
            total = durations.total_seconds * metric.units
            histogram.add_metric(values, _buckets(durations, metric.units), total)
        return histogram
    is_counter = metric.kind == "counter" and not _is_short_counter(metric)
    create = CounterMetricFamily if is_counter else GaugeMetricFamily
    family = create(metric.name, metric.text, labels=metric.labels)
    for values, value in metric.rows:
        family.add_metric(values, value)
    return family


def _buckets(durations: Durations, units: int) -> list[tuple[str, float]]:
    # Format whole numbers without a decimal point, as Go does.
    texts = [floatToGoString(bound * units) for bound in durations.bounds]  # type: ignore[no-untyped-call]
    bounds = [text.removesuffix(".0") for text in texts]
    return list(zip([*bounds, "+Inf"], accumulate(durations.counts), strict=True))
