"""A client that is closed while others wait for it."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from threading import Event, Thread
from typing import Any

import pytest

from pyetcd.client import AsyncClient, Client, ClientError, Closed, LeaseLost, v2
from pyetcd.client.v3.lease import _kept
from pyetcd.client.v3.loop_call import Latch
from pyetcd.testing import Server
from tests.support.polling import until

CALLS: dict[str, Callable[[Any], Any]] = {
    "watch": lambda client: client.watch("k"),
    "lock": lambda client: client.lock("l"),
}


@pytest.mark.parametrize("name", CALLS)
def test_close_fails_a_call_in_another_thread_with_the_reason(etcd: Server, name: str) -> None:
    client = Client(etcd.url)
    errors: list[str] = []

    def wait() -> None:
        try:
            with CALLS[name](client) as events:
                next(events)
        except ClientError as error:
            errors.append(str(error))

    with etcd.client.lock("l"):
        thread = Thread(target=wait)
        thread.start()
        key = "k" if name == "watch" else etcd.client.leader("l").key  # type: ignore[union-attr]
        while key not in etcd.watched():
            pass
        client.close()
        thread.join()
    assert errors == ["the client is closed"]


@pytest.mark.asyncio
async def test_close_fails_a_watch_in_another_task_with_the_reason(etcd: Server) -> None:
    client = AsyncClient(etcd.url)
    async with client.watch("k") as events:
        waiting = asyncio.ensure_future(anext(events))
        await until(lambda: "k" in etcd.watched())
        await client.close()
        with pytest.raises(ClientError, match="the client is closed"):
            await waiting


def test_blocking_client_does_not_retain_finished_calls_or_leases(etcd: Server) -> None:
    with Client(etcd.url) as client:
        with client.lease() as lease:
            pass
        assert lease not in _kept
        assert not client._workers.get().calls


@pytest.mark.asyncio
async def test_observer_stops_when_its_context_exits(etcd: Server) -> None:
    async with AsyncClient(etcd.url) as client:
        async with client.observe("e", wait_seconds=5) as leaders:
            assert await anext(leaders) is None
        with pytest.raises(ClientError, match="`with` block exited"):
            await anext(leaders)


@pytest.mark.parametrize("is_context", [False, True])
def test_interrupted_blocking_call_is_cancelled(
    etcd: Server, monkeypatch: pytest.MonkeyPatch, is_context: bool
) -> None:
    started, cancelled = Event(), Event()

    async def hang() -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    @asynccontextmanager
    async def hang_on_entry() -> AsyncIterator[None]:
        yield await hang()

    def interrupt(_: Latch) -> None:
        started.wait()
        raise KeyboardInterrupt

    with Client(etcd.url) as client:
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
            patch.setattr(Latch, "wait", interrupt)
            if is_context:
                client._hold(hang_on_entry()).__enter__()
            else:
                client._run(hang())
        assert cancelled.wait(20)


@pytest.mark.asyncio
async def test_closed_async_client_raises_until_it_is_entered_again(etcd: Server) -> None:
    async with AsyncClient(etcd.url) as client:
        view = client.namespace("app/")
    for closed in (client, view):
        with pytest.raises(Closed):
            await closed.get("k")
    async with client:
        assert await view.get("k") is None


@pytest.mark.asyncio
async def test_closing_an_async_client_gives_up_its_locks_and_keys(etcd: Server, caplog) -> None:
    async def hold(block: Any) -> None:
        async with block:
            await asyncio.Event().wait()

    async with AsyncClient(etcd.url) as other, other.lock("other") as kept:
        client = AsyncClient(etcd.url)
        blocks = client.lock("l"), client.lock("other"), client.register("r", "")
        holder, waiter, registration = (asyncio.create_task(hold(block)) for block in blocks)
        await until(lambda: etcd.client.count_prefix("") == 4 and kept.key in etcd.watched())
        await client.close()
        assert [kv.key for kv in etcd.client.get_prefix("").kvs] == [kept.key]
        errors = await asyncio.gather(holder, waiter, return_exceptions=True)
        assert [*map(type, errors)] == [LeaseLost, Closed]
        registration.cancel()
    assert caplog.messages == ["r is no longer registered, because its client was closed"]


@pytest.mark.asyncio
async def test_only_the_last_block_closes_an_async_client(etcd: Server, caplog) -> None:
    async with AsyncClient(etcd.url) as client, client.register("r", "v"):
        async with client, client.namespace("app/"):
            pass
        assert await client.get_value("r") == b"v"
    with pytest.raises(Closed):
        await client.get("r")
    assert not caplog.records


def test_only_the_last_block_closes_a_blocking_client(etcd: Server) -> None:
    with Client(etcd.url) as client:
        with client, client.namespace("app/"):
            pass
        assert client.get("k") is None
    with pytest.raises(Closed):
        client.get("k")


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("kind", [AsyncClient, v2.Client])
async def test_lock_survives_the_end_of_another_block_at_any_time(etcd: Server, kind) -> None:
    client = kind(etcd.url)

    async def hold(iterations: int) -> None:
        for _ in range(iterations):
            await asyncio.sleep(0)
        async with client, client.lock("l") if kind is AsyncClient else v2.Lock(client, "/l"):
            pass

    for iterations in range(10):
        async with client:
            await hold(0)
            holder = asyncio.create_task(hold(iterations))
            await asyncio.sleep(0)
        await holder


@pytest.mark.slow
def test_callbacks_and_snapshots_work_after_the_main_thread_has_returned(etcd, tmp_path) -> None:
    program = """
