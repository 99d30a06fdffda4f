"""The service Election. A leader has a value, and leads until it resigns or its lease ends."""

from functools import partial
from typing import Final

from pyetcd.v3.errors import UNKNOWN, V3Error
from pyetcd.v3.messages import election as api
from pyetcd.v3.messages.rpc import RangeRequest, RangeResponse, TxnResponse
from pyetcd.v3.services.candidate_queue import CandidateQueues
from pyetcd.v3.services.contention import (
    Candidate,
    ask,
    oldest_key,
    removal,
    replacement,
    with_lease,
)
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.services.lease import LeaseService
from pyetcd.v3.store import Change, RangeWatcher
from pyetcd.v3.transport.call import Call

NO_LEADER_KEY: Final = (UNKNOWN, '"leader" field must be provided')
NOT_LEADER: Final = (UNKNOWN, "election: not leader")
NO_ELECTED_LEADER: Final = (UNKNOWN, "election: no leader")


class ElectionService:
    """The methods of the service."""

    def __init__(self, kv: KVService, leases: LeaseService) -> None:
        self._kv = kv
        self._leases = leases
        self._queues = CandidateQueues(kv.store)
        self._txn = kv.guard.guarded(kv.txn)
        self._range = kv.guard.guarded(kv.range)

    def campaign(self, request: api.CampaignRequest, call: Call) -> None:
        """Answer when the lease leads; the response has the key that `proclaim` needs."""

        def on_oldest(winner: Candidate) -> None:
            leader = api.LeaderKey(request.name, winner.key, winner.create_revision, winner.lease)
            call.answer(api.CampaignResponse(winner.header, leader))

        candidate = Candidate(
            self._kv,
            self._queues,
            call,
            request.name,
            request.value,
            on_oldest=on_oldest,
            lost=NOT_LEADER,
        )
        with_lease(self._leases, request.lease, call, candidate.start)

    def proclaim(self, request: api.ProclaimRequest, call: Call) -> None:
        """Change the value of the leader."""
        leader = _leader_of(request)

        def propose(lease: int) -> None:
            txn = replacement(leader.key, leader.rev, request.value, lease)
            ask(self._txn, txn, call, on_replaced)

        def on_replaced(response: TxnResponse) -> None:
            if response.succeeded:
                call.answer(api.ProclaimResponse(response.header))
            else:
                call.fail(V3Error(*NOT_LEADER))

        with_lease(self._leases, leader.lease, call, propose)

    def resign(self, request: api.ResignRequest, call: Call) -> None:
        """Let the next candidate lead. A key that has already ended is no error."""
        leader = _leader_of(request)
        ask(
            self._txn,
            removal(leader.key, leader.rev),
            call,
            lambda response: call.answer(api.ResignResponse(response.header)),
        )

    def leader(self, request: api.LeaderRequest, call: Call) -> None:
        """Return the key and value of the leader."""

        def on_read(response: RangeResponse) -> None:
            if response.kvs:
                call.answer(api.LeaderResponse(response.header, response.kvs[0]))
            else:
                call.fail(V3Error(*NO_ELECTED_LEADER))

        scheduler = self._kv.scheduler
        ask(self._range, oldest_key(request.name), call, on_read, scheduler=scheduler)

    def observe(self, request: api.LeaderRequest, call: Call) -> None:
        """Send the key and value of the leader, and again after each change."""
        observer = _Observer(self._kv, self._queues, request.name, call)
        # This also checks the permissions of the client.
        count = oldest_key(request.name)
        count.count_only = True
        ask(self._range, count, call, lambda _: observer.start())


class _Observer:
    """One call of `observe`."""

    def __init__(
        self,
        kv: KVService,
        queues: CandidateQueues,
        name: bytes,
        call: Call,
    ) -> None:
        self._kv = kv
        self._call = call
        self._queue = queues.get(name)
        self._oldest = oldest_key(name)
        self._sent_revision = 0
        self._watcher: RangeWatcher | None = None
        self._is_canceled = False
        self._user = ""
        call.on_cancel(self._cancel)

    def start(self) -> None:
        """Send the leader, after the client was permitted to read it."""
        # Before auth is enabled, only a certificate can name the user of the time after that.
        self._user = self._kv.guard.user_of(self._call) or self._call.common_name
        self.look()

    def look(self) -> None:
        """Send the leader if it is new or has another value, and wait for the next change."""
        store = self._kv.store
        if self._watcher is not None:
            store.unwatch(self._watcher)
        if self._is_canceled:
            return
        try:
            self._kv.guard.check_user(self._oldest, self._user)
        except V3Error as error:
            self._call.fail(V3Error(UNKNOWN, error.message))
            return
        leader = self._queue.oldest()
        found = [] if leader is None else store.range(RangeRequest(leader)).kvs
        key, range_end = (
            (found[0].key, b"") if found else (self._oldest.key, self._oldest.range_end)
        )
        start = store.revision + 1
        self._watcher = RangeWatcher(key, range_end, start, self._on_changes, self._look_later)
        store.watch(self._watcher, limit=1)
        if found and found[0].mod_revision != self._sent_revision:
            self._sent_revision = found[0].mod_revision
            # Last, because this cancels the call of a client that reads too slowly.
            self._call.send(api.LeaderResponse(self._kv.header(), found[0]))

    def _on_changes(self, revision: int, changes: list[Change]) -> None:
        self._look_later()

    def _look_later(self) -> None:
        # Not now, because thousands can wait for one change.
        scheduler = self._kv.scheduler
        scheduler.call_later(0, partial(scheduler.call, _Observer.look, self, self._call))

    def _cancel(self) -> None:
        self._is_canceled = True
        self.look()


def _leader_of(request: api.ProclaimRequest | api.ResignRequest) -> api.LeaderKey:
    if request.leader is None:
        raise V3Error(*NO_LEADER_KEY)
    return request.leader
