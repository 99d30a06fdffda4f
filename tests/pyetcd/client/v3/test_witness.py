"""A watch or mapping continues after a reconnection only if the history is still the same."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, closing
from urllib.parse import urlsplit

import pytest

from pyetcd.client import AsyncClient, Compacted, etcd3
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.watch_connection import WatchConnection
from pyetcd.client.v3.witness import RECENT_KEYS
from pyetcd.testing import Server
from tests.pyetcd.client.v3.relay import Relay
from tests.pyetcd.client.v3.servers import SERVERS, command_of
from tests.support.polling import until

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]

MANY = [(f"k{number:02}", "v") for number in range(2 * RECENT_KEYS)]
LARGE = "v" * 300_000
# The writes before the watch starts, those that it sees, and those of the other history instead.
# A value of None deletes the key.
HISTORIES = {
    "no event": ([("k", "blue")], [], [("k", "green")]),
    "missing key": ([("other", "")], [], [("k", "green")]),
    "extra key": ([("k", "1"), ("other", "")], [], [("k", "1"), ("k2", "")]),
    "lost write": ([("k", "1")], [("k", "2")], [("k", "1"), ("other", "")]),
    "lost key": ([("k", "1")], [("k2", "")], [("k", "1"), ("other", "")]),
    "lost deletion": ([("k", "1")], [("k", None)], [("k", "1"), ("other", "")]),
    "large range": (MANY, [("k12", "blue")], [*MANY, ("k12", "green")]),
    "second key": ([("k1", ""), ("k2", "blue")], [], [("k1", ""), ("k2", "green")]),
    "large event": (MANY, [("k12", LARGE + "blue")], [*MANY, ("k12", LARGE + "green")]),
    "lost write before a large key that was deleted": (
        [("k", "1")],
        [("k", "2"), ("k2", LARGE), ("k2", None)],
        [("k", "1"), *[("other", "")] * 3],
    ),
}


@pytest.fixture(scope="module", params=SERVERS)
def clusters(request: pytest.FixtureRequest) -> Iterator[list[Server]]:
    with ExitStack() as stack:
        yield [stack.enter_context(Server(command=command_of(request.param))) for _ in range(2)]


async def write(server: Server, writes: list[tuple[str, str | None]]) -> None:
    async with AsyncClient(server.url) as client:
        for key, value in writes:
            await (client.delete(key) if value is None else client.put(key, value))


def align(clusters: list[Server]) -> None:
    """Delete the watched keys, and bring both clusters to the same revision."""
    for server in clusters:
        server.client.put("k", "")
        server.client.delete_prefix("")
    while lead := clusters[0].client.status().revision - clusters[1].client.status().revision:
        clusters[lead > 0].client.put("other", "")


def redirect(relay: Relay, server: Server) -> None:
    relay._member = urlsplit(server.url)
    for task in relay._tasks:
        task.cancel()


@pytest.mark.parametrize("name", HISTORIES)
@pytest.mark.parametrize("is_same", [False, True])
async def test_another_history_is_noticed_and_the_same_one_is_followed(clusters, name, is_same):
    before, seen, other = HISTORIES[name]
    align(clusters)
    blue, green = clusters
    await write(green, [*(before + seen if is_same else other), ("k-new", "")])
    await write(blue, before)
    async with (
        Relay(blue.url) as relay,
        AsyncClient(relay.url) as client,
        client.watch_prefix("k", wait_seconds=20) as events,
    ):
        changes = []
        mapping = await client.mapping("k", on_change=changes.append)
        for change in seen:
            await write(blue, [change])
            await anext(events)
            await until(lambda: bool(changes))
            changes.clear()
        redirect(relay, green)
        if is_same or not seen:  # Without an event, only the mapping has keys to compare.
            assert (await anext(events)).kv.key == "k-new"
        else:
            with pytest.raises(Compacted):
                await anext(events)
        async with asyncio.timeout(20):
            await until(lambda: "k-new" in mapping)
        assert mapping == {kv.key: kv.value for kv in green.client.get_prefix("k").kvs}


@pytest.mark.parametrize("clusters", ["etcd"], indirect=True)  # Only these two differ in their ID.
@pytest.mark.parametrize("is_same", [False, True])
async def test_after_a_compaction_only_the_same_cluster_is_followed(clusters, is_same: bool):
    align(clusters)
    blue, target = clusters[0], clusters[not is_same]
    async with (
        Relay(blue.url) as relay,
        AsyncClient(relay.url) as client,
        client.watch_prefix("k", wait_seconds=20) as events,
    ):
        for server, color in zip(clusters, ("blue", "green"), strict=True):
            await write(server, [("k", color)])
        await anext(events)
        mapping = await client.mapping("k")
        redirect(relay, target)
        # This blocks the loop. The next event survives, but the state before it does not.
        target.client.compact(target.client.put("k-new", ""))
        if is_same:
            assert (await anext(events)).kv.key == "k-new"
        else:
            with pytest.raises(Compacted):
                await anext(events)
        async with asyncio.timeout(20):
            await until(lambda: "k-new" in mapping)
        assert mapping["k"] == target.client.get_value("k")


@pytest.mark.parametrize("clusters", ["etcd"], indirect=True)
async def test_new_cluster_id_is_logged_by_an_idle_watch_and_checked_by_a_lock(clusters, caplog):
    align(clusters)
    blue, green = clusters
    async with Relay(blue.url) as relay, AsyncClient(relay.url) as client:
        with closing(WatchConnection(client._gateway, (b"k", b""))) as of_lock:
            await of_lock.open()
            async with client.watch("k", wait_seconds=20) as events:
                redirect(relay, green)
                await write(green, [("k", "green")])
                assert (await anext(events)).kv.value == b"green"
                with pytest.raises(Compacted):
                    await of_lock.next()
    assert caplog.text.count("a watch continues on cluster") == 1


@pytest.mark.parametrize("clusters", ["etcd"], indirect=True)
async def test_new_cluster_id_ends_the_idle_watch_of_a_program_that_recovers_itself(clusters):
    align(clusters)
    blue, green = clusters
    async with Relay(blue.url) as relay:
        with etcd3.client(relay.url, reconnect_seconds=60) as client:
            events, _ = await asyncio.to_thread(client.watch, "k")
            redirect(relay, green)
            await write(green, [("k", "green")])
            with pytest.raises(etcd3.exceptions.ConnectionFailedError):
                await asyncio.to_thread(next, events)


@pytest.fixture
def values_read(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The values that the responses to range requests have carried."""
    values, call = [], GatewayClient.call

    async def recording(*arguments, **options):
        response = await call(*arguments, **options)
        values.extend(kv.value for kv in getattr(response, "kvs", ()))
        return response

    monkeypatch.setattr(GatewayClient, "call", recording)
    return values


@pytest.mark.parametrize("is_namespace", [False, True])
async def test_slow_watch_rejoins_its_stream_without_a_check(
    etcd: Server, values_read, is_namespace: bool
):
    async with AsyncClient(etcd.url) as client:
        view = client.namespace("app/") if is_namespace else client
        async with view.watch("k", wait_seconds=20) as slow, view.watch("k") as fast:
            revisions = []
            for _ in range(12):
                revisions.append(await view.put("k", LARGE))
                await anext(fast)
            await until(lambda: len(etcd.watched()) == 1)
            assert [(await anext(slow)).kv.mod_revision for _ in revisions] == revisions
    assert len(values_read) == 0
