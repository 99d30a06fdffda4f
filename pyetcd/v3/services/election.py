"""The Election service. A candidate leads until it resigns or its lease expires."""

from functools import partial
from typing import Final

from pyetcd.protocol.messages import election as api
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.v3_errors import UNAVAILABLE, UNKNOWN, V3Error
from pyetcd.v3.services.candidate_queue import CandidateQueue
from pyetcd.v3.services.contention import (
    Contention,
    is_created_at,
    oldest_key,
    removal,
    replacement,
)
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.store import KeyChanges, RangeWatcher
from pyetcd.v3.transport.call import Call

NO_LEADER_KEY: Final = (UNKNOWN, '"leader" field must be provided')
NOT_LEADER: Final = (UNKNOWN, "election: not leader")
NO_ELECTED_LEADER: Final = (UNKNOWN, "election: no leader")


class ElectionService(Contention):
    async def campaign(self, request: api.CampaignRequest, call: Call) -> api.CampaignResponse:
        """Wait to win the election, and return the leader key that `proclaim` needs."""
        winner = await self.contend(request.name, request.value, request.lease, call)
        if winner is None:
            raise V3Error(*NOT_LEADER)
        leader = api.LeaderKey(request.name, winner.key, winner.create_revision, winner.lease)
        return api.CampaignResponse(winner.header, leader)

    async def proclaim(self, request: api.ProclaimRequest, call: Call) -> api.ProclaimResponse:
        """Change the value that the leader publishes, without a new election."""
        leader = _leader_of(request)
        lease = await self.lease_for(leader.lease, call)
        txn = replacement(PutRequest(leader.key, request.value, lease), leader.rev)
        response = await self.ask(self.kv.txn, txn, call)
        if not response.succeeded:
            raise V3Error(*NOT_LEADER)
        return api.ProclaimResponse(response.header)

    async def resign(self, request: api.ResignRequest, call: Call) -> api.ResignResponse:
        """Give up leadership. Succeeds even if the key has already been deleted."""
        leader = _leader_of(request)
        response = await self.ask(self.kv.txn, removal(is_created_at(leader.key, leader.rev)), call)
        return api.ResignResponse(response.header)

    async def leader(self, request: api.LeaderRequest, call: Call) -> api.LeaderResponse:
        response = await self.ask(self.kv.range, oldest_key(request.name), call, self.kv.scheduler)
        if not response.kvs:
            raise V3Error(*NO_ELECTED_LEADER)
        return api.LeaderResponse(response.header, response.kvs[0])

    async def observe(self, request: api.LeaderRequest, call: Call) -> None:
        """Stream the leader's key and value, initially and after each change."""
        count = oldest_key(request.name)
        count.count_only = True
        # The result is unused. This read catches up and checks the client's permissions.
        await self.ask(self.kv.range, count, call, self.kv.scheduler)
        if not call.is_closed:
            _Observer(self.kv, self.queues.get(request.name), request.name, call).look()


class _Observer:
    """The state of a single `observe` call."""

    def __init__(self, kv: KVService, queue: CandidateQueue, name: bytes, call: Call) -> None:
        self._kv = kv
        self._call = call
        self._queue = queue
        self._oldest = oldest_key(name)
        self._sent_revision = 0
        self._watcher: RangeWatcher | None = None
        self._is_canceled = False
        self._login = kv.guard.login_of(call)
        kv.leader_check.add(call, self._fail)
        call.on_cancel(self._cancel)

    def look(self) -> None:
        """Send the leader's key if it has changed, and watch for the next change."""
        store = self._kv.store
        if self._watcher is not None:
            store.unwatch(self._watcher)
            # Break the reference cycle through the watcher's callbacks.
            self._watcher = None
        if self._is_canceled:
            return
        try:
            self._kv.guard.check_login(self._oldest, self._login)
        except V3Error as error:
            self._kv.guard.record_denial(self._oldest, self._call, error, self._login.user)
            # Clients reopen a stream after UNAVAILABLE, and log in again when they do.
            code = UNAVAILABLE if self._login.is_stale(error) else UNKNOWN
            self._fail(V3Error(code, error.message))
            return
        # While a snapshot is being restored, act as if the election has no leader. The watcher
        # created below fires once the restored keys are available.
        leader = None if store.is_dropped else self._queue.oldest()
        found = [] if leader is None else store.range(RangeRequest(leader)).kvs
        key, range_end = (
            (found[0].key, b"") if found else (self._oldest.key, self._oldest.range_end)
        )
        start = store.revision + 1
        self._watcher = RangeWatcher(key, range_end, start, self._on_changes, self._look_later)
        self._watcher.on_error = partial(self._kv.crash_later, self._call)
        store.watch(self._watcher, limit=1)
        if found and found[0].mod_revision != self._sent_revision:
            self._sent_revision = found[0].mod_revision
            # Do this last, because `send` cancels the call if the client reads too slowly.
            self._call.send(api.LeaderResponse(self._kv.header(), found[0]))

    def _on_changes(self, revision: int, changes: KeyChanges) -> None:
        self._look_later()

    def _look_later(self) -> None:
        # Defer the work, because one change can wake thousands of observers.
        scheduler = self._kv.scheduler
        scheduler.call_later(0, partial(scheduler.call, _Observer.look, self, self._call))

    def _fail(self, error: V3Error) -> None:
        self._cancel()
        self._call.fail(error)

    def _cancel(self) -> None:
        self._is_canceled = True
        self._kv.leader_check.remove(self._call)
        self.look()


def _leader_of(request: api.ProclaimRequest | api.ResignRequest) -> api.LeaderKey:
    if request.leader is None:
        raise V3Error(*NO_LEADER_KEY)
    return request.leader
