"""The keys behind locks and elections, laid out as in etcd's Go package `concurrency`.

Each candidate has the key NAME/LEASE, with the lease ID in hexadecimal. The candidate with the
oldest key holds the lock or is the leader. Every other candidate waits for the deletion of the key
created just before its own, so each release wakes only one waiter.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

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
)
from pyetcd.v3.services.candidate_queue import CandidateQueue, CandidateQueues
from pyetcd.v3.services.coroutines import ClientLeft, Resume, as_callback, until, until_or_cancel
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.services.lease import LeaseService
from pyetcd.v3.store import KeyChange, RangeWatcher
from pyetcd.v3.transport.call import Call, UnaryMethod

# The TTL in seconds of the lease granted to requests that specify no lease. etcd uses the same TTL.
_TTL: Final = 60
# The delay before retrying a failed read index request
_RETRY_SECONDS: Final = 1.0


class Winner(NamedTuple):
    """The candidate that has the oldest key, and therefore holds the lock or is the leader."""

    key: bytes
    create_revision: int
    lease: int
    # The header of the transaction that created or found the key
    header: ResponseHeader | None


class Contention:
    """The logic shared by locks and elections."""

    def __init__(self, kv: KVService, leases: LeaseService) -> None:
        self.kv = kv
        self.queues = CandidateQueues(kv.store)
        self._grant = as_callback(leases.grant)

    async def ask(
        self, method: UnaryMethod, request: Message, call: Call, scheduler: Scheduler | None = None
    ) -> Any:
        """Call another service's method with the client's permissions, and return the response.

        If the method fails, this raises V3Error with code UNKNOWN, as etcd does. Pass `scheduler`
        if the request may examine thousands of keys.
        """
        method = self.kv.guard.guarded(method)
        result = await until(lambda done: _InnerCall(call, done, scheduler).invoke(method, request))
        if isinstance(result, V3Error):
            raise V3Error(UNKNOWN, result.message)
        return result

    async def lease_for(self, lease: int, call: Call) -> int:
        """Return `lease`, or grant a new lease if it is 0."""
        return lease or int((await self.ask(self._grant, LeaseGrantRequest(_TTL), call)).ID)

    async def contend(self, name: bytes, value: bytes, lease: int, call: Call) -> Winner | None:
        """Create the candidate's key and wait until it is the oldest under `name`.

        Returns None if the key was deleted in the meantime. Raises V3Error if the user lacks
        permission, either at first or once the wait is over.
        """
        # Take a reference to the queue before waiting, because unreferenced queues are dropped.
        queue = self.queues.get(name)
        lease = await self.lease_for(lease, call)
        key = b"%b/%x" % (name, lease)
        entry, guard = _entry(name, key, value, lease), self.kv.guard
        response = await self.ask(self.kv.txn, entry, call)
        if response.succeeded:
            created = response.header.revision
        else:
            # An earlier call with the same lease already created the key.
            (found,) = response.responses[0].response_range.kvs
            created = found.create_revision
            if found.value != value:
                await self.ask(self.kv.txn, replacement(key, created, value, lease), call)
        try:
            # Recheck the login instead of the token, which may expire during a long wait.
            login = guard.login_of(call)
            await self._wait_for_older_keys(queue, created, call)
            if call.is_closed:
                raise ClientLeft
            guard.check_login(entry, login)
        except ClientLeft:
            if response.succeeded:
                self._withdraw(key, created, call)
            raise
        except V3Error as error:
            # The key stays until its lease ends. Another call with the same lease, such as a retry
            # after a new login, may have won with it, and deleting it would create a second holder.
            raise V3Error(UNKNOWN, error.message) from None
        # Check that the key still exists. If it was deleted and recreated, it has lost its place.
        own = RangeRequest(key, min_create_revision=created, max_create_revision=created)
        if not self.kv.store.range(own).kvs:
            return None
        return Winner(key, created, lease, response.header)

    async def _wait_for_older_keys(
        self, queue: CandidateQueue, create_revision: int, call: Call
    ) -> None:
        server = self.kv.server
        while (older := queue.newest_before(create_revision)) is not None:
            await until_or_cancel(partial(self._watch_for_deletion, older, call))
            # Catch up before continuing. If this member lags, the candidate's lease may already
            # have expired and the lock may have passed to another client.
            while await until(server.read_index) is not None or self.kv.store.is_dropped:
                await until(partial(server.call_later, _RETRY_SECONDS))

    def _watch_for_deletion(self, key: bytes, call: Call, resume: Resume) -> Callable[[], None]:
        """Call `resume` when the key may have been deleted. Return a function to stop watching."""

        def on_changes(revision: int, changes: list[KeyChange]) -> None:
            if any(change.is_deletion for change in changes):
                resume()

        store = self.kv.store
        watcher = RangeWatcher(key, b"", store.revision + 1, on_changes, resume)
        watcher.on_error = partial(self.kv.crash_later, call)
        store.watch(watcher, limit=1)
        return partial(store.unwatch, watcher)

    def _withdraw(self, key: bytes, create_revision: int, call: Call) -> None:
        """Delete a disconnected client's key, even if the client may no longer write to it.

        If the client's token is no longer valid, the key stays until its lease expires. A deletion
        that has failed is not attempted again, because the client may have reconnected to another
        member and reused the key. A late deletion would then release the client's lock.
        """
        inner = _InnerCall(call, lambda _: None, is_cleanup=True)
        inner.invoke(self.kv.txn, removal(key, create_revision))


def _entry(name: bytes, key: bytes, value: bytes, lease: int) -> TxnRequest:
    """Return the transaction that puts a candidate's key, or reads it if it exists."""
    # The count is unused. It forces a check that the client may read these keys, as in etcd.
    every = RangeRequest(name + b"/", oldest_key(name).range_end, count_only=True)
    count = RequestOp(request_range=every)
    return TxnRequest(
        [is_created_at(key, 0)],
        success=[RequestOp(request_put=PutRequest(key, value, lease)), count],
        failure=[RequestOp(request_range=RangeRequest(key)), count],
    )


