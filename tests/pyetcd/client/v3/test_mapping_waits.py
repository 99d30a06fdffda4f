"""`wait_for` lets a program read its own writes from a mapping."""

import asyncio
import time

import pytest

from pyetcd.client import AsyncClient, Client, Closed, Put
from pyetcd.client.async_stream import AsyncStream
from pyetcd.client.grpc.in_loop import _Messages
from pyetcd.client.v3.mirror import Mirror
from tests.support.polling import until


@pytest.mark.slow
def test_wait_ends_for_any_write_even_if_the_mapping_gets_no_event(any_server):
    with Client(any_server.url) as client, client.mapping("config/") as config:
        for key in "config/a", "other", "config/b", "other":
            config.wait_for(client.put(key, "1"), wait_seconds=30)
            assert config == {kv.key: kv.value for kv in client.get_prefix("config/").kvs}
        client.delete_prefix("")
        config.wait_for(wait_seconds=30)
        assert config == {}


@pytest.fixture
def events_flow(monkeypatch):
    """An event that holds up the changes of all mappings until it is set."""
    flow, changes = asyncio.Event(), Mirror.changes

    async def delayed(mirror):
        await flow.wait()
        return await changes(mirror)

    monkeypatch.setattr(Mirror, "changes", delayed)
    return flow


@pytest.mark.asyncio
@pytest.mark.parametrize("expected", [{"config/a": b"new"}, {}])
async def test_wait_lasts_until_a_late_event_has_arrived(etcd, events_flow, expected):
    async with AsyncClient(etcd.url) as client:
        await client.put("config/a", "old")
        config = await client.mapping("config/")
        await (client.put("config/a", "new") if expected else client.delete("config/a"))
        with pytest.raises(TimeoutError, match="did not reach the current revision"):
            await config.wait_for(wait_seconds=0.05)
        asyncio.get_running_loop().call_later(0.005, events_flow.set)
        await config.wait_for()
        assert config == expected


@pytest.mark.asyncio
async def test_deleted_key_does_not_appear_after_the_wait(etcd, events_flow):
    async with AsyncClient(etcd.url) as client:
        changes = asyncio.Queue()
        config = await client.mapping("config/", on_change=changes.put)
        await client.put("config/brief", "")
        await client.delete("config/brief")
        await config.wait_for()
        events_flow.set()
        await client.put("config/later", "")
        assert (await changes.get()).kv.key == "config/later"


@pytest.mark.slow
@pytest.mark.asyncio
async def test_revision_from_before_a_reset_does_not_count(etcd_factory):
    etcd = etcd_factory()
    async with AsyncClient(etcd.url) as client:
        config = await client.mapping("config/")
        for value in b"first", b"second", b"third":
            etcd.reset()
            await config.wait_for(etcd.client.put("config/a", value), wait_seconds=30)
            assert config == {"config/a": value}


@pytest.fixture
def preempted(monkeypatch):
    """Stalls clients after each request, so that they read its response along with older input."""
    write = AsyncStream.write

    def write_and_stall(stream, data):
        write(stream, data)
        time.sleep(0.02)

    monkeypatch.setattr(AsyncStream, "write", write_and_stall)
    # A client that has just heard from its member sends a read without looking for input first.
    monkeypatch.setattr(AsyncStream, "has_input", lambda _: False)
    monkeypatch.setattr("pyetcd.client.messages._STEP_BYTES", 1000)


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("kind", ["mapping", "namespace", "settings"])
@pytest.mark.parametrize("unread_keys", [0, 8])
async def test_response_does_not_overtake_a_reset(etcd_factory, preempted, kind, unread_keys):
    etcd = etcd_factory()
    async with AsyncClient(etcd.url) as client:
        await client.put("config/a", "old")
        if kind == "settings":
            config = await client.settings("config/", dict)
        else:
            view = client.namespace("config/") if kind == "namespace" else client
            config = await view.mapping("")
        # The client decodes a large message in steps, between which other tasks run.
        etcd.client.txn([], [Put(f"config/{n}", "x" * 1000) for n in range(unread_keys)])
        etcd.reset()
        await config.wait_for(etcd.client.put("config/a", "new"), wait_seconds=30)
        if kind == "settings":
            assert config.value == {"a": "new"}
        else:
            assert [*config.values()] == [b"new"]


@pytest.mark.asyncio
@pytest.mark.parametrize("is_lost", [False, True])
async def test_wait_ends_on_a_stream_that_always_has_unread_messages(etcd, monkeypatch, is_lost):
    counted = asyncio.Event()
    monkeypatch.setattr(_Messages, "unread_count", property(lambda _: counted.set() or 1))
    async with AsyncClient(etcd.url) as client:
        await client.put("config/a", "1")
        config = await client.mapping("config/")
        waiting = asyncio.create_task(config.wait_for(wait_seconds=30))
        await counted.wait()
        assert not waiting.done()
        if is_lost:
            config._mirror._watch.close()
        else:
            await client.put("config/a", "1")
        await waiting
        assert config == {"config/a": b"1"}


@pytest.mark.asyncio
async def test_wait_for_a_future_revision_ends_with_the_write_or_the_mapping(etcd):
    async with AsyncClient(etcd.url) as client:
        revision = await client.put("config/a", "")
        config = await client.mapping("config/")
        await config.wait_for(revision, wait_seconds=0)
        near, far = (asyncio.create_task(config.wait_for(revision + step)) for step in (1, 2))
        await asyncio.sleep(0.02)
        assert not near.done()
        await client.put("other", "")
        await near
        config.close()
        with pytest.raises(Closed, match="the mapping is closed"):
            await far


@pytest.mark.asyncio
async def test_slow_check_does_not_take_a_mirror_back(etcd, monkeypatch):
    async with AsyncClient(etcd.url) as client:
        await client.put("config/a", "old")
        config, read = await client.mapping("config/"), client._gateway.read

        async def overtaken(*arguments):
            response = await read(*arguments)
            await client.put("config/a", "new")
            await until(lambda: config["config/a"] == b"new")
            return response

        monkeypatch.setattr(client._gateway, "read", overtaken)
        await config._mirror.advance_if_current()
        assert config._mirror.revision == (await client.get("config/a")).mod_revision
