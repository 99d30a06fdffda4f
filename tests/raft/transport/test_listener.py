"""The peer port: its addresses, and which protocol a connection gets."""

import asyncio
import errno
import logging
import socket
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from raft.transport.handshake import MAGIC
from tests.raft.transport.conftest import Run
from tests.raft.transport.members import QUICK, Member, closed_by, cluster, connection, heartbeat
from tests.support.polling import until
from tests.support.virtual_time import virtual


def test_server_listens_on_several_addresses(run: Run) -> None:
    async def scenario() -> None:
        a, b, c = Member(1), Member(2), Member(3)
        async with cluster(a, b, connect=False):
            c.addresses = await c.transport.start([("127.0.0.1", 0), ("localhost", 0)])
            assert len({port for _, port in c.addresses}) == 2
            for dialer, (host, port) in zip((a, b), c.addresses, strict=True):
                dialer.transport.add_peer(3, [f"http://{host}:{port}"])
                await dialer.reach(c)
                dialer.transport.send([heartbeat(dialer.member_id, 3)])
            await until(lambda: len(c.envelopes) == 2)
            await c.transport.stop()

    run(scenario())


def test_port_in_use_is_reported_and_no_listener_stays_open(run: Run) -> None:
    """The text is that of etcd."""

    async def scenario() -> None:
        a, b = Member(1), Member(2)
        async with cluster(a):
            with socket.socket() as free:
                free.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                free.bind(("127.0.0.1", 0))
                port = free.getsockname()[1]
            with pytest.raises(OSError) as failed:
                await b.transport.start([("127.0.0.1", port), ("127.0.0.1", a.port)])
            assert str(failed.value) == (
                f"listen tcp 127.0.0.1:{a.port}: bind: address already in use"
            )
            assert failed.value.errno == errno.EADDRINUSE
            b.addresses = await b.transport.start([("127.0.0.1", port)])
            await b.transport.stop()

    run(scenario())


def test_server_on_an_unknown_host_name_raises(run: Run) -> None:
    async def scenario() -> None:
        a = Member(1)
        with pytest.raises(OSError, match=r"^listen tcp: lookup no\.such\.invalid: no such host$"):
            await a.transport.start([("no.such.invalid", 1)])
        await a.transport.stop()

    run(scenario())


class Echo(asyncio.Protocol):
    """Sends everything back."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)  # type: ignore[attr-defined]


def test_server_hands_other_connections_to_the_fallback_protocol(run: Run) -> None:
    async def scenario() -> None:
        a = Member(1)
        a.addresses = await a.transport.start([("127.0.0.1", 0)], other_protocol=Echo)
        async with connection(a, b"GET /members HTTP/1.1\r\n\r\n") as (reader, writer):
            assert await reader.readexactly(25) == b"GET /members HTTP/1.1\r\n\r\n"
            writer.write(MAGIC)
            assert await reader.readexactly(len(MAGIC)) == MAGIC
        await a.transport.stop()

    run(scenario())


@virtual
async def test_server_without_a_fallback_protocol_closes_other_connections() -> None:
    a = Member(1)
    async with cluster(a), connection(a, b"GET / HTTP/1.1\r\n\r\n") as (reader, _):
        await closed_by(reader)


@pytest.mark.parametrize("sent", [b"", MAGIC[:3], MAGIC + b"\0\0"])
@virtual
async def test_server_closes_a_connection_whose_hello_is_late(sent: bytes) -> None:
    a = Member(1, tuning=replace(QUICK, handshake_seconds=0.05))
    async with cluster(a), connection(a, sent) as (reader, _):
        await closed_by(reader)


@pytest.mark.parametrize("sent", [b"", MAGIC])
@virtual
async def test_server_closes_oldest_of_many_connections_without_a_hello(sent: bytes) -> None:
    a = Member(1)
    async with cluster(a), connection(a, sent) as (reader, _), AsyncExitStack() as others:
        for _ in range(40):
            await others.enter_async_context(connection(a, sent))
        await closed_by(reader)


@pytest.mark.parametrize("sent", [b"", MAGIC])
@virtual
async def test_server_stop_closes_connections_without_a_hello(sent: bytes) -> None:
    a = Member(1)
    async with cluster(a), connection(a, sent) as (reader, _):
        await until(lambda: a.transport._listener.silent or a.transport._tasks)
        await a.transport.stop()
        await closed_by(reader)


# The event loop needs a few turns to accept a connection and to report it.
@pytest.mark.parametrize("turns", range(5))
def test_server_stop_closes_connection_that_is_being_accepted(run: Run, turns: int) -> None:
    async def scenario() -> None:
        a = Member(1)
        async with cluster(a):
            with socket.create_connection(a.addresses[0]) as client:
                for _ in range(turns):
                    await asyncio.sleep(0)
                await a.transport.stop()
                client.settimeout(0)
                await until(lambda: _is_closed(client))

    run(scenario())


def _is_closed(client: socket.socket) -> bool:
    try:
        return client.recv(1) == b""
    except BlockingIOError:
        return False
    except ConnectionResetError:
        return True


@virtual
async def test_peer_connects_and_disconnects_are_logged_as_in_etcd(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO, "raft.transport.peer")
    a, b = Member(1), Member(0xAB00000000)
    async with cluster(a, b):
        await b.transport.stop()
        await until(lambda: a.unreachable)
    texts = [record.getMessage() for record in caplog.records]
    assert texts.count("the connection with ab00000000 became active") == 1
    assert (
        sum(text.startswith("the connection with ab00000000 became inactive") for text in texts)
        == 1
    )
