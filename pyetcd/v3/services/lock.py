"""The Lock service. A lock is held by a lease, and is released when the lease expires."""

from typing import Final

from pyetcd.v3.errors import UNKNOWN, V3Error
from pyetcd.v3.messages.lock import LockRequest, LockResponse, UnlockRequest, UnlockResponse
from pyetcd.v3.messages.rpc import DeleteRangeRequest
from pyetcd.v3.services.contention import Contention
from pyetcd.v3.transport.call import Call

SESSION_EXPIRED: Final = (UNKNOWN, "mutex: session is expired")


class LockService(Contention):
    async def lock(self, request: LockRequest, call: Call) -> LockResponse:
        """Wait until the lease owns the lock, and return the key that `unlock` needs."""
        owner = await self.contend(request.name, b"", request.lease, call)
        if owner is None:
            raise V3Error(*SESSION_EXPIRED)
        return LockResponse(self.kv.header(), owner.key)

    async def unlock(self, request: UnlockRequest, call: Call) -> UnlockResponse:
        """Release a lock, or stop waiting for it."""
        deleted = await self.ask(self.kv.delete_range, DeleteRangeRequest(request.key), call)
        return UnlockResponse(deleted.header)
