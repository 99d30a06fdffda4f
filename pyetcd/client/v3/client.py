"""`AsyncClient`, the asyncio client for etcd's v3 API.

`pyetcd.client.v3.blocking` provides a blocking version of each public method.
"""

import asyncio
import copy
import os
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager
from typing import Final, Self, Unpack

from pyetcd.client.endpoints import Endpoints, warn
from pyetcd.client.environment import read_arguments
from pyetcd.client.forks import PerProcess
from pyetcd.client.lock_names import check_name
from pyetcd.client.open_blocks import OpenBlocks
from pyetcd.client.stop_signals import StopSignals
from pyetcd.client.v3.admin import Admin
from pyetcd.client.v3.admission import EXCLUSIVE, LEADERSHIP, SHARED, up_to
from pyetcd.client.v3.block import AsyncBlock, async_block
from pyetcd.client.v3.callbacks import check_function, reject_blocking
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import DEFAULT_PAGE_SIZE, Scan, execute, read
from pyetcd.client.v3.leader_job import AsyncLeaderJob, stop_all
from pyetcd.client.v3.leaders import Leaders, oldest_candidate
from pyetcd.client.v3.lease import DEFAULT_TTL_SECONDS, Lease, give_up_all, hold
from pyetcd.client.v3.lease_calls import LeaseCalls
from pyetcd.client.v3.lock import Lock, acquire, wait_lost
from pyetcd.client.v3.mapping import AsyncMapping, LiveMapping, OnChange
from pyetcd.client.v3.mirror import Mirror
from pyetcd.client.v3.namespace import Limited, Namespace
from pyetcd.client.v3.past import Past
from pyetcd.client.v3.registration import Registration, Registry
from pyetcd.client.v3.schedule import Schedule, check_takes_leadership
from pyetcd.client.v3.service import Service
from pyetcd.client.v3.settings.last_good import Parse
from pyetcd.client.v3.settings.live import AsyncSettings
from pyetcd.client.v3.stm import AsyncStm, run
from pyetcd.client.v3.watch import AsyncWatch, EventStream
from pyetcd.client.v3.wire import (
    Compare,
    Get,
    Key,
    KeyValue,
    Listing,
    Operation,
    RangeOptions,
    Txn,
    TxnResult,
    counted,
    encoded,
    end_of,
    header_of,
    kv_from,
    put_request,
    range_of,
)
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutResponse,
    RangeRequest,
    RangeResponse,
)

DEFAULT_ENDPOINT: Final = "127.0.0.1:2379"
DEFAULT_TIMEOUT_SECONDS: Final = 5.0


