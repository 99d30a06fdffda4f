"""Typical mistakes get an error that says what to write."""

import asyncio
import gc
import os
import pickle
import subprocess
import sys
import warnings
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from pyetcd.client import AsyncClient, Client, Compare, Get, Put, v2
from pyetcd.client.endpoints import Credentials
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.pyetcd.testing.calls import stop_clock

URL = "http://127.0.0.1:1"
Use = Callable[[Any], Any]


def generator(argument: object) -> Iterator[object]:
    yield argument


async def async_generator(argument: object) -> AsyncIterator[object]:
    yield argument


@pytest.fixture
def client() -> Any:
    with Client(URL) as client:
        yield client


@pytest.mark.parametrize(
    "use",
    [
        lambda client: next(client.watch("k")),
        lambda client: [*client.watch_prefix("k")],
        lambda client: next(client.observe("e")),
        lambda client: client.lock("l").is_held,
        lambda client: client.lease().id,
    ],
)
def test_use_without_a_with_statement_is_explained(client: Client, use: Use) -> None:
    with pytest.raises((TypeError, AttributeError), match=r"use a block: `with client\.lock"):
        use(client)


def test_decorator_that_would_release_before_the_function_runs_is_rejected(client: Client) -> None:
    async def coroutine() -> None: ...

    def generator() -> Iterator[int]:
        yield 1

    async def async_generator():
        yield 1

    for function in (coroutine, generator, async_generator):
        with pytest.raises(TypeError, match="would exit before it runs"):
            client.lock("l")(function)  # type: ignore[operator]


def test_forgotten_with_statement_is_reported(client: Client) -> None:
    with pytest.warns(RuntimeWarning, match="this call had no effect; use a block: `with"):
        client.lock("l")


@pytest.mark.slow
def test_garbage_collection_releases_no_lock(etcd: Server) -> None:
    client = ExitStack().enter_context(Client(etcd.url))
    lock = ExitStack().enter_context(client.lock("a"))
    gc.collect()
    assert lock.is_held
    assert etcd.client.leader("a")
    client.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_garbage_collection_releases_no_lock_under_asyncio(etcd: Server) -> None:
    async with AsyncClient(etcd.url) as client:
        block = weakref.ref(entered := client.lock("a"))
        lock = await entered.__aenter__()
        del entered
        gc.collect()
        assert await client.leader("a")
        assert lock.is_held
        await block().__aexit__(None, None, None)


@pytest.mark.slow
def test_program_exits_quietly_with_an_open_block(etcd: Server) -> None:
    code = (
        f"import os, pyetcd.client; pyetcd.client.Client('{etcd.url}').lock('a').__enter__()\n"
        "if os.fork(): os.wait()"
    )
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", code]
    assert not subprocess.run(command, capture_output=True, check=True).stderr


@pytest.mark.asyncio
async def test_use_without_async_with_is_explained() -> None:
    async with AsyncClient(URL) as client:
        with pytest.raises(TypeError, match=r"use a block: `async with client\.lock"):
            await client.lock("l")  # type: ignore[misc]
        with pytest.warns(RuntimeWarning, match="use a block: `async with"):
            client.lease()


def test_integer_like_types_are_accepted(etcd: Server) -> None:
    ten: Any = 20 / 2
    with Client(etcd.url, tls=False) as client:  # type: ignore[arg-type]
        revision: Any = str(client.put("k", "v"))
        with client.lease(ten) as lease:
            assert lease.ttl_seconds == 10
        assert client.get_prefix("k", revision=revision).revision == int(revision)
        with client.watch("k", start_revision=revision) as events:
            assert next(events).kv.value == b"v"


def test_negative_and_empty_arguments_mean_what_they_mean_in_etcd(etcd: Server) -> None:
    with Client(etcd.url) as client:
        client.put("a", "1")
        revision = client.put("b", "2")
        assert client.get_value("a", revision=-1) == b"1"
        listing = client.get_range("a", "c", limit=-1, revision=-1)
        assert (len(listing.kvs), listing.revision) == (2, revision)
        assert [kv.key for kv in client.get_range("a", "").kvs] == ["a"]
        with client.lease(ttl_seconds=0) as lease:
            assert lease.ttl_seconds > 0
        with pytest.warns(RuntimeWarning, match="use watch_prefix"), client.watch(""):
            pass


def test_expired_timeout_still_tries_once(etcd: Server) -> None:
    with Client(etcd.url) as client, client.lock("l", wait_seconds=-0.5):
        with pytest.raises(TimeoutError), client.lock("l", wait_seconds=-0.5):
            pass
        with client.watch("k", wait_seconds=-1) as events, pytest.raises(TimeoutError):
            next(events)


