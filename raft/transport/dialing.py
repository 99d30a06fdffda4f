"""Opens outgoing TCP and TLS connections, coping with slow or partly broken networks.

A host's addresses are tried concurrently (RFC 8305), so a dead address costs only a quarter of a
second. Inside a `step_timeout` block, each step of connecting has its own time limit, and the
timeout error names the step.
"""

import asyncio
import logging
import socket
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from functools import partial
from itertools import chain, zip_longest
from ssl import SSLContext
from typing import Any, Final, cast

from raft.transport.open_tls import report_open

log = logging.getLogger(__name__)

# How long an attempt runs alone before the next one starts.
HEAD_START_SECONDS: Final = 0.25
# How often `race` restarts its attempts. Without restarts, it would be slow to notice that a host
# is back, because the kernel waits longer and longer between retransmissions.
RETRY_SECONDS: Final = 2.0
# Steps that succeed but take longer than this are logged.
SLOW_SECONDS: Final = 1.0

# The steps of connecting, as messages name them
DNS_LOOKUP: Final = "DNS lookup"
TCP_CONNECTION: Final = "TCP connection"
TLS_HANDSHAKE: Final = "TLS handshake"
PEER_HANDSHAKE: Final = "peer handshake"
HTTP_REQUEST: Final = "HTTP request"

type Attempt[T] = Callable[[], Coroutine[None, None, T]]

# The callers of each DNS lookup in progress, by host name, or by address for reverse lookups.
_lookups: Final[dict[str, set[Future[list[Any]]]]] = {}
_lookups_lock: Final = threading.Lock()


class StepTimeout(TimeoutError):
    """One step of connecting took too long."""

    def __init__(self, target: str, step: str, seconds: float) -> None:
        super().__init__(f"dial {target}: {step or 'connection'} timed out after {seconds:g} s")
        # The step that timed out, or "" if the first step had not begun yet.
        self.step = step

    @property
    def is_connected(self) -> bool:
        """Whether the other side's kernel had accepted the connection."""
        return self.step in (TLS_HANDSHAKE, PEER_HANDSHAKE, HTTP_REQUEST)


class _Steps:
    def __init__(self, target: str, seconds: float, timeout: asyncio.Timeout) -> None:
        self.current = ""
        # The timeout for the `step_timeout` block, or None once the block has exited.
        self.timeout: asyncio.Timeout | None = timeout
        self._target = target
        self._seconds = seconds
        self._loop = asyncio.get_running_loop()
        self._began = self._loop.time()

    def begin(self, step: str) -> None:
        if self.timeout is not None and not self.timeout.expired():
            self.log_if_slow()
            self.current, self._began = step, self._loop.time()
            self.timeout.reschedule(self._began + self._seconds)

    def log_if_slow(self) -> None:
        seconds = self._loop.time() - self._began
        if self.current and seconds > SLOW_SECONDS:
            log.info("dial %s: slow %s took %.1f s", self._target, self.current, seconds)


# The enclosing `step_timeout` block. A context variable lets `Network.connect` begin steps without
# adding a parameter to that pluggable interface.
_steps: Final[ContextVar[_Steps | None]] = ContextVar("steps", default=None)


@asynccontextmanager
async def step_timeout(seconds: float, target: str) -> AsyncIterator[None]:
    """Raise StepTimeout if the block runs for `seconds` without calling `begin_step`."""
    timeout = asyncio.timeout(seconds)
    steps = _Steps(target, seconds, timeout)
    token = _steps.set(steps)
    try:
        async with timeout:
            yield
    except TimeoutError:
        if not timeout.expired():
            raise
        raise StepTimeout(target, steps.current, seconds) from None
    finally:
        _steps.reset(token)
        # Break a reference cycle that would keep a closed connection's buffers alive:
        # connection -> context variables -> `steps` -> timeout -> task -> result (the connection).
        steps.timeout = None
    steps.log_if_slow()


def begin_step(step: str) -> None:
    """Begin a new step, which restarts the timer of the enclosing `step_timeout`, if any."""
    if (steps := _steps.get()) is not None:
        steps.begin(step)


async def open_protocol[P: asyncio.Protocol](
    make_protocol: Callable[[], P], host: str, port: int, tls: SSLContext | None
) -> P:
    """Open a connection, and return its protocol. Raises OSError or ValueError on failure.

    With TLS, `connection_made` is called a second time to give the protocol the TLS transport.
    """
    loop = asyncio.get_running_loop()

    async def connect(address: str) -> tuple[asyncio.Transport, P]:
        return await loop.create_connection(make_protocol, address, port)

    transport, protocol = await _connect(connect, lambda connection: connection[0].abort(), host)
    if tls is not None:
        await start_tls(transport, protocol, host, tls)
    return protocol


async def start_tls(
    transport: asyncio.Transport, protocol: asyncio.Protocol, host: str, tls: SSLContext
) -> None:
    """Secure an open connection, and pass the TLS transport to `protocol.connection_made`."""
    loop = asyncio.get_running_loop()
    async with _tls_handshake(transport, host) as name:
        secure = await loop.start_tls(transport, protocol, tls, server_hostname=name)
        if secure is None:
            raise ConnectionResetError
    report_open(secure)
    protocol.connection_made(secure)


