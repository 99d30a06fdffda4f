"""The ports of one member, and what each of them serves."""

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from socket import socket
from typing import Final, NamedTuple, cast

from pyetcd import ui
from pyetcd.audit.log import AuditLog
from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.parsers.urls import address, is_secure
from pyetcd.base.passwords import Bcrypt
from pyetcd.base.system import real_time as time
from pyetcd.base.system.process import descriptor_limit
from pyetcd.config import Config
from pyetcd.http import Handler, Limits, Listener, Router, bind, cors, not_found
from pyetcd.http.ports import Port, bind_urls, serve
from pyetcd.member import pages
from pyetcd.member.bootstrap.branch_start import BranchStart
from pyetcd.member.bootstrap.restored_peers import RestoredPeers
from pyetcd.member.pages import Ports
from pyetcd.monitoring.cluster_health import ClusterHealth
from pyetcd.monitoring.disk_probes import ScrapeProbes
from pyetcd.monitoring.health_checks import HealthChecks
from pyetcd.monitoring.metric import Collect
from pyetcd.monitoring.metrics import server_metrics
from pyetcd.monitoring.pages import Pages
from pyetcd.monitoring.prometheus import MetricsPage
from pyetcd.monitoring.report import Reporter
from pyetcd.monitoring.rollback import RollbackPage
from pyetcd.monitoring.tolerance import tolerance_metrics
from pyetcd.moved import logger_name
from pyetcd.protocol.open_access import V3_IS_OPEN
from pyetcd.server.cluster.peer_pages import Get
from pyetcd.server.server import MemberServer
from pyetcd.v2.api import V2Api
from pyetcd.v2.shared_root import SharedRoot
from pyetcd.v2.state import V2State
from pyetcd.v3.api import V3Api
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.transport.call import Methods
from raft.transport import Transport

log = logging.getLogger(logger_name(__name__))

# The number of file descriptors reserved for disk files and peer connections.
RESERVED_DESCRIPTORS: Final = 150
# The connection limit for HTTP on the peer ports and on the metrics ports
MAX_PAGE_CONNECTIONS: Final = 32
_PAGE_BUDGET_BYTES: Final = 16 << 20


class BoundPorts(NamedTuple):
    """The client and metrics sockets, which are bound before anything is written to disk."""

    clients: list[Port]
    metrics: list[Port]

    @staticmethod
    def bind(config: Config, sockets: Iterable[socket], closing: ExitStack) -> "BoundPorts":
        """Bind the client and metrics ports, and add `sockets` as plaintext client ports.

        `closing` takes ownership of all sockets. Raises ListenError if any port is in use,
        including the peer ports, which are checked here but bound later.
        """
        clients = [
            Port(closing.enter_context(bound), accepts_tls=False, accepts_plain=True)
            for bound in sockets
        ]
        clients += bind_urls(config.listen_client_urls, closing)
        metrics = bind_urls(config.listen_metrics_urls, closing)
        for host, port in dict.fromkeys(map(address, config.listen_peer_urls)):
            bind(host, port).close()
        return BoundPorts(clients, metrics)


