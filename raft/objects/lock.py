"""A lock with a lease and fencing tokens.

A token is the log index of the command that acquired the lock, plus an offset that is initially 0.
Restoring a backup or forcing a new cluster can discard log entries. Their indexes are then reused,
so tokens could repeat. To prevent this, the first owner after such a recovery sets the offset to
the wall-clock time in microseconds.
"""

import asyncio
import json
import math
import secrets
import time
from contextlib import suppress
from functools import partial
from typing import Any, Final

from raft.consensus.cluster_time import PAUSE_SECONDS
from raft.errors import InvalidRequest, OutcomeUnknown, ProposalDropped, RaftError, TimedOut
from raft.objects.handle import (
    Abandon,
    Call,
    Handle,
    S_co,
    check_number,
    check_timeout,
    detach,
    operation,
)
from raft.objects.state import decode, latest_seconds

# The name of an internal queue that records each recovery's index and token offset.
_RECOVERIES: Final = "\0recoveries"
# The minimum increase from one token offset to the next, in case the clock was set back.
_LEAST_STEP: Final = 10**9
# The least time between two renewals, and between two attempts on a lease that is about to expire
_SHORTEST_SECONDS: Final = 0.1
# After a release, waiters pause at random, for up to this long per waiter on their server.
# Otherwise, all would propose at once, and those on the leader would always win.
_SPREAD_SECONDS: Final = 0.02
_MAX_SPREAD_SECONDS: Final = 0.2
# The pause after a failed renewal
_RETRY_SECONDS: Final = 1


class _NoQuorum(TimedOut, ProposalDropped):
    """`acquire` timed out before its command was accepted."""

    def __init__(self, reason: str) -> None:
        ProposalDropped.__init__(self, reason)


class _NoAnswer(TimedOut, OutcomeUnknown):
    """`acquire` timed out while waiting for the result of its command."""


