"""The client's methods, at a member of pyetcd and at a real etcd."""

import asyncio
import gc
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import CancelledError
from contextlib import suppress

import pytest
import pytest_asyncio

from pyetcd.client import (
    AsyncClient,
    Client,
    Compacted,
    Compare,
    Delete,
    Get,
    LeaseLost,
    Put,
    Refused,
)
from pyetcd.client.errors import Closed
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseGrantResponse
from pyetcd.protocol.messages.lock import LockRequest, LockResponse
from pyetcd.testing import Server
from tests.pyetcd.client.v3.interruption import interrupted
from tests.pyetcd.client.v3.servers import SERVERS, command_of

pytestmark = pytest.mark.slow

WAIT_SECONDS = 20


@pytest.fixture(scope="module", params=SERVERS)
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    """The client URL of a server."""
    with Server(command=command_of(request.param)) as etcd:
        yield etcd.url


@pytest_asyncio.fixture
async def client(url: str) -> AsyncIterator[AsyncClient]:
    """A client of an empty store."""
    async with AsyncClient(url) as client, asyncio.timeout(WAIT_SECONDS):
        await client.delete_prefix("")
        yield client


@pytest.mark.asyncio
async def test_key_has_its_value_and_revisions(client: AsyncClient) -> None:
    assert await client.get("a") is None
    created = await client.put("a", "1")
    changed = await client.put("a", b"\xff\x00")
    found = await client.get("a")
    assert found is not None
    assert (found.key, found.value, found.version) == ("a", b"\xff\x00", 2)
    assert (found.create_revision, found.mod_revision) == (created, changed)
    assert await client.delete("a")
    assert not await client.delete("a")


@pytest.mark.asyncio
async def test_prefix_selects_exactly_its_keys(client: AsyncClient) -> None:
    # The second key ends with a byte that is not UTF-8.
    keys = ["a", "a/\udcff", "a/é", "a0", "b"]
    for key in keys:
        last = await client.put(key, key.encode(errors="surrogateescape"))
    listing = await client.get_prefix("a/")
    assert listing.revision == last
    assert [kv.key for kv in listing.kvs] == ["a/é", "a/\udcff"]
    assert [kv.key for kv in (await client.get_prefix("a/\udcff")).kvs] == ["a/\udcff"]
    assert len((await client.get_prefix("")).kvs) == 5
    in_range = await client.get_range("", "a0", limit=2, keys_only=True)
    assert [(kv.key, kv.value) for kv in in_range.kvs] == [("a", b""), ("a/é", b"")]
    assert (await client.get_prefix("a", limit=2)).kvs[1].value == "a/é".encode()
    assert await client.count_prefix("a/") == 2
    assert await client.count_prefix("", revision=last - 1) == 4
    assert await client.delete_prefix("a/") == 2
    assert [kv.key for kv in (await client.get_prefix("")).kvs] == ["a", "a0", "b"]


@pytest.mark.asyncio
async def test_transaction_executes_exactly_one_branch(client: AsyncClient) -> None:
    await client.put("stock", "3")
    buy = [Put("stock", "2"), Put("sold", "1"), Get("stock"), Get("none")]
    has_three = Compare("stock", "value", "==", "3")
    first = await client.txn([has_three], buy, [Get("stock")])
    second = await client.txn([has_three], buy, [Get("stock"), Delete("sold")])
    assert first.succeeded
    assert [None if kv is None else kv.value for kv in first.found] == [b"2", None]
    assert not second.succeeded
    assert second.revision == first.revision + 1
    assert await client.get("sold") is None


@pytest.mark.asyncio
async def test_parts_of_a_transaction_can_be_generators(client: AsyncClient) -> None:
    keys = ["a", "b"]
    for is_missing in (True, False):
        missing = (Compare(key, "version", "==", 0) for key in keys)
        result = await client.txn(missing, (Put(key, "new") for key in keys))
        assert result.succeeded == is_missing
        assert len((await client.get_prefix("")).kvs) == 2


