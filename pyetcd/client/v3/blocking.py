"""`Client`, the blocking client for etcd's v3 API.

Each method calls the `AsyncClient` method of the same name. `make client` generates most of them.
They are checked in, because editors and documentation tools only read source code.
"""

import os
import ssl
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Self, Unpack

from pyetcd.client.environment import read_arguments
from pyetcd.client.stop_signals import StopSignals
from pyetcd.client.v3.block import Block
from pyetcd.client.v3.blocking_admin import BlockingAdmin
from pyetcd.client.v3.callbacks import in_new_threads, in_thread
from pyetcd.client.v3.client import DEFAULT_ENDPOINT, DEFAULT_TIMEOUT_SECONDS, AsyncClient
from pyetcd.client.v3.kv import DEFAULT_PAGE_SIZE
from pyetcd.client.v3.leader_job import AsyncLeaderJob, LeaderJob
from pyetcd.client.v3.lease import DEFAULT_TTL_SECONDS, Lease
from pyetcd.client.v3.lock import Lock
from pyetcd.client.v3.mapping import BlockingMapping, OnChange
from pyetcd.client.v3.schedule import Schedule, check_takes_leadership
from pyetcd.client.v3.settings.last_good import Parse
from pyetcd.client.v3.settings.live import BlockingSettings
from pyetcd.client.v3.stm import Stm, run_blocking
from pyetcd.client.v3.watch import Watch
from pyetcd.client.v3.wire import (
    Compare,
    Key,
    KeyValue,
    Listing,
    Operation,
    RangeOptions,
    TxnResult,
)