def oldest_key(name: bytes) -> RangeRequest:
    """Return a request for the key of the current lock holder or leader."""
    # "0" is the character after "/", so this range covers all keys that start with "NAME/".
    return RangeRequest(name + b"/", name + b"0", limit=1, sort_target=SortTarget.CREATE)


def is_created_at(key: bytes, revision: int) -> Compare:
    """Return a comparison of the key's create revision. 0 matches a key that does not exist."""
    return Compare(target=CompareTarget.CREATE, key=key, create_revision=revision)


def replacement(key: bytes, create_revision: int, value: bytes, lease: int) -> TxnRequest:
    """Return a transaction that updates a key unless it has been deleted or recreated."""
    put = RequestOp(request_put=PutRequest(key, value, lease))
    return TxnRequest([is_created_at(key, create_revision)], [put])


def removal(key: bytes, create_revision: int) -> TxnRequest:
    """Return a transaction that deletes a key unless it has been recreated."""
    deletion = RequestOp(request_delete_range=DeleteRangeRequest(key))
    return TxnRequest([is_created_at(key, create_revision)], [deletion])


@dataclass(eq=False, repr=False)
class _InnerCall:
    """A unary call that one service makes to another on a client's behalf.

    `done` receives the response or a V3Error. If `is_cleanup` is true, the call proceeds as though
    the client were still connected. Attributes not defined here are delegated to the client's call.
    """

    call: Call
    done: Callable[[Any], None]
    scheduler: Scheduler | None = None
    is_cleanup: bool = False

    is_closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self.call, name)

    def invoke(self, method: UnaryMethod, request: Message) -> None:
        try:
            method(request, self)
        except V3Error as error:
            self.fail(error)

    @property
    def has_left(self) -> bool:
        return not self.is_cleanup and self.call.has_left

    def answer(self, message: Message) -> None:
        if not isinstance(message, Parts):
            self.done(message)
        elif self.scheduler is None:
            self.done(message.whole())
        else:
            self.scheduler.add(self._draw(message), self)

    def _draw(self, message: Parts) -> Work:
        """Collect the parts of a response, and pass the complete message to `done`."""
        drawn: list[Message] = []
        for part in message.draw():
            if part is not None:
                drawn.append(part)
            yield None
        self.done(Parts(message.name, lambda: drawn).whole())

    def fail(self, error: V3Error) -> None:
        self.done(error)

    def give_up(self, reason: str) -> None:
        """Do nothing, because collecting a response never waits for the client."""

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Do nothing, because inner calls complete quickly."""

    def remind(self, name: str, seconds: int, callback: Callable[[str], None]) -> None:
        """Do nothing, because the client's other requests keep its token valid."""
