"""A watch returns every event exactly once."""

import pytest

from pyetcd.client.v2 import Client, Unavailable, Watcher
from pyetcd.protocol.v2_errors import EventIndexCleared
from tests.pyetcd.client.v2.fake_member import FakeMember, InOrder, event

pytestmark = pytest.mark.asyncio


def indexes(member: FakeMember) -> list[str]:
    """The waitIndex of each request."""
    return [asked.target.rpartition("waitIndex=")[2] for asked in member.asked]


async def test_watch_continues_after_the_last_event() -> None:
    async with FakeMember() as member, Client([member.url]) as client:
        member.tell(event(index=7))
        member.tell(event(index=9))
        watcher = Watcher(client, "/a", recursive=True)
        found = [(await anext(watcher)).node.modified_index for _ in range(2)]
        assert found == [7, 9]
        assert indexes(member) == ["0", "8"]
        assert "recursive=true" in member.targets[0]


async def test_watch_with_after_index_starts_at_the_next_index() -> None:
    async with FakeMember() as member, Client([member.url]) as client:
        member.tell(event(index=7))
        async for _ in Watcher(client, "/a", after_index=4):
            break
        member.tell(event(index=8))
        watcher = Watcher(client, "/a", after_index=7)
        # An older name of `anext`
        assert (await watcher.next()).node.modified_index == 8
        assert indexes(member) == ["5", "8"]


async def test_watch_continues_after_an_empty_response() -> None:
    async with FakeMember() as member, Client([member.url]) as client:
        member.tell(b"")
        member.tell(event(index=7))
        assert (await anext(Watcher(client, "/a"))).node.modified_index == 7


async def test_broken_watch_resumes_from_its_start_index_on_another_member() -> None:
    async with FakeMember() as one, FakeMember() as two:
        async with Client([one.url, two.url], rng=InOrder()) as client:
            one.fail("break", X_Etcd_Index="41")
            one.fail("close")
            two.tell(event(index=45))
            assert (await anext(Watcher(client, "/a"))).node.modified_index == 45
        assert indexes(one) == ["0", "42"]
        assert indexes(two) == ["42"]


async def test_broken_historical_watch_keeps_its_index() -> None:
    async with FakeMember() as member, Client([member.url]) as client:
        member.fail("break", X_Etcd_Index="41")
        member.tell(event(index=12))
        await anext(Watcher(client, "/a", after_index=9))
        assert indexes(member) == ["10", "10"]


async def test_watch_of_cleared_events_raises() -> None:
    async with FakeMember() as member, Client([member.url]) as client:
        member.tell({"errorCode": 401, "cause": "x", "index": 3000}, status=400)
        with pytest.raises(EventIndexCleared):
            await anext(Watcher(client, "/a", after_index=1))


async def test_watch_on_unreachable_cluster_raises() -> None:
    async with Client(["http://127.0.0.1:1"]) as client:
        with pytest.raises(Unavailable):
            await anext(Watcher(client, "/a"))
