"""Members exchange messages, also after connections were lost."""

import asyncio
import gc
import socket
from dataclasses import replace

import pytest

from raft.messages import Append, Envelope
from raft.transport import PeerStats
from raft.types import NORMAL, Entry
from tests.raft.transport.conftest import Run
from tests.raft.transport.members import (
    DEAD_URL,
    QUICK,
    Member,
    answer,
    cluster,
    heartbeat,
    install,
    read_hello,
    stranger,
)
from tests.support.polling import until
from tests.support.virtual_time import virtual


def test_messages_arrive_in_order_at_their_recipient(run: Run) -> None:
    async def scenario() -> None:
        a, b, c = Member(1), Member(2), Member(3)
        async with cluster(a, b, c):
            for i in range(50):
                a.transport.send([heartbeat(1, 2, i), heartbeat(1, 3, 100 + i), heartbeat(1, 9)])
            c.transport.send([heartbeat(3, 2, 1000)])
            await until(lambda: len(b.envelopes) == 51 and len(c.envelopes) == 50)
            assert [e for e in b.envelopes if e.sender == 1] == [
                heartbeat(1, 2, i) for i in range(50)
            ]
            assert c.commits == list(range(100, 150))
            assert a.envelopes == []

    run(scenario())


@virtual
async def test_messages_of_one_send_arrive_together() -> None:
    a, b = Member(1), Member(2)
    async with cluster(a, b):
        a.transport.send([heartbeat(1, 2, i) for i in range(20)])
        await until(lambda: b.envelopes)
        assert b.batches == [20]
        sent, received = a.transport.stats(2), b.transport.stats(1)
        assert sent is not None
        assert received is not None
        assert sent == PeerStats(messages_sent=20, bytes_sent=received.bytes_received)
        assert sent.bytes_sent > 20
        assert a.transport.stats(77) is None


def test_message_larger_than_one_read_arrives_complete(run: Run) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        async with cluster(a, b):
            entries = [Entry(i, 1, NORMAL, bytes([i]) * 500_000) for i in range(1, 9)]
            envelope = Envelope(1, 2, 1, Append(0, 0, 0, entries))
            a.transport.send([envelope, heartbeat(1, 2, 5)])
            await until(lambda: len(b.envelopes) == 2)
            assert b.envelopes == [envelope, heartbeat(1, 2, 5)]

    run(scenario())


@virtual
async def test_batch_above_the_frame_limit_is_split() -> None:
    """A single message above the limit is dropped."""
    a, b = Member(1, tuning=replace(QUICK, max_frame_bytes=200)), Member(2)
    async with cluster(a, b):
        huge = Envelope(1, 2, 1, Append(0, 0, 0, [Entry(1, 1, NORMAL, bytes(300))]))
        a.transport.send([*(heartbeat(1, 2, i) for i in range(100)), huge])
        await until(lambda: len(b.envelopes) == 100 and a.unreachable)
        assert b.commits == list(range(100))
        stats = a.transport.stats(2)
        assert stats is not None
        assert stats.messages_dropped == 1


@virtual
async def test_peer_that_is_down_is_reported_as_unreachable_once() -> None:
    """Messages to it are dropped."""
    a, b = Member(1), Member(2)
    async with cluster(a, connect=False):
        a.transport.add_peer(2, [DEAD_URL])
        for i in range(10):
            a.transport.send([heartbeat(1, 2, i)])
        assert a.unreachable == []  # never from inside the call
        await until(lambda: a.unreachable)
        a.transport.send([heartbeat(1, 2)])
        await asyncio.sleep(0)
        assert a.unreachable == [2]
        stats = a.transport.stats(2)
        assert stats is not None
        assert stats.messages_dropped == 11
        assert a.transport.active_since(2) is None
        assert b.envelopes == []


@virtual
async def test_peer_that_stops_is_reported_in_both_directions() -> None:
    a, b, c = Member(1), Member(2), Member(3)
    async with cluster(a, b, c):
        await c.transport.stop()
        await until(lambda: a.unreachable and a.streams_lost and b.streams_lost)
        assert (a.unreachable, a.streams_lost) == ([3], [3])
        assert a.transport.active_since(3) is None
        assert not a.transport.is_connected(3)
        assert a.transport.active_since(2) is not None
        assert a.transport.is_connected(2)
        assert not a.transport.is_connected(4)
        a.transport.send([heartbeat(1, 2, 8), heartbeat(1, 3, 9)])
        await until(lambda: b.commits == [8])
        # A member that stops tells nothing of its own going.
        assert (c.unreachable, c.streams_lost) == ([], [])


def test_peer_that_restarts_on_its_port_is_reached_again(run: Run) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        async with cluster(a, b):
            for turn in range(3):
                await b.transport.stop()
                await until(lambda: a.transport.active_since(2) is None)
                await b.restart()
                b.add(a)
                await a.reach(b)
                await b.reach(a)
                a.transport.send([heartbeat(1, 2, turn)])
                b.transport.send([heartbeat(2, 1, turn)])
                await until(lambda n=turn + 1: len(a.envelopes) == len(b.envelopes) == n)
            assert a.unreachable == [2, 2, 2]
            assert a.reachable == [2, 2, 2, 2]

    run(scenario())


