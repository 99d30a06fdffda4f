"""Metrics for the v2 store and for requests to `/v2/keys`."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from pyetcd.monitoring.metric import Metric, counter, counters, gauge
from pyetcd.v2.store import Store

# The prefixes of the store's metrics in etcd 2.3 and etcd 3, respectively
_PREFIXES: Final = ("etcd_store_", "etcd_debugging_store_")
# Maps each `action` label to the name of its store counter, minus the "Success" or "Fail" suffix
_READS: Final = {"get": "gets"}
_WRITES: Final = {
    "set": "sets",
    "create": "create",
    "update": "update",
    "delete": "delete",
    "compareAndSwap": "compareAndSwap",
    "compareAndDelete": "compareAndDelete",
}


@dataclass(slots=True)
class KeyRequests:
    """Counts requests to `/v2/keys`. The counts are exported at `/metrics`."""

    # Only valid, authorized requests are counted. `gets` includes HEAD requests but not watches.
    gets: int = 0
    quorum_gets: int = 0
    watches: int = 0
    # Writes by HTTP method
    writes: Counter[bytes] = field(default_factory=Counter)
    # Error responses by HTTP method and status. The router accepts only known methods, so clients
    # cannot add an unbounded number of entries.
    refused: Counter[tuple[str, int]] = field(default_factory=Counter)


def v2_metrics(store: Store, requests: KeyRequests) -> Iterator[Metric]:
    stats = store.stats.as_dict(watchers=store.watcher_count)
    for name, text, actions, suffix in (
        ("reads_total", "Reads", _READS, "Success"),
        ("reads_failed_total", "Failed reads", _READS, "Fail"),
        ("writes_total", "Writes", _WRITES, "Success"),
        ("writes_failed_total", "Failed writes", _WRITES, "Fail"),
    ):
        rows = [((action,), stats[counted + suffix]) for action, counted in actions.items()]
        for prefix in _PREFIXES:
            yield counters(prefix + name, f"{text} of v2 keys, by action.", ("action",), rows)
    for prefix in _PREFIXES:
        yield counter(prefix + "expires_total", "Expired v2 keys.", stats["expireCount"])
        yield counter(
            prefix + "watch_requests_total", "Requests to watch v2 keys.", requests.watches
        )
        yield gauge(prefix + "watchers", "Open v2 watches.", stats["watchers"])
    received = {
        "GET": requests.gets + requests.watches,
        "QGET": requests.quorum_gets,
        "PUT": requests.writes[b"PUT"],
        "POST": requests.writes[b"POST"],
        "DELETE": requests.writes[b"DELETE"],
    }
    yield counters(
        "etcd_http_received_total",
        "Valid and authorized requests to /v2/keys, by method.",
        ("method",),
        (((method,), count) for method, count in received.items()),
    )
    refused = sorted(requests.refused.items())
    yield counters(
        "etcd_http_failed_total",
        "Failed requests to /v2/keys, by method and status.",
        ("method", "code"),
        (((method, str(status)), count) for (method, status), count in refused),
    )