@pytest.mark.asyncio
async def test_comparison_covers_each_field(client: AsyncClient) -> None:
    async with client.lease() as lease:
        revision = await client.put("a", "5", lease=lease)
        true = [
            Compare("a", "version", "==", 1),
            Compare("a", "create_revision", ">", revision - 1),
            Compare("a", "mod_revision", "<", revision + 1),
            Compare("a", "lease", "==", lease.id),
            Compare("a", "value", "!=", "4"),
            Compare("missing", "version", "==", 0),
        ]
        assert (await client.txn(true, [Get("a")])).succeeded
        for wrong in (Compare("a", "lease", "==", 1), Compare("missing", "value", "!=", "")):
            assert not (await client.txn([*true, wrong], [Get("a")])).succeeded


@pytest.mark.asyncio
async def test_watch_returns_changes_after_its_start(client: AsyncClient) -> None:
    revision = await client.put("w/a", "1")
    async with (
        client.watch_prefix("w/") as new,
        client.watch("w/a", start_revision=revision) as all_events,
    ):
        await client.put("w/b", "x" * 300_000)
        await client.delete("w/a")
        found = [await anext(new) for _ in range(2)]
        assert [(event.kv.key, len(event.kv.value)) for event in found] == [
            ("w/b", 300_000),
            ("w/a", 0),
        ]
        assert [event.is_deletion for event in found] == [False, True]
        assert [(await anext(all_events)).is_deletion for _ in range(2)] == [False, True]


@pytest.mark.asyncio
async def test_watch_closes_when_its_context_exits(client: AsyncClient) -> None:
    async with client.watch("k") as events:
        await client.put("k", "1")
        await anext(events)
    with pytest.raises(Closed, match="was closed when its `with` block exited"):
        await anext(events)


@pytest.mark.asyncio
async def test_watch_returns_the_previous_value_with_each_change(client: AsyncClient) -> None:
    revision = await client.put("a", "1")
    await client.put("a", "2")
    await client.delete("a")
    async with client.watch("a", start_revision=revision, with_previous=True) as events:
        before = [(await anext(events)).previous for _ in range(3)]
    assert [kv and kv.value for kv in before] == [None, b"1", b"2"]


@pytest.mark.asyncio
async def test_watch_of_compacted_revision_reports_where_to_resume(client: AsyncClient) -> None:
    first = await client.put("a", "1")
    last = await client.put("a", "2")
    await client.compact(last)
    async with client.watch("a", start_revision=first) as events:
        with pytest.raises(Compacted, match=f"before revision {last} ") as caught:
            await anext(events)
    assert caught.value.revision == last


@pytest.mark.asyncio
async def test_leased_keys_are_deleted_when_the_context_exits(client: AsyncClient) -> None:
    async with client.lease(3) as lease, client.watch("clock") as events:
        await client.put("a", "1", lease=lease)
        # Nobody renews the other lease, which has the same TTL.
        await client._gateway.call(LeaseGrantRequest(TTL=3, ID=7), LeaseGrantResponse)
        await client.put("clock", "", lease=7)
        assert [(await anext(events)).is_deletion for _ in range(2)] == [False, True]
        assert lease.is_held
        assert await client.get("a") is not None
    assert not lease.is_held
    assert await client.get("a") is None


@pytest.mark.asyncio
async def test_losing_a_lease_cancels_the_body_of_its_context(client: AsyncClient) -> None:
    async def lose_lease() -> None:
        async with client.lease(2) as lease:
            await client.lease_revoke(lease.id)
            await asyncio.Event().wait()

    with pytest.raises(LeaseLost):
        await lose_lease()
    task = asyncio.current_task()
    assert task is not None
    assert not task.cancelling()


@pytest.mark.asyncio
async def test_short_lease_context_reports_a_lost_lease_on_exit(client: AsyncClient) -> None:
    with pytest.raises(LeaseLost):
        async with client.lease() as lease:
            await client.lease_revoke(lease.id)


