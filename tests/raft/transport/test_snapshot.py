"""A snapshot arrives completely, or both sides learn that it did not and no file is left."""

import asyncio
from dataclasses import replace

import pytest

from raft.codec import encode_envelopes, unpack
from raft.errors import CorruptRecord
from raft.transport import Tuning
from raft.transport.handshake import ACCEPTED, REJECTED, UNAVAILABLE
from raft.types import Configuration, SnapshotMeta
from tests.raft.transport.conftest import Run
from tests.raft.transport.members import (
    QUICK,
    Member,
    answer,
    closed_by,
    cluster,
    connection,
    frame,
    greeting,
    heartbeat,
    hello,
    install,
    read_answer,
    read_frame,
    read_hello,
    shared_network,
    stranger,
)
from tests.support.polling import time_limit, until
from tests.support.virtual_time import virtual

OTHER_META = SnapshotMeta(8, 2, Configuration(voters=(1, 2)))


def test_snapshot_is_committed_before_its_message_is_delivered(run: Run) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        # Empty pieces must not end it, and large ones are cut.
        a.disk.sent = [b"head", b"", bytes(range(256)) * 2000, b"tail"]
        async with cluster(a, b):
            a.transport.send([heartbeat(1, 2, 1), install(1, 2), heartbeat(1, 2, 2)])
            await until(lambda: a.snapshots)
            assert a.snapshots == [(2, True)]
            assert b"".join(b.disk.received) == b"".join(a.disk.sent)
            assert (b.disk.committed, b.disk.aborted) == (1, 0)
            await until(lambda: install(1, 2) in b.envelopes)
            assert b.commits == [1, 2]
            await until(lambda: a.disk.closed_readers == 1)

    run(scenario())


@virtual
async def test_empty_snapshot_is_delivered() -> None:
    a, b = Member(1), Member(2)
    a.disk.sent = []
    async with cluster(a, b):
        a.transport.send([install(1, 2)])
        await until(lambda: a.snapshots == [(2, True)])


@pytest.mark.parametrize(
    ("attribute", "error"),
    [
        ("commit_error", CorruptRecord("snap/7", 12, "bad checksum")),
        ("commit_error", OSError(28, "No space left on device")),
        ("write_error", OSError(28, "No space left on device")),
        ("open_error", OSError(13, "Permission denied")),
    ],
)
@virtual
async def test_snapshot_with_a_write_error_is_aborted_and_reported(
    caplog: pytest.LogCaptureFixture, attribute: str, error: Exception
) -> None:
    """The next snapshot is received."""
    a, b = Member(1), Member(2)
    a.disk.sent = [bytes(100_000)] * 20
    setattr(b.disk, attribute, error)
    async with cluster(a, b):
        a.transport.send([install(1, 2)])
        await until(lambda: a.snapshots)
        assert a.snapshots == [(2, False)]
        assert str(error) in a.transport._peers[2].channel._last_complaint
        assert b.disk.aborted == (0 if attribute == "open_error" else 1)
        assert b.disk.committed == 0
        assert b.envelopes == []
        a.transport.send([install(1, 2)])
        await until(lambda: len(a.snapshots) == 2)
        assert caplog.text.count(f"refused a snapshot from server1: {error}") == 2
        setattr(b.disk, attribute, None)
        a.transport.send([install(1, 2)])
        await until(lambda: a.snapshots[2:] == [(2, True)])


@pytest.mark.parametrize("error", [CorruptRecord("snap/7", 9, "torn"), OSError(5, "I/O error")])
@virtual
async def test_snapshot_with_a_read_error_is_not_delivered(error: Exception) -> None:
    a, b = Member(1), Member(2)
    a.disk.read_error = error
    async with cluster(a, b):
        a.transport.send([install(1, 2)])
        await until(lambda: a.snapshots == [(2, False)])
        await until(lambda: b.disk.aborted == 1)
        assert b.disk.committed == 0
        assert b.envelopes == []


@virtual
async def test_snapshot_that_cannot_be_opened_is_not_delivered() -> None:
    a, b = Member(1), Member(2)
    async with cluster(a, b):
        a.transport.send([install(1, 2, SnapshotMeta(404, 1, Configuration((1, 2))))])
        await until(lambda: a.snapshots == [(2, False)])
        assert b.disk.aborted == 0


@pytest.mark.parametrize("who", ["sender", "receiver"])
def test_snapshot_interrupted_by_a_stop_is_aborted(run: Run, who: str) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        a.disk.sent = [b"half"]
        a.disk.may_read.clear()
        async with cluster(a, b):
            a.transport.send([install(1, 2)])
            await until(lambda: b.disk.received)
            await (a if who == "sender" else b).transport.stop()
            a.disk.may_read.set()
            await until(lambda: b.disk.aborted == 1)
            assert b.disk.committed == 0
            assert b.envelopes == []
            if who == "receiver":
                await until(lambda: a.snapshots == [(2, False)])
            else:
                assert a.snapshots == []

    run(scenario())


