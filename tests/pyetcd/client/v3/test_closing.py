"""A client that is closed while others wait for it."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from threading import Event, Thread
from typing import Any

import pytest

from pyetcd.client import AsyncClient, Client, ClientError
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