class Lock(Handle[S_co]):
    """A distributed lock for `with` or `async with`. Each owner needs its own instance.

    The lock is renewed while the block runs. If its owner crashes or loses quorum, the lock expires
    after `seconds` of cluster time. `with` returns a fencing token, which increases with each
    owner. Store the token with the protected data and reject writes with a lower one, so that an
    owner that was paused for too long can do no harm. Leaving the block raises TimedOut if the lock
    may have expired in the meantime.

    Tokens need 64 bits. They keep increasing after a restore or `force_new_cluster`, because
    they then continue from the wall-clock time in microseconds. This works only if the clock is
    roughly correct.
    """

    _kind = "lock"

    def __init__(self, server: S_co, name: str, seconds: float = 30) -> None:
        super().__init__(server, name)
        if check_number(seconds, "seconds") < 1:
            raise InvalidRequest(f"seconds must be at least 1, not {seconds}")
        self._seconds = seconds
        # A random owner ID while this object holds the lock or is waiting for it; otherwise empty.
        self._owner = ""
        # The event loop's clock, and the time on that clock at which the lease may expire.
        self._clock = time.monotonic
        self._until = -math.inf
        # Set from the end of a successful `acquire` until the release, even if the lock expires.
        self._renewing: asyncio.Task[None] | None = None

    @property
    def is_held(self) -> bool:
        """Whether this object holds the lock. Becomes false before another owner can acquire it.

        This needs no quorum, because it only checks the age of the last renewal.
        """
        return self._clock() < self._until

    @operation
    def acquire(self, timeout: float | None = None) -> tuple[Call[int], Abandon]:
        """Wait for the lock, and return the fencing token.

        Raises TimedOut if `timeout` elapses while the lock is taken or there is no quorum.
        """
        check_timeout(timeout)
        owner = secrets.token_hex(8)
        return self._acquire(owner, timeout), partial(self._give_up, owner)

    @operation
    def release(self, *, timeout: float | None = None) -> tuple[Call[None], Abandon]:
        """Release the lock. Raises TimedOut if it may already have expired.

        Without quorum, this returns after `timeout`, and the lock expires later.
        """
        return self._release(timeout), partial(self._finish_release, self._owner)

    async def __aenter__(self) -> int:
        return await self._acquire(secrets.token_hex(8), None)

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self._release(None, quietly=kind is not None)

    def __enter__(self) -> int:
        if self._blocking is None:
            raise InvalidRequest("with a raft.Server, use `async with` to acquire a lock")
        blocking: Any = self
        return blocking.acquire()  # type: ignore[no-any-return]  # `cast` could be interrupted.

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        owner = self._owner
        try:
            self._call(self._release(None, quietly=kind is not None))
        except BaseException:
            # An interrupt may have kept the release from starting.
            if self._blocking is not None:
                self._blocking._call_soon(partial(self._finish_release, owner))
            raise

    async def _acquire(self, owner: str, timeout: float | None) -> int:
        if self._owner:
            raise InvalidRequest(
                f"this Lock is in use: create another Lock(server, {self._name!r})"
            )
        self._owner = owner
        self._clock = asyncio.get_running_loop().time
        try:
            token = await self._wait_for_token(None if timeout is None else self._clock() + timeout)
        except BaseException as error:
            # Unlock, because the `lock` command may take effect despite an error or cancellation.
            self._give_up(owner)
            if timeout is not None and isinstance(error, ProposalDropped | OutcomeUnknown):
                kind = _NoQuorum if isinstance(error, ProposalDropped) else _NoAnswer
                raise kind(f"the lock {self._name!r} was not acquired in time: {error}") from error
            raise
        self._renewing = asyncio.create_task(self._renew())
        return token

    async def _wait_for_token(self, deadline: float | None) -> int:
        while True:
            if index := await self._hold("lock", deadline):
                offset = await self._find_offset(deadline)
                # Renew the lease if half of it has elapsed during a long wait for quorum.
                is_fresh = self._until - self._clock() > self._seconds / 2
                if is_fresh or await self._hold("renew", deadline):
                    return offset + index
            with self._contending():
                await self._wait_for_chance(deadline)

    async def _wait_for_chance(self, deadline: float | None) -> None:
        """Return when the lock is free, or when its lease may have expired."""
        server = self._server
        while (rest := math.inf if deadline is None else deadline - self._clock()) > 0:
            if (held := self._peek()) is None:
                spread = min(_SPREAD_SECONDS * self._contenders, _MAX_SPREAD_SECONDS, rest)
                await asyncio.sleep(server._settings.environment.rng.uniform(0, spread))
                if self._peek() is None:
                    return
                continue
            lease_seconds = max(held[2] - latest_seconds(server.application), _SHORTEST_SECONDS)
            try:
                await server.wait_until(
                    lambda: self._peek() != held, timeout=min(lease_seconds, rest)
                )
            except TimedOut:
                if lease_seconds < rest:
                    return
                break
        raise TimedOut(f"another owner holds the lock {self._name!r}")

    async def _find_offset(self, deadline: float | None) -> int:
        """Return the token offset for the latest recovery, recording it first if necessary."""
        recovery_index = self._server._find_run().state.recovery_index
        known_index, offset = self._last_recovery()
        if recovery_index > known_index:
            entry = recovery_index, max(time.time_ns() // 1000, offset + _LEAST_STEP)
            timeout = self._time_left(deadline)
            await self._change("put", json.dumps(entry), timeout=timeout, name=_RECOVERIES)
            _, offset = self._last_recovery()
        return offset

    def _last_recovery(self) -> tuple[int, int]:
        entries = map(decode, self._server.application.state["queue"].get(_RECOVERIES, ()))
        # Owners of different locks may have recorded the same recovery. The first record wins.
        index, offset = max(entries, key=lambda recovery: recovery[0], default=(0, 0))
        return index, offset

    async def _hold(self, action: str, deadline: float | None) -> int:
        """Acquire or renew the lock. Return the index at which it was acquired, or 0 on failure."""
        now, timeout = self._clock(), self._time_left(deadline)
        index: int = await self._change(action, self._owner, self._seconds, timeout=timeout)
        self._until = max(self._until, now + self._seconds) if index else -math.inf
        return index

    def _time_left(self, deadline: float | None) -> float | None:
        return None if deadline is None else deadline - self._clock()

    async def _renew(self) -> None:
        while True:
            due_at = self._until - 2 * self._seconds / 3
            await asyncio.sleep(max(due_at - self._clock(), _SHORTEST_SECONDS))
            following = asyncio.create_task(self._follow_cluster_time())
            try:
                if not await self._hold("renew", None):
                    return
            except RaftError:
                # Keep trying. If the failure persists, the lock expires.
                await asyncio.sleep(_RETRY_SECONDS)
            finally:
                following.cancel()

    async def _follow_cluster_time(self) -> None:
        """Keep the lock while a renewal cannot commit, because its lease is standing still too."""
        while True:
            await asyncio.sleep(min(PAUSE_SECONDS, self._seconds / 10))
            with suppress(RaftError):
                await self._server.read_barrier()
                owner, _, expiration = self._peek((None, 0, 0))
                latest = self._server._find_run().node.core.latest_cluster_time()
                if owner == self._owner and latest is not None:
                    self._until = max(self._until, self._clock() + expiration - latest / 1e9)

    async def _release(self, timeout: float | None, *, quietly: bool = False) -> None:
        if self._renewing is None:
            raise InvalidRequest(
                f"cannot release the lock {self._name!r}: this object does not hold it"
            )
        was_held = self.is_held
        if unlocking := self._give_up(self._owner, timeout):
            await asyncio.shield(unlocking)
        if not was_held and not quietly:
            raise TimedOut(
                f"the lock {self._name!r} expired before its owner released it, because it could"
                f" not be renewed for {self._seconds:g} s. Another owner may have acquired it"
                " since then"
            )

    def _finish_release(self, owner: str) -> None:
        """Complete an interrupted release, unless `owner` is only waiting for the lock."""
        if self._renewing is not None:
            self._give_up(owner)

    def _give_up(self, owner: str, timeout: float | None = None) -> asyncio.Task[None] | None:
        """Stop holding or waiting as `owner`, and start to unlock, unless that has been done."""
        if not owner or owner != self._owner:
            return None
        self._owner, self._until = "", -math.inf
        if self._renewing is not None:
            self._renewing.cancel()
            self._renewing = None
        return detach(self._unlock(owner, timeout))

    async def _unlock(self, owner: str, timeout: float | None) -> None:
        try:
            await self._change("unlock", owner, timeout=timeout)
        except RaftError:
            pass  # The lock will expire anyway.
