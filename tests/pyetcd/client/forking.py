"""Programs that fork while they use a client. The arguments are a function's name and an endpoint.

They run in their own process, because a fork would copy the test's servers, and because a child
must also survive the interpreter's normal exit.
"""

import sys

if __name__ == "__main__" and sys.argv[1].endswith("gevent"):
    from gevent import monkey

    monkey.patch_all()

import asyncio
import gc
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from pyetcd.client import AsyncClient, Client, Closed, InvalidSettings, renewal, tls_context, v2
from pyetcd.client.errors import PermissionDenied
from pyetcd.client.event_loop import new_event_loop
from pyetcd.client.v3.settings import follower, live


def connections() -> set[str]:
    """Return the inodes of the TCP connections that this process has open."""
    tables = Path("/proc/net/tcp").read_text() + Path("/proc/net/tcp6").read_text()
    tcp = {f"socket:[{line.split()[9]}]" for line in tables.splitlines()}
    opened = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            opened.add(os.readlink(descriptor))
    return opened & tcp


def in_child(work: Callable[[], object], exit: Callable[[int], object] = sys.exit) -> None:
    """Run `work` in a child, which must have none of this process's connections, and wait."""
    if (child := os.fork()) == 0:
        assert not connections()
        work()
        gc.collect()
        exit(0)
    assert os.waitpid(child, 0)[1] == 0


@contextmanager
def raises(kind: type[Exception], text: str = "") -> Iterator[None]:
    try:
        yield
    except kind as error:
        assert text in str(error)  # noqa: PT017
    else:
        raise AssertionError(f"expected {kind.__name__}")


def forked() -> object:
    return raises(RuntimeError, "this process was forked")


def unused_client(url: str, **options: object) -> None:
    client, closed = Client(url, **options), Client(url, **options)
    closed.close()
    view = client.namespace("app/")

    @view.lock("job")
    def job() -> None:
        assert client.leader("app/job").value.endswith(b":%d" % os.getpid())

    def work() -> None:
        job()
        in_child(job)
        with raises(Closed), closed.lock("job"):
            pass
        closed.close()
        client.close()
        with raises(Closed):
            view.get("k")

    in_child(work)
    job()


def busy_client(url: str, **options: object) -> None:
    client = Client(url, **options)
    # These blocks end in the parent only. The child exits from inside them.
    with (
        client.lock("held") as lock,
        client.register("registered", ""),
        client.watch("k") as events,
        client.mapping("k") as mapping,
        ExitStack() as stack,
    ):
        lease = stack.enter_context(client.lease())
        client.put("k", "parent", lease=lease)
        assert connections()

        def work() -> None:
            assert not lock.is_held
            assert not lease.is_held
            assert client.wait_lost(lock)
            for use in (events.__next__, mapping.keys, stack.close):
                with forked():
                    use()
            with forked(), client.lock("other", lease=lease):
                pass
            with raises(TimeoutError), client.lock("held", wait_seconds=0):
                pass
            with client.lock("other") as own, client.mapping("k") as own_mapping:
                assert own.is_held
                assert own_mapping["k"] == b"parent"
                client.put("k", "child", lease=lease.id)

        in_child(work)
        in_child(client.close)
        assert [next(events).kv.value for _ in range(2)] == [b"parent", b"child"]
        assert client.txn([lock.condition], []).succeeded
        assert client.get("k")
        assert client.get("registered")


def settings(url: str) -> None:
    """A child's first read catches up, and later changes reach both processes."""
    client = Client(url)
    client.put("app/n", "0")
    config, closed = (client.settings("app/", lambda keys: int(keys["n"])) for _ in range(2))
    closed.close()
    logging.disable(logging.WARNING)
    follower.START_SECONDS = live.START_SECONDS = 60

    def work(number: int) -> None:
        client.put("app/n", str(number))
        time.sleep(0.01)
        assert (config.value, config.error, closed.value) == (number, None, 0)
        assert isinstance(closed.error, Closed)
        config.wait_for(client.put("app/n", str(number + 1)))
        assert config.value == number + 1

    def rejected() -> None:
        client.put("app/n", "invalid")
        assert isinstance(config.error, InvalidSettings)
        assert config.value == 4

    in_child(lambda: (work(1), in_child(lambda: work(3), os._exit)), os._exit)
    in_child(lambda: (client.close(), config.value, config.close()), os._exit)
    config.wait_for()
    in_child(rejected, os._exit)


