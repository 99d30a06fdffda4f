"""Forwards requests to the members, failing over to the next member on errors.

Reads are always retried. To avoid applying a write twice, the proxy retries it only if the
connection could not be established. A header lists the IDs of all proxies that a request has passed
through, which lets a proxy detect loops.

HTTP/2 connections, such as those of gRPC clients, are tunneled to one member; see `tunnels.py`.
"""

import asyncio
import json
import logging
import secrets
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from typing import Final

from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.parsers.urls import Urls, address, is_secure
from pyetcd.config import Config
from pyetcd.http import PROXY_HEADER, SAFE_METHODS, Listener, Request, Route, Router, cors
from pyetcd.http.json_body import answer_message
from pyetcd.http.ports import Port, bind_urls, serve
from pyetcd.http.response import JSON_HEAD
from pyetcd.http.tls_transport import TlsBuffers
from pyetcd.member.bootstrap import find_peer_urls, real_network
from pyetcd.member.bootstrap.legacy_ports import without_busy_legacy_ports
from pyetcd.monitoring.certificates import certificate_metrics
from pyetcd.monitoring.prometheus import MetricsPage
from pyetcd.proxy import metrics
from pyetcd.proxy.cluster_file import ClusterFile
from pyetcd.proxy.endpoints import Endpoint, Endpoints, MemberEndpoints
from pyetcd.proxy.forwarding import (
    Headers,
    MaybeSent,
    NotSent,
    Relay,
    Relayed,
    TimeLimits,
    answer,
    request_headers,
)
from pyetcd.proxy.tunnels import Connection, Tunnels, open_tls_stream
from raft.transport.dialing import open_stream

log = logging.getLogger(__name__)

CONFIG_PATH: Final = b"/v2/config/local/proxy"
# Requests for this path are forwarded to a member's `/health`.
HEALTH_PATH: Final = b"/proxy/health"
# The paths served on the metrics ports
PAGES: Final = (*metrics.METRICS_PATHS, HEALTH_PATH, b"/health")
# How long in-flight requests may take to finish when the proxy stops.
GRACE_SECONDS: Final = 1.0