def test_snapshot_in_progress_is_replaced_by_a_newer_one_only(run: Run) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        a.disk.may_read.clear()
        async with cluster(a, b):
            a.transport.send([install(1, 2)])
            await until(lambda: b.disk.received)
            a.transport.send([install(1, 2)])
            a.transport.send([install(1, 2, OTHER_META)])
            await asyncio.sleep(0)
            a.disk.may_read.set()
            await until(lambda: a.snapshots)
            # The receiver may still be busy with aborting the first.
            while a.snapshots[-1] != (2, True):
                known = len(a.snapshots)
                a.transport.send([install(1, 2, OTHER_META)])
                await until(lambda known=known: len(a.snapshots) > known)
            assert b.disk.committed == 1

    run(scenario())


def test_snapshot_to_a_removed_peer_is_dropped_without_a_report(run: Run) -> None:
    async def scenario() -> None:
        a, b = Member(1), Member(2)
        a.disk.may_read.clear()
        async with cluster(a, b):
            a.transport.send([install(1, 2)])
            await until(lambda: b.disk.received)
            a.transport.remove_peer(2)
            a.disk.may_read.set()
            await until(lambda: b.disk.aborted == 1)
            assert a.snapshots == []

    run(scenario())


def test_second_concurrent_snapshot_is_rejected(run: Run) -> None:
    async def scenario() -> None:
        a, b, c = Member(1), Member(2), Member(3)
        a.disk.may_read.clear()
        async with cluster(a, b, c):
            a.transport.send([install(1, 2)])
            await until(lambda: b.disk.received)
            c.transport.send([install(3, 2)])
            await until(lambda: c.snapshots == [(2, False)])
            a.disk.may_read.set()
            await until(lambda: a.snapshots == [(2, True)])

    run(scenario())


def test_snapshot_to_an_unreachable_peer_is_reported(run: Run) -> None:
    """It has no URL, or nobody listens there, or the server stops reading."""

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await read_hello(reader)
        writer.write(answer())
        writer.transport.pause_reading()  # type: ignore[attr-defined]
        await asyncio.Event().wait()

    async def scenario() -> None:
        a = Member(1, tuning=replace(QUICK, stall_seconds=0.05, commit_seconds=0.05))
        a.disk.sent = [bytes(1_000_000)] * 20
        async with cluster(a), stranger(silent) as url:
            a.transport.add_peer(2, [])
            a.transport.add_peer(3, ["http://127.0.0.1:1"])
            a.transport.add_peer(4, [url])
            a.transport.send([install(1, 2), install(1, 3), install(1, 4), install(1, 9)])
            await until(lambda: len(a.snapshots) == 3)
            assert sorted(a.snapshots) == [(2, False), (3, False), (4, False)]
            assert "no progress for 0.05 s" in a.transport._peers[4].channel._last_complaint

    run(scenario())


async def send_to_slow_disk(sender: Member, recipient: Member, seconds: float) -> None:
    """Send a snapshot, and return once the recipient has begun a commit that takes this long."""
    loop, write = asyncio.get_running_loop(), recipient.disk.write
    written = asyncio.Event()

    def write_and_slow_down(data: bytes) -> None:
        write(data)
        recipient.disk.write, loop.thread_seconds = write, seconds
        written.set()

    recipient.disk.write = write_and_slow_down
    sender.transport.send([install(sender.member_id, recipient.member_id)])
    await written.wait()
    await asyncio.sleep(0.1)
    del loop.thread_seconds


@virtual
async def test_sender_soon_gives_up_on_a_recipient_that_lost_power_while_committing() -> None:
    a, b = Member(1, tuning=Tuning()), Member(2, tuning=Tuning())
    async with cluster(a, b):
        for count in 1, 2:
            await send_to_slow_disk(a, b, 1)
            shared_network().disconnect(2, silently=True)
            await b.transport.stop()
            await b.restart()
            b.add(a)
            await asyncio.sleep(17)
            assert a.snapshots[-1:] == [(2, False)]
            a.transport.send([install(1, 2)])
            await asyncio.sleep(1)
            assert a.snapshots == [(2, False), (2, True)] * count


@pytest.mark.parametrize(
    ("outage_seconds", "commit_seconds", "is_confirmed"),
    [(0, 100, True), (0, 130, False), (8, 12, True), (8, 30, False)],
)
@virtual
async def test_slow_disk_commits_the_snapshot_even_if_the_sender_stops_waiting(
    outage_seconds, commit_seconds, is_confirmed
) -> None:
    a, b = Member(1, tuning=Tuning()), Member(2, tuning=Tuning())
    async with cluster(a, b):
        await send_to_slow_disk(a, b, commit_seconds)
        shared_network().cut([(1, 2)])
        await asyncio.sleep(outage_seconds)
        shared_network().cut([])
        await asyncio.sleep(commit_seconds)
        assert (a.snapshots, b.envelopes) == ([(2, is_confirmed)], [install(1, 2)])


