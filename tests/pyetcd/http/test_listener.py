"""The listener on real sockets."""

import asyncio
import os
import resource
import select
import socket
import ssl
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import uvloop

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.http import Handler, Limits, Listener, ListenError, Request, StreamedResponse, bind
from pyetcd.http.outbox import MAX_BACKLOG_BYTES
from pyetcd.testing.certificates import Authority
from tests.support.http import Response, answer_with, read_responses, request
from tests.support.platforms import needs_linux


@asynccontextmanager
async def serving(handler: Handler, *sockets: socket.socket) -> AsyncIterator[Listener]:
    """Start a listener, and close it even if the test fails. Otherwise uvloop would not end."""

    def crash(exc: BaseException) -> None:
        raise exc

    listener = Listener(handler, clock=lambda: 0.0, on_crash=crash)
    await listener.start(*sockets)
    try:
        yield listener
    finally:
        await listener.close(grace_seconds=0.01)


async def ask(port: int, data: bytes, host: str = "127.0.0.1") -> list[Response]:
    """Send data and read until the server closes the connection."""
    reader, writer = await asyncio.open_connection(host, port)
    writer.write(data)
    received = await reader.read()
    writer.close()
    await writer.wait_closed()
    return read_responses(received, closed=True)


CLOSING = request(headers=["Connection: close"])