async def open_stream(
    host: str, port: int, tls: SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect, and return a stream reader and writer. Raises OSError or ValueError on failure."""
    connect = partial(asyncio.open_connection, port=port)
    reader, writer = await _connect(connect, lambda streams: streams[1].transport.abort(), host)
    if tls is not None:
        async with _tls_handshake(writer.transport, host) as name:
            await writer.start_tls(tls, server_hostname=name)
        report_open(cast(asyncio.Transport, writer.transport))
    return reader, writer


async def race[T](
    attempts: Sequence[Attempt[T]], discard: Callable[[T], object], *, overlap: bool = False
) -> T:
    """Start the attempts in order, staggered by a short delay, and return the first result.

    Failed attempts are retried as long as another is still pending. If `overlap` is true, pending
    attempts are also repeated in parallel. If all attempts fail, the first one's error is raised.
    Any extra results are passed to `discard`.
    """
    tasks: list[asyncio.Task[T]] = []
    latest: dict[int, asyncio.Task[T]] = {}

    def start(position: int) -> None:
        latest[position] = asyncio.create_task(attempts[position]())
        tasks.append(latest[position])

    def clean_up(task: asyncio.Task[T]) -> None:
        if not task.cancelled() and task.exception() is None:
            discard(task.result())

    try:
        while True:
            if len(latest) < len(attempts):
                start(len(latest))
            elif all(task.done() for task in tasks[: len(attempts)]):
                return tasks[0].result()  # raises the first attempt's error
            done, _ = await asyncio.wait(
                [task for task in tasks if not task.done()],
                timeout=HEAD_START_SECONDS if len(latest) < len(attempts) else RETRY_SECONDS,
                return_when=asyncio.FIRST_COMPLETED,
            )
            for task in tasks:
                if task.done() and task.exception() is None:
                    tasks.remove(task)
                    return task.result()
            if not done and len(latest) == len(attempts):
                for position, task in latest.items():
                    if overlap or task.done():
                        start(position)
    finally:
        for task in tasks:
            task.cancel()
            task.add_done_callback(clean_up)
        # The error's traceback refers to this frame, which must not refer back to the failed task.
        if tasks:
            del task
        tasks, latest, done = [], {}, set()


async def _connect[T](
    connect: Callable[[str], Coroutine[None, None, T]], discard: Callable[[T], object], host: str
) -> T:
    begin_step(DNS_LOOKUP)
    addresses = await look_up(host)
    begin_step(TCP_CONNECTION)
    return await race([partial(connect, address) for address in addresses], discard, overlap=True)


@asynccontextmanager
async def _tls_handshake(transport: asyncio.WriteTransport, host: str) -> AsyncIterator[str]:
    """Yield the name to verify the certificate against, and close the connection on error."""
    begin_step(TLS_HANDSHAKE)
    try:
        if transport.is_closing():
            raise ConnectionResetError
        yield host.removesuffix(".")
    except BaseException:
        transport.abort()
        raise


async def look_up(host: str) -> list[str]:
    """Return the IP addresses of a host, alternating between IPv6 and IPv4.

    A name with a trailing dot is also tried without it, because /etc/hosts omits the dot.
    """
    for family in (socket.AF_INET, socket.AF_INET6):
        with suppress(OSError):
            socket.inet_pton(family, host.partition("%")[0])
            return [host]
    resolve = partial(socket.getaddrinfo, host, None, type=socket.SOCK_STREAM)
    try:
        found = await _share_lookup(host, resolve)
    except socket.gaierror:
        if not host.endswith("."):
            raise
        return await look_up(host[:-1])
    by_family: dict[int, list[str]] = {}
    for family, _, _, _, (address, _, *flow_and_zone) in found:
        zone = f"%{flow_and_zone[1]}" if flow_and_zone and flow_and_zone[1] else ""
        by_family.setdefault(family, []).append(f"{address}{zone}")
    return [
        resolved for resolved in chain.from_iterable(zip_longest(*by_family.values())) if resolved
    ]


async def look_up_names(address: str) -> list[str]:
    """Return the host names of an IP address, through a reverse lookup. Raises OSError."""
    resolve = partial(socket.gethostbyaddr, address)
    name, aliases, _ = await _share_lookup(address, resolve)
    return [name, *aliases]


async def _share_lookup(host: str, resolve: Callable[[], Sequence[Any]]) -> list[Any]:
    """Return the result of the host's DNS lookup, starting one unless it is already in progress.

    Each name gets its own thread because a lookup cannot be cancelled: in the event loop's small
    thread pool, repeated lookups of one slow name would pile up and delay all other names.
    """
    result: Future[list[Any]] = Future()
    with _lookups_lock:
        if host not in _lookups:
            lookup = partial(_run_lookup, host, resolve)
            try:
                threading.Thread(target=lookup, name="raft-dns", daemon=True).start()
            except RuntimeError as error:
                raise OSError(f"cannot look up {host}: {error}") from None
        waiting = _lookups.setdefault(host, set())
        waiting.add(result)
    try:
        return await asyncio.wrap_future(result)
    finally:
        # A hung lookup must not accumulate the callers that have given up.
        with _lookups_lock:
            waiting.discard(result)
        del result  # An error would form a reference cycle with it.


def _run_lookup(host: str, resolve: Callable[[], Sequence[Any]]) -> None:
    outcome: Sequence[Any] | Exception
    try:
        outcome = resolve()
    except Exception as error:
        outcome = error.with_traceback(None)
    with _lookups_lock:
        waiting = list(_lookups.pop(host))
    for result in filter(Future.set_running_or_notify_cancel, waiting):
        if isinstance(outcome, Exception):
            result.set_exception(outcome)
        else:
            result.set_result(list(outcome))