@pytest.mark.parametrize(
    ("use", "reason"),
    [
        (lambda client: client.lease(0.5).__enter__(), "ttl_seconds must be a whole number"),
        (lambda client: client.lock("l", wait_seconds="5").__enter__(), "wait_seconds must be a"),
        (lambda client: client.watch("k", start_revision=-1), "start_revision must be a whole"),
        (lambda client: client.get_prefix(5), "expected str or bytes, not 5"),
        (lambda client: client.delete_prefix(None), "expected str or bytes, not None"),
        (lambda client: client.revert_prefix(None, 1), "expected str or bytes, not None"),
        (lambda client: client.get_range(None, "b"), "expected str or bytes, not None"),
        (lambda client: client.get_range("a", None), "expected str or bytes, not None"),
        (lambda client: client.scan_range("a", None), "expected str or bytes, not None"),
        (lambda client: client.scan_prefix("a", page_size=0), "page_size must be a whole"),
        (lambda client: client.get_prefix("a", sort_by="mod"), "unknown sort_by 'mod'; use key"),
        (lambda client: client.get_prefix("a", min_mod_revision=0.5), "min_mod_revision must"),
        (lambda client: client.get_prefix("a", sort="key"), "unexpected keyword argument 'sort'"),
        (lambda client: client.txn([], [Get("a", prefix=True, end="b")]), "both prefix and end"),
        (lambda client: client.namespace(None), "expected str or bytes, not None"),
        (lambda client: client.lease_grant(0), "ttl_seconds must be a whole"),
        (lambda client: client.lease_revoke("5"), "a Lease or its ID, not '5'"),
        (lambda client: client.stm(asyncio.sleep), "cannot run a coroutine function"),
        (lambda client: client.put("k", "v", lease="5"), "a Lease or its ID, not '5'"),
        (lambda client: client.put("k", "v", ttl_seconds=0), "ttl_seconds must be a whole"),
        (lambda client: client.put("k", "v", lease=5, ttl_seconds=5), "a lease or ttl_seconds"),
        (lambda client: client.mapping("", on_change="no"), "on_change must be a function"),
        (lambda client: client.mapping("", on_change=asyncio.sleep), "use AsyncClient"),
        (lambda client: client.mapping("", on_change=generator), "on_change is a generator"),
        (lambda client: client.stm(print, conditions=[Get("a")]), "must be a list of Compare"),
        (lambda client: client.semaphore("s", 0), "limit must be a whole number of at least 1"),
        (lambda client: client.lock("l", lease="5").__enter__(), "a Lease or its ID, not '5'"),
        (lambda client: client.wait_lost("l"), "expected a Lock or a Lease, not 'l'"),
        (lambda client: client.txn([Get("a")], []), "takes Compare, not Get"),
        (lambda client: client.txn([], [("put", "a")]), "takes Get, Put, Delete, Txn, not"),
        (lambda client: client.txn([], Get("a")), r"must be a list; use \[Get\(key='a'\)\]"),
    ],
)
def test_argument_that_the_server_would_ignore_is_refused(
    client: Client, use: Use, reason: str
) -> None:
    with pytest.raises((TypeError, ValueError), match=reason):
        use(client)


@pytest.mark.parametrize("create", [Client, AsyncClient, v2.Client])
def test_client_repr_shows_its_address_and_pickling_fails(create: Callable[..., Any]) -> None:
    client = create(URL, username="ann", password="hush")
    assert repr(client) == f"<{create.__name__} {URL}>"
    with pytest.raises(TypeError, match="create one in each process"):
        pickle.dumps(client)
    assert "hush" not in repr(Credentials("ann", "hush"))


@pytest.mark.parametrize("create", [AsyncClient, v2.Client])
def test_client_in_a_second_event_loop_is_refused(etcd: Server, create: Callable[..., Any]) -> None:
    client = create(etcd.url)
    with asyncio.Runner() as first, asyncio.Runner() as second:
        first.run(client.delete("/k") if create is AsyncClient else client.set("/k", ""))
        with pytest.raises(RuntimeError, match="create a client in each event loop"):
            second.run(client.get("/k"))
        first.run(client.close())


def test_get_value_raises_key_error_for_a_missing_key(etcd: Server) -> None:
    etcd.client.put("k", "v")
    assert etcd.client.get_value("k") == b"v"
    with pytest.raises(KeyError, match="missing"):
        etcd.client.get_value("missing")


