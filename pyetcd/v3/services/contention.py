"""The keys behind locks and elections, laid out as in etcd's Go package `concurrency`.

Each candidate has the key NAME/LEASE, with the lease ID in hexadecimal. The candidate with the
oldest key holds the lock or is the leader. Every other candidate waits for the deletion of the key
created just before its own, so each release wakes only one waiter.

A call that fails withdraws its key. But calls with the same lease share the key, and can reach
different members in any order, so three rules keep one from deleting a key that another
has won with:

1. The call that last put the key owns it. A call that finds the key takes it over with a put.
2. A call succeeds only while it owns the key, and withdraws only what it still owns.
3. A call never withdraws a key that was already the oldest when it took it over, because an earlier
   call may have succeeded with it.

A call that has the key to itself therefore writes exactly what it would in etcd. So does a holder
that calls the same member again, which knows that there is nothing to take over. Recording the
owner outside the key would need a new log command, which prevents a rollback.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from pyetcd.base.scheduler import Scheduler, Work
from pyetcd.protocol.messages import Message, Parts
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from pyetcd.protocol.messages.parts import release_pins
from pyetcd.protocol.messages.rpc import (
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
from pyetcd.protocol.v3_errors import INVALID_TOKEN, UNKNOWN, V3Error
from pyetcd.server.requests.waiters import Result
from pyetcd.v3.services.candidate_queue import CandidateQueue, CandidateQueues
from pyetcd.v3.services.coroutines import ClientLeft, Resume, as_callback, until, until_or_cancel
from pyetcd.v3.services.guard import Login
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.services.lease import LeaseService
from pyetcd.v3.store import KeyChanges, RangeWatcher
from pyetcd.v3.transport.call import Call, UnaryMethod

# The TTL in seconds of the lease granted to requests that specify no lease. etcd uses the same TTL.
_TTL: Final = 60
# The delay before retrying a failed read index request or withdrawal
_RETRY_SECONDS: Final = 1.0
# How many recent winners a member remembers. Forgetting one costs a write if it calls again.
_MAX_WINS: Final = 1000


class Winner(NamedTuple):
    """The candidate that has the oldest key, and therefore holds the lock or is the leader."""

    key: bytes
    create_revision: int
    lease: int
    # Has the revision of the transaction that created or found the key
    header: ResponseHeader


class _Claim(NamedTuple):
    """A call's put of its key."""

    create_revision: int
    mod_revision: int
    # The revision of the transaction that created or found the key
    revision: int
    may_withdraw: bool


