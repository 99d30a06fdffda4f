"""Counters, dictionaries and queues. `Handle` describes the timeouts and errors of all methods."""

import asyncio
import json
import logging
import math
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Generic, cast, overload

from raft.errors import InvalidRequest, RaftError, TimedOut
from raft.objects.handle import (
    Abandon,
    Call,
    Handle,
    S_co,
    V,
    check_number,
    check_string,
    detach,
    operation,
)
from raft.objects.state import decode
from raft.server.blocking import BlockingServer
from raft.server.server import Server

log = logging.getLogger(__name__)


class Counter(Handle[S_co]):
    """A number that starts at 0."""

    _kind = "counter"

    @operation
    def add(self, number: float = 1, *, timeout: float | None = None) -> Call[float]:
        """Add a number, and return the new total."""
        return self._change("add", check_number(number, "the amount to add"), timeout=timeout)

    @operation
    def get(self, *, timeout: float | None = None) -> Call[float]:
        """Return the total."""
        return self._read(lambda total: total, 0, timeout)

    def local_get(self) -> float:
        """Return this server's total without waiting. It may be stale; see `wait_until`."""
        return cast("float", self._peek(0))


class Dict(Handle[S_co], Generic[V, S_co]):
    """A dictionary with string keys and values of type `V`."""

    _kind = "dict"

    if TYPE_CHECKING:
        # Infer the server type even in `Dict[int](server, name)`, where it would get its default.
        @overload
        def __new__(cls, server: Server[Any], name: str) -> Dict[V, Server[Any]]: ...
        @overload
        def __new__(
            cls, server: BlockingServer[Any], name: str
        ) -> Dict[V, BlockingServer[Any]]: ...
        def __new__(cls, server: Any, name: str) -> Any: ...

    @operation
    def set(self, key: str, value: V, *, timeout: float | None = None) -> Call[None]:
        """Store a value."""
        return self._change("set", check_string(key, "key"), json.dumps(value), timeout=timeout)

    @operation
    def compare_and_set(
        self, key: str, expected: V | None, value: V, *, timeout: float | None = None
    ) -> Call[bool]:
        """Set `key` to `value` if its current value is `expected`, and return whether it was set.

        If `expected` is None, it matches a missing key, for which `get` also returns None.
        """
        arguments = check_string(key, "key"), json.dumps(expected), json.dumps(value)
        return self._change("compare_and_set", *arguments, timeout=timeout)

    @operation
    def setdefault(self, key: str, default: V, *, timeout: float | None = None) -> Call[V]:
        """Store `default` if the key is missing, and return the key's value."""
        arguments = check_string(key, "key"), json.dumps(default)
        return self._change_and_decode("setdefault", *arguments, timeout=timeout)

    @operation
    def update(self, values: Mapping[str, V], *, timeout: float | None = None) -> Call[None]:
        """Store several values atomically."""
        if not isinstance(values, Mapping):
            raise InvalidRequest(f"update needs a mapping, not {type(values).__name__}")
        encoded = {check_string(key, "key"): json.dumps(value) for key, value in values.items()}
        return self._change("update", encoded, timeout=timeout)

    @operation
    def pop(self, key: str, *, timeout: float | None = None) -> Call[V | None]:
        """Remove a key and return its value, or return None if the key is missing."""
        return self._change_and_decode("pop", check_string(key, "key"), timeout=timeout)

    @operation
    def get(self, key: str, *, timeout: float | None = None) -> Call[V | None]:
        """Return the value of a key, or None if it is missing."""
        check_string(key, "key")
        return self._read(lambda values: decode(values.get(key)), {}, timeout)

    @operation
    def keys(self, *, timeout: float | None = None) -> Call[list[str]]:
        """Return all keys in insertion order."""
        return self._read(list, {}, timeout)

    @operation
    def copy(self, *, timeout: float | None = None) -> Call[dict[str, V]]:
        """Return a copy of the contents as a plain `dict`."""
        return self._read(
            lambda values: {key: decode(text) for key, text in values.items()}, {}, timeout
        )

    def local_get(self, key: str) -> V | None:
        """Return this server's value without waiting. It may be stale; see `wait_until`."""
        return cast("V | None", decode(self._peek({}).get(check_string(key, "key"))))

    def local_copy(self) -> dict[str, V]:
        """Return this server's contents without waiting. They may be stale; see `wait_until`."""
        # Copy first, because the thread of a `BlockingServer` may change them meanwhile.
        return {key: decode(text) for key, text in self._peek({}).copy().items()}

    async def _change_and_decode(self, action: str, *arguments: str, timeout: float | None) -> Any:
        return decode(await self._change(action, *arguments, timeout=timeout))


