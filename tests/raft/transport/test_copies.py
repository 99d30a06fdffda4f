"""A copy of a member does not displace it, and a member that has moved is not held up."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from unittest.mock import AsyncMock

import pytest

from raft.transport import copies
from raft.transport.connection import Connection
from raft.transport.handshake import ACCEPTED, REJECTED, REMOVED
from raft.transport.settings import Tuning
from tests.raft.transport.members import (
    Member,
    cluster,
    connection,
    frame,
    greeting,
    hello,
    read_answer,
)
from tests.support.virtual_time import virtual

OWN, OTHER = "10.0.0.3", "10.0.0.9"


class Scene:
    """Member 2, to which processes with the ID 3 connect. Their name resolves to `OWN`."""

    def __init__(self, stack: AsyncExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
        self.member = Member(2, tuning=Tuning())
        self.look_up = AsyncMock(return_value=[OWN])
        self._stack, self._monkeypatch = stack, monkeypatch
        monkeypatch.setattr(copies, "look_up", self.look_up)

    async def dial(self, host: str, *, is_alive: bool = True, **fields) -> tuple[int, str, float]:
        """Return the response, and how long it took."""
        self._monkeypatch.setattr(Connection, "remote_host", host)
        clock, sent = asyncio.get_running_loop().time, greeting(hello(sender=3)._replace(**fields))
        began = clock()
        reader, writer = await self._stack.enter_async_context(connection(self.member, sent))
        code, text = await read_answer(reader)

        async def keep_alive() -> None:
            while is_alive and not reader.at_eof():
                writer.write(frame(b""))
                await asyncio.sleep(0.2)

        self._stack.callback(asyncio.create_task(keep_alive()).cancel)
        return code, text, clock() - began


@asynccontextmanager
async def running(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Scene]:
    stack = AsyncExitStack()
    scene = Scene(stack, monkeypatch)
    async with cluster(scene.member), stack:
        scene.member.transport.add_peer(3, ["http://three.test:1"])
        yield scene


@pytest.mark.parametrize("is_copy_first", [False, True])
@virtual
async def test_address_of_the_name_wins_and_the_copy_is_reported_while_it_dials(
    monkeypatch, caplog, is_copy_first
):
    async with running(monkeypatch) as scene:
        for host in [OTHER, OWN] if is_copy_first else [OWN]:
            assert (await scene.dial(host))[0] == ACCEPTED
        code, text, _ = await scene.dial(OTHER)
        assert code == REJECTED
        assert all(host in text and host in caplog.text for host in (OWN, OTHER))
        assert scene.member.transport.copy_of(3) == (OWN, OTHER)
        await asyncio.sleep(copies.REMEMBERED_SECONDS + 1)
        assert scene.member.transport.copy_of(3) is None
        assert scene.member.transport.hears(3)


@pytest.mark.parametrize(
    ("addresses", "host", "fields"),
    [
        ([OWN], OWN, {}),
        ([OTHER], OTHER, {}),
        ([OWN, OTHER], OTHER, {}),
        (["10.0.0.200"], OTHER, {}),
        (OSError(), OTHER, {}),
        ([OWN], OTHER, {"relayed_by": 1}),
    ],
    ids=["restarted", "moved", "two addresses", "behind NAT", "no DNS", "relayed"],
)
@virtual
async def test_member_itself_reconnects_at_once(monkeypatch, addresses, host, fields):
    async with running(monkeypatch) as scene:
        scene.look_up.side_effect = [addresses]
        *_, usual = await scene.dial(OWN)
        code, _, seconds = await scene.dial(host, **fields)
        assert (code, seconds) == (ACCEPTED, pytest.approx(usual, abs=0.05))
        assert scene.member.transport.copy_of(3) is None


@pytest.mark.parametrize(("downtime", "patience"), [(0, 2.3), (2.1, 0.05)])
@virtual
async def test_member_that_moves_ahead_of_dns_is_not_taken_for_a_copy(
    monkeypatch, downtime, patience
):
    async with running(monkeypatch) as scene:
        await scene.dial(OWN, is_alive=False)
        await asyncio.sleep(downtime)
        code, _, seconds = await scene.dial(OTHER)
        assert (code, seconds < patience) == (ACCEPTED, True)
        assert scene.member.transport.copy_of(3) is None


@virtual
async def test_slow_dns_decides_the_next_attempt(monkeypatch):
    async def look_up(_: str) -> list[str]:
        return await asyncio.sleep(3, [OWN])

    async with running(monkeypatch) as scene:
        scene.look_up.side_effect = look_up
        await scene.dial(OTHER)
        code, _, seconds = await scene.dial(OWN)
        assert (code, seconds < 0.3) == (ACCEPTED, True)
        await asyncio.sleep(3)
        assert (await scene.dial(OTHER))[0] == REJECTED


@virtual
async def test_member_that_is_removed_during_the_check_stays_out(monkeypatch):
    async with running(monkeypatch) as scene:
        await scene.dial(OWN)
        scene.look_up.side_effect = lambda _: scene.member.transport.mark_removed([3]) or [OTHER]
        assert (await scene.dial(OTHER))[0] == REMOVED
