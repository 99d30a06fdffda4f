"""The Lock service. A lock is held by a lease, and is released when the lease expires."""

from functools import partial
from typing import Final

from pyetcd.protocol.messages.lock import LockRequest, LockResponse, UnlockRequest, UnlockResponse
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, RangeRequest, TxnRequest
from pyetcd.protocol.v3_errors import UNKNOWN, V3Error
from pyetcd.v3.machine.requests import check_delete_range
from pyetcd.v3.services.contention import Contention, is_created_at, removal
from pyetcd.v3.services.coroutines import ClientLeft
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
        """Release a lock, or stop waiting for it.

        The request names only the key, which the client's next `lock` with the same lease creates
        again. To keep a delayed request from releasing that lock, this catches up, continues only
        if the client is still there, and deletes the key only as it was at that point.
        """
        deletion = DeleteRangeRequest(request.key)
        found = await self.ask(self._find, deletion, call)
        if call.has_left:
            raise ClientLeft
        if found.kvs:
            txn = removal(is_created_at(request.key, found.kvs[0].create_revision))
            await self.ask(partial(self._delete, txn), deletion, call)
        return UnlockResponse(self.kv.header())

    # Both steps receive the plain deletion as their request, so they need only its permission.

    def _find(self, deletion: DeleteRangeRequest, call: Call) -> None:
        check_delete_range(deletion)
        lookup = RangeRequest(deletion.key, keys_only=True)
        self.kv.read(deletion, call, lambda _: self.kv.store.range(lookup))

    def _delete(self, txn: TxnRequest, deletion: DeleteRangeRequest, call: Call) -> None:
        self.kv.write(deletion, call, txn, lambda response: response)
