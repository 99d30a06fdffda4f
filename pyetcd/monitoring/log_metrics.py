"""The metrics about the log, which cannot report its own failure."""

from collections.abc import Iterator

from pyetcd.base.system.process_log import outputs
from pyetcd.monitoring.metric import Metric, counter, gauge


def log_metrics() -> Iterator[Metric]:
    yield gauge(
        "pyetcd_log_output_failing",
        "1 if an output of the log is blocked, full or otherwise unusable.",
        any(output.writer.problem for output in outputs.values()),
    )
    yield counter(
        "pyetcd_log_dropped_lines_total",
        "Log lines that were dropped because an output was too slow or failed.",
        sum(output.queue.dropped for output in outputs.values()),
    )