class Queue(Handle[S_co], Generic[V, S_co]):
    """A FIFO queue with items of type `V`.

    Each item is delivered at most once, so it is lost if the worker that took it crashes. See
    examples/jobs.py for a queue that redelivers unfinished jobs.
    """

    _kind = "queue"

    if TYPE_CHECKING:
        # Infer the server type even in `Queue[int](server, name)`, where it would get its default.
        @overload
        def __new__(cls, server: Server[Any], name: str) -> Queue[V, Server[Any]]: ...
        @overload
        def __new__(
            cls, server: BlockingServer[Any], name: str
        ) -> Queue[V, BlockingServer[Any]]: ...
        def __new__(cls, server: Any, name: str) -> Any: ...

    @operation
    def put(self, item: V, *, timeout: float | None = None) -> Call[int]:
        """Append an item, and return the new length."""
        return self._change("put", json.dumps(item), timeout=timeout)

    @operation
    def take(
        self, *, block: bool = False, timeout: float | None = None
    ) -> tuple[Call[V | None], Abandon]:
        """Remove the first item and return it, or return None if the queue is empty.

        If `block` is true, wait for an item instead, and raise TimedOut if none arrives within
        `timeout`. If the call is cancelled or interrupted after removing an item, the item is put
        back at the end of the queue.
        """
        taken: list[str] = []

        def put_back() -> None:
            if taken:
                _ = detach(self._put_back(taken.pop()))

        return self._take(block, timeout, taken), put_back

    @operation
    def size(self, *, timeout: float | None = None) -> Call[int]:
        """Return the number of items."""
        return self._read(len, (), timeout)

    def local_size(self) -> int:
        """Return this server's length without waiting. It may be stale; see `wait_until`."""
        return len(self._peek(()))

    async def _take(self, block: bool, timeout: float | None, taken: list[str]) -> Any:
        """Return an item, and add its encoded form to `taken`."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + (math.inf if timeout is None else timeout)
        while True:
            rest = None if timeout is None else deadline - clock()
            attempt = asyncio.create_task(self._change("take", timeout=rest))
            try:
                with self._contending():
                    text = await asyncio.shield(attempt)
            except asyncio.CancelledError:
                # A proposal cannot be withdrawn, so put the item back if the take succeeds.
                attempt.add_done_callback(self._on_abandoned)
                raise
            if text is not None:
                taken.append(text)
            if taken or not block:
                return decode(text)
            if not await self._wait_for_item(None if timeout is None else deadline - clock()):
                raise TimedOut(f"no item arrived in the queue {self._name!r} in {timeout:g} s")

    async def _wait_for_item(self, timeout: float | None) -> bool:
        """Wait for an item that no other call on this server is taking, or return False."""
        if timeout is None or timeout > 0:
            with suppress(TimedOut):
                return await self._server.wait_until(
                    lambda: self.local_size() > self._contenders, timeout=timeout
                )
        return False

    def _on_abandoned(self, attempt: asyncio.Task[str | None]) -> None:
        if attempt.cancelled() or attempt.exception() or (text := attempt.result()) is None:
            return
        _ = detach(self._put_back(text))

    async def _put_back(self, text: str) -> None:
        try:
            await self._change("put", text, timeout=None)
        except RaftError as error:
            log.warning("a cancelled take may have lost an item of %r: %s", self._name, error)
