"""Opens a TCP connection without an event loop, trying a host's addresses concurrently.

By contrast, `socket.create_connection` would spend the whole timeout on one unresponsive address.
"""

import errno
import os
import selectors
import socket
import sys
from collections.abc import Callable
from typing import Any, Final, cast
lazy import ctypes

from pyetcd.base.system import real_time as time

# How long a connection attempt runs before the next address is tried in parallel (RFC 8305)
HEAD_START_SECONDS: Final = 0.25


def connect_tcp(
    name: bytes, port: int, seconds: float | None, order: Callable[[list[Any]], list[Any]] = list
) -> socket.socket:
    """Return a connected socket whose timeout is `seconds`. Raises OSError or TimeoutError."""
    addresses = order(look_up(name, port))
    deadline = None if seconds is None else time.monotonic() + seconds
    errors: list[OSError] = []
    with selectors.DefaultSelector() as pending:
        try:
            while addresses or pending.get_map():
                if addresses:
                    try:
                        pending.register(_start(addresses.pop(0)), selectors.EVENT_WRITE)
                    except OSError as error:
                        errors.append(error)
                        continue
                wait = None if deadline is None else deadline - time.monotonic()
                if wait is not None and wait <= 0:
                    raise TimeoutError
                if addresses:
                    wait = min(wait or HEAD_START_SECONDS, HEAD_START_SECONDS)
                for key, _ in pending.select(wait):
                    opened = cast(socket.socket, pending.unregister(key.fileobj).fileobj)
                    code = opened.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                    if code == 0:
                        opened.settimeout(seconds)
                        return opened
                    opened.close()
                    errors.append(_error(code))
        finally:
            for key in pending.get_map().values():
                cast(socket.socket, key.fileobj).close()
    raise errors[-1]


def look_up(name: bytes, port: int) -> list[Any]:
    """Resolve a host name. If that fails, retry without any trailing dot, as Go does."""
    try:
        return list(socket.getaddrinfo(name, port, type=socket.SOCK_STREAM))
    except socket.gaierror:
        if not name.endswith(b"."):
            raise
        return look_up(name[:-1], port)


def _error(code: int) -> OSError:
    if sys.platform == "win32":
        return ctypes.WinError(code)  # `os.strerror` does not know the codes of its sockets.
    return OSError(code, os.strerror(code))


def _start(found: Any) -> socket.socket:
    """Start connecting to one result of `getaddrinfo`. Raises OSError."""
    family, kind, protocol, _, address = found
    opened = socket.socket(family, kind, protocol)
    opened.setblocking(False)
    code = opened.connect_ex(address)
    if code not in (0, errno.EINPROGRESS, errno.EWOULDBLOCK):
        opened.close()
        raise _error(code)
    return opened
