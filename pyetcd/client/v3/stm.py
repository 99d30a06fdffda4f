"""Optimistic transactions, which etcd's Go client calls software transactional memory (STM).

A function reads keys at one revision while its writes are buffered. One transaction then applies
the writes if none of the keys that were read has changed. Otherwise, the function runs again.
"""

import asyncio
import inspect
import math
import secrets
import threading
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, TypeAlias

from pyetcd.base.system import real_time as time
from pyetcd.client.endpoints import check_wait
from pyetcd.client.errors import ClientError, RevisionCompacted
from pyetcd.client.exchange import complete
from pyetcd.client.v3.callbacks import check_function
from pyetcd.client.v3.lease import Lease
from pyetcd.client.v3.wire import (
    Compare,
    Delete,
    Get,
    Key,
    KeyValue,
    Operation,
    Put,
    TxnResult,
    decoded,
    encoded,
    put_request,
)

# The signature of a client's `txn` method
_Txn: TypeAlias = Callable[
    [Iterable[Compare], Iterable[Operation], Iterable[Operation]], Awaitable[TxnResult]
]

# After these numbers of conflicts, a call pauses at random, for up to this many times the duration
# of an attempt. The other retries are immediate and need no read, so they beat the calls that have
# just begun. The pauses shrink, because growing ones would give the oldest call the worst chance.
_PAUSES: Final = {3: 16, 4: 12, 5: 8, 6: 4}
# The pauses repeat after this many conflicts, because too many calls are then retrying at once.
_CYCLE: Final = 32
_MAX_PAUSE_SECONDS: Final = 1.0


class ConditionFailed(ClientError):
    """One of the `conditions` of an `stm` call was false, so nothing was written."""

    def __str__(self) -> str:
        return "a condition of the transaction is false, so nothing was written"


class AsyncStm:
    """The transaction object that `AsyncClient.stm` passes to your function.

    Reads are coroutines. `put` and `delete` are not, because they only buffer a write.
    """

    def __init__(self, txn: _Txn) -> None:
        self._txn = txn
        # The revision at which all keys are read, fixed by the first read
        self._revision = 0
        self._reads: dict[str, KeyValue | None] = {}
        # The buffered writes; None stands for a deletion.
        self._writes: dict[str, KeyValue | None] = {}
        # The keys that the previous attempt read, with their values as of `_revision`
        self._prefetched: dict[str, KeyValue | None] = {}
        self._is_compacted = False
        self._has_returned = False

    async def get(self, key: Key) -> KeyValue | None:
        """Return a key, or None if it does not exist.

        The result reflects this transaction's own writes, whose version and revisions are 0.
        """
        key = self._checked(key)
        if key in self._writes:
            return self._writes[key]
        if key not in self._reads:
            is_known = key in self._prefetched
            self._reads[key] = self._prefetched[key] if is_known else await self._fetch(key)
        return self._reads[key]

    async def get_value(self, key: Key) -> bytes:
        """Return the value of a key. Raises KeyError if the key does not exist."""
        found = await self.get(key)
        if found is None:
            raise KeyError(key)
        return found.value

    def put(self, key: Key, value: str | bytes, *, lease: Lease | int | None = None) -> None:
        """Set a key when the transaction commits, optionally attaching it to a lease."""
        key, request = self._checked(key), put_request(key, value, lease)
        self._writes[key] = KeyValue(key, request.value, lease=request.lease)

    def delete(self, key: Key) -> None:
        """Delete a key when the transaction commits."""
        self._writes[self._checked(key)] = None

    def _checked(self, key: Key) -> str:
        """Return a key in canonical form. Raises RuntimeError if the transaction has finished."""
        if self._has_returned:
            raise RuntimeError("this transaction is over; use it only inside its function")
        return decoded(encoded(key))

    async def _fetch(self, key: str) -> KeyValue | None:
        while True:
            revision = self._revision
            try:
                result = await self._txn([], [Get(key, revision=revision)], [])
            except RevisionCompacted:
                self._is_compacted = True
                raise
            self._revision = self._revision or result.revision
            # Concurrent first reads may see different revisions. The first response sets
            # `_revision`, and any read that saw another revision is repeated.
            if revision or result.revision == self._revision:
                return result.found[0]

    async def _commit(self, conditions: list[Compare]) -> AsyncStm | None:
        """Commit the writes. Return None on success, or a new transaction if a retry is needed."""
        retry = AsyncStm(self._txn)
        if self._is_compacted:
            return retry
        if not self._writes and not conditions:
            return None  # Reads alone need no check: they all saw the same revision.
        unchanged = [
            Compare(key, "mod_revision", "==", 0 if kv is None else kv.mod_revision)
            for key, kv in self._reads.items()
        ]
        writes = [
            Delete(key) if kv is None else Put(key, kv.value, kv.lease or None)
            for key, kv in self._writes.items()
        ]
        reads = [Get(key) for key in self._reads]
        result = await self._txn([*conditions, *unchanged], writes, reads)
        if result.succeeded:
            return None
        if conditions and not (await self._txn(conditions, [], [])).succeeded:
            raise ConditionFailed
        retry._revision = result.revision
        retry._prefetched = dict(zip(self._reads, result.found, strict=True))
        return retry


