"""`BlockingTransport` sends requests without an event loop.

This lets pyetcdctl start faster, and spares the blocking client a thread switch for each call.
"""

import socket
import sys
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Final, TypeVar

from pyetcd.client.dialing import connect_tcp
from pyetcd.client.forks import close_in_children
from pyetcd.client.http import is_silent
from pyetcd.client.lines import keep_alive
from pyetcd.client.pool import Pool
from pyetcd.client.transport import Address
from pyetcd.system.socket_options import try_options

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")

_RECEIVE_BYTES: Final = 1 << 16


def complete(action: Coroutine[object, None, T]) -> T:
    """Run a coroutine that never suspends, and return its result."""
    try:
        action.send(None)
    except StopIteration as ended:
        result: T = ended.value
        return result
    raise AssertionError("the coroutine suspended, but there is no event loop")


class _SocketStream:
    """Adapts a blocking socket to `pyetcd.client.http.ByteStream`."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self.remaining: Callable[[], float | None] = lambda: None

    async def send(self, data: bytes) -> None:
        self._socket.settimeout(self.remaining())
        self._socket.sendall(data)

    async def receive(self) -> bytes:
        self._socket.settimeout(self.remaining())
        return self._socket.recv(_RECEIVE_BYTES)

    def is_idle(self) -> bool:
        self._socket.setblocking(False)
        return is_silent(self._socket)

    def keep_alive(self) -> None:
        keep_alive(self._socket)

    def close(self) -> None:
        self._socket.close()

    def interrupt(self) -> None:
        try:
            self._socket.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # The server or another thread has already closed the connection.


class BlockingTransport(Pool[_SocketStream]):
    """The blocking implementation of `pyetcd.client.transport.Transport`.

    It is safe to send requests from several threads at once.
    """

    def __init__(
        self,
        create_tls: Callable[[], "ssl.SSLContext"],
        *,
        connect_seconds: float,
        total_seconds: float,
        answer_seconds: float = 0,
    ) -> None:
        """Create a transport. `total_seconds` limits all requests combined; 0 means no limit."""
        super().__init__(connect_seconds, answer_seconds)
        self._create_tls = create_tls
        self.limit(total_seconds)

    async def _open(self, address: Address, seconds: float | None) -> _SocketStream:
        if address.path:
            opened = _connect_to_file(address.path, seconds)
        else:
            opened = connect_tcp(address.ascii_host, address.port, seconds)
            try_options(opened, {"TCP_NODELAY": 1})
        if address.is_tls:
            opened = self._create_tls().wrap_socket(opened, server_hostname=address.tls_name)
            close_in_children(opened)
        return _SocketStream(opened)


def _connect_to_file(path: str, seconds: float | None) -> socket.socket:
    if sys.platform == "win32":
        raise AssertionError("unix socket endpoints are not supported on Windows")
    opened = close_in_children(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
    try:
        opened.settimeout(seconds)
        opened.connect(path)
    except BaseException:
        opened.close()
        raise
    return opened
