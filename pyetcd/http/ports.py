"""Binds listen URLs to TCP ports, or to unix sockets for programs on the same machine."""

from collections.abc import Iterable
from contextlib import ExitStack
from socket import socket
from typing import NamedTuple

from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.parsers.urls import Urls, address, is_secure
from pyetcd.http.listener import Listener, bind
from raft.transport.addresses import is_path


class Port(NamedTuple):
    """A bound socket that accepts TLS, plain connections, or both."""

    socket: socket
    accepts_tls: bool
    accepts_plain: bool


def bind_urls(urls: Urls, closing: ExitStack) -> list[Port]:
    """Bind each address once, even if it has both an http and an https URL.

    The sockets are registered with `closing`. Raises ListenError if an address cannot be bound.
    """
    by_address: dict[tuple[str, int], list[str]] = {}
    for url in urls:
        host, port = address(url)
        # Port 0 means any free port, so URLs that use it must not share a socket.
        is_free = port == 0 and not is_path(host)
        by_address.setdefault((host, -len(by_address) if is_free else port), []).append(url)
    ports = []
    for together in by_address.values():
        bound = closing.enter_context(bind(*address(together[0])))
        secure = [is_secure(url) for url in together]
        ports.append(Port(bound, any(secure), not all(secure)))
    return ports


async def serve(listener: Listener, ports: Iterable[Port], certificates: Certificates) -> None:
    for port in ports:
        tls = certificates.server if port.accepts_tls else None
        await listener.start(port.socket, ssl=tls, requires_tls=not port.accepts_plain)