class Listeners:
    """Serves clients, other members and monitoring systems."""

    def __init__(
        self,
        config: Config,
        server: MemberServer,
        v2: V2State,
        v3: V3State,
        member_metrics: Collect,
        wrap_methods: Callable[[Methods], Methods],
        get_from_peer: Get,
        branch_start: BranchStart,
        audit: AuditLog,
        knows_users: Callable[[], bool],
    ) -> None:
        """Set up the APIs and routes. Raises OSError if the `--auth-token` key cannot be read."""
        self._config = config
        self._server = server
        self._announcing: asyncio.Task[None] | None = None
        self.passwords = passwords = Bcrypt(rounds=config.bcrypt_cost)
        v2_api = V2Api(
            server,
            v2,
            passwords,
            v3.auth,
            lambda request: v3_api.is_root(request),
            lambda request: v3_api.sender_of(request),
            audit,
            knows_users,
        )
        v2_access = v2_api.open_access if config.enable_v2 else str
        self._v3_api = v3_api = V3Api(
            server, v3, config, passwords, v2_access, wrap_methods, SharedRoot(v2.auth), audit
        )
        health = HealthChecks(server, v3.alarm_names)

        def open_api() -> str:
            if v3.auth.enabled:
                return v2_access()
            return V3_IS_OPEN if config.enable_v2 and v2.auth.enabled else ""

        reporter = Reporter(server, v3.owned_alarms, member_metrics, open_api=open_api)
        self._cluster_health = ClusterHealth(server, reporter, get_from_peer)
        self._restored_peers = RestoredPeers(server, get_from_peer)
        tolerance = partial(tolerance_metrics, server)
        collectors = health.metrics, tolerance, v2_api.metrics, v3_api.metrics, member_metrics
        metrics_page = MetricsPage(
            server.call_later,
            partial(server_metrics, server),
            *collectors,
            on_scrape=ScrapeProbes(server).on_scrape,
        )
        handlers: dict[str, object] = {
            "info": Pages(server),
            "health": health,
            "cluster_health": self._cluster_health,
            "rollback": RollbackPage(server),
            "metrics": metrics_page,
            "restored_peers": self._restored_peers,
            "branch_start": branch_start,
        }
        routes = [*v3_api.routes]
        routes += v2_api.routes if config.enable_v2 else v2_api.administration

        def member_urls() -> list[str]:
            return server.cluster.client_urls()

        other_paths: Handler = not_found
        if config.ui != "off":
            handlers["files"] = ui.Files(member_urls, can_edit=config.ui == "edit")
            handlers["live"] = ui.Live(server, [v2_api.activity, v3_api.activity])
            routes += v3_api.ui_routes
            other_paths = ui.greet
        routes += pages.routes(Ports.CLIENT, **handlers)
        router = Router(cors.allow_options(routes, other_paths))
        descriptors = descriptor_limit()
        limits = Limits(connections=max(descriptors - RESERVED_DESCRIPTORS, descriptors // 2))
        # Raise the default body limit if --max-request-bytes allows larger writes.
        largest = max(limits.body_bytes, v3_api.max_body_bytes)
        limits = limits._replace(body_bytes=largest, budget_bytes=config.connection_quota_bytes)
        self._clients = Listener(
            cors.wrap(
                router, config.cors, config.host_whitelist, member_urls, lambda: v3.auth.enabled
            ),
            clock=time.time,
            open_stream=v3_api.open_stream,
            limits=limits,
        )
        self.budget = self._clients.budget
        few = Limits(connections=MAX_PAGE_CONNECTIONS, budget_bytes=_PAGE_BUDGET_BYTES)
        metrics = Router(pages.routes(Ports.METRICS, **handlers))
        self._metrics = Listener(metrics, clock=time.time, limits=few)
        peers = Router(pages.routes(Ports.PEER, **handlers))
        self._peers = Listener(peers, clock=time.time, limits=few)

    async def start(
        self, ports: BoundPorts, transport: Transport, certificates: Certificates
    ) -> None:
        """Start serving on all ports, peer ports first. Raises OSError if listening fails."""
        config = self._config
        urls = config.listen_peer_urls
        # This listener has no sockets of its own; the transport hands it HTTP connections.
        await self._peers.start()
        await transport.start(
            [address(url) for url in urls],
            plain=[address(url) for url in urls if not is_secure(url)],
            # The cast is needed because compiled classes cannot subclass asyncio.Protocol.
            other_protocol=cast(Callable[[], asyncio.Protocol], self._peers.connect),
        )
        for url in urls:
            log.info("listening for peers on %s", url)
        # Start this listener even if it has no ports, because of `connect_client`.
        await self._clients.start()
        for listener, sockets in (self._clients, ports.clients), (self._metrics, ports.metrics):
            await serve(listener, sockets, certificates)
        for url in config.listen_client_urls:
            log.info("listening for client requests on %s", url)
        if config.ui != "off":
            for url in [
                advertised
                for advertised in config.advertise_client_urls
                if advertised.startswith("http")
            ][:1]:
                log.info("serving the web UI at %s/ui/", url)
        for url in config.listen_metrics_urls:
            log.info("serving metrics and health checks on %s", url)
        self._v3_api.start()
        self._restored_peers.start()
        self._announcing = asyncio.create_task(self._announce())

    async def _announce(self) -> None:
        """Once the member is ready, log etcd's "serving" lines, which scripts wait for."""
        await self._server.ready.wait()
        for url in self._config.listen_client_urls:
            text = "securely" if is_secure(url) else "insecurely; this is strongly discouraged!"
            fields = {"traffic": "grpc+http", "address": url.partition("://")[2]}
            log.info("serving client traffic %s", text, extra={"fields": fields})

    def connect_client(self) -> asyncio.Protocol:
        return cast(asyncio.Protocol, self._clients.connect())

    def disconnect(self) -> None:
        """Close all client connections, but keep accepting new ones."""
        self._clients.disconnect()

    async def finish(self, grace_seconds: float) -> None:
        """Stop accepting clients, and wait for their requests to complete."""
        await self._clients.close(grace_seconds=grace_seconds)

    async def close(self) -> None:
        """Drop all connections."""
        if self._announcing is not None:
            self._announcing.cancel()
        self._cluster_health.stop()
        self._restored_peers.stop()
        for listener in (self._clients, self._metrics, self._peers):
            await listener.close(grace_seconds=0)
        self.passwords.close()
