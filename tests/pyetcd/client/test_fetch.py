"""`fetch` follows redirects, goes through proxies, and says why a response is incomplete."""

import asyncio
import re
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, closing, suppress
from pathlib import Path
from typing import Any, TypeAlias

import pytest
import pytest_asyncio

from pyetcd.client import tls_context
from pyetcd.client.async_stream import AsyncStream
from pyetcd.client.fetch import FetchError, fetch
from pyetcd.client.transport import Address
from pyetcd.testing.certificates import Authority

pytestmark = pytest.mark.asyncio

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
LOGIN = "Authorization: Basic dTpw\r\n"  # u:p

Handler: TypeAlias = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


def redirect(status: int, location: str) -> bytes:
    return f"HTTP/1.1 {status} Moved\r\nLocation: {location}\r\n\r\n".encode()


class Servers:
    """Servers and proxies that record their requests."""

    def __init__(self, directory: Path, cleanup: AsyncExitStack) -> None:
        self.requests: list[str] = []
        self._cleanup = cleanup
        self._handlers: list[asyncio.Task[None]] = []
        authority = Authority(directory)
        self.trusting = tls_context(ca_file=authority.path)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(*authority.issue("server"))

    async def serve(self, *responses: bytes, scheme: str = "http", hangs: bool = False) -> str:
        """Return the URL of a server that sends the next response on each connection."""
        left = iter(responses)

        async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await self._read(reader)
            port = b"%d" % writer.get_extra_info("sockname")[1]
            writer.write(next(left).replace(b"$PORT", port))
            if hangs:
                await reader.read()

        return await self._start(respond, scheme)

    async def tunnel(self, scheme: str) -> str:
        """Return the URL of a proxy that accepts CONNECT, and answers other requests itself."""

        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError):
                while data := await reader.read(1 << 16):
                    writer.write(data)

        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            method, target, *_ = (await self._read(reader)).split()
            if method != "CONNECT":
                writer.write(OK)
                return
            port = target.rpartition(":")[2]
            from_server, to_server = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"HTTP/1.0 200 Connection established\r\n\r\n")
            await asyncio.gather(copy(reader, to_server), copy(from_server, writer))

        return await self._start(connect, scheme)

    async def _read(self, reader: asyncio.StreamReader) -> str:
        request = (await reader.readuntil(b"\r\n\r\n")).decode()
        if length := re.search(r"Content-Length: (\d+)", request):
            request += (await reader.readexactly(int(length[1]))).decode()
        self.requests.append(request)
        return request

    async def _start(self, handler: Handler, scheme: str) -> str:
        async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            # A client that times out while it connects never sends its request.
            with suppress(OSError, asyncio.IncompleteReadError):
                with closing(writer):
                    await handler(reader, writer)
                await writer.wait_closed()

        tls = self._tls if scheme == "https" else None
        server = await asyncio.start_server(
            lambda *ends: self._handlers.append(asyncio.create_task(handle(*ends))),
            "127.0.0.1",
            ssl=tls,
        )
        self._cleanup.callback(server.close)
        self._cleanup.push_async_callback(lambda: asyncio.gather(*self._handlers))
        return f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}"


@pytest_asyncio.fixture
async def servers(tmp_path: Path) -> AsyncIterator[Servers]:
    async with AsyncExitStack() as cleanup:
        yield Servers(tmp_path, cleanup)


async def put(url: str, **options: Any) -> tuple[int, bytes]:
    async with fetch("PUT", url, {}, b"value", **options) as response:
        return response.status, b"".join([chunk async for chunk in response.body])


def with_login(url: str) -> str:
    return url.replace("//", "//u:p@")


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
async def test_redirect_repeats_the_request_unless_it_is_303(servers: Servers, status: int) -> None:
    url = await servers.serve(redirect(status, "b c/ü?x=%2F"), OK)
    assert await put(f"{url}/ä/old") == (200, b"ok")
    method, end = ("GET", "\r\n\r\n") if status == 303 else ("PUT", "\r\n\r\nvalue")
    assert servers.requests[1].startswith(f"{method} /%C3%A4/b%20c/%C3%BC?x=%2F ")
    assert servers.requests[1].endswith(end)


@pytest.mark.parametrize("other", ["a.test:81", "b.test", "b.a.test", "a.test.b.test"])
@pytest.mark.parametrize("is_in_url", [False, True])
async def test_password_follows_redirects_only_on_the_same_server(
    servers: Servers, other: str, is_in_url: bool
) -> None:
    locations = "/next", f"http://{other}/", "/last"
    proxy = await servers.serve(*(redirect(307, location) for location in locations), OK)
    url, headers = ("u:p@a.test", {}) if is_in_url else ("a.test", {"Authorization": "Basic dTpw"})
    async with fetch("GET", f"http://{url}/", headers, proxy=proxy):
        assert [LOGIN in request for request in servers.requests] == [True, True, False, False]


@pytest.mark.parametrize(("login", "encoded"), [("u", "dTo="), (":p", "OnA="), (":%FF", "Ov8=")])
async def test_user_or_password_alone_is_sent(servers: Servers, login: str, encoded: str) -> None:
    await put((await servers.serve(OK)).replace("//", f"//{login}@"))
    assert f"Authorization: Basic {encoded}\r\n" in servers.requests[0]


