"""`fetch` sends one request to any URL, on a connection of its own.

Members use it for cluster discovery, and pyetcdctl uses it to download backups. `Endpoints` suits
neither case: it does not support HTTP proxies, and it either buffers a whole response in memory or
streams it without reporting why the stream ended.
"""

import asyncio
import ssl
import string
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager, contextmanager
from typing import Final, NamedTuple
from urllib.parse import quote, unquote, urljoin, urlsplit

from pyetcd.base.certificates.clients import system_context
from pyetcd.client.async_stream import AsyncStream, Resolver, open_stream
from pyetcd.client.endpoints import MAX_REDIRECTS, Credentials
from pyetcd.client.http import BadAnswer, Connection
from pyetcd.client.reasons import reason_of
from pyetcd.client.transport import USER_AGENT, Address, NoAnswer, split_url

_REDIRECTS: Final = (301, 302, 303, 307, 308)


class FetchError(Exception):
    """No complete response was received. The message gives the reason in one line."""


class Fetched(NamedTuple):
    status: int
    # Header names are in lower case.
    headers: Mapping[str, str]
    # Iterating over the body can raise FetchError.
    body: AsyncIterator[bytes]


@asynccontextmanager
async def fetch(
    method: str,
    url: str,
    headers: Mapping[str, str],
    body: bytes = b"",
    *,
    tls: ssl.SSLContext | None = None,
    proxy: str = "",
    seconds: float | None = None,
    max_bytes: int = 0,
) -> AsyncIterator[Fetched]:
    """Send a request, follow any redirects, and yield the final response.

    Both `url` and the HTTP `proxy` URL may contain a username and password. `tls` replaces the
    default context, which trusts the system's CAs. `seconds` limits each wait for the server, and
    `max_bytes` limits the size of each response. Raises FetchError if no response is received.
    """
    sent = {**USER_AGENT, **headers}
    previous = None
    for _ in range(MAX_REDIRECTS + 1):
        with ExitStack() as cleanup:
            with _explained(url, seconds):
                address, target = _split(url)
                if previous not in (None, address):
                    sent.pop("Authorization", None)  # Don't leak credentials to another server.
                sent |= _login("Authorization", url)
                async with asyncio.timeout(seconds):
                    stream = await _open(address, tls, proxy, cleanup)
                stream.remaining = lambda: seconds
                for_proxy = {}
                if proxy and not address.is_tls:
                    target = f"http://{address.host_header}{target}"
                    for_proxy = _login("Proxy-Authorization", proxy)
                connection = Connection(stream, address.host_header, max_bytes)
                status, fields = await connection.request(method, target, sent | for_proxy, body)
                if location := fields.get("location") if status in _REDIRECTS else None:
                    url = urljoin(url, quote(location, string.punctuation, "latin-1"))
            if not location:
                yield Fetched(status, fields, _pieces(connection, url, seconds))
                return
        previous = address
        if status == 303:
            method, body = "GET", b""
    raise FetchError("too many redirects")


async def _open(
    address: Address, tls: ssl.SSLContext | None, proxy: str, cleanup: ExitStack
) -> AsyncStream:
    """Connect directly or through the proxy, using a CONNECT tunnel for an https URL."""
    first = _split(proxy)[0] if proxy else address
    try:
        stream = await open_stream(
            first, (tls or system_context()) if first.is_tls else None, Resolver()
        )
    except OSError as error:
        raise first.failure(first.url, error) from error
    cleanup.callback(stream.close)
    if proxy and address.is_tls:
        # Unlike the Host header, a CONNECT target must include the port, even the default one.
        target = f"{address.host_header.removesuffix(f':{address.port}')}:{address.port}"
        headers = USER_AGENT | _login("Proxy-Authorization", proxy)
        status, _ = await Connection(stream, target).request("CONNECT", target, headers, b"")
        if status // 100 != 2:
            raise FetchError(f"the proxy {first.url} responded with status {status}")
        try:
            await stream.start_tls(tls or system_context(), address)
        except OSError as error:
            raise address.failure(address.url, error) from error
    return stream


async def _pieces(
    connection: Connection[AsyncStream], url: str, seconds: float | None
) -> AsyncIterator[bytes]:
    with _explained(url, seconds):
        while piece := await connection.read():
            yield piece


@contextmanager
def _explained(url: str, seconds: float | None) -> Iterator[None]:
    try:
        yield
    except NoAnswer as error:
        raise FetchError(error.attempt.reason) from error
    except (OSError, BadAnswer, ValueError) as error:
        is_late = seconds is not None and isinstance(error, TimeoutError)
        reason = f"no response in {seconds:g} s" if is_late else reason_of(error, url)
        raise FetchError(reason) from error


def _split(url: str) -> tuple[Address, str]:
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise FetchError(f"{url:.200} is not an http or https URL")
    address, target = split_url(url, url)
    return address, quote(target, string.punctuation)


def _login(header: str, url: str) -> dict[str, str]:
    """Build a Basic authentication `header` from a URL's credentials. Return {} if it has none."""
    parts = urlsplit(url)
    user, password = (
        unquote(part or "", errors="surrogateescape") for part in (parts.username, parts.password)
    )
    return {header: Credentials(user, password).header()} if user or password else {}
