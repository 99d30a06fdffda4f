"""`AsyncClient` calls etcd's v3 API.

Each method is also a method of `pyetcd.client.v3.Client`, for programs without asyncio.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterable
from contextlib import AbstractAsyncContextManager
from typing import Final, Self

from pyetcd.client.endpoints import Endpoints, check_wait, warn
from pyetcd.client.v3.admin import Admin
from pyetcd.client.v3.block import async_block
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.lease import DEFAULT_TTL_SECONDS, Lease, hold, stay_registered
from pyetcd.client.v3.lock import Leaders, Lock, acquire, owned
from pyetcd.client.v3.mapping import LiveMapping, OnChange
from pyetcd.client.v3.mirror import Mirror
from pyetcd.client.v3.past import Past
from pyetcd.client.v3.watch import EventStream
from pyetcd.client.v3.wire import (
    Compare,
    Event,
    Json,
    KeyValue,
    Listing,
    Operation,
    TxnResult,
    candidates_request,
    counted,
    encoded,
    first_key,
    integer_of,
    kvs_from,
    put_request,
    range_request,
    revision_of,
    txn_request,
    txn_result,
)

DEFAULT_ENDPOINT: Final = "127.0.0.1:2379"
DEFAULT_TIMEOUT_SECONDS: Final = 5.0


class AsyncClient(Past, Admin):
    """Keys, watches, leases, locks, elections and users of one cluster.

    If a member does not answer, the client asks the next one. It never repeats a write that may
    have been applied, but raises Unavailable. All methods raise Refused with etcd's reason if the
    server refuses a request.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] = DEFAULT_ENDPOINT,
        *,
        username: str = "",
        password: str = "",
        tls: ssl.SSLContext | None = None,
        timeout_seconds: float = DEFAULT_TIMEOUT_SECONDS,
    ) -> None:
        """Create a client for the client URLs of one or more members; it connects on first use.

        `localhost` stands for `http://localhost:2379`, or with `tls` for `https://localhost:2379`.
        `tls_context` creates a value for `tls`. Each endpoint has `timeout_seconds` to answer.

        Raises BadSetting for an invalid endpoint, and for a http endpoint that would get the
        password although there is `tls`; raises NoEndpoints for an empty list.
        """
        self._endpoints = Endpoints(
            endpoints,
            username=username,
            password=password,
            tls=tls,
            timeout_seconds=timeout_seconds,
        )
        credentials = self._endpoints.credentials
        if credentials is not None and not credentials.password:
            warn(
                f"the username {credentials.username} needs a password; add it, or remove the name"
                " if a client certificate says who the user is"
            )
        super().__init__(GatewayClient(self._endpoints))
        # Of the mappings that are not closed
        self._tasks: set[asyncio.Task[None]] = set()

    def __repr__(self) -> str:
        return f"<AsyncClient {', '.join(self._endpoints.urls)}>"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections and mappings."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._endpoints.close()

    # -------------------------------------------------------------------------------------- keys

    async def get(self, key: str, *, revision: int = 0) -> KeyValue | None:
        """Return a key, or None if it does not exist; `revision` reads a past state."""
        request = {"key": encoded(key), "revision": counted("revision", revision)}
        answer = await self._gateway.call("kv/range", request, idempotent=True)
        return next(iter(kvs_from(answer)), None)

    async def get_value(self, key: str, *, revision: int = 0) -> bytes:
        """Return the value of a key. Raises KeyError if it does not exist; see `get`."""
        found = await self.get(key, revision=revision)
        if found is None:
            raise KeyError(key)
        return found.value

    async def get_prefix(
        self, prefix: str, *, limit: int = 0, keys_only: bool = False, revision: int = 0
    ) -> Listing:
        """Return the keys that start with a prefix, in their order; at most `limit` of them.

        With `keys_only`, the values are empty; see also `get`.
        """
        return await self._list(range_request(prefix), limit, keys_only, revision)

    async def get_range(
        self,
        first: str,
        end: str,
        *,
        limit: int = 0,
        keys_only: bool = False,
        revision: int = 0,
    ) -> Listing:
        r"""Return the keys from `first` up to, but not including, `end`; see `get_prefix`.

        As in etcd, an `end` of "\0" selects all keys from `first` on, and "" only `first` itself.
        """
        key_range = {"key": first_key(first), "range_end": encoded(end)}
        return await self._list(key_range, limit, keys_only, revision)

    async def _list(self, key_range: Json, limit: int, keys_only: bool, revision: int) -> Listing:
        past = counted("revision", revision)
        options = {"limit": counted("limit", limit), "keys_only": bool(keys_only), "revision": past}
        answer = await self._gateway.call("kv/range", key_range | options, idempotent=True)
        return Listing(int(past) or revision_of(answer), kvs_from(answer))

    async def count_prefix(self, prefix: str, *, revision: int = 0) -> int:
        """Return the number of keys that start with a prefix; see `get`."""
        options = {"count_only": True, "revision": counted("revision", revision)}
        request = range_request(prefix) | options
        return integer_of(await self._gateway.call("kv/range", request, idempotent=True), "count")

    async def put(
        self,
        key: str,
        value: str | bytes,
        *,
        lease: Lease | int | None = None,
        ttl_seconds: int | None = None,
    ) -> int:
        """Set a key, and return the revision of this write. The key ends with its lease.

        `lease` can be the ID of a lease that another program has granted, and renews. With
        `ttl_seconds` instead, the key ends after this time, because nobody renews it.
        """
        if ttl_seconds is not None:
            if lease is not None:
                raise ValueError("a key has either a lease or ttl_seconds, not both")
            # 0 could be mistaken for "never expires".
            lease = Lease(self._gateway, int(counted("ttl_seconds", ttl_seconds, 1)))
            await lease.grant()
        return revision_of(await self._gateway.call("kv/put", put_request(key, value, lease)))

    async def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        answer = await self._gateway.call("kv/deleterange", {"key": encoded(key)})
        return integer_of(answer, "deleted") == 1

    async def delete_prefix(self, prefix: str) -> int:
        """Delete all keys that start with a prefix, and return their number."""
        answer = await self._gateway.call("kv/deleterange", range_request(prefix))
        return integer_of(answer, "deleted")

    async def txn(
        self,
        compare: Iterable[Compare],
        then: Iterable[Operation],
        otherwise: Iterable[Operation] = (),
    ) -> TxnResult:
        """Execute `then` if all conditions are true, and `otherwise` if not, in one revision."""
        request = txn_request(compare, then, otherwise)
        is_read = all("request_range" in it for it in (*request["success"], *request["failure"]))
        return txn_result(await self._gateway.call("kv/txn", request, idempotent=is_read))

    # ------------------------------------------------------------------------------------ events

    def watch(
        self,
        key: str,
        *,
        start_revision: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
    ) -> AbstractAsyncContextManager[AsyncIterator[Event]]:
        """Watch a key from the next change on, or from a revision on.

        The watch continues at another member if necessary, and returns each event once. If the
        server has dropped an event, the iterator raises Compacted. If the next event takes longer
        than `wait_seconds`, it raises TimeoutError, and can be used again. `with_previous` also
        returns the key before each change.
        """
        if not key:
            warn('an empty key never changes; use watch_prefix("") to watch all keys')
        return EventStream(
            self._gateway,
            {"key": encoded(key)},
            start_revision,
            wait_seconds=wait_seconds,
            with_previous=with_previous,
        )

    def watch_prefix(
        self,
        prefix: str,
        *,
        start_revision: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
    ) -> AbstractAsyncContextManager[AsyncIterator[Event]]:
        """Watch all keys that start with a prefix; see `watch`."""
        return EventStream(
            self._gateway,
            range_request(prefix),
            start_revision,
            wait_seconds=wait_seconds,
            with_previous=with_previous,
        )

    async def mapping(self, prefix: str, *, on_change: OnChange | None = None) -> LiveMapping:
        """Return a read-only dictionary of all keys that start with a prefix.

        It follows the cluster until it or the client is closed. `on_change` receives an `Event` for
        each later change. If it is slow, it receives only the newest change of each key.
        """
        if on_change is not None and not callable(on_change):
            raise TypeError(f"on_change must be a function, not {on_change!r}")
        mirror = Mirror(self._gateway, prefix)
        mapping = LiveMapping(await mirror.__aenter__(), on_change)
        self._tasks.add(mapping.task)
        mapping.task.add_done_callback(self._tasks.discard)
        return mapping

    # ------------------------------------------------------------------------------------ leases

    def lease(self, ttl_seconds: int = DEFAULT_TTL_SECONDS) -> AbstractAsyncContextManager[Lease]:
        """Hold a lease during a block. After it, the keys of the lease are deleted.

        The client renews the lease. If this program crashes, its keys are deleted after the TTL. If
        the lease is lost, the block is cancelled, and LeaseLost is raised after it.
        """
        return hold(self._gateway, ttl_seconds)

    @async_block
    async def register(
        self, key: str, value: str | bytes, *, ttl_seconds: int = DEFAULT_TTL_SECONDS
    ) -> AsyncIterator[None]:
        """Keep a key during a block, such as the address of a service that runs in it.

        If the key is lost because no member could be reached, it is set again later.
        """
        registered = asyncio.get_running_loop().create_future()
        task = asyncio.create_task(
            stay_registered(self._gateway, key, value, ttl_seconds, registered)
        )
        try:
            await registered
            yield
        finally:
            task.cancel()
            await asyncio.wait([task])

    # ----------------------------------------------------------------------- locks and elections

    @async_block
    async def lock(
        self,
        name: str,
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
    ) -> AsyncIterator[Lock]:
        """Wait for a lock, and own it during a block. Raises TimeoutError after `wait_seconds`.

        If the lock is lost, the block is cancelled, and LeaseLost is raised after it. LeaseLost is
        also raised if the key of this program is deleted while it waits.

        Others see who owns the lock, or waits for it, by the value; the default is `HOST:PID`.
        """
        wait_seconds = check_wait(wait_seconds)
        async with self.lease(ttl_seconds) as lease:
            try:
                # 0 must not cancel the requests that find out whether the lock is free.
                async with asyncio.timeout(wait_seconds or None):
                    can_wait = wait_seconds != 0
                    lock = await acquire(self._gateway, name, value, lease, can_wait=can_wait)
            except TimeoutError:
                text = f"did not get the lock {name} within {wait_seconds} s"
                owner = f"the value of the oldest key below {name}/ names the owner"
                raise TimeoutError(f"{text}; {owner}") from None
            async with owned(self._gateway, lock):
                yield lock

    def campaign(
        self, name: str, value: str | bytes, *, ttl_seconds: int = DEFAULT_TTL_SECONDS
    ) -> AbstractAsyncContextManager[Lock]:
        """Wait until this program leads, and lead during a block. `leader` returns the value."""
        return self.lock(name, value=value, ttl_seconds=ttl_seconds)

    async def leader(self, name: str) -> KeyValue | None:
        """Return the key and value of an election's leader, or None."""
        request = candidates_request(name)
        return next(
            iter(kvs_from(await self._gateway.call("kv/range", request, idempotent=True))), None
        )

    @async_block
    async def observe(
        self, name: str, *, wait_seconds: float | None = None
    ) -> AsyncIterator[AsyncIterator[KeyValue | None]]:
        """Return the leader of an election, and then each change; short terms can be missing.

        If a change takes longer than `wait_seconds`, the iterator raises TimeoutError; see `watch`.
        """
        async with Mirror(self._gateway, f"{name}/") as candidates:
            yield Leaders(candidates, wait_seconds)
