"""The Python clients aetcd (gRPC) and etcd3gw (JSON) work with pyetcd."""

import asyncio
from collections.abc import Callable
from itertools import islice

import pytest

from pyetcd.testing import Server

aetcd = pytest.importorskip("aetcd", reason="aetcd is not installed")
etcd3gw = pytest.importorskip("etcd3gw", reason="etcd3gw is not installed")

pytestmark = pytest.mark.slow


def test_aetcd_uses_keys_watches_leases_and_locks(etcd: Server) -> None:
    async def use() -> None:
        async with aetcd.Client(etcd.host, etcd.port) as client:
            watch = await client.watch_prefix(b"a/")
            events = aiter(watch)
            await client.put(b"a/1", b"x")
            assert await client.replace(b"a/1", b"x", b"y")
            assert not await client.replace(b"a/1", b"x", b"z")
            assert (await anext(events)).kv.value == b"x"
            assert (await anext(events)).kv.value == b"y"
            await watch.cancel()
            lease = await client.lease(60)
            await client.put(b"a/2", b"z", lease)
            assert [kv.key for kv in await client.get_prefix(b"a/")] == [b"a/1", b"a/2"]
            await lease.revoke()
            assert await client.get(b"a/2") is None
            lock, other = client.lock(b"job"), client.lock(b"job")
            assert await lock.acquire()
            assert not await other.acquire(timeout=0)
            assert await lock.release()
            assert await other.acquire()

    asyncio.run(use())


# Not with the fixture `etcd`, because the threads of ended watches take a second to end.
def test_etcd3gw_uses_keys_watches_leases_and_locks(etcd_factory: Callable[[], Server]) -> None:
    etcd = etcd_factory()
    client = etcd3gw.client(etcd.host, etcd.port)
    try:
        assert client.create("a/1", "x")
        assert not client.create("a/1", "y")
        events, cancel = client.watch_prefix("a/", start_revision=2)
        assert client.replace("a/1", "x", "y")
        assert [event["kv"]["value"] for event in islice(events, 2)] == [b"x", b"y"]
        cancel()
        lease = client.lease(60)
        client.put("a/2", "z", lease)
        assert lease.refresh() == 60
        assert [metadata["key"] for _, metadata in client.get_prefix("a/")] == [b"a/1", b"a/2"]
        assert lease.revoke()
        assert client.get("a/2") == []
        with client.lock("job"):
            assert not client.lock("job").acquire()
        assert client.lock("job").acquire()
    finally:
        client.session.close()
