"""Runs `pyetcd gateway start` and `pyetcd grpc-proxy start`."""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final

from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.parsers.urls import Urls, address, is_secure
from pyetcd.client import AsyncClient, ClientError
from pyetcd.client.errors import BadSetting
from pyetcd.client.v2 import discover
from pyetcd.config.proxies import Discovery, GatewayConfig, GrpcProxyConfig
from pyetcd.http import ListenError, bind
from pyetcd.http.ports import bind_urls
from pyetcd.proxy.endpoints import Endpoint, ListedEndpoints
from pyetcd.proxy.forwarding import TimeLimits
from pyetcd.proxy.proxy import Proxy
from pyetcd.proxy.tunnels import Connection, Tunnels
from raft.transport.addresses import close_ports
from raft.transport.dialing import open_stream

log = logging.getLogger(__name__)

CONNECT_SECONDS: Final = 5.0
# How long `grpc-proxy` avoids a failed member, as long as others are available.
FAILURE_WAIT_SECONDS: Final = 5.0


class TcpGateway:
    def __init__(self, server: asyncio.Server, tunnels: Tunnels) -> None:
        self._server = server
        self._tunnels = tunnels

    @classmethod
    async def start(cls, config: GatewayConfig) -> TcpGateway:
        """Start accepting connections. Raises ListenError if discovery or binding fails."""
        endpoints = ListedEndpoints(
            await _client_urls(config.endpoints, config.discovery),
            failure_wait_seconds=config.retry_seconds,
            refresh_seconds=0,
        )
        tunnels = Tunnels(endpoints, _connect, connect_seconds=CONNECT_SECONDS)
        bound = bind(*address(config.listen))
        server = await asyncio.start_server(tunnels.start, sock=bound)
        log.info("ready to proxy client requests on %s", config.listen.partition("//")[2])
        return cls(server, tunnels)

    async def stop(self) -> None:
        await close_ports([self._server])
        await self._tunnels.close()


async def start_grpc_proxy(config: GrpcProxyConfig) -> Proxy:
    """Start the gRPC proxy. Raises TlsError, ListenError or OSError if startup fails."""
    clients, members = Certificates(config.client_tls), Certificates(config.member_tls)
    urls = await _client_urls(config.endpoints, config.discovery)
    if any(map(is_secure, urls)):
        members.client("h2")  # Fail early if the certificate is unusable.
    endpoints = ListedEndpoints(
        urls,
        partial(_list_members, members) if config.sync_seconds else None,
        failure_wait_seconds=FAILURE_WAIT_SECONDS,
        refresh_seconds=config.sync_seconds,
    )
    with ExitStack() as opened:
        ports = bind_urls((config.listen,), opened)
        metrics_ports = bind_urls(config.metrics_urls, opened)
        opened.pop_all()
    limits = TimeLimits(connect_seconds=CONNECT_SECONDS, write_seconds=0, read_seconds=0)
    proxy = Proxy(endpoints, clients=clients, members=members, limits=limits)
    await proxy.serve(ports, metrics_ports)
    log.info("started gRPC proxy on %s", config.listen)
    return proxy


async def _connect(endpoint: Endpoint) -> Connection:
    return await open_stream(*address(endpoint.url), None)


async def _client_urls(listed: Urls, discovery: Discovery | None) -> Sequence[str]:
    """Return the client URLs found through DNS discovery, or `listed` if `discovery` is None.

    Raises ListenError if discovery fails or finds no usable URL.
    """
    if discovery is None:
        return listed
    try:
        found = await discover(discovery.domain, suffix=discovery.service_name)
    except BadSetting as error:
        raise ListenError(f"--discovery-srv {discovery.domain}: {error}") from error
    usable = [url for url in found if discovery.allows_http or is_secure(url)]
    if not usable:
        raise ListenError(
            f"--discovery-srv {discovery.domain}: all members use http; set --insecure-discovery"
        )
    return usable


async def _list_members(certificates: Certificates, urls: Sequence[str]) -> Sequence[str]:
    """Return the client URLs of all members, or an empty list if no member responds."""
    tls = certificates.client() if any(map(is_secure, urls)) else None
    try:
        async with AsyncClient(urls, tls=tls, timeout_seconds=CONNECT_SECONDS) as client:
            members = await client.member_list()
    except ClientError as error:
        log.warning("cannot get the member list, keeping the previous one: %s", error)
        return ()
    return [url for member in members for url in member.client_urls]
