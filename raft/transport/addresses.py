"""Addresses: reads peer URLs, binds and closes ports, and words errors as Go does.

An address is a host and a port, or the path of a unix socket and 0. The path always has a slash.
"""

import asyncio
import errno
import os
import socket
import sys
from ssl import SSLError
from typing import Final
from urllib.parse import urlsplit

# Each means all addresses of the machine, IPv4 and IPv6, as in Go.
_WILDCARDS: Final = frozenset(("", "0.0.0.0", "::"))


def parse_url(url: str) -> tuple[str, int, bool]:
    """Return host, port and whether TLS is wanted; raises ValueError if it is no peer URL.

    The host is ASCII. The zone of an IPv6 address comes as "fe80::1%eth0" (RFC 6874). unix://PATH
    and unixs://PATH name a unix socket.
    """
    scheme, _, path = url.partition("://")
    if scheme in ("unix", "unixs") and path:
        return path if "/" in path else f"./{path}", 0, scheme == "unixs"
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.port is None:
        raise ValueError(f"{url!r} is not of the form http://host:port")
    host = parts.hostname.replace("%25", "%", 1)
    # Most names need no translation, and loading its tables would delay the start of a server.
    if not host.isascii():
        try:
            host = host.encode("idna").decode("ascii")
        except UnicodeError as error:
            raise ValueError(f"{url!r} names no host: {error}") from None
    return host, parts.port, parts.scheme == "https"


def is_path(host: str) -> bool:
    """Return whether the host of an address is the path of a unix socket."""
    return "/" in host


def address_text(host: str, port: int) -> str:
    """Return "host:port", an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def dialed(host: str, port: int) -> str:
    """Return the text for an error that happened while an address was dialed."""
    return f"dial unix {host}" if is_path(host) else f"dial tcp {address_text(host, port)}"


def host_of(peername: object) -> str:
    """Return the host of a socket's far end; empty if it has none, as on a unix socket.

    On a port of both families, IPv4 addresses come as "::ffff:1.2.3.4".
    """
    return str(peername[0]).removeprefix("::ffff:") if isinstance(peername, tuple) else ""


async def close_ports(servers: list[asyncio.Server]) -> None:
    """Stop listening, and empty the list.

    Python 3.11 never closes a connection that it has accepted just before `Server.close`, and its
    client waits. So the event loop stops accepting one iteration earlier.
    """
    loop = asyncio.get_running_loop()
    for server in servers:
        for bound in server.sockets:
            loop.remove_reader(bound.fileno())
    await asyncio.sleep(0)
    for server in servers:
        server.close()
    servers.clear()


def bind_tcp(host: str, port: int) -> socket.socket:
    """Bind a TCP socket; port 0 lets the kernel choose. Raises OSError, which names the address."""
    what = f"listen tcp {address_text(host, port)}"
    if host in _WILDCARDS:
        try:
            return _bind(socket.AF_INET6, ("::", port), what)
        except OSError as error:
            if error.errno not in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
                raise
            return _bind(socket.AF_INET, ("0.0.0.0", port), what)  # this machine has no IPv6
    try:
        # Bytes, because for a string Python loads the tables for international names.
        name = host.encode("ascii")
        found = socket.getaddrinfo(name, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except (OSError, UnicodeError):
        raise OSError(f"listen tcp: lookup {host}: no such host") from None
    # A name may have several addresses. Like etcd, bind one of them, and prefer IPv4.
    family, _, _, _, address = min(found, key=lambda one: one[0] != socket.AF_INET)
    return _bind(family, address, what)


def bind_unix(path: str) -> socket.socket:
    """Bind a unix socket, and replace an abandoned one. Raises OSError, which names the path."""
    what = f"listen unix {path}"
    if sys.platform == "win32":
        raise OSError(f"{what}: Python has no unix sockets on Windows")
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if os.path.exists(path) and not _is_served(path):
            os.unlink(path)
        bound.bind(path)
    except OSError as error:
        bound.close()
        raise describe(error, f"{what}: bind") from error
    return bound


def describe(error: OSError | ValueError, what: str) -> OSError:
    """Return `error` as "what: cause", the same under asyncio and uvloop."""
    if isinstance(error, ValueError):
        return OSError(f"{what}: {error}")
    # If the other side closes the connection during the TLS handshake, the error has no text.
    text = error.strerror or str(error) or "connection reset by peer"
    # The event loops add the address to the system's text. The texts of name resolution and TLS
    # are good as they are, and their numbers are not the system's.
    if error.errno is not None and not isinstance(error, socket.gaierror | SSLError):
        text = os.strerror(error.errno)
        text = text[:1].lower() + text[1:]
    described = OSError(f"{what}: {text}")
    described.errno = error.errno
    return described


def _is_served(path: str) -> bool:
    if sys.platform == "win32":
        return False
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        return probe.connect_ex(path) == 0


def _bind(family: int, address: tuple[object, ...], what: str) -> socket.socket:
    try:
        bound = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        raise describe(error, f"{what}: socket") from None
    try:
        # A restarted server can bind its port while the kernel still has old connections of it.
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    except OSError:
        pass  # a sandbox may refuse it
    try:
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, address[0] != "::")
        bound.setblocking(False)
        bound.bind(address)
    except OSError as error:
        bound.close()
        raise describe(error, f"{what}: bind") from None
    return bound