class Contention:
    """The logic shared by locks and elections."""

    def __init__(self, kv: KVService, leases: LeaseService) -> None:
        self.kv = kv
        self.queues = CandidateQueues(kv.store)
        self._grant = as_callback(leases.grant)
        # The puts with which calls to this member have succeeded, and which therefore no call will
        # withdraw. Each is identified by `Store.installs` and its revision.
        self._wins: deque[tuple[int, int]] = deque(maxlen=_MAX_WINS)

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
        claim = await self._claim(queue, entry, PutRequest(key, value, lease), call)
        user = guard.sender_of(call) if guard.auth.enabled else ""
        try:
            # Recheck the login instead of the token, which may expire during a long wait.
            login = guard.login_of(call)
            await self._wait_for_older_keys(queue, claim.create_revision, call)
            self._check_login(entry, login, call)
            has_won = await self._keep(key, claim, call)
            if call.is_closed:
                raise ClientLeft
        except (ClientLeft, V3Error) as error:
            if claim.may_withdraw:
                self._withdraw(key, claim.mod_revision, user)
            if isinstance(error, V3Error) and error.args != INVALID_TOKEN:
                raise V3Error(UNKNOWN, error.message) from None
            raise
        if not has_won:
            return None
        self._wins.append((self.kv.store.installs, claim.mod_revision))
        return Winner(key, claim.create_revision, lease, self.kv.header_at(claim.revision))

    def _check_login(self, entry: TxnRequest, login: Login, call: Call) -> None:
        """Recheck a waiter. After INVALID_TOKEN, Go's client logs in and repeats the call."""
        try:
            self.kv.guard.check_login(entry, login)
        except V3Error as error:
            self.kv.guard.record_denial(entry, call, error, login.user)
            if login.is_stale(error):
                raise V3Error(*INVALID_TOKEN) from None
            raise

    async def _claim(
        self, queue: CandidateQueue, entry: TxnRequest, put: PutRequest, call: Call
    ) -> _Claim:
        """Create the key, or take it over from an earlier call, which keeps its place.

        Taking over is a second transaction, which is never sent if the client has left by then. A
        request that a paused member executes late thus leaves the client's retry alone.
        """
        while True:
            entered = await self.ask(self.kv.txn, entry, call)
            if entered.succeeded:
                revision = entered.header.revision
                return _Claim(revision, revision, revision, may_withdraw=True)
            (found,) = entered.responses[0].response_range.kvs
            created, modified = found.create_revision, found.mod_revision
            if found.value == put.value and (self.kv.store.installs, modified) in self._wins:
                return _Claim(created, modified, entered.header.revision, may_withdraw=False)
            taken = await self.ask(self.kv.txn, replacement(put, created), call)
            if taken.succeeded:
                # An older key that exists now also existed at the time of the put.
                is_waiting = queue.newest_before(created) is not None
                return _Claim(created, taken.header.revision, entered.header.revision, is_waiting)
            # The earlier call has withdrawn the key in the meantime.

    async def _keep(self, key: bytes, claim: _Claim, call: Call) -> bool:
        """Make sure that no other call can withdraw the oldest key. Return False if it is gone."""
        kvs = self.kv.store.range(RangeRequest(key)).kvs
        # A key that was deleted and recreated has lost its place.
        if not kvs or kvs[0].create_revision != claim.create_revision:
            return False
        if kvs[0].mod_revision == claim.mod_revision:
            return True
        touch = PutRequest(key, ignore_value=True, ignore_lease=True)
        taken = await self.ask(self.kv.txn, replacement(touch, claim.create_revision), call)
        return bool(taken.succeeded)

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

        def on_changes(revision: int, changes: KeyChanges) -> None:
            if any(change.is_deletion for change in changes):
                resume()

        store = self.kv.store
        watcher = RangeWatcher(key, b"", store.revision + 1, on_changes, resume)
        watcher.on_error = partial(self.kv.crash_later, call)
        store.watch(watcher, limit=1)
        return partial(store.unwatch, watcher)

    def _withdraw(self, key: bytes, mod_revision: int, user: str) -> None:
        """Delete a failed call's key unless another call has taken it over, retrying as needed.

        This does not check permissions, because a user who has lost them must not block the lock.
        """
        server, store = self.kv.server, self.kv.store
        txn = removal(Compare(target=CompareTarget.MOD, key=key, mod_revision=mod_revision))

        def on_result(result: Result) -> None:
            if not isinstance(result, TxnResponse):
                server.call_later(_RETRY_SECONDS, partial(self._withdraw, key, mod_revision, user))

        # While a snapshot is being restored, only the transaction can tell whether the key is ours.
        version = None if store.is_dropped else store.keys.get(key)
        if store.is_dropped or (version is not None and version.mod_revision == mod_revision):
            server.propose(txn, on_result, user=user)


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


def replacement(put: PutRequest, create_revision: int) -> TxnRequest:
    """Return a transaction that updates a key unless it has been deleted or recreated."""
    return TxnRequest([is_created_at(put.key, create_revision)], [RequestOp(request_put=put)])


def removal(condition: Compare) -> TxnRequest:
    """Return a transaction that deletes the key of `condition` if the condition holds."""
    deletion = RequestOp(request_delete_range=DeleteRangeRequest(condition.key))
    return TxnRequest([condition], [deletion])


@dataclass(eq=False, repr=False)
class _InnerCall:
    """A unary call that one service makes to another on a client's behalf.

    `done` receives the response or a V3Error. Attributes not defined here are delegated to the
    client's call.
    """

    call: Call
    done: Callable[[Any], None]
    scheduler: Scheduler | None = None

    is_closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self.call, name)

    def invoke(self, method: UnaryMethod, request: Message) -> None:
        try:
            method(request, self)
        except V3Error as error:
            self.fail(error)

    def answer(self, message: Message) -> None:
        if not isinstance(message, Parts):
            self.done(message)
        elif self.scheduler is None:
            whole = message.whole()
            release_pins(message)
            self.done(whole)
        else:
            self.scheduler.add(self._draw(message), self)

    def _draw(self, message: Parts) -> Work:
        """Collect the parts of a response, and pass the complete message to `done`."""
        drawn: list[Message] = []
        for part in message.draw():
            if part is not None:
                drawn.append(part)
            yield None
        release_pins(message)
        self.done(Parts(message.name, lambda: drawn).whole())

    def fail(self, error: V3Error) -> None:
        self.done(error)

    def give_up(self, reason: str) -> None:
        """Do nothing, because collecting a response never waits for the client."""

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Do nothing, because inner calls complete quickly."""

    def remind(self, name: str, owner: str, seconds: int, callback: Callable[[str], None]) -> None:
        """Do nothing, because the client's other requests keep its token valid."""
