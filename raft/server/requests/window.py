"""Limits the number and size of a `Server`'s proposals in flight, and enforces their deadlines."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from raft.errors import ProposalDropped
from raft.server.state.replicated_state import ReplicatedState

# The limit on proposals in flight. A larger window would not increase throughput, and would delay
# responses beyond their timeouts.
MAX_PROPOSALS: Final = 2_000
# The limit on bytes in flight, set below the amount of uncommitted data that a leader accepts.
MAX_BYTES: Final = 32 * 1024 * 1024
_TICK_SECONDS: Final = 0.05
# The most that `now` advances per tick. A longer gap means that the event loop was blocked.
_LONGEST_TICK_SECONDS: Final = 0.5


class Window:
    """Admits proposals in first-in, first-out order.

    Invariants:
      1. Proposals in flight stay within `MAX_PROPOSALS` and `MAX_BYTES`, except that a single
         proposal may exceed `MAX_BYTES`.
      2. Once the window is open, no proposal waits while there is capacity.
      3. `now` advances while any proposal is in flight or queued.
    """

    def __init__(
        self, state: ReplicatedState, patience_seconds: float, explain: Callable[[], str]
    ) -> None:
        """Create a window that admits nothing until `open` is called.

        If no proposal completes for `patience_seconds`, all queued proposals fail. `explain`
        returns a hint to append to their error message.
        """
        # The clock for deadlines, in seconds. It pauses during a capture and while the event loop
        # is blocked. Without the pause, a burst of calls could block the loop until they time out.
        self.now = 0.0
        self._loop = asyncio.get_running_loop()
        self._state = state
        self._patience_seconds = patience_seconds
        self._explain = explain
        self._is_open = False
        self._count = 0
        self._bytes = 0
        self._waiting: deque[tuple[asyncio.Future[None], int]] = deque()
        # When a proposal last completed, or when the queue last became non-empty.
        self._moved_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._ticked_at = 0.0

    def open(self) -> None:
        self._is_open = True
        self._admit_next()

    def try_to_enter(self, size_bytes: int) -> bool:
        """Admit a proposal unless it would have to wait, and return whether it was admitted."""
        if self._waiting or not self._has_room(size_bytes):
            return False
        self.admit(size_bytes)
        return True

    async def enter(self, size_bytes: int) -> None:
        """Wait until a proposal is admitted. Raises ProposalDropped if the queue stalls."""
        if self.try_to_enter(size_bytes):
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
            else:
                self._admit_next()  # A smaller proposal behind this one may fit.
            raise

    def admit(self, size_bytes: int) -> None:
        """Count a proposal as in flight, regardless of the limits."""
        self._count += 1
        self._bytes += size_bytes
        self._start_ticks()

    def leave(self, size_bytes: int, *, answered: bool) -> None:
        """Release a proposal's capacity, and admit queued proposals that now fit."""
        self._count -= 1
        self._bytes -= size_bytes
        if answered:
            self._moved_at = self.now
        self._admit_next()

    def refuse_all(self, error: Exception) -> None:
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
