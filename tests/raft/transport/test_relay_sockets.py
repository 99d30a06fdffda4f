"""Relaying over real sockets: TLS from end to end, back pressure, and closing."""

import asyncio
import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from raft.messages import Envelope, Propose
from raft.transport import Tuning
from raft.transport.tunnel import Via, dial_through
from tests.raft.transport.conftest import Run
from tests.raft.transport.firewall import connect_around_firewall
from tests.raft.transport.members import QUICK, Member, cluster, heartbeat, hello, install
from tests.raft.transport.tls_contexts import KEY_AND_CERTIFICATE, contexts
from tests.support.polling import until

TUNING = replace(QUICK, tick_seconds=0.01, silent_ticks=100)


def secure(tmp_path: Path) -> dict[str, ssl.SSLContext]:
    pem = tmp_path / "member.pem"
    pem.write_text(KEY_AND_CERTIFICATE)
    return dict(zip(("server_tls", "client_tls"), contexts(pem, trust=True), strict=True))


@pytest.mark.slow
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "tls"])
def test_messages_and_snapshots_pass_through_a_relay(
    run: Run, tmp_path: Path, has_tls: bool
) -> None:
    async def scenario() -> None:
        tls = secure(tmp_path) if has_tls else {}
        a, b, c = (Member(id_, tuning=TUNING, **tls) for id_ in (1, 2, 3))
        a.disk.sent = [bytes([fill]) * 1_000_000 for fill in range(12)]
        large = Envelope(1, 3, 1, Propose([(1, bytes(3_000_000))]))
        async with cluster(a, b, c, connect=False):
            connect_around_firewall(a, b, c)
            await a.reach(c)
            assert a.transport.relay_to(3) == 2
            a.transport.send([install(1, 3)])
            await until(lambda: a.snapshots, 30)
            assert b"".join(c.disk.received) == b"".join(a.disk.sent)
            await a.reach(c)
            a.transport.send([large])
            await until(lambda: large in c.envelopes)
            a.transport.send([heartbeat(1, 3, 5)])
            await a.transport.stop()
            await until(lambda: c.commits == [5] and not b.transport._local.splices)

    run(scenario())


@pytest.mark.slow
def test_relay_buffers_little_and_keeps_sending_while_a_recipient_stalls(run: Run) -> None:
    async def scenario() -> None:
        a, b, c = (Member(id_, tuning=replace(TUNING, silent_ticks=200)) for id_ in (1, 2, 3))
        async with cluster(a, b, c, connect=False):
            connect_around_firewall(a, b, c)
            await a.reach(c)
            stalled = c.transport._peers[1].channel.relayed_incoming._transport
            stalled.pause_reading()
            large = Envelope(1, 3, 1, Propose([(1, bytes(15_000_000))]))
            a.transport.send([large])
            [tunnel] = b.transport._local.splices
            far = tunnel._ends[1].transport
            await until(lambda: far.get_write_buffer_size())
            b.transport.send([heartbeat(2, 3, 7)])
            await until(lambda: c.commits == [7])
            await asyncio.sleep(0.1)
            assert far.get_write_buffer_size() < 1_000_000
            stalled.resume_reading()
            await until(lambda: large in c.envelopes)

    run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("distrusting", ["sender", "recipient"])
def test_relay_does_not_bypass_a_rejected_certificate(
    run: Run, tmp_path: Path, distrusting: str
) -> None:
    """The relay accepts both ends, one of which rejects the other."""

    async def scenario() -> None:
        tls = secure(tmp_path)
        a, b, c = (Member(id_, tuning=TUNING, **secure(tmp_path)) for id_ in (1, 2, 3))
        async with cluster(a, b, c, connect=False):
            b.add(a, c)
            await until(lambda: 3 in b.transport._relay_targets())
            local = a.transport._local
            local.client_tls = lambda: tls["client_tls"]
            (await dial_through(local, Via(2, b.url), hello(1, 3), [c.url])).close()
            await until(lambda: c.transport._peers.keys() == {2})

            inner = ssl.create_default_context()
            if distrusting == "recipient":
                inner.load_verify_locations(tmp_path / "member.pem")  # but shows no certificate
            local.client_tls = iter([tls["client_tls"], inner]).__next__
            with pytest.raises(OSError, match="certificate"):
                await dial_through(local, Via(2, b.url), hello(1, 3), [c.url])
            assert not c.transport.hears(1)

    run(scenario())


@pytest.mark.slow
def test_relay_cannot_turn_tls_off(run: Run, tmp_path: Path) -> None:
    async def scenario() -> None:
        a, b = (Member(id_, tuning=TUNING, **secure(tmp_path)) for id_ in (1, 2))
        c = Member(3, tuning=TUNING)
        async with cluster(a, b, c, connect=False):
            b.add(a, c)
            await until(lambda: 3 in b.transport._relay_targets())
            expected = c.url.replace("http", "https")
            with pytest.raises(OSError, match="dial"):
                await dial_through(a.transport._local, Via(2, b.url), hello(1, 3), [expected])

    run(scenario())


@pytest.mark.slow
def test_certificate_in_a_tunnel_must_name_the_host_that_the_sender_expects(
    run: Run, tmp_path: Path
) -> None:
    async def scenario() -> None:
        a, b, c = (Member(id_, tuning=Tuning(), **secure(tmp_path)) for id_ in (1, 2, 3))
        async with cluster(a, b, c, connect=False):
            # A real link to the recipient could count as congested on a busy machine.
            b.transport.add_peer(1, [])
            b.transport._relay._targets = lambda: {3: c.url}
            other = c.url.replace("127.0.0.1", "localhost")
            with pytest.raises(OSError, match="not valid for 'localhost'"):
                await dial_through(a.transport._local, Via(2, b.url), hello(1, 3), [other])

    run(scenario())
