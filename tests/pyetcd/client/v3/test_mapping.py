"""Dictionaries that follow a cluster."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator, Callable
from random import Random

import pytest
import pytest_asyncio

from pyetcd.client import AsyncClient, Client, Event, LiveMapping, Put, Refused
from pyetcd.testing import Cluster, Server
from tests.pyetcd.client.v3.servers import command_of
from tests.support.polling import until

WAIT_SECONDS = 20


class Changes:
    """A callback that also tells when a change has arrived."""

    def __init__(self) -> None:
        self.events: list[Event] = []
        self._arrived = asyncio.Event()

    def __call__(self, event: Event) -> None:
        self.events.append(event)
        self._arrived.set()

    async def until(self, is_true: Callable[[], bool]) -> None:
        while not is_true():
            await self._arrived.wait()
            self._arrived.clear()


@pytest_asyncio.fixture
async def client(etcd: Server) -> AsyncIterator[AsyncClient]:
    async with asyncio.timeout(WAIT_SECONDS), AsyncClient(etcd.url) as client:
        yield client


@pytest.mark.asyncio
async def test_mapping_has_the_keys_and_follows_their_changes(client: AsyncClient) -> None:
    await client.put("config/port", "80")
    await client.put("other", "1")
    changes = Changes()
    config = await client.mapping("config/", on_change=changes)
    assert config == {"config/port": b"80"}
    before = config.items()
    await client.txn([], [Put("config/port", "81"), Put("config/host", "h")])
    await changes.until(lambda: len(changes.events) == 2)
    assert config["config/port"] == b"81"
    await client.delete("config/port")
    await changes.until(lambda: len(changes.events) == 3)
    assert changes.events[-1].is_deletion
    assert config == {"config/host": b"h"}
    assert "config/port" not in config
    assert dict(before) == {"config/port": b"80"}
    assert config.stale_seconds == 0


@pytest.mark.asyncio
async def test_mapping_reports_how_long_it_has_been_disconnected(
    etcd: Server, client: AsyncClient
) -> None:
    changes = Changes()
    config = await client.mapping("config/", on_change=changes)
    etcd.kill()
    await until(lambda: config.stale_seconds)
    etcd.start()
    await client.put("config/port", "80")
    await changes.until(lambda: "config/port" in config)
    assert config.stale_seconds == 0
    config.close()
    await until(lambda: config.stale_seconds)
    assert config == {"config/port": b"80"}


@pytest.mark.asyncio
async def test_mapping_has_the_newest_state_after_its_events_were_compacted(
    etcd: Server, client: AsyncClient
) -> None:
    await client.put("config/a", "1")
    await client.put("config/b", "1")
    changes = Changes()
    config = await client.mapping("config/", on_change=changes)
    etcd.kill()
    etcd.start()
    await client.delete("config/a")
    await client.compact(await client.put("config/c", "1"))
    await changes.until(lambda: len(changes.events) == 2)
    assert config == {"config/b": b"1", "config/c": b"1"}
    assert {event.kv.key: event.is_deletion for event in changes.events} == {
        "config/a": True,
        "config/c": False,
    }


@pytest.mark.slow
@pytest.mark.asyncio
async def test_mapping_and_watch_notice_that_the_cluster_has_lost_its_history() -> None:
    with Server(command=command_of("etcd")) as etcd:
        async with asyncio.timeout(WAIT_SECONDS), AsyncClient(etcd.url) as client:
            for number in range(10):
                await client.put(f"config/{number}", "old")
            changes = Changes()
            config = await client.mapping("config/", on_change=changes)
            async with client.observe("e") as leaders:
                assert await anext(leaders) is None
                # A new process without data
                etcd.reset()
                async with client.campaign("e", "me"):
                    leader = await anext(leaders)
                    assert leader is not None
            await client.put("config/new", "new")
            await changes.until(lambda: len(changes.events) >= 11)
            assert config == {"config/new": b"new"}


@pytest.mark.slow
@pytest.mark.asyncio
async def test_mapping_fails_over_from_an_unresponsive_member() -> None:
    with Cluster(3) as cluster:
        async with asyncio.timeout(2 * WAIT_SECONDS), AsyncClient(cluster.endpoints) as client:
            changes = Changes()
            config = await client.mapping("config/", on_change=changes)
            url = client._endpoints.urls[client._endpoints._pinned]
            paused = next(member for member in cluster.members if member.url == url)
            paused.pause()
            cluster.leader.client.put("config/port", "80")
            await changes.until(lambda: bool(config))
            assert config == {"config/port": b"80"}


@pytest.mark.asyncio
async def test_slow_callback_receives_the_newest_change_of_each_key(client: AsyncClient) -> None:
    entered, leave, seen = asyncio.Event(), asyncio.Event(), []

    async def slow(event: Event) -> None:
        seen.append(event.kv.value)
        entered.set()
        await leave.wait()

    config = await client.mapping("k", on_change=slow)
    await client.put("k", "0")
    await entered.wait()
    async with client.watch("k") as events:
        for number in range(1, 4):
            await client.put("k", str(number))
            await anext(events)
    await until(lambda: config["k"] == b"3")
    entered.clear()
    leave.set()
    await entered.wait()
    assert seen == [b"0", b"3"]


@pytest.mark.asyncio
async def test_callback_that_raises_is_logged_and_called_again(
    client: AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    changes = Changes()

    def fail(event: Event) -> None:
        changes(event)
        raise ZeroDivisionError(event.kv.value)

    mapping = await client.mapping("k", on_change=fail)
    for number in (1, 2):
        await client.put("k", str(number))
        await changes.until(lambda number=number: len(changes.events) == number)  # type: ignore[misc]
    assert "the on_change callback failed for key k" in caplog.text
    assert "in fail" in caplog.text
    assert "b'1'" not in caplog.text
    assert repr(mapping) == "<LiveMapping of 1 key>"


def test_blocking_mapping_follows_changes_and_its_callback_can_use_the_client(etcd: Server) -> None:
    called = threading.Event()
    found = []
    with Client(etcd.url) as client:

        def on_change(event: Event) -> None:
            found.append(client.get(event.kv.key))
            called.set()

        with client.mapping("config/", on_change=on_change) as config:
            client.put("config/port", "80")
            assert called.wait(WAIT_SECONDS)
            assert config == {"config/port": b"80"}
            assert found[0] is not None


def test_mapping_raises_in_a_forked_process(etcd: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    with Client(etcd.url) as client, client.mapping("config/") as config:
        child_id = os.getpid() + 1
        monkeypatch.setattr("os.getpid", lambda: child_id)
        for read in (dict, len, LiveMapping.values, LiveMapping.stale_seconds.fget):
            with pytest.raises(RuntimeError, match="this process was forked"):
                read(config)  # type: ignore[operator]
        monkeypatch.undo()


def test_mapping_keeps_its_client_alive(etcd: Server) -> None:
    def create() -> LiveMapping:
        return Client(etcd.url).mapping("config/")

    config = create()
    etcd.client.put("config/port", "80")
    with etcd.client.watch("config/port", start_revision=1) as events:
        next(events)
    waiting = threading.Event()
    while not config:
        waiting.wait(0.001)
    assert isinstance(config.client, Client)
    config.client.close()


@pytest.mark.slow
def test_mapping_without_permission_is_refused(etcd: Server) -> None:
    etcd.enable_auth("secret")
    with Client(etcd.url) as stranger, pytest.raises(Refused, match="user name is empty"):
        stranger.mapping("config/")


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("seed", range(2))
async def test_mapping_converges_after_faults_and_compactions(seed: int) -> None:
    random = Random(seed)
    with Cluster(3) as cluster:
        direct = cluster.endpoints
        cluster.inject_faults(seed)
        async with (
            asyncio.timeout(2 * WAIT_SECONDS),
            AsyncClient(direct) as writer,
            AsyncClient(cluster.endpoints) as client,
        ):
            changes = Changes()
            config = await client.mapping("k/", on_change=changes)
            seen: dict[str, bytes] = {}
            for number in range(200):
                key = f"k/{random.randrange(8)}"
                if random.random() < 0.3:
                    await writer.delete(key)
                else:
                    revision = await writer.put(key, str(number))
                    if random.random() < 0.3:
                        await writer.compact(revision)
                await asyncio.sleep(random.uniform(0, 0.01))
            await writer.put("k/last", "")
            await changes.until(lambda: "k/last" in config)
            found = await writer.get_prefix("k/")
            assert config == {kv.key: kv.value for kv in found.kvs}
            await changes.until(lambda: any(change.kv.key == "k/last" for change in changes.events))
            for event in changes.events:
                if event.is_deletion:
                    seen.pop(event.kv.key, None)
                else:
                    seen[event.kv.key] = event.kv.value
            assert config == seen


@pytest.mark.parametrize("is_before_read", [True, False])
@pytest.mark.parametrize("resets", [True, False])
@pytest.mark.asyncio
async def test_mapping_notices_what_happens_around_its_read(
    etcd: Server, client: AsyncClient, monkeypatch, is_before_read: bool, resets: bool
) -> None:
    """After a reset, the new value has the same revision as the old one."""

    def interfere() -> None:
        if resets:
            etcd.reset()
        etcd.client.put("config/port", "new")

    async def read_once(*args):
        monkeypatch.undo()
        if is_before_read:
            interfere()
        response = await client._gateway.call(*args)
        if not is_before_read:
            interfere()
        return response

    await client.put("config/port", "old")
    monkeypatch.setattr(client._gateway, "call", read_once)
    changes = Changes()
    config = await client.mapping("config/", on_change=changes)
    await client.put("config/z", "last")
    await changes.until(lambda: b"last" in [event.kv.value for event in changes.events])
    assert config == {"config/port": b"new", "config/z": b"last"}
    assert len(changes.events) == (1 if is_before_read else 2)
