"""Serves `/metrics` in the Prometheus text format."""

from collections.abc import Callable, Iterator
from typing import Final

from pyetcd.base.scheduler import CallLater
from pyetcd.base.system.side_thread import BackgroundImport
from pyetcd.http import Request
from pyetcd.monitoring.metric import Collect, Metric, counters, gauge

# The module that renders the page, imported lazily to save a tenth of the startup time
_WRITER: Final = "pyetcd.monitoring.exposition"
_PAUSE_SECONDS: Final = 0.005
_HEAD: Final = b"Content-Type: text/plain; version=0.0.4\r\n"


class MetricsPage:
    """Serves the metrics that the given functions yield, plus the process metrics."""

    def __init__(
        self,
        call_later: CallLater,
        *functions: Collect,
        on_scrape: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_scrape = on_scrape
        self._call_later = call_later
        self._functions = functions
        self._waiting: list[Request] = []
        self._answered = 0
        self._import = BackgroundImport(_WRITER)

    def get(self, request: Request) -> None:
        """Serve the metrics regardless of the HTTP method, as etcd does.

        Rendering takes milliseconds, so all requests in one event-loop iteration share the result.
        """
        self._waiting.append(request)
        if len(self._waiting) == 1:
            self._on_scrape()
            self._call_later(0, self._answer)

    def _answer(self) -> None:
        if not self._import.is_done():
            self._call_later(_PAUSE_SECONDS, self._answer)
            return
        waiting, self._waiting = self._waiting, []
        try:
            from pyetcd.monitoring.exposition import exposition

            page = exposition([*self._functions, self._own_metrics])
        except Exception as bug:
            for request in waiting:
                request.crash(bug)
            return
        for request in waiting:
            request.respond(200, _HEAD, page)
        self._answered += len(waiting)

    def _own_metrics(self) -> Iterator[Metric]:
        yield gauge("promhttp_metric_handler_requests_in_flight", "Scrapes in progress.", 1)
        yield counters(
            "promhttp_metric_handler_requests_total",
            "Completed scrapes, by HTTP status.",
            ("code",),
            [(("200",), self._answered)],
        )