class Stm:
    """The transaction object that `Client.stm` passes to your function."""

    def __init__(self, stm: AsyncStm) -> None:
        self._stm = stm

    def get(self, key: Key) -> KeyValue | None:
        """Return a key, or None if it does not exist.

        The result reflects this transaction's own writes, whose version and revisions are 0.
        """
        return complete(self._stm.get(key))

    def get_value(self, key: Key) -> bytes:
        """Return the value of a key. Raises KeyError if the key does not exist."""
        return complete(self._stm.get_value(key))

    def put(self, key: Key, value: str | bytes, *, lease: Lease | int | None = None) -> None:
        """Set a key when the transaction commits, optionally attaching it to a lease."""
        self._stm.put(key, value, lease=lease)

    def delete(self, key: Key) -> None:
        """Delete a key when the transaction commits."""
        self._stm.delete(key)


async def run[T](
    txn: _Txn,
    function: Callable[[AsyncStm], Awaitable[T]],
    wait_seconds: float | None,
    conditions: Iterable[Compare],
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
) -> T:
    """Call a function until its writes commit without a conflict, and return its last result."""
    wait_seconds = check_wait(wait_seconds)
    checked = [*conditions]
    if not all(isinstance(condition, Compare) for condition in checked):
        raise TypeError("conditions must be a list of Compare objects, such as [lock.condition]")
    deadline = time.monotonic() + (math.inf if wait_seconds is None else wait_seconds)
    stm, conflicts = AsyncStm(txn), 0
    while True:
        began_at = time.monotonic()
        results: list[T] = []
        try:
            results.append(await _awaitable(function(stm)))
        except Exception:
            # If a read hit a compacted revision, retry on any exception, because the function may
            # have wrapped the original error.
            if not stm._is_compacted:
                raise
        finally:
            stm._has_returned = True
        retry = await stm._commit(checked)
        if retry is None:
            return results[0]
        if (now := time.monotonic()) >= deadline:
            raise TimeoutError(f"the transaction still had conflicts after {wait_seconds} s")
        stm, conflicts = retry, conflicts + 1
        if factor := _PAUSES.get(conflicts % _CYCLE):
            longest = min(factor * (now - began_at), _MAX_PAUSE_SECONDS, deadline - now)
            # Workers may have seeded `random` identically.
            await sleep(longest * secrets.randbits(16) / (1 << 16))
            stm = AsyncStm(txn)  # What the failed commit has read is outdated by now.


def run_blocking[T](
    txn: Callable[..., TxnResult],
    function: Callable[[Stm], T],
    wait_seconds: float | None,
    conditions: Iterable[Compare],
) -> T:
    """Like `run`, but blocking. No event loop is needed, because the coroutines never suspend."""
    check_function("the function of stm", function)

    async def execute(*parts: object) -> TxnResult:
        return txn(*parts)

    async def call(stm: AsyncStm) -> T:
        result = function(Stm(stm))
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("Client.stm cannot run a coroutine function; use AsyncClient")
        return result

    async def sleep(seconds: float) -> None:
        threading.Event().wait(seconds)  # A program's tests may have replaced `time.sleep`.

    return complete(run(execute, call, wait_seconds, conditions, sleep))


def _awaitable[T](result: Awaitable[T]) -> Awaitable[T]:
    if not inspect.isawaitable(result):
        raise TypeError("AsyncClient.stm needs a coroutine function; define it with `async def`")
    return result
