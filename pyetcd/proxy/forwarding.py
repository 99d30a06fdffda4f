"""Forwards a request to another HTTP server and relays the response to the client.

A response of known length is forwarded whole, whereas a stream, such as a watch, is forwarded chunk
by chunk. If a request fails, the exception type tells whether the server may have received it, in
which case retrying a write could apply it twice.

This is the only module that sends requests with aiohttp. `pyetcd.client.http` cannot be used here
because it supports only what etcd's APIs need. A proxy must also handle repeated headers in their
original spelling and order, HEAD requests, and bodies with a per-chunk timeout.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from ssl import SSLContext
from typing import Any, Final, TypeAlias

import aiohttp
from aiohttp import ClientHandlerType, ClientRequest, ClientResponse
from aiohttp.connector import Connection
from aiohttp.http import HttpProcessingError
from yarl import URL

from pyetcd.base.certificates.clients import context_for
from pyetcd.base.parsers.urls import with_plain_zone
from pyetcd.base.step_size import StepSize
from pyetcd.base.tasks import Tasks
from pyetcd.http import SAFE_METHODS, Request
from pyetcd.http.response import BODYLESS
from raft.transport.open_tls import report_open

# Hop-by-hop headers, as defined by RFC 9110 7.6.1 and etcd 2.3.8.
HOP_HEADERS: Final = frozenset(
    (
        b"connection",
        b"keep-alive",
        b"proxy-authenticate",
        b"proxy-authorization",
        b"proxy-connection",
        b"te",
        b"trailer",
        b"trailers",
        b"transfer-encoding",
        b"upgrade",
    )
)
# Request headers that the HTTP client writes itself, or that the listener has already handled.
_NOT_SENT_ON: Final = HOP_HEADERS | {b"host", b"content-length", b"expect"}
# Response headers that the listener writes itself.
_NOT_SENT_BACK: Final = HOP_HEADERS | {b"content-length", b"date"}
# Headers that aiohttp must not add to a request.
_NOT_ADDED: Final = ("Accept", "Accept-Encoding", "Content-Type", "User-Agent")
# Request bodies are sent in chunks of this size. `write_seconds` applies to each chunk.
PIECE_BYTES: Final[StepSize] = 64 << 10
# How often to check whether a slow client has drained its buffer.
BUFFER_CHECK_SECONDS: Final = 0.02

# The v2 API's watch parameter, in every spelling that Go parses as true
_WAITS: Final = re.compile(rb"(?:^|&)wait=(?:1|t|T|true|True|TRUE)(?:&|$)")
# The paths of blocking or expensive requests. Like v2 watches, these requests are cancelled even if
# the client only half-closes its connection.
_CANCELED: Final = re.compile(
    rb"/ui/live|/v3(?:beta)?/(?:watch|lock/lock|election/(?:campaign|observe)|auth/authenticate)"
)

Headers: TypeAlias = Sequence[tuple[str, str]]
# A response whose body has not been read yet
Relayed: TypeAlias = ClientResponse


class RelayError(Exception):
    """The server did not respond. The message gives the reason."""


class NotSent(RelayError):
    """The connection failed, so the server did not receive the request."""


class MaybeSent(RelayError):
    """The server may have received and applied the request."""


@dataclass(frozen=True, slots=True)
class TimeLimits:
    """Timeouts in seconds, where 0 means no limit."""

    connect_seconds: float
    # The timeout for sending each chunk of a request body
    write_seconds: float
    # The timeout for receiving each chunk of a response
    read_seconds: float


class _TrackingConnector(aiohttp.TCPConnector):
    """Lets a connection be closed when the server's certificate is no longer valid."""

    async def connect(self, *args: Any, **options: Any) -> Connection:
        connection = await super().connect(*args, **options)
        if connection.transport is not None:
            report_open(connection.transport)
        return connection


