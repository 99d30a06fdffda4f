"""How tracked connections are closed and forgotten."""

import asyncio
import ssl
from pathlib import Path

import pytest
import trustme

from raft.transport import Tcp
from raft.transport.open_tls import SPREAD_SECONDS, OpenTransports, TrackedTls
from tests.raft.transport.conftest import Run
from tests.support.virtual_time import virtual


class Transport(asyncio.Transport):
    closed_at: float | None = None

    def is_closing(self) -> bool:
        return self.closed_at is not None

    def abort(self) -> None:
        self.closed_at = asyncio.get_running_loop().time()


@virtual
async def test_invalid_connections_are_closed_one_after_the_other() -> None:
    """Each peer can reconnect before the next one is disconnected."""
    start, transports = asyncio.get_running_loop().time(), OpenTransports()
    transports.update(Transport() for _ in range(3))
    transports.close_if(lambda _: True)
    await asyncio.sleep(SPREAD_SECONDS)
    shares = sorted((transport.closed_at - start) / SPREAD_SECONDS for transport in transports)
    assert shares == pytest.approx([0, 1 / 3, 2 / 3], abs=0.01)


@virtual
async def test_overdue_connections_are_closed_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.transport.open_tls.SPREAD_SECONDS", 0)
    transports, valid = OpenTransports(), Transport()
    transports.update([valid, *(Transport() for _ in range(2000))])
    transports.close_if(lambda transport: transport is not valid)
    assert 99 <= sum(map(Transport.is_closing, transports)) <= 100
    await asyncio.sleep(1)
    transports.prune()
    assert transports == {valid}


@virtual
async def test_closed_connections_do_not_accumulate() -> None:
    transports = OpenTransports()
    for _ in range(100):
        transports.add(transport := Transport())
        transport.abort()
    assert len(transports) <= 16


@virtual
async def test_every_invalid_connection_is_closed_however_many_there_are() -> None:
    for count in (0, 1, 2, 17, 101, 250):
        transports, added = OpenTransports(), [Transport() for _ in range(count)]
        for transport in added:
            transports.add(transport)
        invalid = set(added[::2])
        transports.close_if(invalid.__contains__)
        await asyncio.sleep(SPREAD_SECONDS)
        assert set(filter(Transport.is_closing, added)) == invalid


@virtual
async def test_connection_that_closes_before_its_turn_is_not_examined() -> None:
    """It has lost its certificate, and the resulting error would leave the others open."""
    transports, examined = OpenTransports(), []
    transports.update(Transport() for _ in range(3))
    transports.close_if(examined.append)
    for transport in transports:
        transport.abort()
    await asyncio.sleep(SPREAD_SECONDS)
    assert len(examined) == 1


def test_outgoing_connection_on_a_unix_socket_is_tracked(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    opened: list[asyncio.Transport] = []

    class Tracked(TrackedTls):
        def on_open(self, transport: asyncio.Transport) -> None:
            opened.append(transport)

    authority = trustme.CA()
    server, client = map(ssl.SSLContext, (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
    authority.issue_cert("localhost").configure_cert(server)
    authority.configure_trust(client)
    client.sslobject_class = Tracked

    async def scenario() -> None:
        accepted = asyncio.Queue[asyncio.StreamWriter]()
        async with await asyncio.start_unix_server(
            lambda _, writer: accepted.put_nowait(writer), "./peer", ssl=server
        ):
            await Tcp().connect(asyncio.Protocol, "./peer", 0, tls=client)
            writer = await accepted.get()
            [transport] = opened
            writer.close()
            await writer.wait_closed()
            transport.abort()

    run(scenario())
