"""The service Lock. A lock belongs to a lease, and ends with it."""

from typing import Final

from pyetcd.v3.errors import UNKNOWN
from pyetcd.v3.messages.lock import LockRequest, LockResponse, UnlockRequest, UnlockResponse
from pyetcd.v3.messages.rpc import DeleteRangeRequest
from pyetcd.v3.services.candidate_queue import CandidateQueues
from pyetcd.v3.services.contention import Candidate, ask, with_lease
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.services.lease import LeaseService
from pyetcd.v3.transport.call import Call

SESSION_EXPIRED: Final = (UNKNOWN, "mutex: session is expired")


class LockService:
    """The methods of the service."""

    def __init__(self, kv: KVService, leases: LeaseService) -> None:
        self._kv = kv
        self._delete_range = kv.guard.guarded(kv.delete_range)
        self._leases = leases
        self._queues = CandidateQueues(kv.store)

    def lock(self, request: LockRequest, call: Call) -> None:
        """Answer when the lease owns the lock; the response has the key that `unlock` needs."""

        def on_oldest(candidate: Candidate) -> None:
            call.answer(LockResponse(self._kv.header(), candidate.key))

        candidate = Candidate(
            self._kv,
            self._queues,
            call,
            request.name,
            b"",
            on_oldest=on_oldest,
            lost=SESSION_EXPIRED,
        )
        with_lease(self._leases, request.lease, call, candidate.start)

    def unlock(self, request: UnlockRequest, call: Call) -> None:
        """Release a lock, or stop waiting for it."""
        deletion = DeleteRangeRequest(request.key)
        ask(
            self._delete_range,
            deletion,
            call,
            lambda response: call.answer(UnlockResponse(response.header)),
        )