def reports(url: str) -> None:
    """A child reports under its own name, and leaves its parent's report alone when it exits."""
    client = Client(url)
    config = client.settings("app/", dict, report=True)

    def wait_for_reports(*pids: int) -> None:
        while {int(kv.key.split(":")[1]) for kv in client.get_prefix("app.").kvs} != {*pids}:
            time.sleep(0.01)

    wait_for_reports(os.getpid())
    parents_key = client.get_prefix("app.").kvs
    in_child(lambda: (config.value, wait_for_reports(os.getppid(), os.getpid())))
    wait_for_reports(os.getpid())
    assert client.get_prefix("app.").kvs == parents_key


def settings_without_access(url: str) -> None:
    """A child that is denied access keeps its parent's value, and catches up later."""
    root = Client(url, username="root", password="secret")
    root.user_add("app", "secret")
    root.user_grant_role("app", "root")
    config = Client(url, username="app", password="secret").settings("app/", dict)
    logging.disable(logging.WARNING)
    follower.START_SECONDS = live.START_SECONDS = 60
    root.user_revoke_role("app", "root")

    def work() -> None:
        assert (type(config.error), config.value) == (PermissionDenied, {})
        root.user_grant_role("app", "root")
        config.wait_for(root.put("app/n", "1"))
        assert config.value == {"n": "1"}

    in_child(work, os._exit)


def settings_with_gevent(url: str) -> None:
    settings(url)


def asyncio_settings(url: str) -> None:
    async def parent() -> None:
        async with AsyncClient(url) as client:
            config = await client.settings("app/", dict)

            async def child() -> None:
                assert config.value == {}
                await config.wait_for(await client.put("app/n", "1"))
                assert config.value == {"n": "1"}

            in_child(lambda: asyncio.run(child()), os._exit)
        # Closed settings need no event loop.
        in_child(lambda: (config.error, config.value), os._exit)

    asyncio.run(parent())


def with_gevent(url: str) -> None:
    """The loop's greenlet survives the fork, and must not register the parent's key again."""
    client = Client(url)
    # The lease is renewed four times a second, but a slow machine cannot lose it.
    renewal.RENEWALS_PER_TTL = 4 * 60
    with client.register("registered", "", ttl_seconds=60):

        def work() -> None:
            time.sleep(0.7)
            assert not connections()
            with client.lock("own"):
                pass

        in_child(work, os._exit)


def busy_loop(url: str) -> None:
    """A fork waits for a callback that holds a lock, and the loop continues afterwards."""
    client, held, has_started = Client(url), threading.Lock(), threading.Event()

    def callback() -> None:
        with held:
            has_started.set()
            time.sleep(0.05)

    def work() -> None:
        assert not held.locked()

    client._workers.get().loop.call_soon_threadsafe(callback)
    has_started.wait()
    in_child(work)
    with client.lock("after"):
        pass


def stopped_loop(url: str) -> None:
    """The child exits without closing the client, and closes its copy of the parent's loop."""
    client, loop = AsyncClient(url), new_event_loop()
    loop.run_until_complete(client.put("k", "v"))
    in_child(loop.close)
    # Only the loop's wake-up socket can end this wait.
    loop.run_until_complete(asyncio.to_thread(time.sleep, 0.01))
    loop.run_until_complete(client.close())
    loop.close()


def asyncio_clients(url: str, **options: object) -> None:
    """Fork inside a coroutine, as `multiprocessing` does."""
    client, old_client = AsyncClient(url, **options), v2.Client(url, **options)
    old_lock, watcher = v2.Lock(old_client, "held"), v2.Watcher(old_client, "/k")

    async def parent() -> None:
        block = client.lock("held")
        async with client, old_client, block as lock, old_lock, client.watch("k") as events:
            await client.mapping("k")
            with suppress(TimeoutError):
                await asyncio.wait_for(watcher.next(), 0.01)

            async def child() -> None:
                async with client, old_client:
                    assert not lock.is_held
                    assert not old_lock.held
                    assert old_lock.lost.is_set()
                    for iterator in (events, watcher):
                        with forked():
                            await anext(iterator)
                    assert not await lock.lease.revoke()
                    await old_lock.release()
                    async with client.lock("other"), v2.Lock(old_client, "other"):
                        await client.put("k", "child")

            in_child(lambda: asyncio.run(child()), os._exit)
            assert (await anext(events)).kv.value == b"child"
            assert (await client.txn([lock.condition], [])).succeeded
            assert (await old_client.get(old_lock.directory)).node.nodes

    asyncio.run(parent())


if __name__ == "__main__":
    name, url, *files = sys.argv[1:]
    paths = dict(zip(("ca_file", "cert_file", "key_file"), files, strict=False))
    globals()[name](url, **({"tls": tls_context(**paths)} if files else {}))