def test_listener_serves_several_sockets(
    run: Callable[[Awaitable[None]], None], socket_folder: Path
) -> None:
    async def main() -> None:
        seen: list[str] = []

        def handler(got: Request) -> None:
            seen.append(got.remote_address)
            got.respond(200, b"", b"hi")

        first, second = bind("127.0.0.1", 0), bind("127.0.0.1", 0)
        path = str(socket_folder / "sock")
        ports = [bound.getsockname()[1] for bound in (first, second)]
        async with serving(handler, first, second) as listener:
            await listener.start(bind(path))
            for port in ports:
                assert (await ask(port, CLOSING))[0].body == b"hi"
            reader, writer = await asyncio.open_unix_connection(path)
            writer.write(CLOSING)
            assert b"200 OK" in await reader.read()
            writer.close()
            assert [bool(address) for address in seen] == [True, True, False]
            await listener.close(grace_seconds=5)
            assert listener.connections == 0
            with pytest.raises(ConnectionRefusedError):
                await ask(ports[0], CLOSING)

    run(main())


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_kernel_queues_little_of_a_large_response_ahead_of_small_ones(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def main() -> None:
        bound = bind("127.0.0.1", 0)
        async with serving(answer_with(200), bound):
            # The event loop does not run meanwhile, so the listener cannot accept this connection.
            with socket.create_connection(bound.getsockname()), bound.dup() as listening:
                select.select([listening], [], [], 5)
                with listening.accept()[0] as accepted:
                    # TCP_NOTSENT_LOWAT, whose name some builds of Python lack
                    unsent = accepted.getsockopt(socket.IPPROTO_TCP, 25)
        assert 0 < unsent <= 256 << 10

    run(main())


def test_connection_above_limit_is_closed_at_once(
    run: Callable[[Awaitable[None]], None], caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        bound = bind("127.0.0.1", 0)
        port = bound.getsockname()[1]
        limits = Limits(connections=1)
        listener = Listener(answer_with(200), clock=lambda: 0.0, limits=limits)
        await listener.start(bound)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with suppress(ConnectionResetError):
            assert await ask(port, CLOSING) == []
        listener.tick()
        listener.tick()
        assert [record.args for record in caplog.records] == [(1, 1)]
        writer.write(CLOSING)
        assert b"200 OK" in await reader.read()
        writer.close()
        await writer.wait_closed()
        await listener.close(grace_seconds=1)

    run(main())


def test_client_can_read_a_rejection_after_pipelined_responses(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def main() -> None:
        bound = bind("", 0)
        async with serving(answer_with(200, b"hi"), bound) as listener:
            port = bound.getsockname()[1]
            responses = await ask(port, request() * 50 + b"nonsense\r\n\r\n" + b"x" * 300_000)
            assert [response.status for response in responses] == [200] * 50 + [400]
            await listener.close(grace_seconds=5)

    run(main())


@pytest.mark.slow
@pytest.mark.every_build
def test_close_terminates_streams_and_waits_for_responses(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def main() -> None:
        started = asyncio.Event()
        kept: list[Request] = []
        streams: list[StreamedResponse] = []

        def handler(got: Request) -> None:
            if got.path == b"/stream":
                streams.append(got.start_stream(200))
                streams[0].write(b"abc")
            elif got.path == b"/later":
                kept.append(got)
            if kept and streams:
                started.set()

        bound = bind("127.0.0.1", 0)
        async with serving(handler, bound) as listener:
            port = bound.getsockname()[1]
            _, idle = await asyncio.open_connection("127.0.0.1", port)
            stream = asyncio.create_task(ask(port, request("GET", "/stream")))
            later = asyncio.create_task(ask(port, request("GET", "/later")))
            await started.wait()
            closing = asyncio.create_task(listener.close(grace_seconds=8))
            assert (await stream)[0].body == b"abc"
            assert (await stream)[0].framing == "chunked"
            kept[0].respond(200, b"", b"late")
            assert (await later)[0].body == b"late"
            await closing
            idle.close()

    run(main())


def test_close_drops_pending_requests_after_the_grace_period(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def main() -> None:
        started = asyncio.Event()
        bound = bind("127.0.0.1", 0)
        async with serving(lambda _: started.set(), bound) as listener:
            _, writer = await asyncio.open_connection("127.0.0.1", bound.getsockname()[1])
            writer.write(request())
            await started.wait()
            await listener.close(grace_seconds=0.01)
            assert listener.connections == 0
            writer.close()

    run(main())


def test_busy_client_gets_a_response_before_its_connection_closes(
    run: Callable[[Awaitable[None]], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, it would not know whether its request was executed."""
    monkeypatch.setattr("pyetcd.http.listener.LAST_REQUEST_SECONDS", 4)

    async def main() -> None:
        bound = bind("127.0.0.1", 0)
        async with serving(answer_with(200), bound) as listener:
            reader, writer = await asyncio.open_connection(*bound.getsockname())
            writer.write(request())
            await reader.readuntil(b"\r\n\r\n")
            closing = asyncio.ensure_future(listener.close(grace_seconds=5))
            await asyncio.sleep(0.01)
            writer.write(request())
            (response,) = read_responses(await reader.read(), closed=True)
            assert response.status == 200
            writer.close()
            await closing

    run(main())


@pytest.mark.sampled
@pytest.mark.every_build
@pytest.mark.parametrize("turns", range(5))
def test_close_refuses_requests_of_connecting_client(
    run: Callable[[Awaitable[None]], None], turns: int
) -> None:
    """The event loop needs a few turns between accepting a client and reading its first byte."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        late: list[Request] = []
        is_closed = False

        def handler(got: Request) -> None:
            if is_closed:
                late.append(got)
            got.respond(200, b"", b"hi")

        bound = bind("127.0.0.1", 0)
        async with serving(handler, bound) as listener:
            with socket.create_connection(bound.getsockname()) as client:
                client.setblocking(False)
                for _ in range(turns):
                    await asyncio.sleep(0)
                await listener.close(grace_seconds=5)
                is_closed = True
                with suppress(ConnectionError):
                    await loop.sock_sendall(client, request("PUT", "/v2/keys/late"))
                    async with asyncio.timeout(5):
                        assert await loop.sock_recv(client, 100) == b""
            assert listener.connections == 0
            assert late == []

    run(main())


def test_reset_by_client_notifies_waiting_request(run: Callable[[Awaitable[None]], None]) -> None:
    async def main() -> None:
        started, gone = asyncio.Event(), asyncio.Event()

        def handler(got: Request) -> None:
            got.on_disconnect = gone.set
            started.set()

        bound = bind("127.0.0.1", 0)
        async with serving(handler, bound) as listener:
            _, writer = await asyncio.open_connection("127.0.0.1", bound.getsockname()[1])
            writer.write(request())
            await started.wait()
            writer.transport.abort()
            await gone.wait()
            await listener.close(grace_seconds=5)

    run(main())


def test_real_transport_reports_buffer_of_slow_client(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def main() -> None:
        started, gone = asyncio.Event(), asyncio.Event()
        streams: list[StreamedResponse] = []

        def handler(got: Request) -> None:
            streams.append(got.start_stream(200, b"", gone.set))
            started.set()

        bound = bind("127.0.0.1", 0)
        async with serving(handler, bound) as listener:
            with socket.create_connection(bound.getsockname()) as client:
                client.sendall(request())
                await started.wait()
                written = 0
                while not gone.is_set():
                    streams[0].write(b"x" * 100_000)
                    written += 1
                    assert streams[0].queued_bytes <= MAX_BACKLOG_BYTES + (1 << 20)
                    await asyncio.sleep(0)
                assert written > 10
            await listener.close(grace_seconds=5)

    run(main())


def test_listener_survives_file_descriptor_exhaustion() -> None:
    async def main() -> None:
        bound = bind("127.0.0.1", 0)
        async with serving(answer_with(200, b"hi"), bound) as listener:
            address = bound.getsockname()
            soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
            clients = [socket.socket() for _ in range(8)]
            resource.setrlimit(
                resource.RLIMIT_NOFILE, (max(map(socket.socket.fileno, clients)), hard)
            )
            try:
                for client in clients:
                    client.connect(address)
                for _ in range(20):
                    await asyncio.sleep(0)
                assert listener.connections < len(clients)
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
                for client in clients:
                    client.close()
            assert (await ask(address[1], CLOSING))[0].body == b"hi"
            await listener.close(grace_seconds=5)

    uvloop.run(main())


def test_timer_runs_until_close(
    run: Callable[[Awaitable[None]], None],
) -> None:
    async def main() -> None:
        async with serving(answer_with(200), bind("127.0.0.1", 0)) as listener:
            timer = listener._timer
            assert timer is not None
            listener._fire(asyncio.get_running_loop())
            assert listener._timer is not timer
            timer.cancel()
            await listener.close(grace_seconds=1)
            assert listener._timer is None
            await listener.close(grace_seconds=1)

    run(main())


def test_bind_error_names_the_address_in_use() -> None:
    with bind("127.0.0.1", 0) as bound:
        bound.listen()
        port = bound.getsockname()[1]
        with pytest.raises(ListenError) as raised:
            bind("127.0.0.1", port)
    assert str(raised.value) == f"listen tcp 127.0.0.1:{port}: bind: address already in use"


def test_bind_without_file_descriptors_names_reason() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, hard))
    try:
        with pytest.raises(ListenError) as raised:
            bind("::1", 80)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert str(raised.value) == "listen tcp [::1]:80: socket: too many open files"


@pytest.mark.parametrize(
    ("host", "text"),
    [
        ("192.0.2.1", "listen tcp 192.0.2.1:0: bind: cannot assign requested address"),
        ("no such host", "listen tcp: lookup no such host: no such host"),
        ("a" * 70, f"listen tcp: lookup {'a' * 70}: no such host"),
    ],
)
def test_bind_to_invalid_address_names_reason(host: str, text: str) -> None:
    with pytest.raises(ListenError) as raised:
        bind(host, 0)
    assert str(raised.value) == text


@needs_linux("its socket options")
def test_bind_sets_reuse_and_keepalive_options() -> None:
    with bind("127.0.0.1", 0) as bound:
        bound.listen()
        assert bound.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR) == 1
        with socket.create_connection(bound.getsockname()), bound.accept()[0] as accepted:
            assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 30
            # Without it, a lost client with unacknowledged data stays for 15 minutes.
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 0


def test_bind_unix_replaces_abandoned_socket_only(socket_folder: Path) -> None:
    path = str(socket_folder / "sock")
    bind(path).close()
    with bind(path) as bound:
        bound.listen()
        with pytest.raises(ListenError) as raised:
            bind(path)
    assert str(raised.value) == f"listen unix {path}: bind: address already in use"


def test_bind_unix_replaces_an_empty_file_but_no_other(socket_folder: Path) -> None:
    (socket_folder / "empty").touch()
    bind(str(socket_folder / "empty")).close()
    (socket_folder / "data").write_text("kept")
    os.mkfifo(socket_folder / "pipe")
    for name in ("data", "pipe"):
        with pytest.raises(
            ListenError, match=f"{name}: bind: the path exists, and is not a socket"
        ):
            bind(str(socket_folder / name)).close()
    assert (socket_folder / "data").read_text() == "kept"


def test_bind_unix_in_missing_directory_names_reason(socket_folder: Path) -> None:
    with pytest.raises(ListenError, match="bind: no such file or directory"):
        bind(str(socket_folder / "none" / "sock"))


def test_client_without_tls_handshake_is_dropped(
    run: Callable[[Awaitable[None]], None], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = Authority(tmp_path)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(*authority.issue("server"))
    client = ssl.create_default_context(cafile=authority.path)

    async def main() -> None:
        patient, strict = bind("127.0.0.1", 0), bind("127.0.0.1", 0)
        async with serving(answer_with(200, b"hi")) as listener:
            await listener.start(patient, ssl=server)
            monkeypatch.setattr("pyetcd.http.listener.HANDSHAKE_SECONDS", 0.05)
            await listener.start(strict, ssl=server)
            port = strict.getsockname()[1]
            silent, silent_writer = await asyncio.open_connection("127.0.0.1", port)
            plain, plain_writer = await asyncio.open_connection("127.0.0.1", port)
            plain_writer.write(CLOSING)
            port = patient.getsockname()[1]
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client)
            writer.write(CLOSING)
            (response,) = read_responses(await reader.read(), closed=True)
            assert response.body == b"hi"
            for cut, opened in ((silent, silent_writer), (plain, plain_writer)):
                try:
                    assert await cut.read() == b""
                except ConnectionError:
                    pass  # closed with our bytes unread
                opened.close()
            writer.close()

    run(main())


def test_log_names_the_client_and_the_side_that_rejected_the_handshake(
    run: Callable[[Awaitable[None]], None], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "other").mkdir()
    own, other = Authority(tmp_path), Authority(tmp_path / "other")
    certificates = Certificates(TlsFiles(*own.issue("member"), trusted_ca_file=own.path))
    expected: list[str] = []

    def fail(port: int, tls: ssl.SSLContext | None, text: str) -> None:
        with socket.create_connection(("127.0.0.1", port)) as raw, suppress(OSError):
            expected.append(text.format(f"the client at 127.0.0.1:{raw.getsockname()[1]}"))
            with tls.wrap_socket(raw, server_hostname="127.0.0.1") if tls else raw as client:
                client.sendall(CLOSING)
                client.recv(1)

    async def main() -> None:
        bound = bind("127.0.0.1", 0)
        port = bound.getsockname()[1]
        async with serving(answer_with(200)) as listener:
            await listener.start(bound, ssl=certificates.server)
            for client, text in (
                (other.path, "tlsv1 alert unknown ca; {} refuses the certificate of this member"),
                (own.path, "peer did not return a certificate; this member refuses {}"),
                ("", "http request; {} connected without TLS"),
            ):
                tls = ssl.create_default_context(cafile=client) if client else None
                await asyncio.to_thread(fail, port, tls, text)

    run(main())
    assert [message.partition(": ")[2] for message in caplog.messages] == expected


def test_second_listener_on_an_address_is_refused(run: Callable[[Awaitable[None]], None]) -> None:
    async def scenario() -> None:
        first = bind("127.0.0.1", 0)
        # Both are bound before the first one listens, which the kernel allows.
        second = bind("127.0.0.1", first.getsockname()[1])
        async with serving(answer_with(200), first):
            with (
                second,
                pytest.raises(ListenError, match=r"^listen 127.*: address already in use$"),
            ):
                await Listener(answer_with(200), clock=lambda: 0.0).start(second)

    run(scenario())
