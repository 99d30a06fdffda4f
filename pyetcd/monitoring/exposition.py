"""Renders metrics in the Prometheus text format, using the official client library."""

from collections.abc import Iterable, Iterator
from itertools import accumulate

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client import Metric as Family
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from pyetcd.monitoring.metric import Collect, Histogram, Metric
from raft import Durations


def exposition(functions: Iterable[Collect]) -> bytes:
    """Render the metrics that `functions` yield, followed by the process metrics."""
    registry = CollectorRegistry(auto_describe=False)
    collector = _Collector(functions)
    registry.register(collector)
    ProcessCollector(registry=registry)
    # Strip the ".0" that the library appends to whole numbers, because scripts expect integers.
    page = generate_latest(registry).replace(b".0\n", b"\n")
    for name in collector.short_counters:
        page = page.replace(b"# TYPE %b gauge\n" % name, b"# TYPE %b counter\n" % name)
    return page


class _Collector(Collector):
    def __init__(self, functions: Iterable[Collect]) -> None:
        self._functions = functions
        # Counters without a "_total" suffix. The library would append one, so they are rendered as
        # gauges and their type is corrected afterwards.
        self.short_counters: list[bytes] = []

    def collect(self) -> Iterator[Family]:
        for function in self._functions:
            for metric in function():
                if isinstance(metric, Metric) and metric.kind == "counter":
                    if not metric.name.endswith("_total"):
                        self.short_counters.append(metric.name.encode())
                        metric = metric._replace(kind="gauge")
                yield _family(metric)


def _family(metric: Metric | Histogram) -> Family:
    if isinstance(metric, Histogram):
        histogram = HistogramMetricFamily(metric.name, metric.text, labels=metric.labels)
        for values, durations in metric.rows:
            total = durations.total_seconds * metric.units
            histogram.add_metric(values, _buckets(durations, metric.units), total)
        return histogram
    create = CounterMetricFamily if metric.kind == "counter" else GaugeMetricFamily
    family = create(metric.name, metric.text, labels=metric.labels)
    for values, value in metric.rows:
        family.add_metric(values, value)
    return family


def _buckets(durations: Durations, units: int) -> list[tuple[str, float]]:
    # Format whole numbers without a decimal point, as Go does.
    texts = [floatToGoString(bound * units) for bound in durations.bounds]  # type: ignore[no-untyped-call]
    bounds = [text.removesuffix(".0") for text in texts]
    return list(zip([*bounds, "+Inf"], accumulate(durations.counts), strict=True))