@virtual
async def test_sender_soon_gives_up_if_the_link_broke_before_the_last_frame() -> None:
    a, b = Member(1, tuning=Tuning()), Member(2, tuning=Tuning())
    a.disk.sent = [b"piece"] * 10
    asyncio.get_running_loop().thread_seconds = 1
    async with cluster(a, b):
        a.transport.send([install(1, 2)])
        await asyncio.sleep(2)
        shared_network().cut([(1, 2)])
        await asyncio.sleep(25)
        assert a.snapshots == [(2, False)]


@virtual
async def test_snapshot_whose_sender_stalls_is_aborted() -> None:
    b = Member(2, tuning=replace(QUICK, stall_seconds=0.05))
    async with cluster(b), connection(b, begun(1)) as (reader, _):
        assert await read_answer(reader) == (ACCEPTED, "")
        assert await second_answer(reader) == (UNAVAILABLE, "read: no progress for 0.05 s")
        assert b.disk.aborted == 1


@virtual
async def test_snapshot_that_arrives_byte_by_byte_is_aborted() -> None:
    """It would delay other snapshots without limit."""
    b = Member(2, tuning=replace(QUICK, stall_seconds=0.05, least_stall_bytes=1000))
    async with cluster(b), connection(b, begun(1)) as (reader, writer):
        await read_answer(reader)
        answered = asyncio.ensure_future(second_answer(reader))
        while not answered.done():
            writer.write(frame(b"x"))
            await asyncio.sleep(0.01)
        assert (await answered)[0] == UNAVAILABLE
        assert b.disk.aborted == 1


@virtual
async def test_snapshot_from_a_member_replaces_one_from_an_unknown_server() -> None:
    a, b = Member(1), Member(2)
    async with cluster(a, b), connection(b, begun(9)) as (reader, _):
        await until(lambda: b.disk.received)
        async with connection(b, begun(9)) as (refused, _):
            assert (await read_answer(refused))[0] == UNAVAILABLE
        a.transport.send([install(1, 2)])
        await until(lambda: a.snapshots == [(2, True)])
        await closed_by(reader)
        assert (b.disk.committed, b.disk.aborted) == (1, 1)


def begun(sender: int) -> bytes:
    """A greeting that announces a snapshot to member 2, and four bytes of it."""
    snapshot = encode_envelopes([install(sender, 2)])
    return greeting(hello(sender)._replace(snapshot=snapshot)) + frame(b"half")


async def second_answer(reader: asyncio.StreamReader) -> tuple[int, str]:
    async with time_limit():
        code, text = unpack(await read_frame(reader))
        return code, text.decode()


@pytest.mark.parametrize(
    "snapshot",
    [
        b"?",
        b"\x02\x90",
        encode_envelopes([heartbeat(1, 2)]),
        encode_envelopes([install(1, 2), install(1, 2)]),
        encode_envelopes([install(3, 2)]),
        encode_envelopes([install(1, 3)]),
    ],
)
@virtual
async def test_snapshot_with_a_wrong_announcement_is_refused(snapshot: bytes) -> None:
    """Only one InstallSnapshot from the sender to this member opens a file."""
    b = Member(2)
    sent = greeting(hello()._replace(snapshot=snapshot))
    async with cluster(b), connection(b, sent) as (reader, _):
        assert (await read_answer(reader))[0] == REJECTED
        assert (b.disk.committed, b.disk.aborted) == (0, 0)


@virtual
async def test_snapshot_to_another_cluster_is_refused() -> None:
    a, b = Member(1), Member(2, cluster_id=5)
    async with cluster(a, b, connect=False):
        a.add(b)
        a.transport.send([install(1, 2)])
        await until(lambda: a.snapshots == [(2, False)])
        assert "cluster ID mismatch" in a.transport._peers[2].channel._last_complaint


@pytest.mark.parametrize("where", ["commit_error", "read_error"])
@virtual
async def test_assertion_in_storage_reaches_the_exception_handler(where: str) -> None:
    """It is not taken for a failure of the network."""
    a, b = Member(1), Member(2)
    seen: list[object] = []
    setattr(a.disk if where == "read_error" else b.disk, where, AssertionError("ours"))
    async with cluster(a, b):
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: seen.append(context["exception"]))
        a.transport.send([install(1, 2)])
        await until(lambda: seen)
        assert isinstance(seen[0], AssertionError)


@virtual
async def test_incomplete_snapshot_that_cannot_be_removed_is_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    a, b = Member(1), Member(2)

    def fail() -> None:
        raise OSError(30, "Read-only file system")

    b.disk.write_error = OSError(30, "Read-only file system")
    b.disk.abort = fail  # type: ignore[method-assign]
    async with cluster(a, b):
        a.transport.send([install(1, 2)])
        await until(lambda: a.snapshots == [(2, False)])
    assert any(
        "cannot remove an incomplete snapshot" in record.getMessage() for record in caplog.records
    )