async def test_password_does_not_follow_a_redirect_to_plain_http(servers: Servers) -> None:
    url = await servers.serve(redirect(307, "http://127.0.0.1:$PORT/"), scheme="https")
    await put(with_login(url), proxy=await servers.tunnel("http"), tls=servers.trusting)
    assert [LOGIN in request for request in servers.requests] == [False, True, False]


async def test_redirect_loops_and_non_http_targets_are_rejected(servers: Servers) -> None:
    with pytest.raises(FetchError, match="too many redirects"):
        await put(await servers.serve(*[redirect(307, "/")] * 11))
    assert len(servers.requests) == 11
    for target in ("file:///a", "ftp://127.0.0.1:$PORT/a", "https:///a"):
        with pytest.raises(FetchError, match="/a is not an http or https URL"):
            await put(await servers.serve(redirect(307, target), OK))
    assert await put(await servers.serve(redirect(307, ""))) == (307, b"")


async def test_certificate_is_checked_after_a_redirect(servers: Servers) -> None:
    secure = await servers.serve(OK, scheme="https")
    url = await servers.serve(*[redirect(307, secure)] * 2)
    with pytest.raises(FetchError, match="certificate signed by unknown authority"):
        await put(url)
    assert await put(url, tls=servers.trusting) == (200, b"ok")


async def test_proxy_gets_the_whole_url_and_its_own_password(servers: Servers) -> None:
    await put("http://v:w@127.0.0.1:1/a?b", proxy=with_login(await servers.serve(OK)))
    (request,) = servers.requests
    assert request.startswith("PUT http://127.0.0.1:1/a?b HTTP/1.1\r\nHost: 127.0.0.1:1\r\n")
    assert f"\nProxy-{LOGIN}" in request
    assert "\nAuthorization: Basic djp3\r\n" in request


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_https_goes_through_a_tunnel(servers: Servers, scheme: str) -> None:
    url, proxy = await servers.serve(OK, scheme="https"), await servers.tunnel(scheme)
    found = await put(with_login(url), proxy=with_login(proxy), tls=servers.trusting)
    assert found == (200, b"ok")
    at_proxy, at_server = servers.requests
    assert at_proxy.startswith(f"CONNECT {url.removeprefix('https://')} ")
    assert (f"\nProxy-{LOGIN}" in at_proxy, f"\n{LOGIN}" in at_proxy) == (True, False)
    assert (f"\nProxy-{LOGIN}" in at_server, f"\n{LOGIN}" in at_server) == (False, True)


async def test_certificate_is_checked_in_a_tunnel(servers: Servers) -> None:
    url, proxy = await servers.serve(scheme="https"), await servers.tunnel("http")
    with pytest.raises(FetchError, match="certificate signed by unknown authority"):
        await put(url, proxy=proxy)
    with pytest.raises(FetchError, match="not valid for 'localhost'"):
        await put(url.replace("127.0.0.1", "localhost"), proxy=proxy, tls=servers.trusting)


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (
            b"HTTP/1.1 407 Who\r\n\r\n",
            r"the proxy http://\S+ responded with status 407",
        ),
        (b"HTTP/1.1 200 OK\r\n\r\n", "dial tcp 127.0.0.1:443"),
    ],
)
async def test_tunnel_refused_by_the_proxy_raises_with_the_reason(
    servers: Servers, response: bytes, reason: str
) -> None:
    with pytest.raises(FetchError, match=reason):
        await put("https://127.0.0.1/", proxy=await servers.serve(response))
    assert servers.requests[0].startswith("CONNECT 127.0.0.1:443 ")


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (b"", "closed the connection without a response"),
        (b"+PONG\r\n", "malformed HTTP response"),
        (OK[:-1], "the connection ended after 1 of 2 bytes"),
        (b"HTTP/1.1 200 OK\r\n\r\n" + bytes(100), "responded with more than 100 bytes"),
        (b"HTTP/1.1 100 Continue\r\n\r\n" * 5 + OK, "responded with more than 100 bytes"),
    ],
)
async def test_invalid_response_raises_with_a_reason(
    servers: Servers, response: bytes, reason: str
) -> None:
    with pytest.raises(FetchError, match=reason):
        await put(await servers.serve(response), max_bytes=100)


@pytest.mark.parametrize("response", [b"", OK[:-1]])
async def test_silent_server_times_out(servers: Servers, response: bytes) -> None:
    with pytest.raises(FetchError, match=r"no response in 0\.05 s"):
        await put(await servers.serve(response, hangs=True), seconds=0.05)


async def test_silent_tls_handshake_times_out(servers: Servers) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"https://127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(FetchError, match=r"no response in 0\.05 s"):
            await put(url, seconds=0.05, tls=servers.trusting)


async def test_data_from_the_proxy_cannot_pose_as_an_encrypted_response(servers: Servers) -> None:
    stream = AsyncStream()
    stream.data_received(OK)
    with pytest.raises(OSError, match="unencrypted data"):
        await stream.start_tls(servers.trusting, Address("127.0.0.1", 443, True, ""))


async def test_caller_errors_are_not_blamed_on_the_server(servers: Servers) -> None:
    with pytest.raises(OSError, match="disk full"):
        async with fetch("GET", await servers.serve(OK), {}):
            raise OSError("disk full")
