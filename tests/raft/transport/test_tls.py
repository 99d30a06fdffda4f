"""Members use TLS for https URLs, and connect only if they trust the certificates."""

import asyncio
import gc
import ssl
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from raft.transport.connection import greet
from raft.transport.dialing import open_protocol, open_stream
from raft.transport.handshake import ACCEPTED, UNAVAILABLE
from raft.transport.open_tls import TrackedTls
from scripts.harness.processes import free_port
from tests.raft.transport.conftest import Run
from tests.raft.transport.members import (
    QUICK,
    Member,
    answer,
    cluster,
    heartbeat,
    install,
    read_hello,
    stranger,
)
from tests.raft.transport.tls_contexts import KEY_AND_CERTIFICATE, contexts
from tests.support.polling import until

HINT = "does not accept this server's certificate"


@pytest.fixture
def pem(tmp_path: Path) -> Path:
    path = tmp_path / "member.pem"
    path.write_text(KEY_AND_CERTIFICATE)
    return path


@pytest.mark.slow
@pytest.mark.every_build
def test_tls_members_exchange_messages_and_snapshots(run: Run, pem: Path) -> None:
    async def scenario() -> None:
        server, client = contexts(pem, trust=True)
        a = Member(1, server_tls=server, client_tls=client)
        b = Member(2, server_tls=server, client_tls=client)
        a.disk.sent = [bytes(300_000)] * 3
        async with cluster(a, b):
            a.transport.send([heartbeat(1, 2, 5), install(1, 2)])
            await until(lambda: b.commits == [5] and a.snapshots == [(2, True)])
            b.transport.send([heartbeat(2, 1, 6)])
            await until(lambda: a.commits == [6])
            assert b"".join(b.disk.received) == bytes(900_000)

    run(scenario())


@pytest.mark.usefixtures("collector_off")
def test_closed_streams_are_freed_without_the_garbage_collector(run: Run, pem: Path) -> None:
    """Streams live long enough to reach the oldest generation, and TLS buffers never shrink."""

    def buffers() -> int:
        # From Python 3.15 on, the collector tracks only their owners.
        owned = gc.get_referents(*gc.get_objects())
        return sum(isinstance(instance, ssl.MemoryBIO) for instance in owned)

    async def scenario() -> None:
        server, client = contexts(pem, trust=True)
        a = Member(1, server_tls=server, client_tls=client)
        b = Member(2, server_tls=server, client_tls=client)
        async with cluster(a, b):
            assert buffers() > 0
            a.transport.remove_peer(2)
            b.transport.remove_peer(1)
            await until(lambda: buffers() == 0)

    run(scenario())


@pytest.mark.slow
@pytest.mark.every_build
def test_tls_peer_with_an_untrusted_certificate_is_not_connected(run: Run, pem: Path) -> None:
    async def scenario() -> None:
        server, distrustful = contexts(pem, trust=False)
        a, b = Member(1, client_tls=distrustful), Member(2, server_tls=server)
        async with cluster(a, b, connect=False):
            a.add(b)
            await until(lambda: a.transport._peers[2]._last_failure)
            assert "certificate" in a.transport._peers[2]._last_failure
            assert a.transport.active_since(2) is None

    run(scenario())