def test_lease_of_another_program_is_used_by_its_id(etcd: Server) -> None:
    with etcd.client.lease() as lease:
        assert f"{lease.id:x} of 10 s, held" in repr(lease)
        etcd.client.put("a", "", lease=lease.id)
        etcd.client.txn([Compare("a", "lease", "==", lease.id)], [Put("b", "", lease.id)])
        assert len(etcd.client.get_prefix("").kvs) == 2
    assert etcd.client.get_prefix("").kvs == ()


def test_key_with_a_ttl_expires_while_its_client_is_running(
    etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop_clock(monkeypatch)
    etcd.client.put("session", "ann", ttl_seconds=30)
    etcd.advance(29)
    assert etcd.client.get_value("session") == b"ann"
    etcd.advance(1)
    assert etcd.client.get("session") is None


def test_waiting_for_an_event_can_time_out(etcd: Server) -> None:
    with (
        etcd.client.watch("k", wait_seconds=0.01) as events,
        etcd.client.observe("e", wait_seconds=0.01) as leaders,
    ):
        assert next(leaders) is None
        with pytest.raises(TimeoutError, match="no event within"):
            next(events)
        with pytest.raises(TimeoutError, match="no leader change within"):
            next(leaders)
        etcd.client.put("k", "v")
    with etcd.client.watch("k", wait_seconds=10, start_revision=2) as events:
        assert next(events).kv.value == b"v"


def test_exiting_a_context_in_a_forked_process_is_reported(
    etcd: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    child_id = os.getpid() + 1
    with (
        Client(etcd.url) as client,
        monkeypatch.context() as patch,
        pytest.raises(RuntimeError, match="this process was forked"),
        client.lock("l"),
    ):
        patch.setattr("os.getpid", lambda: child_id)


def test_password_of_another_type_is_refused_without_showing_it() -> None:
    with pytest.raises(TypeError, match=r"^password must be a str, not bytes$"):
        Client(URL, username="ann", password=b"hush")  # type: ignore[arg-type]


def test_failed_transaction_and_empty_listing_are_falsy_with_a_warning(etcd: Server) -> None:
    client = etcd.client
    create = [Compare("k", "version", "==", 0)], [Put("k", "v")]
    with warnings.catch_warnings(action="error"):
        assert client.txn(*create)
        assert client.get_prefix("k")
    with pytest.warns(RuntimeWarning, match="test `result.succeeded`") as caught:
        assert not client.txn(*create)
    assert caught[0].filename == __file__
    with pytest.warns(RuntimeWarning, match="test `listing.kvs`"):
        assert not client.get_prefix("other")


def test_iterating_over_a_listing_suggests_its_kvs_attribute(etcd: Server) -> None:
    with pytest.raises(TypeError, match=r"its keys are in `\.kvs`"):
        list(etcd.client.get_prefix("k"))  # type: ignore[call-overload]


@pytest.mark.parametrize(
    "use",
    [
        lambda client: client.lock(None).__enter__(),
        lambda client: client.campaign(None, "v").__enter__(),
        lambda client: client.observe(None).__enter__(),
        lambda client: client.leader(None),
    ],
)
def test_none_is_rejected_as_a_lock_name(client: Client, use: Use) -> None:
    with pytest.raises(TypeError, match="must be a str, not None"):
        use(client)


def test_non_string_lock_names_keep_their_existing_keys(etcd: Server) -> None:
    client: Any = etcd.client
    with client.lock(42) as lock:
        assert lock.key.startswith("42/")
    with pytest.raises(TypeError, match="decode it"), client.lock(b"a"):
        pass


@pytest.mark.asyncio
async def test_callback_that_the_asyncio_client_cannot_run_is_refused(etcd: Server) -> None:
    async with AsyncClient(etcd.url) as client:
        with pytest.raises(TypeError, match="needs a coroutine function"):
            await client.stm(lambda stm: stm.put("k", "v"))
        for callback in (generator, async_generator):
            with pytest.raises(TypeError, match="on_change is a generator"):
                await client.mapping("", on_change=callback)
        assert await client.get("k") is None


def test_coroutine_behind_a_lambda_is_reported_when_a_change_arrives(etcd: Server, caplog) -> None:
    with etcd.client.mapping("", on_change=lambda _: asyncio.sleep(0)):
        etcd.client.put("k", "v")
        wait_for(lambda: "use AsyncClient" in caplog.text, 30, "the error")


def test_entering_a_context_twice_raises_a_helpful_error(etcd: Server) -> None:
    slot = etcd.client.semaphore("pool", 2)
    with slot as lock:
        with pytest.raises(RuntimeError, match="cannot be reused"), slot:
            pass
        assert lock.is_held
