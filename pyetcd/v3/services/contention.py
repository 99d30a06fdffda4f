"""The keys behind locks and elections, as etcd's Go package `concurrency` lays them out.

Each candidate has the key NAME/LEASE, with the lease in hexadecimal. The oldest key owns the lock,
or leads. Every other candidate waits until the next older key is deleted, so the end of one wakes
up only one other.
"""

from collections.abc import Callable
from typing import Any, Final

from pyetcd.errors import EtcdError
from pyetcd.scheduler import Scheduler, Work
from pyetcd.v3.errors import UNKNOWN, V3Error
from pyetcd.v3.messages import Message, Parts
from pyetcd.v3.messages.lease import LeaseGrantRequest
from pyetcd.v3.messages.rpc import (
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    ResponseHeader,
    SortTarget,
    TxnRequest,
    TxnResponse,
)
from pyetcd.v3.services.candidate_queue import CandidateQueues
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.services.lease import LeaseService
from pyetcd.v3.store import Change, RangeWatcher
from pyetcd.v3.transport.call import Call, UnaryMethod

# Of the leases for requests without one, as in etcd
_TTL: Final = 60
# After a read index that the cluster did not confirm
_RETRY_SECONDS: Final = 1.0


class Candidate:
    """A call that puts a key, and waits until this key is the oldest one."""

    def __init__(
        self,
        kv: KVService,
        queues: CandidateQueues,
        call: Call,
        name: bytes,
        value: bytes,
        *,
        on_oldest: Callable[["Candidate"], None],
        lost: tuple[int, str],
    ) -> None:
        """`lost` is the error for a candidate whose key is deleted while it waits."""
        self.name = name
        self.lease = 0
        self.key = b""
        self.create_revision = 0
        # Of the first transaction
        self.header: ResponseHeader | None = None
        self._kv = kv
        self._queue = queues.get(name)
        self._txn = kv.guard.guarded(kv.txn)
        self._call = call
        self._value = value
        self._on_oldest = on_oldest
        self._lost = lost
        self._watcher: RangeWatcher | None = None
        # An earlier call can have put the key of the same lease.
        self._has_created_key = False
        self._is_canceled = False
        call.on_cancel(self._cancel)

    def start(self, lease: int) -> None:
        """Put the key, unless the lease already has it."""
        self.lease = lease
        self.key = b"%b/%x" % (self.name, lease)
        # As in etcd, the client must be permitted to read all keys of the lock or election.
        every = RangeRequest(self.name + b"/", oldest_key(self.name).range_end, count_only=True)
        count = RequestOp(request_range=every)
        txn = TxnRequest(
            [is_created_at(self.key, 0)],
            success=[RequestOp(request_put=PutRequest(self.key, self._value, lease)), count],
            failure=[RequestOp(request_range=RangeRequest(self.key)), count],
        )
        ask(self._txn, txn, self._call, self._on_started)

    def _on_started(self, response: TxnResponse) -> None:
        assert response.header is not None, "a transaction without a header"
        self.header = response.header
        self._has_created_key = response.succeeded
        if response.succeeded:
            self.create_revision = response.header.revision
            self._wait()
            return
        found = response.responses[0].response_range
        assert found is not None, "a read without a response"
        self.create_revision = found.kvs[0].create_revision
        if found.kvs[0].value == self._value:
            self._wait()
        else:
            txn = replacement(self.key, self.create_revision, self._value, self.lease)
            ask(self._txn, txn, self._call, lambda _: self._wait())

    def _wait(self) -> None:
        """Wait until there is no older key."""
        store = self._kv.store
        self._unwatch()
        if self._is_canceled:
            self._delete_key()
            return
        # A key that was deleted and created again has lost its place.
        created = self.create_revision
        own = RangeRequest(self.key, min_create_revision=created, max_create_revision=created)
        older = self._queue.newest_before(created)
        if older is not None:
            start = store.revision + 1
            self._watcher = RangeWatcher(older, b"", start, self._on_changes, self._catch_up)
            store.watch(self._watcher, limit=1)
        elif store.range(own).kvs:
            self._on_oldest(self)
        else:
            self._call.fail(V3Error(*self._lost))

    def _on_changes(self, revision: int, changes: list[Change]) -> None:
        if any(change.is_deletion for change in changes):
            self._catch_up()

    def _catch_up(self) -> None:
        """Continue when this member has applied all changes.

        On a member that lags behind, the lease may have expired, and another may own the lock.
        """
        self._unwatch()
        self._kv.server.read_index(self._on_caught_up)

    def _on_caught_up(self, refused: EtcdError | None) -> None:
        if refused is None:
            self._wait()
        else:
            self._kv.server.call_later(_RETRY_SECONDS, self._catch_up)

    def _unwatch(self) -> None:
        watcher, self._watcher = self._watcher, None
        if watcher is not None:
            self._kv.store.unwatch(watcher)

    def _cancel(self) -> None:
        self._is_canceled = True
        # Otherwise a transaction or a read index is in flight, and `_wait` follows.
        if self._watcher is not None:
            self._wait()

    def _delete_key(self) -> None:
        if self._has_created_key:
            txn = removal(self.key, self.create_revision)
            # Also if the client has lost its permission meanwhile. A late second attempt could take
            # the lock from the client, which can wait with the same key at another member.
            ask(self._kv.txn, txn, self._call, lambda _: None, is_cleanup=True)


