"""The table of HTTP paths outside the two APIs: health, metrics, debugging and the web UI.

Every page is public, even while authentication is enabled, so no page may reveal keys, users or
passwords. Serve such data through a method in `pyetcd/v3/methods.py`, with a permission rule.
"""

from enum import Flag
from typing import Final, NamedTuple

from pyetcd.http import Route
from pyetcd.monitoring.health_checks import CHECKS


class Ports(Flag):
    CLIENT = 1
    METRICS = 2
    PEER = 4


class Page(NamedTuple):
    """One row of the page table. Every field is required."""

    # The URL path. If it ends with a slash, it matches everything below it.
    path: str
    # The HTTP method, or None to accept any
    verb: str | None
    # The handler's name as "object.method", where "object" is a keyword argument to `routes`
    handler: str
    ports: Ports


_MONITORING: Final = Ports.CLIENT | Ports.METRICS

PAGES: Final = (
    Page("/metrics", None, "metrics.get", _MONITORING),
    Page("/health", "GET", "health.health", _MONITORING),
    Page("/health/cluster", "GET", "cluster_health.verdict", _MONITORING),
    Page("/rollback", "GET", "rollback.get", Ports.CLIENT),
    Page("/report", "GET", "cluster_health.report", Ports.PEER),
    Page("/ancestry", "GET", "restored_peers.page", Ports.PEER),
    Page("/evidence", "GET", "branch_start.page", Ports.PEER),
    *(Page(path, "GET", "health.check", _MONITORING) for path in CHECKS),
    Page("/version", "GET", "info.version", Ports.CLIENT | Ports.PEER),
    Page("/members", "GET", "info.members", Ports.CLIENT | Ports.PEER),
    Page("/raft/probing", None, "info.probing", Ports.PEER),
    Page("/debug/vars", "GET", "info.variables", Ports.CLIENT),
    Page("/ui/live", "GET", "live.open", Ports.CLIENT),
    Page("/ui/settings.js", "GET", "files.settings", Ports.CLIENT),
    Page("/ui/", "GET", "files.file", Ports.CLIENT),
    Page("/ui", "GET", "files.add_slash", Ports.CLIENT),
)


def routes(port: Ports, **handlers: object) -> list[Route]:
    """Return the routes served on `port`, skipping pages whose handler is not in `handlers`."""
    found = []
    for page in PAGES:
        owner, _, name = page.handler.partition(".")
        if port in page.ports and owner in handlers:
            verb = None if page.verb is None else page.verb.encode()
            handler = getattr(handlers[owner], name)
            found.append(Route(page.path.encode(), {verb: handler}, verb or b""))
    return found
