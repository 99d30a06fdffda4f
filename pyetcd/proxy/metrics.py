"""A proxy's `/metrics` endpoint, which covers its requests, failures and endpoints.

The metric names match etcd 2.3. Requests for this path are not forwarded, because the metrics of a
random member would be useless.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from pyetcd.http import Request
from pyetcd.monitoring.metric import Metric, counters, gauges
from pyetcd.proxy.endpoints import Endpoints

# The second path is the one that `etcd grpc-proxy` uses.
METRICS_PATHS: Final = (b"/metrics", b"/proxy/metrics")

# The reasons why a request is dropped. All but `LOOP` have the same names as in etcd.
ZERO_ENDPOINTS: Final = "zero_endpoints"
NOT_SENT: Final = "failed_sending_request"
NO_RESPONSE: Final = "failed_getting_response"
LOOP: Final = "loop"

_OTHER: Final = "other"
_METHODS: Final = frozenset(("GET", "HEAD", "OPTIONS", "PUT", "POST", "DELETE"))


@dataclass(slots=True)
class Counts:
    received: Counter[str] = field(default_factory=Counter)
    # The number of requests that a member responded to, by method
    handled: Counter[str] = field(default_factory=Counter)
    # The number of requests for which the proxy returned its own error, by method and reason
    dropped: Counter[tuple[str, str]] = field(default_factory=Counter)


def method_of(request: Request) -> str:
    """Return the request method, or "other" if it is unknown, to limit label cardinality."""
    method = request.method.decode("latin-1")
    return method if method in _METHODS else _OTHER


def proxy_metrics(counts: Counts, endpoints: Endpoints) -> Iterator[Metric]:
    for name, text, figures in (
        (
            "etcd_proxy_requests_total",
            "Requests received from clients, by method.",
            counts.received,
        ),
        (
            "etcd_proxy_handled_total",
            "Requests that a member responded to, by method.",
            counts.handled,
        ),
    ):
        rows = [((method,), count) for method, count in sorted(figures.items())]
        yield counters(name, text, ("method",), rows)
    yield counters(
        "etcd_proxy_dropped_total",
        "Requests to which the proxy returned an error of its own, by method and reason.",
        ("method", "proxying_error"),
        sorted(counts.dropped.items()),
    )
    available = len(endpoints.available())
    yield gauges(
        "etcd_proxy_endpoints",
        "Number of member URLs that are available or unavailable.",
        ("state",),
        [(("available",), available), (("unavailable",), endpoints.count - available)],
    )
