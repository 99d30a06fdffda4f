"""Limits how many proposals of a `Server` are in flight, and how long they take."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from raft.errors import ProposalDropped
from raft.runtime.replicated_state import ReplicatedState

# More would not be faster, and would delay the answers beyond the timeouts.
MAX_PROPOSALS: Final = 2_000
# Below the number of bytes that a leader accepts before a majority has them.
MAX_BYTES: Final = 32 * 1024 * 1024
_TICK_SECONDS: Final = 0.05
# A longer pause between two ticks means that something has blocked the event loop.
_LONGEST_TICK_SECONDS: Final = 0.5


class Window:
    """Admits proposals in the order of their calls.

    Invariants:
      1. At most `MAX_PROPOSALS` with `MAX_BYTES` are in flight, except for a single larger one.
      2. Nobody waits while there is room.
      3. `now` advances while proposals are in flight or wait.
    """

    def __init__(
        self, state: ReplicatedState, patience_seconds: float, explain: Callable[[], str]
    ) -> None:
        """All that wait are refused if no proposal ends for `patience_seconds`.

        `explain` returns the end of an error text.
        """
        # Seconds, without those in which the event loop was blocked or the state was captured. Many
        # calls at once can block the loop for longer than their timeouts.
        self.now = 0.0
        self._loop = asyncio.get_running_loop()
        self._state = state
        self._patience_seconds = patience_seconds
        self._explain = explain
        # Whether this server has the state that was committed when it started. Before that, a
        # snapshot of the leader could replace the state, and then nobody knows the results.
        self._is_open = False
        self._count = 0
        self._bytes = 0
        self._waiting: deque[tuple[asyncio.Future[None], int]] = deque()
        # When the last proposal was answered, or the first one began to wait.
        self._moved_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._ticked_at = 0.0

    def open(self) -> None:
        """Admit the first proposals."""
        self._is_open = True
        self._admit_next()

    async def enter(self, size_bytes: int) -> None:
        """Wait for room. Raises ProposalDropped."""
        if not self._waiting and self._has_room(size_bytes):
            self.admit(size_bytes)
            return
        if not self._waiting:
            self._moved_at = self.now
            self._start_ticks()
        admission = self._loop.create_future()
        self._waiting.append((admission, size_bytes))
        try:
            await admission
        except asyncio.CancelledError:
            if admission.done() and not admission.cancelled() and admission.exception() is None:
                self.leave(size_bytes, answered=False)
            raise

    def admit(self, size_bytes: int) -> None:
        """Count a proposal that does not wait for room."""
        self._count += 1
        self._bytes += size_bytes
        self._start_ticks()

    def leave(self, size_bytes: int, *, answered: bool) -> None:
        """Make room for the next ones."""
        self._count -= 1
        self._bytes -= size_bytes
        if answered:
            self._moved_at = self.now
        self._admit_next()

    def refuse_all(self, error: Exception) -> None:
        """Raise an error in all calls that wait."""
        while self._waiting:
            admission, _ = self._waiting.popleft()
            if not admission.done():
                admission.set_exception(error)

    def _admit_next(self) -> None:
        waiting = self._waiting
        while waiting and (waiting[0][0].done() or self._has_room(waiting[0][1])):
            admission, size_bytes = waiting.popleft()
            if not admission.done():
                self.admit(size_bytes)
                admission.set_result(None)

    def _has_room(self, size_bytes: int) -> bool:
        fits = self._count < MAX_PROPOSALS and self._bytes + size_bytes <= MAX_BYTES
        return self._is_open and (fits or self._count == 0)

    def _start_ticks(self) -> None:
        if self._timer is None:
            self._ticked_at = self._loop.time()
            self._timer = self._loop.call_later(_TICK_SECONDS, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if not self._state.is_capturing:
            self.now += min(self._loop.time() - self._ticked_at, _LONGEST_TICK_SECONDS)
        if self._waiting and self.now - self._moved_at > self._patience_seconds:
            reason = f"no response from a quorum for {self._patience_seconds:g} s{self._explain()}"
            self.refuse_all(ProposalDropped(reason))
        self._state.expire(self.now)
        if self._count or self._waiting:
            self._start_ticks()
