"""Every public `async with` releases what it has, at whichever of its waits it is cancelled."""

import asyncio
import os
import threading
import types
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import raft
import raft.testing
from pyetcd import embed, testing
from pyetcd.client import AsyncClient, v2
from raft.objects import Lock, Objects
from scripts.harness.processes import free_port
from tests.pyetcd.member_world import in_loop
from tests.support.polling import until

pytestmark = [
    pytest.mark.slow,
    # In an anyio cancel scope, every wait after the first one is cancelled too.
    pytest.mark.parametrize("repeats", [False, True], ids=["once", "repeatedly"]),
]

# A leaked lock or lease must not expire while the test waits for its release.
TTL_SECONDS = 600
PATIENCE_SECONDS = 20
Manager = AbstractAsyncContextManager[Any]


@types.coroutine
def cancelled_at(position: int, work: Awaitable[None], *, repeats: bool) -> Generator[Any, Any]:
    """Await `work`, and cancel the current task at the wait with this number."""
    task, steps = asyncio.current_task(), work.__await__()
    resume, value = steps.send, None
    for number in count():
        try:
            waited = resume(value)
        except StopIteration:
            return
        if number == position or (repeats and number > position):
            task.cancel()
        try:
            resume, value = steps.send, (yield waited)
        except asyncio.CancelledError as error:
            resume, value = steps.throw, error


async def cancel_everywhere(
    create: Callable[[], Manager], check: Callable[[], Awaitable[None]], *, repeats: bool
) -> None:
    async def use() -> None:
        async with create():
            await asyncio.sleep(0)

    async def run(position: int) -> None:
        await cancelled_at(position, use(), repeats=repeats)

    for position in count():
        task = asyncio.create_task(run(position))
        await asyncio.wait([task])
        await check()
        if not task.cancelling():
            task.result()
            assert position > 0
            return
        assert task.cancelled(), f"the cancellation at wait {position} was lost"


def resources() -> set[object]:
    """Return the tasks, the threads outside the loop's own pool, and the open files and sockets."""
    threads = {thread for thread in threading.enumerate() if not thread.name.startswith("asyncio")}
    files = {os.path.realpath(path) for path in Path("/proc/self/fd").iterdir() if path.exists()}
    return asyncio.all_tasks() | threads | files


def embedded_member(directory: Path, peer: str, client: str) -> Manager:
    return embed.Server(
        f"--data-dir={directory}/member",
        "--audit-log",
        f"--audit-log-output={directory}/audit",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster=default={peer}",
    )


SERVERS: dict[str, Callable[[Path, str, str], Manager]] = {
    "embed.Server": embedded_member,
    "testing.Server": lambda *_: testing.Server(),
    "testing.Cluster": lambda *_: testing.Cluster(1),
    "raft.Server": lambda path, peer, _: raft.Server(1, Objects(), path, peer, founders={1: peer}),
    "raft.testing.Cluster": lambda *_: raft.testing.Cluster(Objects, servers=2),
}


@pytest.mark.parametrize("name", SERVERS)
@in_loop
async def test_server_releases_its_ports_files_threads_and_tasks(name, repeats, tmp_path):
    urls = [f"http://127.0.0.1:{free_port()}" for _ in range(2)]

    async def check() -> None:
        # A start that was cancelled may only just have begun, in a thread.
        await asyncio.sleep(0.05)
        await until(lambda: resources() <= before, PATIENCE_SECONDS)

    async with SERVERS[name](tmp_path, *urls):
        pass  # The first start also creates what the process keeps for later ones.
    before = resources()
    await cancel_everywhere(lambda: SERVERS[name](tmp_path, *urls), check, repeats=repeats)


BLOCKS: dict[str, Callable[[AsyncClient], Manager]] = {
    "lease": lambda client: client.lease(TTL_SECONDS),
    "register": lambda client: client.register("key", "value", ttl_seconds=TTL_SECONDS),
    "lock": lambda client: client.lock("name", ttl_seconds=TTL_SECONDS, wait_seconds=60),
    "read_lock": lambda client: client.read_lock("name", ttl_seconds=TTL_SECONDS),
    "semaphore": lambda client: client.semaphore("name", 2, ttl_seconds=TTL_SECONDS),
    "campaign": lambda client: client.campaign("name", "value", ttl_seconds=TTL_SECONDS),
    "watch": lambda client: client.watch("key"),
    "watch_prefix": lambda client: client.watch_prefix("key"),
    "observe": lambda client: client.observe("name"),
}


@pytest.mark.parametrize("name", BLOCKS)
@in_loop
async def test_block_of_the_client_leaves_no_key_or_task(name, repeats, etcd):
    async with AsyncClient(etcd.url) as client:

        async def check() -> None:
            await until(lambda: asyncio.all_tasks() <= before, PATIENCE_SECONDS)
            assert not etcd.client.get_prefix("").kvs

        await client.get("key")
        before = asyncio.all_tasks()
        await cancel_everywhere(lambda: BLOCKS[name](client), check, repeats=repeats)


@in_loop
async def test_lock_of_the_v2_client_is_free_again(repeats, etcd):
    async with v2.Client(etcd.url) as client:

        async def check() -> None:
            async with asyncio.timeout(PATIENCE_SECONDS), v2.Lock(client, "name"):
                pass

        await cancel_everywhere(
            lambda: v2.Lock(client, "name", ttl_seconds=TTL_SECONDS), check, repeats=repeats
        )


@in_loop
async def test_lock_of_a_raft_server_is_free_again(repeats):
    async with raft.testing.Cluster(Objects, servers=1) as cluster:
        server = await cluster.leader()

        async def check() -> None:
            async with asyncio.timeout(PATIENCE_SECONDS), Lock(server, "name"):
                pass

        await cancel_everywhere(lambda: Lock(server, "name", TTL_SECONDS), check, repeats=repeats)


@pytest.mark.parametrize("kind", [AsyncClient, v2.Client])
@in_loop
async def test_client_closes_its_connections(kind, repeats, etcd):
    @asynccontextmanager
    async def write() -> AsyncIterator[None]:
        async with kind(etcd.url) as client:
            await (client.put if kind is AsyncClient else client.set)("key", "value")
            yield

    async def check() -> None:
        await until(lambda: resources() <= before, PATIENCE_SECONDS)

    before = resources()
    await cancel_everywhere(write, check, repeats=repeats)