@pytest.mark.asyncio
async def test_registered_key_is_recreated_after_its_lease_is_lost(client: AsyncClient) -> None:
    async with client.watch("services/web") as events:
        async with client.register("services/web", "10.0.0.5", ttl_seconds=2):
            registered = (await anext(events)).kv
            await client.lease_revoke(registered.lease)
            assert (await anext(events)).is_deletion
            assert (await anext(events)).kv.value == b"10.0.0.5"
        assert (await anext(events)).is_deletion


@pytest.mark.asyncio
@pytest.mark.parametrize("seconds", [0, 0.01])
@pytest.mark.parametrize(
    ("value", "shown"),
    [("web1:7", "web1:7"), ("", "l/z"), ("a\nb", "a\\nb"), ("x" * 200, "x" * 100)],
)
async def test_lock_timeout_names_the_owner_and_not_a_waiter(
    client: AsyncClient, seconds: float, value: str, shown: str
) -> None:
    await client.put("l/z", value)
    await client.put("l/a", "waiter")
    with pytest.raises(TimeoutError) as raised:
        async with client.lock("l", wait_seconds=seconds):
            raise AssertionError("two owners")
    assert str(raised.value).splitlines()[1:] == [f"last known owner: '{shown}'"]


@pytest.mark.asyncio
async def test_lock_that_times_out_leaves_no_key(client: AsyncClient) -> None:
    async with client.lock("l") as owner:
        for seconds in (0.1, 0):
            text = (
                f"did not get the lock l within {seconds} s; the value of the oldest key below l/"
            )
            with pytest.raises(TimeoutError, match=text):
                async with client.lock("l", wait_seconds=seconds):
                    raise AssertionError("two owners")
        assert [kv.key for kv in (await client.get_prefix("l/")).kvs] == [owner.key]


@pytest.mark.asyncio
async def test_lock_interoperates_with_the_servers_lock_service(client: AsyncClient) -> None:
    async with client.watch_prefix("l/") as events:
        async with client.lock("l") as lock:
            assert (await anext(events)).kv.key == lock.key
            waiting = asyncio.create_task(client._gateway.call(LockRequest(b"l"), LockResponse))
            key = (await anext(events)).kv.key
            assert not waiting.done()
        assert (await waiting).key == key.encode()
        with pytest.raises(TimeoutError):
            async with client.lock("l", wait_seconds=0.1):
                raise AssertionError("two owners")


@pytest.mark.asyncio
async def test_observer_sees_leaders_in_order(client: AsyncClient) -> None:
    assert await client.leader("e") is None
    async with client.observe("e") as leaders:
        assert await anext(leaders) is None
        async with client.campaign("e", "one") as leadership:
            leader = await anext(leaders)
            assert leader is not None
            assert leader.value == b"one"
            assert leader == await client.leader("e")
            await client.put(leadership.key, "new address", lease=leadership.lease)
            leader = await anext(leaders)
            assert leader is not None
            assert leader.value == b"new address"
        assert await anext(leaders) is None


@pytest.mark.asyncio
async def test_refusal_includes_the_reason_from_the_server(client: AsyncClient) -> None:
    with pytest.raises(Refused, match="etcdserver: key is not provided"):
        await client.put("", "")


def test_blocking_client_has_the_same_methods(url: str) -> None:
    with Client(url) as client:
        client.put("a", "1")
        found = client.get("a")
        assert found is not None
        assert found.value == b"1"
        with client.watch("a") as events, client.lock("l", ttl_seconds=30) as lock:
            client.put("a", "2", lease=lock.lease)
            assert next(events).kv.value == b"2"
            with pytest.raises(TimeoutError), client.lock("l", wait_seconds=0.1):
                raise AssertionError("two owners")
        assert client.get("a") is None


def test_blocking_lease_context_raises_a_lost_lease_only_on_exit(url: str) -> None:
    def lose_lease(client: Client) -> None:
        with client.lease(2) as lease:
            client.lease_revoke(lease.id)
            while lease.is_held:
                client.get("a")

    with Client(url) as client, pytest.raises(LeaseLost):
        lose_lease(client)


