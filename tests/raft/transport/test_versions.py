"""Members of different releases use with each other what both know."""

import asyncio

from raft.codec import NEWEST_VERSION, decode_envelopes
from raft.transport.handshake import MAGIC, REJECTED
from tests.raft.transport.members import (
    Member,
    answer,
    closed_by,
    cluster,
    connection,
    frame,
    greeting,
    heartbeat,
    hello,
    read_answer,
    read_frame,
    read_hello,
    stranger,
)
from tests.support.polling import until
from tests.support.virtual_time import virtual


@virtual
async def test_members_tell_each_other_their_command_versions() -> None:
    a, b, c = Member(1, command_version=4), Member(2, command_version=5), Member(3)
    async with cluster(a, b, c):
        await until(lambda: a.introduced == [2] and b.introduced == [1])
        assert [a.transport.command_version(peer_id) for peer_id in (2, 3, 9)] == [5, 0, 0]
        await until(lambda: sorted(c.introduced) == [1, 2])
        assert [c.transport.command_version(peer_id) for peer_id in (1, 2)] == [4, 5]
        assert a.envelopes == b.envelopes == c.envelopes == []


@virtual
async def test_command_version_is_unknown_after_a_member_is_rolled_back() -> None:
    a, b = Member(1, command_version=4), Member(2, command_version=5)
    async with cluster(a, b):
        await until(lambda: a.introduced == [2])
        await b.transport.stop()
        old = greeting(hello(sender=2, recipient=1)._replace(newest=2))
        async with connection(a, old) as (reader, _):
            assert await read_answer(reader) == (0, "")
            assert a.transport.command_version(2) == 0


@virtual
async def test_old_member_receives_only_messages_that_it_understands() -> None:
    """It would drop the connection at an unknown message or version."""
    received: list[bytes] = []

    async def be_old(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await read_hello(reader)
        writer.write(answer())
        while True:
            received.extend(filter(None, [await read_frame(reader)]))

    a = Member(1, command_version=4)
    async with cluster(a), stranger(be_old) as url:
        a.transport.add_peer(2, [url])
        await until(lambda: a.reachable)
        a.transport.send([heartbeat(1, 2, 5)])
        await until(lambda: received)
    assert received[0][0] == 2
    assert decode_envelopes(received[0]) == [heartbeat(1, 2, 5)]


@virtual
async def test_message_from_a_later_release_does_not_close_the_connection() -> None:
    a = Member(1)
    unknown = b"\x03\x91\x94\x63\x02\x01\x01"
    async with cluster(a), connection(a, greeting(hello(2, 1))) as (reader, writer):
        assert await read_answer(reader) == (0, "7")
        writer.write(frame(unknown) + frame(b"\x03\x91\x96\x0a\x02\x01\x01\x05\x00"))
        await until(lambda: a.commits == [5])


@virtual
async def test_required_version_rejects_old_members_and_says_what_to_install() -> None:
    greetings: list[bytes] = []

    async def be_old(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readexactly(len(MAGIC))
        greetings.append(await read_frame(reader))
        writer.write(answer())
        await closed_by(reader)

    a, b = Member(1), Member(2)
    old = greeting(hello(3, 1)._replace(newest=2))
    async with cluster(a, b), stranger(be_old) as url, connection(a, old) as (reader, _):
        assert await read_answer(reader) == (0, "")
        a.transport.add_peer(3, [url])
        await until(lambda: 3 in a.reachable)
        since = a.transport.active_since(2)
        a.transport.require_version(3)
        await closed_by(reader)
        async with connection(a, old) as (reader_again, _):
            code, text = await read_answer(reader_again)
        assert code == REJECTED
        assert "The release of the caller is too old for server 1: install" in text
        # The old member refuses the next attempt, because it lacks version 3.
        await until(lambda: len(greetings) > 1)
        assert [greeting[1:3] for greeting in greetings[:2]] == [b"\x02\x07", b"\x03\x07"]
        assert a.transport.active_since(2) == since


@virtual
async def test_required_version_keeps_the_streams_that_use_exactly_that_version() -> None:
    a, b = Member(1), Member(2)
    async with cluster(a, b):
        a.transport.require_version(NEWEST_VERSION)
        a.transport.send([heartbeat(1, 2, 5)])
        b.transport.send([heartbeat(2, 1, 6)])
        await until(lambda: (a.commits, b.commits) == ([6], [5]))
        assert (a.streams_lost, b.streams_lost) == ([], [])
