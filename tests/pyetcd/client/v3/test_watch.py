"""How a watch handles the messages of a scripted server."""

import asyncio

import pytest

from pyetcd.client.errors import Closed, Refused
from pyetcd.client.v3.watch import Compacted, EventStream
from pyetcd.client.v3.watch_connection import WatchConnection
from tests.pyetcd.client.v3.scripted_gateway import (
    CREATED,
    DENIED,
    KEYS,
    ScriptedGateway,
    progress,
    put,
)
from tests.support.virtual_time import virtual


@virtual
async def test_buffered_events_are_delivered_before_a_later_error() -> None:
    canceled = {"header": {"revision": "9"}, "canceled": True, "compact_revision": "8"}
    gateway = ScriptedGateway(CREATED, put("a", 5), put("b", 6), canceled)
    async with EventStream(gateway, KEYS, 5) as stream:
        assert [(await anext(stream)).kv.key for _ in range(2)] == ["a", "b"]
        with pytest.raises(Compacted, match="before revision 8"):
            await anext(stream)


@virtual
async def test_progress_never_overtakes_or_trails_events() -> None:
    gateway = ScriptedGateway(CREATED, progress(5), put("a", 6), progress(7), put("b", 8))
    async with EventStream(gateway, KEYS, 5) as stream:
        await stream.wait()
        assert [stream.pop_batch(progress=True).revision for _ in range(2)] == [6, 8]
        with pytest.raises(IndexError):
            stream.pop_batch(progress=True)


@virtual
async def test_progress_before_a_future_start_revision_is_not_mistaken_for_lost_history() -> None:
    gateway = ScriptedGateway(CREATED, progress(4), None, CREATED, put("a", 100))
    async with EventStream(gateway, KEYS, 100) as stream:
        batches = stream.batches(progress=True)
        assert [(await anext(batches)).revision for _ in range(2)] == [4, 100]


@virtual
async def test_watch_never_resumes_after_the_cluster_has_lost_its_history() -> None:
    gateway = ScriptedGateway(CREATED, put("a", 9), None, CREATED)
    async with EventStream(gateway, KEYS, 5) as stream:
        await anext(stream)
        for _ in range(2):
            with pytest.raises(Compacted):
                await anext(stream)
            assert gateway.open_streams == 0
            # The restored cluster reuses the revisions.
            gateway.messages = [CREATED | progress(10), put("b", 10)]


@virtual
async def test_lagging_member_is_not_mistaken_for_lost_history() -> None:
    gateway = ScriptedGateway(CREATED, put("a", 9), None, CREATED, put("b", 10), revision=9)
    async with EventStream(gateway, KEYS, 5) as stream:
        assert [(await anext(stream)).kv.key for _ in range(2)] == ["a", "b"]


@virtual
async def test_progress_does_not_wake_a_caller_that_waits_for_events() -> None:
    gateway = ScriptedGateway(CREATED, progress(5))
    async with EventStream(gateway, KEYS, 5) as stream:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(stream), 1)


@virtual
async def test_exiting_the_context_stops_the_watch_and_wakes_its_reader() -> None:
    async def read_all() -> None:
        async for _ in stream:
            pass

    gateway = ScriptedGateway(CREATED, put("a", 5))
    async with EventStream(gateway, KEYS, 5) as stream:
        reader = asyncio.create_task(read_all())
        await asyncio.sleep(1)
    with pytest.raises(Closed, match="`with` block exited"):
        await asyncio.wait_for(reader, 1)
    assert (gateway.open_streams, gateway.background.feeds) == (0, set())


@virtual
async def test_watch_that_is_cancelled_while_it_starts_closes_its_connection() -> None:
    gateway = ScriptedGateway()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(EventStream(gateway, KEYS, 0).__aenter__(), 1)
    assert gateway.open_streams == 0


@virtual
async def test_each_rejection_of_a_running_watch_gets_one_login() -> None:
    class Authenticated(ScriptedGateway):
        has_user = True
        logins = 0

        async def log_in(self, old_token: str) -> None:
            self.logins += 1

    gateway = Authenticated(DENIED, CREATED, put("a", 5), DENIED, CREATED, put("b", 6), revision=9)
    gateway.messages += [DENIED, DENIED, DENIED, CREATED, put("c", 7)]
    async with asyncio.timeout(4), EventStream(gateway, KEYS, 5) as stream:
        assert [(await anext(stream)).kv.key for _ in range(2)] == ["a", "b"]
        with pytest.raises(Refused, match="permission denied"):
            await anext(stream)
        assert gateway.logins == 3
        assert (await anext(stream)).kv.key == "c"
        assert (gateway.connections, gateway.open_streams) == (6, 1)


@virtual
async def test_rejection_is_final_for_a_client_without_a_user() -> None:
    async with EventStream(ScriptedGateway(DENIED), KEYS, 5, wait_seconds=1) as stream:
        with pytest.raises(Refused, match="permission denied"):
            await anext(stream)


@virtual
async def test_silence_is_measured_from_the_last_message(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyetcd.base.system.real_time.monotonic", asyncio.get_running_loop().time)
    connection = WatchConnection(ScriptedGateway(CREATED, progress(5)), KEYS)
    await connection.open()
    await asyncio.sleep(100)
    await connection.next()
    connection.close()
    await asyncio.sleep(3)
    assert connection.silent_seconds == pytest.approx(3)


@pytest.mark.parametrize("is_eager", [False, True])
@virtual
async def test_unconsumed_watch_stops_reading_and_resumes_without_a_gap(is_eager: bool) -> None:
    if is_eager:
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    revisions = range(5, 305)
    gateway = ScriptedGateway(CREATED, *(put("k", number, "x" * 10_000) for number in revisions))
    async with EventStream(gateway, KEYS, 5) as stream:
        await asyncio.sleep(1)
        assert 250 < len(gateway.messages) < 300
        assert [(await anext(stream)).kv.mod_revision for _ in revisions] == [*revisions]