class AsyncClient(LeaseCalls, Past, Admin):
    """An asyncio client for the keys, watches, leases, locks, elections and users of a cluster.

    If a member does not respond, the client fails over to the next one. It never retries a write
    that may have been applied, and raises Unavailable instead. Any method raises Refused, with the
    server's reason, if the request is rejected.

    A client belongs to one event loop. Use it in an `async with` statement, or call `close`.
    A forked child can use it in a new loop, but does not inherit its locks, leases or watches.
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
        """Create a client, which connects on first use.

        `endpoints` are the client URLs of one or more members, as a list or a comma-separated
        string. `localhost` is short for `http://localhost:2379`, or for `https://localhost:2379` if
        `tls` is set. Create the `tls` argument with `tls_context`. `timeout_seconds` applies to
        each endpoint that a request tries.

        Raises BadSetting if an endpoint is invalid, or if `tls` is set but an http endpoint would
        receive the password in plain text. Raises NoEndpoints if the list is empty.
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
        # The background tasks that keep mappings, settings and registrations up to date
        self._tasks: PerProcess[set[asyncio.Task[None]]] = PerProcess(set)
        self._registry: PerProcess[Registry] = PerProcess(dict)
        self._jobs: PerProcess[set[AsyncLeaderJob]] = PerProcess(set)
        # If this client is a view, the client from which it was created
        self._owner: Self | None = None
        self._blocks = OpenBlocks()

    @classmethod
    def from_environment(cls, *, timeout_seconds: float = DEFAULT_TIMEOUT_SECONDS) -> Self:
        """Create a client that connects and logs in as `pyetcdctl` would without flags.

        It reads the same variables, such as `ETCDCTL_ENDPOINTS`, and the same client folder of
        `pyetcd init`, such as the one in `PYETCDCTL_DIR`. `timeout_seconds` applies unless
        `ETCDCTL_COMMAND_TIMEOUT` is set.

        Raises BadSetting if a variable or file is invalid, or if a user has no password.
        """
        arguments, apply_to = read_arguments(DEFAULT_ENDPOINT, timeout_seconds)
        client = cls(**arguments)
        apply_to(client._endpoints)
        return client

    def __repr__(self) -> str:
        return f"<AsyncClient {', '.join(self._endpoints.urls)}>"

    async def __aenter__(self) -> Self:
        if self._owner is None:
            background = self._gateway.background
            await background.cleanups.wait_if_closing()
            self._endpoints.is_closed = background.is_closing = False
            self._blocks.enter()
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._owner is None and self._blocks.leave():
            await self.close()

    async def close(self) -> None:
        """Stop all jobs, and close all connections, watches and mappings, unless this is a view.

        Later calls raise Closed, and locks and leases that are still in use are lost. Waits for
        those that are being released, unless no member responds.
        """
        if self._owner is not None:
            return
        try:
            await stop_all(self._jobs.get())
        finally:
            tasks = [*self._tasks.get()]
            for task in tasks:
                task.cancel()
            give_up_all(self._gateway)
            await self._gateway.background.close()
        await asyncio.gather(*tasks, return_exceptions=True)

    def namespace(self, prefix: Key) -> Self:
        """Return a view of this client in which every key is relative to `prefix`.

        The prefix also applies to keys in watches, transactions, locks, history and role
        permissions. Leases, revisions, users and maintenance operations remain cluster-wide. The
        view shares its connections with this client, so closing the client also closes the view.
        """
        return self._view(Namespace(self._gateway, prefix))

    def with_deadline(self, seconds: float) -> Self:
        """Return a view of this client in which no request takes longer than `seconds` in all.

        The time includes logging in and failing over. When it is up, the call raises Unavailable,
        with `maybe_done` for a write. `snapshot_save` is not limited. The view shares its
        connections with this client.
        """
        return self._view(Limited(self._gateway, seconds))

    def _view(self, gateway: GatewayClient) -> Self:
        view = copy.copy(self)
        view._owner, view._gateway = self, gateway
        return view

    # -------------------------------------------------------------------------------------- keys

    async def get(
        self, key: Key, *, revision: int = 0, serializable: bool = False
    ) -> KeyValue | None:
        """Return a key with its value and metadata, or None if it does not exist.

        `revision` reads a past state instead of the current one. `serializable` reads one member's
        local state, which works without a quorum but may be stale.
        """
        # This is the most frequent call, so it builds neither a `Get` nor a `Listing`.
        request = RangeRequest(encoded(key), serializable=bool(serializable))
        if revision != 0:
            request.revision = counted("revision", revision)
        response = await self._gateway.call(request, RangeResponse)
        header_of(response)
        return kv_from(response.kvs[0]) if response.kvs else None

    async def get_value(self, key: Key, *, revision: int = 0, serializable: bool = False) -> bytes:
        """Return the value of a key. Raises KeyError if the key does not exist.

        `revision` reads a past state instead of the current one. `serializable` reads one member's
        local state, which works without a quorum but may be stale.
        """
        found = await self.get(key, revision=revision, serializable=serializable)
        if found is None:
            raise KeyError(key)
        return found.value

    async def get_prefix(
        self,
        prefix: Key,
        *,
        limit: int = 0,
        keys_only: bool = False,
        revision: int = 0,
        **options: Unpack[RangeOptions],
    ) -> Listing:
        """Return the keys that start with `prefix`, in ascending order.

        A `limit` of 0 returns all keys, `keys_only` omits the values, and `revision` reads a past
        state. `RangeOptions` describes how to sort and filter. The keys are in the `kvs` attribute
        of the result.
        """
        get = Get(
            prefix, prefix=True, limit=limit, keys_only=keys_only, revision=revision, **options
        )
        return await read(self._gateway, get)

    async def get_range(
        self,
        first: Key,
        end: Key,
        *,
        limit: int = 0,
        keys_only: bool = False,
        revision: int = 0,
        **options: Unpack[RangeOptions],
    ) -> Listing:
        r"""Return the keys from `first` up to but excluding `end`, in ascending order.

        As in etcd, an `end` of "\0" selects all keys from `first` on, and "" selects only `first`.

        A `limit` of 0 returns all keys, `keys_only` omits the values, and `revision` reads a past
        state. `RangeOptions` describes how to sort and filter. The keys are in the `kvs` attribute
        of the result.
        """
        encoded(end)  # Reject None, which would make `Get` read a single key.
        get = Get(first, end=end, limit=limit, keys_only=keys_only, revision=revision, **options)
        return await read(self._gateway, get)

    def scan_prefix(
        self,
        prefix: Key,
        *,
        page_size: int = DEFAULT_PAGE_SIZE,
        keys_only: bool = False,
        revision: int = 0,
    ) -> AsyncIterator[KeyValue]:
        """Iterate over the keys that start with `prefix`, page by page, in ascending order.

        Pages have `page_size` keys and are all read at `revision`, which defaults to the current
        one. The iterator raises RevisionCompacted if that revision gets compacted.
        """
        return self.scan_range(
            prefix, end_of(prefix), page_size=page_size, keys_only=keys_only, revision=revision
        )

    def scan_range(
        self,
        first: Key,
        end: Key,
        *,
        page_size: int = DEFAULT_PAGE_SIZE,
        keys_only: bool = False,
        revision: int = 0,
    ) -> AsyncIterator[KeyValue]:
        """Iterate over the keys that `get_range` selects, page by page, in ascending order.

        Pages have `page_size` keys and are all read at `revision`, which defaults to the current
        one. The iterator raises RevisionCompacted if that revision gets compacted.
        """
        encoded(end)  # Reject None, which would make `Get` read a single key.
        return Scan(
            self._gateway, Get(first, end=end, keys_only=keys_only, revision=revision), page_size
        )

    async def count_prefix(
        self, prefix: Key, *, revision: int = 0, serializable: bool = False
    ) -> int:
        """Return the number of keys that start with `prefix`, now or at a past `revision`."""
        request = Get(prefix, prefix=True, revision=revision, serializable=serializable)._request()
        request.count_only = True
        return (await self._gateway.call(request, RangeResponse)).count

    async def put(
        self,
        key: Key,
        value: str | bytes,
        *,
        lease: Lease | int | None = None,
        ttl_seconds: int | None = None,
    ) -> int:
        """Set a key, and return the revision of the write. A `str` value is stored as UTF-8.

        To attach the key to an existing lease, pass a `Lease` or a lease ID as `lease`.
        Alternatively, pass `ttl_seconds` to attach the key to a new lease that expires after that
        many seconds.
        """
        if ttl_seconds is not None:
            if lease is not None:
                raise ValueError("a key has either a lease or ttl_seconds, not both")
            lease = await self.lease_grant(ttl_seconds)
        response = await self._gateway.call(put_request(key, value, lease), PutResponse)
        return header_of(response).revision

    async def delete(self, key: Key) -> bool:
        """Delete a key, and return whether it existed."""
        request = DeleteRangeRequest(encoded(key))
        return (await self._gateway.call(request, DeleteRangeResponse)).deleted == 1

    async def delete_prefix(self, prefix: Key) -> int:
        """Delete all keys that start with `prefix`, and return how many there were."""
        request = DeleteRangeRequest(*range_of(prefix, True))
        return (await self._gateway.call(request, DeleteRangeResponse)).deleted

    async def txn(
        self,
        compare: Iterable[Compare],
        then: Iterable[Operation],
        otherwise: Iterable[Operation] = (),
    ) -> TxnResult:
        """Atomically execute `then` if all comparisons are true, and `otherwise` if not.

        This is the building block for compare-and-swap. A failed comparison raises no exception, so
        check the `succeeded` attribute of the result.
        """
        return await execute(self._gateway, Txn(compare, then, otherwise))

    async def stm[T](
        self,
        function: Callable[[AsyncStm], Awaitable[T]],
        *,
        wait_seconds: float | None = None,
        conditions: Iterable[Compare] = (),
    ) -> T:
        """Run a coroutine function as an optimistic transaction, and return its result.

        The function reads and writes keys through its argument. All reads see one revision, and the
        writes are applied atomically after it returns. If a key that it read has changed by then,
        the function is called again, so it must have no other side effects. If it raises an
        exception, nothing is written.

        `conditions`, such as `Lock.condition`, must also hold when the writes are applied.
        Otherwise, nothing is written and ConditionFailed is raised.

        Raises TimeoutError if conflicts continue for `wait_seconds`. Raises Unavailable with
        `maybe_done`, instead of trying again, if the outcome of the commit is unknown.
        """
        return await run(self.txn, function, wait_seconds, conditions)

    # ------------------------------------------------------------------------------------ events

    def watch(
        self,
        key: Key,
        *,
        start_revision: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
    ) -> AbstractAsyncContextManager[AsyncWatch]:
        """Watch a key for changes.

        Use it in an `async with` statement, which provides an async iterator of `Event` objects.
        The watch starts with the next change, or at `start_revision`. It fails over to other
        members and delivers every event exactly once, in order. `with_previous` adds the previous
        state of the key to each event. To get the events of each revision together, call the
        iterator's `batches`.

        The iterator raises Compacted if the events that it needs have been compacted. It raises
        TimeoutError if no event arrives within `wait_seconds`, and remains usable afterwards.
        """
        if not key:
            warn('an empty key never changes; use watch_prefix("") to watch all keys')
        return EventStream(
            self._gateway, range_of(key, False), start_revision, wait_seconds, with_previous
        )

    def watch_prefix(
        self,
        prefix: Key,
        *,
        start_revision: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
    ) -> AbstractAsyncContextManager[AsyncWatch]:
        """Watch all keys that start with `prefix` for changes.

        Use it in an `async with` statement, which provides an async iterator of `Event` objects.
        The watch starts with the next change, or at `start_revision`. It fails over to other
        members and delivers every event exactly once, in order. `with_previous` adds the previous
        state of the key to each event. To get the events of each revision together, call the
        iterator's `batches`.

        The iterator raises Compacted if the events that it needs have been compacted. It raises
        TimeoutError if no event arrives within `wait_seconds`, and remains usable afterwards.
        """
        return EventStream(
            self._gateway, range_of(prefix, True), start_revision, wait_seconds, with_previous
        )

    async def mapping(self, prefix: Key, *, on_change: OnChange | None = None) -> AsyncMapping:
        """Return a live, read-only dictionary of the keys that start with `prefix`.

        Updates continue until the mapping or the client is closed. `on_change` is called with an
        `Event` for each later change, and may be a coroutine function. If the callback falls
        behind, it receives only the latest change to each key.
        """
        return await self._map(AsyncMapping, prefix, on_change)

    async def _map[L: LiveMapping](
        self, kind: type[L], prefix: Key, on_change: OnChange | None
    ) -> L:
        if on_change is not None:
            check_function("on_change", on_change)
        mirror = Mirror(self._gateway, prefix)
        mapping = kind(await mirror.__aenter__(), on_change)
        self._cancel_on_close(mapping.task)
        return mapping

    async def settings[Parsed](
        self,
        prefix: Key,
        parse: Parse[Parsed],
        *,
        cache_file: str | os.PathLike[str] | None = None,
        nested: bool = False,
        report: bool = False,
    ) -> AsyncSettings[Parsed]:
        """Return an application's settings, which `parse` builds from the keys under `prefix`.

        `parse` receives the keys of one revision, without the prefix, and their values as strings.
        It is called now, and in a background thread after each change. Its result becomes the
        `value` of the returned object. If it raises an exception, the previous value stays.

        With `nested=True`, it receives the dictionaries and lists that `pyetcdctl import` has
        flattened into those keys, and the values `null`, `[]` and `{}` as in JSON. `parse`
        then cannot be `dict`, and the deletion of all keys is rejected. A result whose `bool` field
        holds a string is always rejected.

        With `report=True`, each process tells `pyetcdctl import --wait` and the web UI which
        revision it uses, and what it has rejected. For the prefix `app/config/`, it keeps one key
        under `app/config.workers/`. A failure to report is only logged.

        The accepted keys are saved in `cache_file`. If the cluster does not provide valid settings
        within 2.4 seconds, the program starts from that file, and catches up later.

        Without a usable file, this raises Unavailable or InvalidSettings instead. Credentials
        that are rejected in that time raise Refused, or for a certificate, Unavailable.
        """
        settings = AsyncSettings(
            self._gateway,
            self._cancel_on_close,
            prefix,
            parse,
            cache_file,
            nested=nested,
            report=report,
        )
        return await settings._open()

    def _cancel_on_close(self, task: asyncio.Task[None]) -> None:
        self._tasks.get().add(task)
        task.add_done_callback(self._tasks.get().discard)

    # ------------------------------------------------------------------------------------ leases

    def lease(self, ttl_seconds: int = DEFAULT_TTL_SECONDS) -> AsyncBlock[Lease]:
        """Create a lease and keep it alive for the duration of an `async with` block.

        Keys attached to the lease are deleted when the block exits, or after `ttl_seconds` if the
        program crashes.

        If the lease is lost, the block is cancelled at its next `await`, and LeaseLost is raised.
        """
        return hold(self._gateway, ttl_seconds)

    def register(
        self,
        key: Key,
        value: str | bytes,
        *,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        required: bool = True,
    ) -> AsyncBlock[None]:
        """Keep a key alive for the duration of an `async with` block. Useful for service discovery.

        The key is deleted when the block exits, or after `ttl_seconds` if the program crashes. If
        the key expires or is deleted in the meantime, the client creates it again at once. It
        leaves the key alone while another program has overwritten it.

        If the first attempt fails, its error is raised. With `required=False`, the block starts
        within 2.4 seconds even if the cluster is unavailable, and the client keeps trying. Invalid
        arguments and rejected credentials are still raised.
        """
        return self._register(key, value, ttl_seconds, required)

    @async_block
    async def _register(
        self, key: Key, value: str | bytes, ttl_seconds: int, required: bool
    ) -> AsyncIterator[None]:
        registration = Registration(
            self._gateway, self._registry.get(), key, value, ttl_seconds, is_required=required
        )
        self._cancel_on_close(registration.task)
        try:
            await registration.wait_started()
            with registration.warning_if_stopped():
                yield
        finally:
            registration.task.cancel()
            await asyncio.wait([registration.task])

    def register_service(
        self, prefix: Key, address: str, *, ttl_seconds: int = DEFAULT_TTL_SECONDS
    ) -> AsyncBlock[None]:
        """List this process's server under `prefix` for the duration of an `async with` block.

        `address` is the HOST:PORT that callers use. The block starts at once, and the client
        registers the key `ADDRESS/PID` there as soon as that address accepts connections. It keeps
        the key alive as `register` does, and logs and retries all failures.

        The block installs handlers for SIGTERM and SIGINT, so enter it in the main thread, after
        the server has installed its own. The server gets such a signal a second after the key has
        been deleted, or after about three seconds if the cluster does not respond. In any case,
        the key is deleted within a second of the port closing, and returns if the port does.

        Raises ValueError if the address is invalid.
        """

        @async_block
        async def hold_signals() -> AsyncIterator[None]:
            with StopSignals() as signals:
                async with self._list_service(prefix, address, ttl_seconds, signals):
                    yield

        return hold_signals()

    def _list_service(
        self, prefix: Key, address: str, ttl_seconds: int, signals: StopSignals
    ) -> AsyncBlock[None]:
        service = Service(
            self._gateway, self._registry.get(), prefix, address, ttl_seconds, signals
        )
        return service.listed(self._cancel_on_close)

    # ----------------------------------------------------------------------- locks and elections

    def lock(
        self,
        name: str,
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> AsyncBlock[Lock]:
        """Acquire a distributed lock and hold it for the duration of an `async with` block.

        Raises TimeoutError if the lock is not acquired within `wait_seconds`, which is unlimited by
        default. If the program crashes, the lock is released after `ttl_seconds`. `value`
        identifies this program to others, and defaults to `HOST:PID`.

        To use an existing lease instead of a new one, pass a `Lease` or a lease ID as `lease`. Its
        TTL replaces `ttl_seconds`. The client renews it during the block, but never revokes it.

        If the lock is lost, the block is cancelled at its next `await`, and LeaseLost is raised. To
        keep a former holder from writing, guard writes with `Lock.condition` or `Lock.token`.
        LeaseLost is also raised if this program's key is deleted while it is waiting.
        """
        return acquire(self._gateway, name, EXCLUSIVE, value, ttl_seconds, wait_seconds, lease)

    def read_lock(
        self,
        name: str,
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> AsyncBlock[Lock]:
        """Acquire the shared side of a read-write lock, whose exclusive side is `lock(name)`.

        Any number of readers can hold the lock together. Readers and writers are served in the
        order in which they arrive, so neither can starve. Otherwise, this works like `lock`.
        """
        return acquire(self._gateway, name, SHARED, value, ttl_seconds, wait_seconds, lease)

    def semaphore(
        self,
        name: str,
        limit: int,
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> AsyncBlock[Lock]:
        """Acquire one of the `limit` slots of a semaphore, in the order of arrival.

        If programs pass different limits, each waits until fewer than its own limit are ahead of
        it. Otherwise, this works like `lock`.
        """
        return acquire(self._gateway, name, up_to(limit), value, ttl_seconds, wait_seconds, lease)

    def campaign(
        self,
        name: str,
        value: str | bytes,
        *,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> AsyncBlock[Lock]:
        """Wait to win an election, and remain the leader for the duration of an `async with` block.

        Other programs read `value` with `leader` or `observe`. If the program crashes, the next
        candidate takes over after `ttl_seconds`. `wait_seconds` and `lease` work as for `lock`.

        If the leadership is lost, the block is cancelled at its next `await`, and LeaseLost is
        raised.
        """
        return acquire(self._gateway, name, LEADERSHIP, value, ttl_seconds, wait_seconds, lease)

    def run_as_leader(
        self,
        name: str,
        function: Callable[[Lock], Awaitable[object]],
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
    ) -> AsyncLeaderJob:
        """Campaign in the background, and run a coroutine function whenever this program leads.

        The function receives the leadership, as from `campaign`. It is cancelled if that is lost,
        the job is stopped or the client is closed. If it returns or raises an exception, which is
        logged, the next candidate takes over. Until the job is stopped, it always campaigns again
        after a pause. `value` and `ttl_seconds` work as for `lock`.
        """
        reject_blocking("the job", function)
        return self._add_job(
            AsyncLeaderJob(self._gateway, name, function, value, ttl_seconds, can_cancel=True)
        )

    def run_every(
        self,
        name: str,
        interval_seconds: float,
        function: Callable[[Lock], Awaitable[object]],
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
    ) -> AsyncLeaderJob:
        """Run a coroutine function once per interval, in one of the programs that use this name.

        The first run starts at once, and each later one at least `interval_seconds` after the start
        of the previous one, even if that has failed or its program has crashed. After an
        exception, which is logged, another program gets the next run if one is already waiting.
        Missed runs are not made up for. The key `NAME.last-run` keeps the schedule.

        The function receives the leadership, and is cancelled if that is lost or the job is
        stopped. `value` and `ttl_seconds` work as for `run_as_leader`.
        """
        reject_blocking("the job", function)
        check_takes_leadership(function)
        schedule = Schedule(self._gateway, name, interval_seconds, function)
        return self.run_as_leader(name, schedule.lead, value=value, ttl_seconds=ttl_seconds)

    def _add_job(self, job: AsyncLeaderJob) -> AsyncLeaderJob:
        jobs = self._jobs.get()
        jobs.add(job)
        job._task.add_done_callback(lambda _: jobs.discard(job))
        return job

    async def wait_lost(self, held: Lock | Lease, *, wait_seconds: float | None = None) -> bool:
        """Wait until a lock, leadership or lease of this client is lost or released.

        Returns True as soon as it is no longer held, and False if it still is after `wait_seconds`.
        """
        return await wait_lost(self._gateway, held, wait_seconds)

    async def leader(self, name: str) -> KeyValue | None:
        """Return the key and value of an election's current leader, or None if there is none."""
        check_name(name)
        return next(iter((await read(self._gateway, oldest_candidate(name))).kvs), None)

    def observe(
        self, name: str, *, wait_seconds: float | None = None
    ) -> AsyncBlock[AsyncIterator[KeyValue | None]]:
        """Follow the leader of an election.

        Use it in an `async with` statement to get an async iterator. The iterator yields the
        current leader and then each new one, or None while there is no leader. It may miss
        short-lived leaders. It raises TimeoutError if nothing changes within `wait_seconds`, and
        remains usable afterwards.
        """
        return self._observe(name, wait_seconds)

    @async_block
    async def _observe(
        self, name: str, wait_seconds: float | None
    ) -> AsyncIterator[AsyncIterator[KeyValue | None]]:
        check_name(name)
        async with Leaders(self._gateway, name, wait_seconds) as leaders:
            yield leaders