import sys, threading
from pyetcd.client import Client

client, changed = Client(sys.argv[1]), threading.Event()
client.mapping("k", on_change=lambda event: changed.set())

def work():
    threading.main_thread().join()
    client.put("k", "v")
    print(changed.wait(20), client.snapshot_save(sys.argv[2]) > 0)

threading.Thread(target=work).start()
"""
    command = [sys.executable, "-c", program, etcd.url, tmp_path / "db"]
    assert subprocess.check_output(command, text=True) == "True True\n"


def test_closing_a_mapping_stops_the_thread_of_its_callback(etcd: Server) -> None:
    before = {*threading.enumerate()}
    with etcd.client.mapping("k", on_change=print):
        (helper,) = (new for new in {*threading.enumerate()} - before if "helper" in new.name)
    helper.join(20)
    assert not helper.is_alive()


@pytest.mark.slow
@pytest.mark.every_build
def test_client_is_closed_only_after_all_exit_handlers(etcd: Server) -> None:
    program = """
import atexit, sys

atexit.register(lambda: print(client.count_prefix(""), other.close(), client.count_prefix("")))
from pyetcd.client import Client

client, other = Client(sys.argv[1]), Client(sys.argv[1])
blocks = client.lock("a", ttl_seconds=600), other.lock("b", ttl_seconds=600)
for block in blocks:
    block.__enter__()
sys.modules["pyetcd.client.v3.loop_thread"]._CLOSE_SECONDS = 60
"""
    result = subprocess.run([sys.executable, "-c", program, etcd.url], capture_output=True)
    assert (result.stdout, result.stderr) == (b"2 None 1\n", b"")
    assert etcd.client.count_prefix("") == 0


@pytest.mark.slow
@pytest.mark.parametrize("end", ["closed", "revoked"])
@pytest.mark.parametrize("fails", [False, True])
def test_blocking_block_reports_its_loss_unless_it_has_raised(
    etcd: Server, end: str, fails: bool
) -> None:
    def work(name: str, *arguments: object) -> None:
        with Client(etcd.url) as client, getattr(client, name)(*arguments, ttl_seconds=600) as held:
            if end == "closed":
                client.close()
                assert not held.is_held
            else:
                etcd.client.lease_revoke(getattr(held, "lease", held))
            if fails:
                raise ZeroDivisionError

    for block in (["lease"], ["lock", "a"], ["semaphore", "b", 2], ["campaign", "c", ""]):
        with pytest.raises(ZeroDivisionError if fails else LeaseLost):
            work(*block)