@virtual
async def test_incoming_stream_cancels_the_dial_backoff() -> None:
    patient = replace(QUICK, first_backoff_seconds=3600, last_backoff_seconds=3600)
    a, b = Member(1, tuning=patient), Member(2)
    await b.start()
    async with cluster(a, connect=False):
        a.add(b)
        await a.reach(b)
        await b.transport.stop()
        await until(lambda: a.transport.active_since(2) is None)
        await b.restart()
        assert a.transport.active_since(2) is None
        b.add(a)
        await a.reach(b)
        await b.transport.stop()


def test_peer_with_several_urls_is_dialed_at_each(run: Run) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        async with cluster(a, b, connect=False):
            with socket.socket() as closed:
                closed.bind(("127.0.0.1", 0))
                dead = f"http://127.0.0.1:{closed.getsockname()[1]}"
                a.transport.add_peer(2, [dead, "unix://nowhere", b.url])
                await a.reach(b)
                # Snapshots are sent to this one.
                assert a.transport._peers[2].url == b.url

    run(scenario())


@virtual
async def test_server_does_not_dial_a_replaced_peer_that_had_its_own_url() -> None:
    """Its log says that the removed one had the same URL."""
    a, b = Member(1), Member(2)
    async with cluster(a, b, connect=False):
        a.transport._local.peer_urls = (a.url,)
        a.transport.add_peer(3, [a.url])
        a.transport.add_peer(2, [a.url, b.url])
        await a.reach(b)
        assert a.rejections == []


