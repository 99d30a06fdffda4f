"""TLS ports pace their handshakes, and release their address as soon as they are closed."""

import asyncio
import socket
import ssl
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.http.tls_port import PeerNetwork
from pyetcd.testing.certificates import Authority
from raft.transport.addresses import close_ports
from tests.raft.transport.conftest import Run, run
from tests.support.polling import until

__all__ = ["run"]


@pytest.fixture
def context(tmp_path: Path) -> ssl.SSLContext:
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(*Authority(tmp_path).issue("server"))
    return server


def test_closed_peer_port_can_be_bound_again_at_once(run: Run, context: ssl.SSLContext) -> None:
    async def scenario() -> None:
        network = PeerNetwork(Certificates(TlsFiles()))
        bound = network.bind("127.0.0.1", 0)
        address = bound.getsockname()
        server = await network.serve(bound, asyncio.Protocol, tls=context, handshake_seconds=5)
        await close_ports([server])
        with network.bind(*address) as again:
            assert again.getsockname() == address

    run(scenario())


@pytest.mark.slow
@pytest.mark.every_build
def test_simultaneous_handshakes_are_spread_over_loop_iterations(
    run: Run, context: ssl.SSLContext
) -> None:
    """The clients are accepted first, and then all send their ClientHello together."""
    client_count, iteration = 60, 0
    handshakes: Counter[int] = Counter()
    context.sni_callback = lambda *_: handshakes.update([iteration])
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.wrap_bio(ssl.MemoryBIO(), hello, server_hostname="server").do_handshake()
    client_hello = hello.read()

    async def scenario() -> None:
        nonlocal iteration
        network, tasks = PeerNetwork(Certificates(TlsFiles())), len(asyncio.all_tasks())
        bound = network.bind("127.0.0.1", 0)
        server = await network.serve(bound, asyncio.Protocol, tls=context, handshake_seconds=30)
        with ExitStack() as stack:
            clients = [
                stack.enter_context(socket.create_connection(bound.getsockname()))
                for _ in range(client_count)
            ]
            await until(lambda: len(asyncio.all_tasks()) >= tasks + client_count)
            for client in clients:
                client.sendall(client_hello)
            async with asyncio.timeout(30):
                while handshakes.total() < client_count:
                    iteration += 1
                    await asyncio.sleep(0)
            await close_ports([server])
        await until(lambda: len(asyncio.all_tasks()) == tasks)

    run(scenario())
    assert max(handshakes.values()) <= 8


@pytest.mark.slow
@pytest.mark.asyncio
async def test_port_pauses_after_it_has_failed_to_accept(context, monkeypatch) -> None:
    monkeypatch.setattr("pyetcd.http.tls_port._RETRY_SECONDS", 1000)
    network = PeerNetwork(Certificates(TlsFiles()))
    bound = network.bind("127.0.0.1", 0)
    server = await network.serve(bound, asyncio.Protocol, tls=context, handshake_seconds=5)
    server._bound = failing = Mock(wraps=bound, accept=Mock(side_effect=OSError("too many files")))
    with socket.create_connection(bound.getsockname()):
        await until(lambda: failing.accept.called)
        await close_ports([server])
    assert failing.accept.call_count == 1