def test_lost_lease_does_not_mask_an_exception_from_the_body(url: str) -> None:
    def lose_lease(client: Client) -> None:
        with client.lease() as lease:
            client.lease_revoke(lease.id)
            raise ZeroDivisionError

    with Client(url) as client, pytest.raises(ZeroDivisionError):
        lose_lease(client)


def test_unclosed_client_prints_nothing(url: str) -> None:
    script = f"""
from pyetcd.client import Client
collected, open_at_exit = Client({url!r}), Client({url!r})
collected.get("a"), open_at_exit.get("a")
del collected
"""
    command = [sys.executable, "-W", "error", "-c", script]
    ended = subprocess.run(command, capture_output=True, check=True, timeout=WAIT_SECONDS)
    assert ended.stderr == b""


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_unclosed_asyncio_client_warns_how_to_close_it(
    url: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def forget() -> None:
        await AsyncClient(url).get("k")

    asyncio.run(forget())
    gc.collect()
    assert "open it with `async with`, or call `await client.close()`" in caplog.text


def test_blocking_call_can_be_interrupted(etcd: Server) -> None:
    # Not against etcd 3.5.1, which panics if a read-only transaction is cancelled while it runs.
    url = etcd.url
    with (
        Client(url) as client,
        client.lock("l"),
        # Shorter than the TTL, which deletes the key of a lock that was not released.
        client.watch_prefix("l/", wait_seconds=7) as events,
    ):
        with interrupted(after=lambda: next(events)), Client(url) as other, other.lock("l"):
            raise AssertionError("two owners")
        assert next(events).is_deletion


def test_buffered_events_are_returned_without_a_thread_switch(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"b/{number:02}" for number in range(100)]
    with Client(url) as client:
        client.txn([], [Put(name, "") for name in names])
        with client.watch_prefix("b/") as events:
            client.delete_prefix("b/")
            found = [next(events)]
            with monkeypatch.context() as patched:
                patched.setattr(client, "_run", None)
                for event in events:
                    found.append(event)
                    if len(found) == 50:
                        break
                found += [next(events) for _ in names[50:]]
            assert [event.kv.key for event in found] == names
            client.put("b/later", "")
            assert next(events).kv.key == "b/later"


def test_closed_client_returns_no_buffered_events(url: str) -> None:
    with Client(url) as client:
        client.txn([], [Put("c/1", ""), Put("c/2", "")])
        with suppress(RuntimeError), client.watch_prefix("c/") as events:
            client.delete_prefix("c/")
            next(events)
            client.close()
            with pytest.raises(RuntimeError, match="the client is closed"):
                next(events)


def test_closed_client_raises_and_can_be_closed_again() -> None:
    with Client("http://127.0.0.1:1") as client:
        client.close()
    with pytest.raises(RuntimeError, match="the client is closed"):
        client.get("k")
    with pytest.raises(RuntimeError, match="the client is closed"), client.lock("l"):
        raise AssertionError("locked")


def test_closing_the_client_inside_a_context_is_reported(url: str) -> None:
    client = Client(url)
    with pytest.raises(RuntimeError, match="the client is closed"), client.watch("k"):
        client.close()
    client = Client(url)
    with pytest.raises(LeaseLost), client.lock("l"):
        client.close()


def test_exception_from_a_context_that_closes_its_client_is_raised(url: str) -> None:
    def fail() -> None:
        client.close()
        raise ZeroDivisionError

    client = Client(url)
    with pytest.raises(ZeroDivisionError), client.lock("l"):
        fail()


def test_calls_terminate_while_another_thread_closes_the_client(url: str) -> None:
    def use(client: Client) -> None:
        with suppress(RuntimeError):
            while True:
                with suppress(CancelledError):
                    client.get("k")

    for _ in range(10):
        client = Client(url)
        threads = [threading.Thread(target=use, args=[client], daemon=True) for _ in range(4)]
        for thread in threads:
            thread.start()
        client.get("k")
        client.close()
        for thread in threads:
            thread.join(WAIT_SECONDS)
            assert not thread.is_alive()