def test_member_whose_certificate_is_rejected_logs_a_hint(
    run: Run, pem: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario() -> None:
        _, client = contexts(pem, trust=True)
        distrustful = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        distrustful.verify_mode = ssl.CERT_REQUIRED
        distrustful.load_cert_chain(pem)
        a, b = Member(1, client_tls=client), Member(2, server_tls=distrustful)
        async with cluster(a, b, connect=False):
            a.add(b)
            await until(lambda: HINT in caplog.text, 30)

    run(scenario())


def test_tls_alert_gets_the_hint_at_once(run: Run) -> None:
    alert = ssl.SSLError("tlsv1 alert unknown ca")
    connection = Mock(read=AsyncMock(side_effect=alert))
    with pytest.raises(OSError, match=HINT):
        run(greet(connection, "https://peer:1", Mock(sender=1), suspect_certificate=False))


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize(
    ("attempts", "hints"),
    [
        ("close", 0),
        ("refuse close", 0),
        ("close refuse close", 0),
        ("close close", 1),
        ("close close refuse close", 1),
        ("close close refuse close close", 2),
    ],
)
def test_certificate_is_blamed_only_if_connections_keep_closing(
    run: Run, pem: Path, caplog: pytest.LogCaptureFixture, attempts: str, hints: int
) -> None:
    """A member that replaces itself refuses its peers, closes its port, and then accepts them."""
    caplog.set_level("INFO", "raft")
    steps = iter(attempts.split())

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await read_hello(reader)
        step = next(steps, "accept")
        if step != "close":
            writer.write(answer(UNAVAILABLE if step == "refuse" else ACCEPTED))
            await reader.read()

    async def scenario() -> None:
        server, client = contexts(pem, trust=True)
        a = Member(1, tuning=replace(QUICK, dial_seconds=30), client_tls=client)
        async with stranger(handle, server) as url, cluster(a):
            a.transport.add_peer(2, [url])
            await until(lambda: a.reachable, 30)

    run(scenario())
    assert "no connection with 2" in caplog.text
    assert caplog.text.count(HINT) == hints
    assert all(record.levelname == "WARNING" for record in caplog.records if HINT in record.message)


def test_tls_connection_without_a_handshake_is_closed(run: Run, pem: Path) -> None:
    async def scenario() -> None:
        server, client = contexts(pem, trust=True)
        tuning = replace(QUICK, handshake_seconds=0.05)
        a = Member(1, tuning=tuning, server_tls=server, client_tls=client)
        async with cluster(a):
            reader, writer = await asyncio.open_connection("127.0.0.1", a.port)
            try:
                assert await reader.read() == b""
            except ConnectionError:
                pass  # reset, which says the same
            writer.close()

    run(scenario())


def test_member_listens_with_and_without_tls(run: Run, pem: Path) -> None:
    async def scenario() -> None:
        server, client = contexts(pem, trust=True)
        a, b = Member(1, client_tls=client), Member(2, client_tls=client)
        c = Member(3, server_tls=server)
        async with cluster(a, b, connect=False):
            plain = ("127.0.0.1", free_port())
            secure = ("127.0.0.1", 0)
            c.addresses = await c.transport.start([secure, plain], plain=[plain])
            ports = [port for _, port in c.addresses]
            try:
                for dialer, scheme, port in zip((a, b), ("https", "http"), ports, strict=True):
                    dialer.transport.add_peer(3, [f"{scheme}://127.0.0.1:{port}"])
                    await dialer.reach(c)
            finally:
                await c.transport.stop()

    run(scenario())


def test_both_ends_of_a_connection_are_tracked(run: Run, pem: Path) -> None:
    """Otherwise, one of them could not close it when it stops trusting the other."""
    sides: set[bool] = set()

    class Tracked(TrackedTls):
        def on_open(self, transport: asyncio.Transport) -> None:
            sides.add(self.server_side)

    async def scenario() -> None:
        server, client = contexts(pem, trust=True)
        server.sslobject_class = client.sslobject_class = Tracked
        async with cluster(*(Member(id_, server_tls=server, client_tls=client) for id_ in (1, 2))):
            assert sides == {False, True}

    run(scenario())


@pytest.mark.parametrize(
    "connect", [open_stream, partial(open_protocol, asyncio.Protocol)], ids=["stream", "protocol"]
)
def test_dialer_verifies_the_name_that_it_was_given_and_tracks_the_connection(
    run: Run, pem: Path, monkeypatch: pytest.MonkeyPatch, connect
) -> None:
    monkeypatch.setattr("raft.transport.dialing.look_up", AsyncMock(return_value=["127.0.0.1"]))
    monkeypatch.setattr("raft.transport.dialing.report_open", report_open := Mock())

    async def scenario() -> None:
        server, client = contexts(pem, trust=True)
        async with cluster(member := Member(1, server_tls=server)):
            with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
                await connect("localhost", member.port, client)
            report_open.side_effect = lambda transport: transport.abort()
            await connect("127.0.0.1", member.port, client)
            report_open.assert_called_once()

    run(scenario())