class Relay:
    """An HTTP client that never retries, and that owns the tasks of in-flight requests."""

    def __init__(
        self,
        limits: TimeLimits,
        tls: Callable[[], SSLContext] | None = None,
        *,
        unix_socket: str = "",
    ) -> None:
        """Create a client. If `unix_socket` is set, all requests are sent to that socket."""
        self._limits = limits
        self._tls = tls
        self._session = aiohttp.ClientSession(
            connector=(
                aiohttp.UnixConnector(unix_socket, limit=0)
                if unix_socket
                else _TrackingConnector(limit=0)
            ),
            timeout=aiohttp.ClientTimeout(
                total=None,
                connect=limits.connect_seconds or None,
                sock_read=limits.read_seconds or None,
            ),
            cookie_jar=aiohttp.DummyCookieJar(),
            skip_auto_headers=_NOT_ADDED,
            auto_decompress=False,
            middlewares=(_once,),
        )
        self._tasks = Tasks()

    def start(self, request: Request, answering: Coroutine[None, None, None]) -> asyncio.Task[None]:
        """Handle a request in a task that is cancelled if the client disconnects.

        A half-close counts as a disconnect only for v2 watches and for the paths in `_CANCELED`.
        """
        task = self._tasks.spawn(answering)
        task.add_done_callback(partial(self._done, request))
        # If the response is streamed, the stream's own callback replaces this one.
        request.on_disconnect = task.cancel
        request.is_finite = not (_WAITS.search(request.query) or _CANCELED.fullmatch(request.path))
        return task

    def _done(self, request: Request, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            request.crash(error)

    async def send(
        self, method: str, url: str, headers: Headers, body: bytes = b""
    ) -> ClientResponse:
        """Send a request, and return the response as soon as its headers arrive.

        On failure, raises MaybeSent if the server may have received the request, otherwise NotSent.
        """
        pairs = list(headers)
        if body:
            pairs.append(("Content-Length", f"{len(body)}"))
        elif method in ("PUT", "POST", "DELETE", "PATCH"):
            pairs.append(("Content-Length", "0"))
        try:
            async with asyncio.timeout(None) as limit:
                response = await self._session.request(
                    method,
                    URL(with_plain_zone(url), encoded=True),
                    headers=pairs,
                    data=self._pieces(body, limit) if body else None,
                    allow_redirects=False,
                    ssl=context_for(url) if self._tls is None else self._tls(),
                )
        except (aiohttp.ClientError, ValueError) as error:
            # aiohttp rejected the URL or a header, so nothing was sent.
            raise NotSent(_reason(error)) from error
        except TimeoutError:
            raise MaybeSent(f"write took more than {self._limits.write_seconds:g} s") from None
        if not 200 <= response.status < 600:
            response.close()
            raise MaybeSent(f"invalid HTTP status {response.status}")
        return response

    async def close(self) -> None:
        await self._tasks.close()
        await self._session.close()

    async def _pieces(self, body: bytes, limit: asyncio.Timeout) -> AsyncIterator[bytes]:
        """Yield the body in chunks, resetting the timeout for each."""
        time = asyncio.get_running_loop().time
        seconds = self._limits.write_seconds
        for start in range(0, len(body), PIECE_BYTES):
            if seconds and not limit.expired():
                _reschedule(limit, time() + seconds)
            yield body[start : start + PIECE_BYTES]
        _reschedule(limit, None)


async def answer(request: Request, response: ClientResponse, *, drops_cors: bool = False) -> None:
    """Forward a response to the client, stripping its CORS headers if `drops_cors` is true.

    Raises MaybeSent if the response is truncated before anything was forwarded. If a stream breaks
    midway, the client's connection is closed so that the client notices.
    """
    head = response_head(response, drops_cors=drops_cors)
    status = response.status
    length = response.content_length
    if request.method == b"HEAD" or status in BODYLESS:
        # For HEAD, pass a dummy body, which sets Content-Length but is not sent.
        request.respond(status, head, bytes(length or 0) if request.method == b"HEAD" else b"")
    elif length is not None:
        request.respond(status, head, await read_body(response))
    else:
        await _stream(request, response, head)


async def read_body(response: ClientResponse) -> bytes:
    """Return the whole body of a response. Raises MaybeSent if it is truncated."""
    try:
        return await response.read()
    except (aiohttp.ClientError, OSError) as error:
        raise MaybeSent(_reason(error)) from error


async def read_line(response: ClientResponse) -> bytes:
    """Return the next line of a body, or b"" at its end. Raises MaybeSent if it is truncated."""
    try:
        return await response.content.readline()
    except (aiohttp.ClientError, HttpProcessingError, OSError, ValueError) as error:
        raise MaybeSent(_reason(error)) from error


def request_headers(request: Request) -> list[tuple[str, str]]:
    """Return the headers to forward, and add the client's address to X-Forwarded-For."""
    named = _named_by_connection(request.headers)
    kept: list[tuple[str, str]] = []
    forwarded: list[str] = []
    for name, value in request.headers:
        if name in _NOT_SENT_ON or name in named:
            continue
        if name == b"origin" and request.method not in SAFE_METHODS:
            # Drop Origin: the proxy has already checked it, and it won't match the server's host.
            continue
        text = value.strip().decode("utf-8", "replace")
        # The proxy has checked a browser's host name. The server would check the proxy's choice.
        if name == b"accept-language":
            continue
        if name == b"user-agent" and text.startswith("Mozilla/"):
            text = text.partition(" ")[0]
        if name == b"x-forwarded-for":
            forwarded.append(text)
        else:
            kept.append((name.decode("latin-1"), text))
    client = request.remote_address.rpartition(":")[0].strip("[]")
    if client:
        forwarded.append(client)
    if forwarded:
        kept.append(("X-Forwarded-For", ", ".join(forwarded)))
    return kept


def response_head(response: ClientResponse, *, drops_cors: bool) -> bytes:
    raw = [(name.lower(), name, value) for name, value in response.raw_headers]
    named = _named_by_connection((lower, value) for lower, _, value in raw)
    return b"".join(
        b"%b: %b\r\n" % (name, value)
        for lower, name, value in raw
        if lower not in _NOT_SENT_BACK
        and lower not in named
        and not (drops_cors and lower.startswith(b"access-control-"))
    )


async def _once(request: ClientRequest, handler: ClientHandlerType) -> ClientResponse:
    """Prevent aiohttp from retrying, by converting its errors to NotSent or MaybeSent.

    aiohttp retries idempotent methods when a connection breaks, but in etcd a repeated PUT can have
    a different result, for example with prevExist or after another client's write.
    """
    try:
        return await handler(request)
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
        raise NotSent(_reason(error)) from error
    except (aiohttp.ClientError, OSError) as error:
        raise MaybeSent(_reason(error)) from error


async def _stream(request: Request, response: ClientResponse, head: bytes) -> None:
    task = asyncio.current_task()
    assert task is not None, "a stream outside of a task"
    stream = request.start_stream(response.status, head, task.cancel)
    stream.is_finite = request.is_finite
    try:
        async for piece in response.content.iter_any():
            stream.write(piece)
            # Poll until the client has caught up, because the stream offers no event to wait on.
            while stream.is_backlogged:  # noqa: ASYNC110
                await asyncio.sleep(BUFFER_CHECK_SECONDS)
    except aiohttp.ClientError, OSError:
        stream.on_disconnect = None
        stream.reset()
    else:
        stream.finish()


def _reschedule(limit: asyncio.Timeout, when: float | None) -> None:
    try:
        limit.reschedule(when)
    except RuntimeError:
        pass  # The response arrived before the body was fully sent, so no timeout is active.


def _named_by_connection(headers: Iterable[tuple[bytes, bytes]]) -> frozenset[bytes]:
    return frozenset(
        word.strip().lower()
        for name, value in headers
        if name == b"connection"
        for word in value.split(b",")
    )


def _reason(error: BaseException) -> str:
    return str(error) or type(error).__name__