class Client(BlockingAdmin):
    """A blocking client for the keys, watches, leases, locks, elections and users of a cluster.

    If a member does not respond, the client fails over to the next one. It never retries a write
    that may have been applied, and raises Unavailable instead. Any method raises Refused, with the
    server's reason, if the request is rejected.

    A client is thread-safe. A forked child can use it too, but does not inherit its locks, leases
    or watches. Use the client in a `with` statement or call `close`; otherwise it is closed when it
    is garbage-collected or the program exits.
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
        super().__init__(
            AsyncClient(
                endpoints,
                username=username,
                password=password,
                tls=tls,
                timeout_seconds=timeout_seconds,
            )
        )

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
        apply_to(client._client._endpoints)
        return client

    def __repr__(self) -> str:
        return f"<Client {', '.join(self._client._endpoints.urls)}>"

    def stm[T](
        self,
        function: Callable[[Stm], T],
        *,
        wait_seconds: float | None = None,
        conditions: Iterable[Compare] = (),
    ) -> T:
        """Run a function as an optimistic transaction, and return its result.

        The function reads and writes keys through its argument. All reads see one revision, and the
        writes are applied atomically after it returns. If a key that it read has changed by then,
        the function is called again, so it must have no other side effects. If it raises an
        exception, nothing is written.

        `conditions`, such as `Lock.condition`, must also hold when the writes are applied.
        Otherwise, nothing is written and ConditionFailed is raised.

        Raises TimeoutError if conflicts continue for `wait_seconds`. Raises Unavailable with
        `maybe_done`, instead of trying again, if the outcome of the commit is unknown.
        """
        return run_blocking(self.txn, function, wait_seconds, conditions)

    def mapping(self, prefix: Key, *, on_change: OnChange | None = None) -> BlockingMapping:
        """Return a live, read-only dictionary of the keys that start with `prefix`.

        Updates continue until the mapping or the client is closed. `on_change` is called in a
        background thread with an `Event` for each later change. If the callback falls behind, it
        receives only the latest change to each key.
        """
        callback = in_thread(on_change) if on_change is not None else None
        mapping = self._run(self._client._map(BlockingMapping, prefix, callback))
        mapping.client, mapping._run_on_loop = self, self._run
        return mapping

    def settings[Parsed](
        self,
        prefix: Key,
        parse: Parse[Parsed],
        *,
        cache_file: str | os.PathLike[str] | None = None,
        nested: bool = False,
        report: bool = False,
    ) -> BlockingSettings[Parsed]:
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
        gateway, cancel_on_close = self._client._gateway, self._client._cancel_on_close
        settings = BlockingSettings(
            gateway, cancel_on_close, prefix, parse, cache_file, nested=nested, report=report
        )
        return settings._open(self._run, self._find_loop)

    def register_service(
        self, prefix: Key, address: str, *, ttl_seconds: int = DEFAULT_TTL_SECONDS
    ) -> Block[None]:
        """List this process's server under `prefix` for the duration of a `with` block.

        `address` is the HOST:PORT that callers use. The block starts at once, and the client
        registers the key `ADDRESS/PID` there as soon as that address accepts connections. It keeps
        the key alive as `register` does, and logs and retries all failures.

        The block installs handlers for SIGTERM and SIGINT, so enter it in the main thread, after
        the server has installed its own. The server gets such a signal a second after the key has
        been deleted, or after about three seconds if the cluster does not respond. In any case,
        the key is deleted within a second of the port closing, and returns if the port does.

        Raises ValueError if the address is invalid.
        """

        @contextmanager
        def hold_signals() -> Iterator[None]:
            with (
                StopSignals() as signals,
                self._hold(self._client._list_service(prefix, address, ttl_seconds, signals)),
            ):
                yield

        return Block(hold_signals())

    def run_as_leader(
        self,
        name: str,
        function: Callable[[Lock], object],
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
    ) -> LeaderJob:
        """Campaign in the background, and run a function in a thread whenever this program leads.

        The function receives the leadership, as from `campaign`. It must return once `is_held` is
        false or `wait_lost` is true, which means that the leadership is lost, the job is stopped or
        the client is closing. If it returns earlier or raises an exception, which is logged, the
        next candidate takes over. Until the job is stopped, it always campaigns again after a
        pause. `value` and `ttl_seconds` work as for `lock`.
        """
        return self._start_job(name, in_new_threads(function), value, ttl_seconds)

    def run_every(
        self,
        name: str,
        interval_seconds: float,
        function: Callable[[Lock], object],
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
    ) -> LeaderJob:
        """Run a function once per interval, in one of the programs that use this name.

        The first run starts at once, and each later one at least `interval_seconds` after the start
        of the previous one, even if that has failed or its program has crashed. After an
        exception, which is logged, another program gets the next run if one is already waiting.
        Missed runs are not made up for. The key `NAME.last-run` keeps the schedule.

        Each run has a new thread, and receives the leadership. If it takes long, it should return
        once `is_held` is false. `value` and `ttl_seconds` work as for `run_as_leader`.
        """
        call = in_new_threads(function)
        check_takes_leadership(function)
        schedule = Schedule(self._client._gateway, name, interval_seconds, call)
        return self._start_job(name, schedule.lead, value, ttl_seconds)

    def _start_job(
        self,
        name: str,
        call: Callable[[Lock], Awaitable[object]],
        value: str | bytes | None,
        ttl_seconds: int,
    ) -> LeaderJob:
        client = self._client

        async def start() -> LeaderJob:
            job = AsyncLeaderJob(client._gateway, name, call, value, ttl_seconds, can_cancel=False)
            return LeaderJob(client._add_job(job), self._run)

        return self._run(start())

    # Generated by scripts/blocking_client.py from here on. Edit the asyncio client instead.

    def namespace(self, prefix: Key) -> Self:
        """Return a view of this client in which every key is relative to `prefix`.

        The prefix also applies to keys in watches, transactions, locks, history and role
        permissions. Leases, revisions, users and maintenance operations remain cluster-wide. The
        view shares its connections with this client, so closing the client also closes the view.
        """
        return self._view(self._client.namespace(prefix))

    def with_deadline(self, seconds: float) -> Self:
        """Return a view of this client in which no request takes longer than `seconds` in all.

        The time includes logging in and failing over. When it is up, the call raises Unavailable,
        with `maybe_done` for a write. `snapshot_save` is not limited. The view shares its
        connections with this client.
        """
        return self._view(self._client.with_deadline(seconds))

    def get(self, key: Key, *, revision: int = 0, serializable: bool = False) -> KeyValue | None:
        """Return a key with its value and metadata, or None if it does not exist.

        `revision` reads a past state instead of the current one. `serializable` reads one member's
        local state, which works without a quorum but may be stale.
        """
        return self._call(AsyncClient.get, key, revision=revision, serializable=serializable)

    def get_value(self, key: Key, *, revision: int = 0, serializable: bool = False) -> bytes:
        """Return the value of a key. Raises KeyError if the key does not exist.

        `revision` reads a past state instead of the current one. `serializable` reads one member's
        local state, which works without a quorum but may be stale.
        """
        return self._call(AsyncClient.get_value, key, revision=revision, serializable=serializable)

    def get_prefix(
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
        return self._call(
            AsyncClient.get_prefix,
            prefix,
            limit=limit,
            keys_only=keys_only,
            revision=revision,
            **options,
        )

    def get_range(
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
        return self._call(
            AsyncClient.get_range,
            first,
            end,
            limit=limit,
            keys_only=keys_only,
            revision=revision,
            **options,
        )

    def scan_prefix(
        self,
        prefix: Key,
        *,
        page_size: int = DEFAULT_PAGE_SIZE,
        keys_only: bool = False,
        revision: int = 0,
    ) -> Iterator[KeyValue]:
        """Iterate over the keys that start with `prefix`, page by page, in ascending order.

        Pages have `page_size` keys and are all read at `revision`, which defaults to the current
        one. The iterator raises RevisionCompacted if that revision gets compacted.
        """
        return self._scan(
            self._client.scan_prefix(
                prefix, page_size=page_size, keys_only=keys_only, revision=revision
            )
        )

    def scan_range(
        self,
        first: Key,
        end: Key,
        *,
        page_size: int = DEFAULT_PAGE_SIZE,
        keys_only: bool = False,
        revision: int = 0,
    ) -> Iterator[KeyValue]:
        """Iterate over the keys that `get_range` selects, page by page, in ascending order.

        Pages have `page_size` keys and are all read at `revision`, which defaults to the current
        one. The iterator raises RevisionCompacted if that revision gets compacted.
        """
        return self._scan(
            self._client.scan_range(
                first, end, page_size=page_size, keys_only=keys_only, revision=revision
            )
        )

    def count_prefix(self, prefix: Key, *, revision: int = 0, serializable: bool = False) -> int:
        """Return the number of keys that start with `prefix`, now or at a past `revision`."""
        return self._call(
            AsyncClient.count_prefix, prefix, revision=revision, serializable=serializable
        )

    def put(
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
        return self._call(AsyncClient.put, key, value, lease=lease, ttl_seconds=ttl_seconds)

    def delete(self, key: Key) -> bool:
        """Delete a key, and return whether it existed."""
        return self._call(AsyncClient.delete, key)

    def delete_prefix(self, prefix: Key) -> int:
        """Delete all keys that start with `prefix`, and return how many there were."""
        return self._call(AsyncClient.delete_prefix, prefix)

    def txn(
        self,
        compare: Iterable[Compare],
        then: Iterable[Operation],
        otherwise: Iterable[Operation] = (),
    ) -> TxnResult:
        """Atomically execute `then` if all comparisons are true, and `otherwise` if not.

        This is the building block for compare-and-swap. A failed comparison raises no exception, so
        check the `succeeded` attribute of the result.
        """
        return self._call(AsyncClient.txn, compare, then, otherwise)

    def watch(
        self,
        key: Key,
        *,
        start_revision: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
    ) -> Block[Watch]:
        """Watch a key for changes.

        Use it in a `with` statement, which provides an iterator of `Event` objects. The watch
        starts with the next change, or at `start_revision`. It fails over to other members and
        delivers every event exactly once, in order. `with_previous` adds the previous state of the
        key to each event. To get the events of each revision together, call the iterator's
        `batches`.

        The iterator raises Compacted if the events that it needs have been compacted. It raises
        TimeoutError if no event arrives within `wait_seconds`, and remains usable afterwards.
        """
        return self._watch(
            self._client.watch(
                key,
                start_revision=start_revision,
                wait_seconds=wait_seconds,
                with_previous=with_previous,
            )
        )

    def watch_prefix(
        self,
        prefix: Key,
        *,
        start_revision: int = 0,
        wait_seconds: float | None = None,
        with_previous: bool = False,
    ) -> Block[Watch]:
        """Watch all keys that start with `prefix` for changes.

        Use it in a `with` statement, which provides an iterator of `Event` objects. The watch
        starts with the next change, or at `start_revision`. It fails over to other members and
        delivers every event exactly once, in order. `with_previous` adds the previous state of the
        key to each event. To get the events of each revision together, call the iterator's
        `batches`.

        The iterator raises Compacted if the events that it needs have been compacted. It raises
        TimeoutError if no event arrives within `wait_seconds`, and remains usable afterwards.
        """
        return self._watch(
            self._client.watch_prefix(
                prefix,
                start_revision=start_revision,
                wait_seconds=wait_seconds,
                with_previous=with_previous,
            )
        )

    def lease(self, ttl_seconds: int = DEFAULT_TTL_SECONDS) -> Block[Lease]:
        """Create a lease and keep it alive for the duration of a `with` block.

        Keys attached to the lease are deleted when the block exits, or after `ttl_seconds` if the
        program crashes.

        If the lease is lost, the block is not interrupted, so it should check `is_held`. LeaseLost
        is raised when it exits.
        """
        return self._enter(self._client.lease(ttl_seconds))

    def register(
        self,
        key: Key,
        value: str | bytes,
        *,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        required: bool = True,
    ) -> Block[None]:
        """Keep a key alive for the duration of a `with` block. Useful for service discovery.

        The key is deleted when the block exits, or after `ttl_seconds` if the program crashes. If
        the key expires or is deleted in the meantime, the client creates it again at once. It
        leaves the key alone while another program has overwritten it.

        If the first attempt fails, its error is raised. With `required=False`, the block starts
        within 2.4 seconds even if the cluster is unavailable, and the client keeps trying. Invalid
        arguments and rejected credentials are still raised.
        """
        return self._enter(
            self._client.register(key, value, ttl_seconds=ttl_seconds, required=required)
        )

    def lock(
        self,
        name: str,
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> Block[Lock]:
        """Acquire a distributed lock and hold it for the duration of a `with` block.

        Raises TimeoutError if the lock is not acquired within `wait_seconds`, which is unlimited by
        default. If the program crashes, the lock is released after `ttl_seconds`. `value`
        identifies this program to others, and defaults to `HOST:PID`.

        To use an existing lease instead of a new one, pass a `Lease` or a lease ID as `lease`. Its
        TTL replaces `ttl_seconds`. The client renews it during the block, but never revokes it.

        If the lock is lost, the block is not interrupted, so it should check `is_held`. LeaseLost
        is raised when it exits. To keep a former holder from writing, guard writes with
        `Lock.condition` or `Lock.token`. LeaseLost is also raised if this program's key is deleted
        while it is waiting.
        """
        return self._enter(
            self._client.lock(
                name, value=value, ttl_seconds=ttl_seconds, wait_seconds=wait_seconds, lease=lease
            )
        )

    def read_lock(
        self,
        name: str,
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> Block[Lock]:
        """Acquire the shared side of a read-write lock, whose exclusive side is `lock(name)`.

        Any number of readers can hold the lock together. Readers and writers are served in the
        order in which they arrive, so neither can starve. Otherwise, this works like `lock`.
        """
        return self._enter(
            self._client.read_lock(
                name, value=value, ttl_seconds=ttl_seconds, wait_seconds=wait_seconds, lease=lease
            )
        )

    def semaphore(
        self,
        name: str,
        limit: int,
        *,
        value: str | bytes | None = None,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> Block[Lock]:
        """Acquire one of the `limit` slots of a semaphore, in the order of arrival.

        If programs pass different limits, each waits until fewer than its own limit are ahead of
        it. Otherwise, this works like `lock`.
        """
        return self._enter(
            self._client.semaphore(
                name,
                limit,
                value=value,
                ttl_seconds=ttl_seconds,
                wait_seconds=wait_seconds,
                lease=lease,
            )
        )

    def campaign(
        self,
        name: str,
        value: str | bytes,
        *,
        ttl_seconds: int = DEFAULT_TTL_SECONDS,
        wait_seconds: float | None = None,
        lease: Lease | int | None = None,
    ) -> Block[Lock]:
        """Wait to win an election, and remain the leader for the duration of a `with` block.

        Other programs read `value` with `leader` or `observe`. If the program crashes, the next
        candidate takes over after `ttl_seconds`. `wait_seconds` and `lease` work as for `lock`.

        If the leadership is lost, the block is not interrupted, so it should check `is_held`.
        LeaseLost is raised when it exits.
        """
        return self._enter(
            self._client.campaign(
                name, value, ttl_seconds=ttl_seconds, wait_seconds=wait_seconds, lease=lease
            )
        )

    def wait_lost(self, held: Lock | Lease, *, wait_seconds: float | None = None) -> bool:
        """Wait until a lock, leadership or lease of this client is lost or released.

        Returns True as soon as it is no longer held, and False if it still is after `wait_seconds`.
        """
        return self._run(self._client.wait_lost(held, wait_seconds=wait_seconds))

    def leader(self, name: str) -> KeyValue | None:
        """Return the key and value of an election's current leader, or None if there is none."""
        return self._call(AsyncClient.leader, name)

    def observe(
        self, name: str, *, wait_seconds: float | None = None
    ) -> Block[Iterator[KeyValue | None]]:
        """Follow the leader of an election.

        Use it in a `with` statement to get an iterator. The iterator yields the current leader and
        then each new one, or None while there is no leader. It may miss short-lived leaders. It
        raises TimeoutError if nothing changes within `wait_seconds`, and remains usable afterwards.
        """
        return self._iterate(self._client.observe(name, wait_seconds=wait_seconds))