class Forwarder:
    def __init__(
        self,
        endpoints: Endpoints,
        relay: Relay,
        *,
        proxy_id: str,
        readonly: bool,
        drops_cors: bool = False,
        certificates: Sequence[Certificates] = (),
    ) -> None:
        self._endpoints = endpoints
        self._relay = relay
        self._proxy_id = proxy_id
        self._readonly = readonly
        # Whether to strip the members' CORS headers, because the proxy adds its own
        self._drops_cors = drops_cors
        self._counts = metrics.Counts()
        self._metrics = MetricsPage(
            asyncio.get_running_loop().call_later,
            time.perf_counter,
            partial(metrics.proxy_metrics, self._counts, endpoints),
            partial(certificate_metrics, *certificates),
        )
        # The tasks that are currently forwarding write requests
        self._writes: set[asyncio.Task[None]] = set()

    def handle(self, request: Request) -> None:
        """Respond to a request, usually in a later event-loop iteration."""
        if request.path in metrics.METRICS_PATHS:
            self._metrics.get(request)
        elif self._readonly and request.method != b"GET":
            request.respond(501)
        elif request.path == CONFIG_PATH:
            self._show_endpoints(request)
        elif request.path == b"*":
            request.respond(200)
        elif self._proxy_id in _passed(request):
            text = "proxy: the request has come back to this proxy: a member advertises its URL"
            self._refuse_loop(request, text)
            self._counts.received[metrics.method_of(request)] += 1
            self._count_dropped(request, metrics.LOOP)
        else:
            self._counts.received[metrics.method_of(request)] += 1
            task = self._relay.start(request, self._forward(request))
            if request.method not in SAFE_METHODS:
                self._writes.add(task)
                task.add_done_callback(self._writes.discard)

    async def leads_back(self, endpoint: Endpoint) -> bool:
        """Return whether an endpoint loops back to this proxy. Raises OSError if unreachable."""
        headers = [(PROXY_HEADER.decode(), self._proxy_id)]
        try:
            response = await self._relay.send("GET", f"{endpoint.url}/version", headers)
        except NotSent as error:
            raise OSError(str(error)) from error
        except MaybeSent:
            return False  # Not a loop; the port may be one that only speaks gRPC.
        response.close()
        return _is_from_loop(response)

    async def drain(self, seconds: float) -> None:
        if self._writes:
            await asyncio.wait(self._writes, timeout=seconds)

    async def _forward(self, request: Request) -> None:
        endpoints = self._endpoints.available()
        if not endpoints:
            answer_message(request, 503, "proxy: zero endpoints currently available")
            self._count_dropped(request, metrics.ZERO_ENDPOINTS)
            return
        name = PROXY_HEADER.decode()
        headers = [pair for pair in request_headers(request) if pair[0] != name]
        headers.append((name, ",".join([*_passed(request), self._proxy_id])))
        status = 503
        for endpoint in endpoints:
            try:
                if await self._try(request, endpoint, headers):
                    self._counts.handled[metrics.method_of(request)] += 1
                    return
                status = 508
            except NotSent as error:
                self._endpoints.failed(endpoint, str(error))
            except MaybeSent as error:
                self._endpoints.failed(endpoint, str(error))
                status = 502
                if request.method not in SAFE_METHODS:
                    break
        reason = {508: metrics.LOOP, 503: metrics.NOT_SENT}.get(status, metrics.NO_RESPONSE)
        self._count_dropped(request, reason)
        if status == 508:
            self._refuse_loop(request, "proxy: the members' client URLs lead back to this proxy")
        elif status == 502 and request.method not in SAFE_METHODS:
            answer_message(
                request, 502, "proxy: no response, the request may or may not have been done"
            )
        else:
            text = f"proxy: unable to get response from {len(endpoints)} endpoint(s)"
            answer_message(request, status, text)

    async def _try(self, request: Request, endpoint: Endpoint, headers: Headers) -> bool:
        """Forward a request to one endpoint. Return False if the endpoint loops back to this proxy.

        Raises NotSent or MaybeSent if no response could be relayed to the client.
        """
        url = endpoint.url + _target(request)
        method = request.method.decode("latin-1")
        response = await self._relay.send(method, url, headers, request.body)
        with closing(response):
            if _is_from_loop(response):
                self._endpoints.failed(endpoint, "the URL leads back to this proxy")
                return False
            self._endpoints.succeeded(endpoint)
            await answer(request, response, drops_cors=self._drops_cors)
            return True

    def _refuse_loop(self, request: Request, text: str) -> None:
        """Reject a request, adding the header that lets the previous proxy detect the loop."""
        head = b"%b: %b\r\n" % (PROXY_HEADER, self._proxy_id.encode())
        answer_message(request, 508, text, head)

    def _count_dropped(self, request: Request, reason: str) -> None:
        self._counts.dropped[metrics.method_of(request), reason] += 1

    def _show_endpoints(self, request: Request) -> None:
        if request.method != b"GET":
            request.respond(405, b"Allow: GET\r\n", b"Method Not Allowed\n")
            return
        urls = [endpoint.url for endpoint in self._endpoints.available()]
        text = json.dumps({"endpoints": urls}, separators=(",", ":"))
        request.respond(200, JSON_HEAD, text.encode() + b"\n")


