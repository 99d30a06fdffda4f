"""Queues audit records by class, and lets a change wait briefly until its record is written."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pyetcd.audit.classes import Audit
from pyetcd.base.system import real_time as time
from pyetcd.base.system.line_queues import CLOSE_SECONDS, Output, Queue, Writer

log = logging.getLogger(__name__)

# How long a change waits for its record to be written. It does not wait for a slower output at all.
WAIT_SECONDS: Final = 0.05


class Queues:
    def __init__(
        self, open_output: Callable[[Audit], Output], describe_drops: Callable[[Audit, int], str]
    ) -> None:
        """`describe_drops` returns the line that reports drops. The thread calls both."""
        self._writer = Writer("audit", Audit, open_output, describe_drops, self._on_round)
        self._loop = asyncio.get_running_loop()
        self._queues = self._writer.queues
        # The callbacks that wait until a queue has been written up to some byte, or until some time
        self._waiting: deque[tuple[Queue[Audit], int, float, Callable[[], object]]] = deque()
        # Releases all of them when the time of the oldest one is up
        self._deadline: asyncio.TimerHandle | None = None
        self._is_wake_due = False

    def start(self) -> None:
        self._writer.thread.start()

    async def close(self) -> None:
        """Write the remaining records, unless the output is too slow."""
        self._writer.close()
        self._release(everything=True)
        deadline = time.monotonic() + CLOSE_SECONDS
        while self._writer.thread.is_alive() and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(0.002)
        queues = self._queues.values()
        if lost := sum(len(queue.lines) + queue.dropped - queue.reported_drops for queue in queues):
            log.warning("the audit log lacks its last %d records, which were not written", lost)

    @property
    def dropped(self) -> dict[Audit, int]:
        return {kind: queue.dropped for kind, queue in self._queues.items()}

    @property
    def problem(self) -> str:
        """Why records cannot be written at the moment, or "" if they can."""
        return self._writer.problem

    def add(self, kind: Audit, lines: list[str], then: Callable[[], object] | None = None) -> bool:
        """Queue records. Return True if `then` will be called, once they have been written.

        If the output turns out to be slow, `then` is called after WAIT_SECONDS at the latest.
        """
        queue = self._queues[kind]
        for line in lines:
            queue.add(line)
        if not self._is_wake_due:
            # Wake the thread once per event-loop iteration, so that it writes batches.
            self._is_wake_due = True
            self._loop.call_soon(self._wake)
        if then is None or queue.error or self._writer.is_closing:
            return False
        if self._writer.latency > WAIT_SECONDS:
            return False
        self._waiting.append((queue, queue.added_bytes, self._loop.time() + WAIT_SECONDS, then))
        if self._deadline is None:
            self._deadline = self._loop.call_later(WAIT_SECONDS, self._release, True)
        return True

    def _wake(self) -> None:
        self._is_wake_due = False
        self._writer.wake()

    def _release(self, everything: bool = False) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None
        waiting = self._waiting
        while waiting:
            queue, end, due, then = waiting[0]
            if not (everything or queue.error or queue.written_bytes >= end):
                self._deadline = self._loop.call_at(due, self._release, True)
                return
            waiting.popleft()
            self._loop.call_soon(then)

    def _on_round(self) -> None:
        if self._waiting:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._release)
