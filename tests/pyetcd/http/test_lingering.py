"""Closing a connection must not discard the end of a response, which a TCP reset would do."""

import asyncio
import socket
import ssl
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from io import BytesIO

import pytest
import uvloop

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.http import Limits, Listener, bind
from pyetcd.protocol.framing import frames as f
from pyetcd.testing.certificates import Authority
from tests.support.http import request
from tests.support.http2 import WAIT_SECONDS, head, read_frame

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs the send queue of Linux")

# Fits in the server's kernel, but not in the client's.
BODY = b"x" * 60_000
WINDOW_UPDATE = f.frame(f.WINDOW_UPDATE, 0, f.CONNECTION, f.number(1))


@pytest.fixture(scope="module")
def tls(tmp_path_factory: pytest.TempPathFactory) -> tuple[ssl.SSLContext | None, ssl.SSLContext]:
    """Return the contexts of the server and the client."""
    authority = Authority(tmp_path_factory.mktemp("tls"))
    server = Certificates(TlsFiles(*authority.issue("member"))).server
    return server, ssl.create_default_context(cafile=authority.path)


@pytest.fixture(params=[uvloop.new_event_loop, asyncio.new_event_loop], ids=["uvloop", "asyncio"])
def runner(request: pytest.FixtureRequest) -> Iterator[asyncio.Runner]:
    with asyncio.Runner(loop_factory=request.param) as runner:
        yield runner


def connect(address: tuple[str, int], context: ssl.SSLContext | None) -> socket.socket:
    client = socket.socket()
    client.settimeout(WAIT_SECONDS)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    client.connect(address)
    return client if context is None else context.wrap_socket(client, server_hostname=address[0])


def read_body(client: socket.socket, *, is_http2: bool) -> bytes:
    """Read until the body is complete or the connection is lost, and return the body."""
    data = body = b""
    with suppress(OSError):
        while len(body) < len(BODY) and (received := client.recv(1 << 16)):
            data += received
            if is_http2:
                frames = iter(partial(read_frame, BytesIO(data)), None)
                body = b"".join(frame.payload for frame in frames if frame.kind == f.DATA)
            else:
                body = data.partition(b"\r\n\r\n")[2]
    return body


async def settle() -> None:
    """Let the server handle what the client has sent over the loopback interface."""
    for _ in range(3):
        await asyncio.sleep(0.005)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
@pytest.mark.parametrize("is_http2", [False, True], ids=["HTTP/1.1", "HTTP/2"])
def test_shutdown_delivers_a_response_to_a_client_that_keeps_sending(
    runner: asyncio.Runner, monkeypatch, tls, has_tls: bool, is_http2: bool
) -> None:
    monkeypatch.setattr("pyetcd.http.listener.SHUTDOWN_SECONDS", 0.01)
    server_tls, client_tls = tls if has_tls else (None, None)

    async def shut_down_during_response(closing: ExitStack) -> bytes:
        requests = asyncio.Queue()
        listener = Listener(requests.put_nowait, clock=time.time)
        bound = bind("127.0.0.1")
        await listener.start(bound, ssl=server_tls)
        client = await asyncio.to_thread(connect, bound.getsockname(), client_tls)
        closing.enter_context(client)
        client.sendall(f.PREFACE + head(1) if is_http2 else request("GET"))
        (await requests.get()).respond(200, b"", BODY)
        await settle()
        listener.disconnect()
        if is_http2:
            client.sendall(f.frame(f.PING, f.ACK, f.CONNECTION, b"shutdown"))
        for _ in range(3):
            await settle()
            for _ in range(Limits().linger_seconds):
                listener.tick()
            with suppress(OSError):
                client.sendall(WINDOW_UPDATE if is_http2 else request("GET"))
        body = await asyncio.to_thread(read_body, client, is_http2=is_http2)
        # The client never closes the connection, so the server must not wait indefinitely.
        for _ in range(3):
            await settle()
            listener.tick()
        async with asyncio.timeout(WAIT_SECONDS):
            while listener.connections:
                await settle()
        await listener.close(grace_seconds=0.1)
        return body

    with ExitStack() as closing:
        assert len(runner.run(shut_down_during_response(closing))) == len(BODY)