class Proxy:
    def __init__(
        self,
        endpoints: Endpoints,
        *,
        clients: Certificates,
        members: Certificates,
        limits: TimeLimits,
        readonly: bool = False,
        cors_origins: frozenset[str] = frozenset(),
        host_whitelist: frozenset[str] = frozenset(),
    ) -> None:
        """Create a proxy with separate certificates for client and member connections."""
        self._endpoints = endpoints
        self._certificates = clients, members
        self._relay = Relay(limits, members.client)
        self._forwarder = Forwarder(
            endpoints,
            self._relay,
            proxy_id=secrets.token_hex(8),
            readonly=readonly,
            drops_cors=bool(cors_origins),
            certificates=self._certificates,
        )
        self._tls_buffers = TlsBuffers()
        self._tunnels = Tunnels(endpoints, self._connect, connect_seconds=limits.connect_seconds)
        self._listener = Listener(
            cors.wrap(self._forwarder.handle, cors_origins, host_whitelist),
            clock=time.time,
            # A read-only proxy must inspect each request, so it cannot tunnel HTTP/2.
            take_http2=None if readonly else self._tunnels.take_over,
        )
        pages = [Route(path, {b"GET": self._forwarder.handle}) for path in PAGES]
        self._metrics = Listener(
            cors.refuse_rebinding(Router(pages), host_whitelist), clock=time.time
        )
        self._refreshing: asyncio.Task[None] | None = None

    @classmethod
    async def start(cls, config: Config) -> Proxy:
        """Start a proxy. With discovery, this waits until all members have registered.

        On failure, closes everything and raises BootstrapError, TlsError, ListenError or OSError.
        """
        clients = Certificates(config.client_tls._replace(prefers_http1=True))
        peers = Certificates(config.peer_tls)
        config = without_busy_legacy_ports(config, config.listen_client_urls)
        with ExitStack() as opened:
            ports = bind_urls(config.listen_client_urls, opened)
            endpoints = await _find_endpoints(config, peers)
            opened.pop_all()
        proxy = cls(
            endpoints,
            clients=clients,
            members=peers,
            limits=TimeLimits(
                connect_seconds=config.proxy.dial_timeout_seconds,
                write_seconds=config.proxy.write_timeout_seconds,
                read_seconds=config.proxy.read_timeout_seconds,
            ),
            readonly=config.proxy.readonly,
            cors_origins=config.cors,
            host_whitelist=config.host_whitelist,
        )
        await proxy.serve(ports)
        for url in config.listen_client_urls:
            log.info("listening for client requests on %s", url)
        return proxy

    async def serve(self, ports: Iterable[Port], metrics_ports: Iterable[Port] = ()) -> None:
        """Accept clients, and keep the endpoint list up to date.

        On failure, closes everything and raises TlsError or ListenError.
        """
        clients, _ = self._certificates
        try:
            await serve(self._listener, ports, clients)
            await serve(self._metrics, metrics_ports, clients)
        except BaseException:
            await self.stop()
            raise
        for certificates in self._certificates:
            certificates.start()
        self._refreshing = asyncio.create_task(self._endpoints.run())

    async def stop(self) -> None:
        """Let in-flight writes finish, and close everything."""
        for certificates in self._certificates:
            certificates.stop()
        if self._refreshing is not None:
            self._refreshing.cancel()
        await self._forwarder.drain(GRACE_SECONDS)
        await self._tunnels.close()
        await self._listener.close(grace_seconds=GRACE_SECONDS)
        await self._metrics.close(grace_seconds=0)
        await self._relay.close()

    async def _connect(self, endpoint: Endpoint) -> Connection:
        """Open an HTTP/2 connection to a member. Raises OSError or TlsError on failure."""
        if await self._forwarder.leads_back(endpoint):
            raise OSError("the URL leads back to this proxy")
        host, port = address(endpoint.url)
        if not is_secure(endpoint.url):
            return await open_stream(host, port, None)
        tls = self._certificates[1].client("h2")
        return await open_tls_stream(host, port, tls, self._tls_buffers)


async def _find_endpoints(config: Config, peers: Certificates) -> Endpoints:
    """Find the members through the saved cluster file or, if there is none, through the flags."""
    network = real_network(peers.client)
    file = ClusterFile(config.data_dir)
    peer_urls = file.read()
    if peer_urls is None:
        peer_urls = await find_peer_urls(config, network)
        log.info("using peer urls [%s]", " ".join(peer_urls))
        # Save the URLs now, because the discovery token may have expired by the next start.
        file.write(peer_urls)
    else:
        _log_cluster_file(config, file, peer_urls)
    endpoints = MemberEndpoints(
        peer_urls,
        network,
        file,
        failure_wait_seconds=config.proxy.failure_wait_seconds,
        refresh_seconds=config.proxy.refresh_seconds,
    )
    await endpoints.refresh()
    return endpoints


def _log_cluster_file(config: Config, file: ClusterFile, peer_urls: Urls) -> None:
    for way, given in (
        ("discovery token", config.discovery_url),
        ("DNS SRV discovery", config.discovery_srv),
    ):
        if given:
            log.warning(
                "%s ignored since the proxy has already been initialized. Valid cluster file found"
                ' at "%s"',
                way,
                file.path,
            )
    log.info('using peer urls [%s] from cluster file "%s"', " ".join(peer_urls), file.path)


def _is_from_loop(response: Relayed) -> bool:
    """Return whether a response is the error that a proxy sends when it detects a loop."""
    return response.status == 508 and PROXY_HEADER.decode() in response.headers


def _passed(request: Request) -> list[str]:
    """Return the IDs of the proxies that the request has passed through."""
    values = (value for name, value in request.headers if name == PROXY_HEADER)
    return [word.strip() for value in values for word in value.decode("latin-1").split(",")]


def _target(request: Request) -> str:
    """Return the path and query exactly as the client sent them.

    If a client sends an absolute URL, as it would to a forward proxy, strip the scheme and host.
    """
    target = request.target.decode("ascii", "replace")
    if request.path == HEALTH_PATH:
        return "/health"
    if not target.startswith("/"):
        target = "/" + target.partition("://")[2].partition("/")[2]
    return target