def with_lease(leases: LeaseService, lease: int, call: Call, then: Callable[[int], None]) -> None:
    """Call `then` with a lease, which is new if the request has none."""
    if lease:
        then(lease)
    else:
        grant = leases.guard.guarded(leases.grant)
        ask(grant, LeaseGrantRequest(_TTL), call, lambda response: then(response.ID))


def oldest_key(name: bytes) -> RangeRequest:
    """Return the request for the key that owns a lock, or leads."""
    # "0" follows "/".
    return RangeRequest(name + b"/", name + b"0", limit=1, sort_target=SortTarget.CREATE)


def is_created_at(key: bytes, revision: int) -> Compare:
    """Return the condition that a key was created at a revision; 0 if it must not exist."""
    return Compare(target=CompareTarget.CREATE, key=key, create_revision=revision)


def replacement(key: bytes, create_revision: int, value: bytes, lease: int) -> TxnRequest:
    """Return the transaction that changes a value if the key was not created again."""
    put = RequestOp(request_put=PutRequest(key, value, lease))
    return TxnRequest([is_created_at(key, create_revision)], [put])


def removal(key: bytes, create_revision: int) -> TxnRequest:
    """Return the transaction that deletes a key if it was not created again."""
    deletion = RequestOp(request_delete_range=DeleteRangeRequest(key))
    return TxnRequest([is_created_at(key, create_revision)], [deletion])


def ask(
    method: UnaryMethod,
    request: Message,
    call: Call,
    done: Callable[[Any], None],
    *,
    is_cleanup: bool = False,
    scheduler: Scheduler | None = None,
) -> None:
    """Call another service on behalf of a client; `done` receives the response.

    An error ends the client's call. As in etcd, its code is UNKNOWN. A cleanup is retried even if
    the client has left. Requests that can examine thousands of keys need `scheduler`.
    """
    inner = _InnerCall(call, done, scheduler, is_cleanup=is_cleanup)
    try:
        method(request, inner)
    except V3Error as error:
        inner.fail(error)


class _InnerCall:
    """The call of a method with one response by another service.

    Everything else is that of the client's call.
    """

    is_closed = False

    def __init__(
        self,
        call: Call,
        done: Callable[[Any], None],
        scheduler: Scheduler | None,
        *,
        is_cleanup: bool,
    ) -> None:
        self._call = call
        self._done = done
        self._scheduler = scheduler
        self._is_cleanup = is_cleanup

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    @property
    def has_left(self) -> bool:
        return not self._is_cleanup and self._call.has_left

    def answer(self, message: Message) -> None:
        if not isinstance(message, Parts):
            self._done(message)
        elif self._scheduler is None:
            self._done(message.whole())
        else:
            self._scheduler.add(self._draw(message), self)

    def _draw(self, message: Parts) -> Work:
        """Draw the parts of a response, and then pass it on."""
        drawn: list[Message] = []
        for part in message.parts:
            if part is not None:
                drawn.append(part)
            yield None
        self._done(Parts(message.name, iter(drawn)).whole())

    def fail(self, error: V3Error) -> None:
        self._call.fail(V3Error(UNKNOWN, error.message))

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Do nothing, because the other service answers soon."""

    def remind(self, name: str, seconds: int, callback: Callable[[str], None]) -> None:
        """Do nothing, because other requests of the client keep its token valid."""
