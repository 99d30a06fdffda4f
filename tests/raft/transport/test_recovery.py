"""Timeouts, retries and reports work again after each recovery. These tests use virtual time."""

import asyncio
from dataclasses import replace

import pytest

from raft.codec import encode_envelopes
from raft.testing.network import Host, MemoryNetwork
from raft.transport import Tuning
from raft.transport.connection import dial
from raft.transport.handshake import REJECTED, UNAVAILABLE, Hello, Refusal
from tests.raft.transport.members import Member, cluster, heartbeat, hello, install
from tests.support.virtual_time import virtual

TUNING = Tuning(last_backoff_seconds=30)


def pair(tuning: Tuning = TUNING) -> tuple[Member, Member, MemoryNetwork]:
    network = MemoryNetwork(1)
    a, b = (Member(member_id, tuning=tuning, network=network) for member_id in (1, 2))
    return a, b, network


@virtual
async def test_idle_connection_is_kept_and_a_silent_one_is_closed_each_time() -> None:
    a, b, network = pair(Tuning())
    async with cluster(a, b):
        for count in (1, 2):
            since = a.transport.active_since(2)
            await asyncio.sleep(3 * TUNING.silent_ticks)
            assert a.transport.active_since(2) == since
            network.partition([[1]])
            await asyncio.sleep(TUNING.silent_ticks + 2)
            assert a.unreachable == [2] * count
            network.partition([])
            await a.reach(b)
        assert a.envelopes == b.envelopes == []


@virtual
async def test_peer_that_has_not_started_causes_a_warning_only_after_a_while(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level("INFO", "raft")
    a, b, _ = pair()
    async with cluster(a, b, connect=False):
        await b.transport.stop()
        a.add(b)
        for seconds, levels in ((9, ["INFO"]), (60, ["INFO", "WARNING"])):
            await asyncio.sleep(seconds)
            failures = [record for record in caplog.records if "no connection" in record.message]
            assert [record.levelname for record in failures] == levels


@pytest.mark.parametrize(
    ("error", "early", "late"),
    [
        (Refusal("it has no data", UNAVAILABLE), 0, 1),
        (OSError("closes the connection"), 0, 1),
        (Refusal("wrong cluster", REJECTED), 2, 2),
    ],
)
@virtual
async def test_failed_first_handshake_warns_at_once_only_if_waiting_cannot_help(
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    error: Exception,
    early: int,
    late: int,
) -> None:
    def fail(*_: object) -> Hello:
        raise error

    monkeypatch.setattr("raft.transport.transport.decode_hello", fail)
    caplog.set_level("WARNING", "raft")
    a, b, _ = pair()
    async with cluster(a, b, connect=False):
        a.add(b)
        for seconds, warnings in ((9, early), (60, late)):
            await asyncio.sleep(seconds)
            assert len(caplog.records) == warnings


@virtual
async def test_loss_of_a_peer_that_has_just_started_warns_at_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level("WARNING", "raft")
    a, b, _ = pair()
    async with cluster(a, b):
        await b.transport.stop()
        await asyncio.sleep(1)
        assert "no connection with 2" in caplog.text


@virtual
async def test_each_outage_is_logged_and_starts_with_a_short_backoff(
    caplog: pytest.LogCaptureFixture,
) -> None:
    a, b, _ = pair()
    async with cluster(a, b):
        for count, (down_seconds, wait_seconds) in enumerate([(60, 31), (0.1, 0.5)] * 2, 1):
            await b.transport.stop()
            await asyncio.sleep(down_seconds)
            assert caplog.text.count("no connection with 2") == count
            await b.restart()
            await asyncio.sleep(wait_seconds)
            assert a.transport.active_since(2) is not None
            await asyncio.sleep(2 * TUNING.tick_seconds)


@virtual
async def test_each_overflow_of_the_send_buffer_is_reported() -> None:
    a, b, _ = pair(replace(TUNING, max_buffer_bytes=100))
    async with cluster(a, b):
        for count in (1, 2):
            for _ in range(50):
                a.transport.send([heartbeat(1, 2)])
            await asyncio.sleep(0.5)
            assert a.unreachable == [2] * count


@virtual
async def test_same_snapshot_is_sent_again_after_each_failure() -> None:
    a, b, _ = pair()
    async with cluster(a, b):
        for error in [OSError("disk full"), None] * 2:
            b.disk.commit_error = error
            a.transport.send([install(1, 2)])
            await asyncio.sleep(5)
        assert a.snapshots == [(2, False), (2, True)] * 2


@virtual
async def test_snapshot_that_slows_to_a_trickle_after_a_fast_start_is_aborted() -> None:
    _, b, network = pair(replace(TUNING, stall_seconds=2.5, least_stall_bytes=30))
    announced = hello()._replace(snapshot=encode_envelopes([install(1, 2)]))
    async with cluster(b):
        connection = await dial(b.url, announced, tls=None, network=Host(network, 1))
        for piece_bytes, aborted in ((15, 0), (1, 1)):
            for _ in range(9):
                connection.write_frame(bytes(piece_bytes))
                await asyncio.sleep(1)
            assert b.disk.aborted == aborted
        connection.close()


@virtual
async def test_refusal_is_logged_again_after_a_successful_connection(
    caplog: pytest.LogCaptureFixture,
) -> None:
    a, b, network = pair()
    foreign = Member(3, tuning=TUNING, cluster_id=7, network=network)
    async with cluster(a, b, foreign, connect=False):
        foreign.add(b)
        await asyncio.sleep(5)
        assert caplog.text.count("refused a connection") == 1
        a.add(b)
        await asyncio.sleep(TUNING.last_backoff_seconds)
        assert caplog.text.count("refused a connection") == 2
