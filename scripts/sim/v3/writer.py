"""A client that writes each key once, and retries on any member as etcd's Go client does."""

from functools import partial
from typing import Final

from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest, RequestOp, TxnRequest
from raft.sim import MILLISECOND, SECOND
from scripts.sim.actor import Actor
from scripts.sim.records.v3 import ONCE, V3History
from scripts.sim.v3.channel import MAX_ATTEMPTS, RETRY_US, is_retried
from scripts.sim.v3.process import ClientProcess

_MEAN_US: Final = 400 * MILLISECOND
# The request deadline. It exceeds the member's timeout, so that the member's error arrives first.
_PATIENCE_US: Final = 10 * SECOND
_KEPT_KEYS: Final = 3


class V3Writer(Actor):
    """Writes each key once, retrying as etcd's Go client does.

    Each attempt writes a different value, so the history notices if a failed attempt is applied.
    """

    def __init__(self, process: ClientProcess, history: V3History, number: int) -> None:
        super().__init__(process.world, f"v3 writer {number}", _MEAN_US)
        self._process = process
        self._history = history
        self._prefix = b"%b%d/" % (ONCE, number)
        self._keys = 0

    def _act(self) -> None:
        self._keys += 1
        self._write(self._keys, attempt=1)
        # Schedule the next write without waiting for the response, so that a write is likely to be
        # in flight whenever the leader loses its followers.
        self._rest()

    def _key(self, number: int) -> bytes:
        return b"%b%05d" % (self._prefix, max(0, number))

    def _write(self, number: int, attempt: int) -> None:
        channel = self._process.find()
        if channel is None or self._is_over or attempt > MAX_ATTEMPTS:
            return
        put = PutRequest(self._key(number), b"attempt %d" % attempt)
        # Delete old keys. Otherwise, reading all keys would take longer and longer.
        old = DeleteRangeRequest(self._prefix, self._key(number - _KEPT_KEYS))
        request = TxnRequest(
            success=[RequestOp(request_put=put), RequestOp(request_delete_range=old)]
        )
        channel.ask_once(
            "KV.Txn", request, partial(self._answered, put, number, attempt), _PATIENCE_US
        )

    def _answered(self, put: PutRequest, number: int, attempt: int, response: object) -> None:
        if is_retried("KV.Txn", response):
            self._world.count("v3 writes retried")
            self._history.refuse(put.key, put.value)
            self._world.clock.after(RETRY_US, partial(self._write, number, attempt + 1))