@virtual
async def test_peer_is_dialed_again_once_its_urls_no_longer_point_to_this_server(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    a, b, c = Member(1), Member(2), Member(3)
    async with cluster(a, b, c, connect=False):
        a.transport._local.peer_urls = (a.url,)
        dialed = []

        async def fail(url: str, **_: object) -> None:
            dialed.append(url)
            a.transport.update_peer(2, [a.url])
            raise OSError("no answer")

        with monkeypatch.context() as patch:
            patch.setattr("raft.transport.peer.connect", fail)
            a.transport.add_peer(2, [b.url, c.url])
            await until(lambda: dialed)
        assert dialed[0] == b.url
        a.transport.update_peer(2, [b.url])
        await a.reach(b)


@virtual
async def test_update_peer_keeps_a_working_stream() -> None:
    """The peer may learn only by that stream that it moves."""
    a, b, moved = Member(1), Member(2), Member(2)
    async with cluster(a, b, moved, connect=False):
        a.transport.add_peer(2, [b.url])
        await a.reach(b)
        since = a.transport.active_since(2)
        a.transport.update_peer(2, [moved.url])
        a.transport.update_peer(3, [b.url])
        a.transport.send([heartbeat(1, 2, 4)])
        await until(lambda: b.commits == [4])
        assert a.transport.active_since(2) == since
        await b.transport.stop()
        await until(lambda: a.transport.active_since(2) not in (None, since))
        a.transport.send([heartbeat(1, 2, 5)])
        await until(lambda: moved.commits == [5])
        assert a.transport.peer_ids == [2]


@virtual
async def test_update_peer_cancels_the_dial_backoff() -> None:
    patient = replace(QUICK, first_backoff_seconds=3600, last_backoff_seconds=3600)
    a, b = Member(1, tuning=patient), Member(2)
    async with cluster(a, b, connect=False):
        a.transport.add_peer(2, [DEAD_URL])
        await until(lambda: a.transport._peers[2]._last_failure)
        a.transport.update_peer(2, [b.url])
        await a.reach(b)


def test_peer_that_does_not_read_has_a_bounded_buffer(run: Run) -> None:
    """It delays no other peer."""

    async def scenario() -> None:
        bound = 256 * 1024
        a, b = Member(1, tuning=replace(QUICK, max_buffer_bytes=bound)), Member(2)
        async with cluster(a, b), stranger(take_nothing) as paused:
            a.transport.add_peer(3, [paused])
            await until(lambda: a.transport.active_since(3) is not None)
            data = bytes(64 * 1024)
            for i in range(1, 400):
                entries = [Entry(i, 1, NORMAL, data)]
                a.transport.send([Envelope(1, 3, 1, Append(i - 1, 1 if i > 1 else 0, 0, entries))])
                if i % 100 == 0:
                    a.transport.send([heartbeat(1, 2, i)])
                    await until(lambda i=i: i in b.commits)
            stats = a.transport.stats(3)
            assert stats is not None
            assert stats.messages_dropped > 100
            buffered = [s.write_buffer_bytes for s in a.transport._local.streams]
            assert bound < max(buffered) < bound + 2 * len(data)
            await until(lambda: a.unreachable)
            assert a.unreachable == [3]

    run(scenario())


@virtual
async def test_silent_connection_is_closed() -> None:
    a = Member(1, tuning=replace(QUICK, tick_seconds=0.005, silent_ticks=3))
    async with cluster(a, connect=False), stranger(take_nothing) as paused:
        a.transport.add_peer(3, [paused])
        await until(lambda: a.transport.active_since(3) is not None)
        await until(lambda: a.unreachable)
        assert a.unreachable == [3]


@virtual
async def test_dial_without_a_response_times_out() -> None:
    """The kernel accepts connections for a stopped process."""

    async def say_nothing(_: asyncio.StreamReader, __: asyncio.StreamWriter) -> None:
        await asyncio.Event().wait()

    a = Member(1, tuning=replace(QUICK, dial_seconds=0.02))
    async with cluster(a), stranger(say_nothing) as url:
        a.transport.add_peer(3, [url])
        peer, expected = (
            a.transport._peers[3],
            f"dial {url}: peer handshake timed out after 0.02 s",
        )
        await until(lambda: peer._failures > 2 and peer._last_failure == expected)
        assert a.transport.active_since(3) is None


@virtual
async def test_stream_shorter_than_a_tick_counts_as_a_failure() -> None:
    """Otherwise the peer would be dialed again without a wait."""

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await read_hello(reader)
        writer.write(answer())
        await writer.drain()

    a = Member(1)
    async with cluster(a), stranger(hang_up) as url:
        a.transport.add_peer(3, [url])
        await until(lambda: a.transport._peers[3]._failures > 3)
        assert set(a.unreachable) == {3}


@virtual
async def test_unknown_peer_is_dialed_at_its_advertised_urls() -> None:
    """A follower with an old log must answer a leader that it does not know yet."""
    a, b = Member(1), Member(2)
    async with cluster(a, b, connect=False):
        # Started again, so that it knows its own URL and can say it.
        await a.transport.stop()
        await a.restart()
        a.add(b)
        await b.reach(a)
        a.transport.send([heartbeat(1, 2, 3)])
        await until(lambda: b.commits == [3])
        b.transport.send([heartbeat(2, 1, 4)])
        await until(lambda: a.commits == [4])
        assert b.transport.peer_ids == []
        await a.transport.stop()
        await until(lambda: b.transport.stats(1) is None)
        assert b.streams_lost == []


@virtual
async def test_unknown_peer_that_becomes_a_member_keeps_its_streams() -> None:
    """The entry that adds a member may come from this very member."""
    a, b = Member(1), Member(2)
    async with cluster(a, b, connect=False):
        a.add(b)
        await a.reach(b)
        await until(lambda: b.transport.stats(1) is not None)
        b.add(a)
        await b.reach(a)
        assert b.transport.peer_ids == [1]
        assert b.streams_lost == a.streams_lost == []


@virtual
async def test_removed_peer_gets_only_earlier_messages() -> None:
    a, b = Member(1), Member(2)
    async with cluster(a, b):
        entries = [Entry(1, 1, NORMAL, bytes(1_000_000))]
        a.transport.send([Envelope(1, 2, 1, Append(0, 0, 0, entries))])
        a.transport.mark_removed([2])
        a.transport.send([heartbeat(1, 2)])
        await until(lambda: b.envelopes)
        assert b.commits == []
        assert a.transport.peer_ids == []
        a.transport.add_peer(2, [b.url])
        assert a.transport.peer_ids == []
        await until(lambda: b.rejections)
        assert (a.unreachable, a.streams_lost) == ([], [])


@pytest.mark.slow
@pytest.mark.every_build
def test_stop_closes_all_sockets_and_reports_nothing(run: Run) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        async with cluster(a, b):
            port = a.port
            await a.transport.stop()
            assert a.transport._local.streams == set()
            with socket.socket() as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(("127.0.0.1", port))
            a.transport.send([heartbeat(1, 2), install(1, 2)])
            await until(lambda: b.streams_lost)
            assert (a.unreachable, a.streams_lost, a.snapshots) == ([], [], [])
            assert b.snapshots == []

    run(scenario())
    gc.collect()  # what was not closed warns, and warnings are errors


@virtual
async def test_transport_that_never_started_can_be_stopped() -> None:
    a = Member(1)
    a.transport.add_peer(2, ["http://127.0.0.1:1"])
    a.transport.send([heartbeat(1, 2), install(1, 2)])
    await a.transport.stop()
    assert asyncio.all_tasks() == {asyncio.current_task()}


@virtual
async def test_error_in_an_event_reaches_the_exception_handler() -> None:
    a, b = Member(1), Member(2)
    seen: list[object] = []
    loop = asyncio.get_running_loop()
    async with cluster(a, b):
        loop.set_exception_handler(lambda _, context: seen.append(context.get("exception")))

        def fail(_: object) -> None:
            raise AssertionError("commit 5 beyond last 3")

        b.on_envelopes = fail  # type: ignore[method-assign]
        a.transport.send([heartbeat(1, 2)])
        await until(lambda: seen)
        assert str(seen[0]) == "commit 5 beyond last 3"


async def take_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Accept the handshake and then read nothing, like a stopped process."""
    await read_hello(reader)
    writer.write(answer())
    writer.transport.pause_reading()  # type: ignore[attr-defined]
    await asyncio.Event().wait()
