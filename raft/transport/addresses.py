"""Parses peer URLs, binds and closes ports, and formats network errors the way Go does.

An address is either a host and a port, or a Unix socket path and port 0. A path always contains a
slash, which distinguishes it from a host.
"""

import asyncio
import errno
import os
import socket
import stat
import sys
from contextlib import suppress
from ssl import SSLError
from typing import Final
from urllib.parse import urlsplit
lazy import ctypes

# The hosts that mean all local addresses, both IPv4 and IPv6, as they do in Go.
_WILDCARDS: Final = frozenset(("", "0.0.0.0", "::"))


def parse_url(url: str) -> tuple[str, int, bool]:
    """Parse a peer URL into (host, port, uses_tls). Raises ValueError if the URL is invalid.

    The host is returned as ASCII, with any IPv6 zone in the form "fe80::1%eth0" (RFC 6874).
    unix://PATH and unixs://PATH refer to Unix sockets.
    """
    scheme, _, path = url.partition("://")
    if scheme in ("unix", "unixs") and path:
        return path if "/" in path else f"./{path}", 0, scheme == "unixs"
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.port is None:
        raise ValueError(f"{url!r} is not of the form http://host:port")
    host = parts.hostname.replace("%25", "%", 1)
    # Skip IDNA encoding for ASCII names, because loading its tables would slow down startup.
    if not host.isascii():
        try:
            host = host.encode("idna").decode("ascii")
        except UnicodeError as error:
            raise ValueError(f"{url!r} has an invalid host: {error}") from None
    return host, parts.port, parts.scheme == "https"


def is_path(host: str) -> bool:
    """Return whether the host part of an address is a Unix socket path."""
    return "/" in host


def address_text(host: str, port: int) -> str:
    """Return "host:port", with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def dialed(host: str, port: int) -> str:
    """Return the prefix for an error message about dialing this address."""
    return f"dial unix {host}" if is_path(host) else f"dial tcp {address_text(host, port)}"


def host_of(peername: object) -> str:
    """Return a socket's remote host, or "" if it has none, as with a Unix socket.

    The "::ffff:" prefix that dual-stack sockets add to IPv4 addresses is removed.
    """
    return str(peername[0]).removeprefix("::ffff:") if isinstance(peername, tuple) else ""


async def close_ports(servers: list[asyncio.Server]) -> None:
    """Stop listening, and clear `servers`.

    asyncio leaks a connection that it accepted just before `Server.close`, leaving the client
    hanging. To avoid that, stop accepting connections one event-loop iteration before closing.
    """
    loop = asyncio.get_running_loop()
    for server in servers:
        for bound in server.sockets:
            with suppress(NotImplementedError):  # the default loop on Windows
                loop.remove_reader(bound.fileno())
    await asyncio.sleep(0)
    for server in servers:
        server.close()
    servers.clear()


def bind_tcp(host: str, port: int) -> socket.socket:
    """Bind a TCP socket (port 0 picks a free port). Raises an OSError that names the address."""
    what = f"listen tcp {address_text(host, port)}"
    if host in _WILDCARDS:
        try:
            return _bind(socket.AF_INET6, ("::", port), what)
        except OSError as error:
            if error.errno not in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
                raise
            return _bind(socket.AF_INET, ("0.0.0.0", port), what)  # this machine has no IPv6
    try:
        # Pass bytes, because a string would trigger the slow import of Python's IDNA tables.
        name = host.encode("ascii")
        found = socket.getaddrinfo(name, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError, UnicodeError:
        raise OSError(f"listen tcp: lookup {host}: no such host") from None
    # A name may have several addresses. Like etcd, bind one of them, and prefer IPv4.
    family, _, _, _, address = min(found, key=lambda one: one[0] != socket.AF_INET)
    return _bind(family, address, what)


class _UnixSocket(socket.socket):
    """A socket that removes its file when it is closed. Its duplicates leave the file alone."""

    # The file's path and status, and the ID of the process that has created it
    _file: tuple[str, os.stat_result, int] | None = None

    def own_file(self, path: str) -> None:
        with suppress(ValueError):  # An abstract socket has no file.
            self._file = os.path.realpath(path), os.stat(path), os.getpid()

    def close(self) -> None:
        self._remove_file()
        super().close()

    def detach(self) -> int:
        """Give up the descriptor, which is how uvloop closes a server's socket."""
        self._remove_file()
        return super().detach()

    def _remove_file(self) -> None:
        if self._file is not None:
            (path, created, process), self._file = self._file, None
            with suppress(OSError):
                # Another process may have replaced the file.
                if process == os.getpid() and os.path.samestat(os.stat(path), created):
                    os.unlink(path)


def bind_unix(path: str) -> socket.socket:
    """Bind a Unix socket, replacing a stale one. Closing it removes the file.

    Raises an OSError that names the path.
    """
    what = f"listen unix {path}"
    if sys.platform == "win32":
        raise OSError(f"{what}: Python has no unix sockets on Windows")
    bound = _UnixSocket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if os.path.exists(path) and _is_replaceable(path):
            os.unlink(path)
        bound.bind(path)
        bound.own_file(path)
    except OSError as error:
        bound.close()
        raise describe(error, f"{what}: bind") from error
    return bound


def describe(error: OSError | ValueError, what: str) -> OSError:
    """Return `error` reworded as "what: cause". The text is the same under asyncio and uvloop."""
    if isinstance(error, ValueError):
        return OSError(f"{what}: {error}")
    # The error has no message if the peer closes the connection during the TLS handshake.
    text = error.strerror or str(error) or "connection reset by peer"
    # The event loops append the address to the system's message, so regenerate the message from
    # errno. DNS and TLS errors keep their messages, because their codes are not errno values.
    if error.errno is not None and not isinstance(error, socket.gaierror | SSLError):
        text = _system_message(error, error.errno)
        text = text[:1].lower() + text[1:]
    described = OSError(f"{what}: {text}")
    described.errno = error.errno
    return described


def _system_message(error: OSError, code: int) -> str:
    if sys.platform == "win32":
        # Use the words that the manual lists for the most common errors.
        if isinstance(error, ConnectionRefusedError):
            return "connection refused"
        if code == errno.EADDRINUSE:
            return "address already in use"
        # `os.strerror` knows neither Windows' own codes nor those of its sockets.
        if error.winerror or code >= errno.WSABASEERR:
            return ctypes.FormatError(error.winerror or code).rstrip(".")
    return os.strerror(code)


def _is_replaceable(path: str) -> bool:
    found = os.stat(path)
    if stat.S_ISSOCK(found.st_mode):
        return not _is_served(path)
    # Programs reserve a name with an empty temporary file.
    if stat.S_ISREG(found.st_mode) and found.st_size == 0:
        return True
    raise OSError("the path exists, and is not a socket; move it, or choose another path")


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
        # Let a restarted server bind its port while old connections linger in TIME_WAIT. Windows
        # allows that anyway, and this option would let a second server share the port there.
        if sys.platform != "win32":
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    except OSError:
        pass  # a sandbox may block this option
    try:
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, address[0] != "::")
        bound.setblocking(False)
        bound.bind(address)
    except OSError as error:
        bound.close()
        raise describe(error, f"{what}: bind") from None
    return bound
