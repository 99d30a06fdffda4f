"""Carries audit records to a thread that writes them, so that an output cannot block the member.

Each audit class has a bounded queue. Records stay queued while the output fails, and new ones are
dropped and counted once their queue is full.
"""

import asyncio
import logging
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pyetcd.audit.classes import Audit
from pyetcd.audit.outputs import Output
from pyetcd.base.system import real_time as time

log = logging.getLogger(__name__)

# The capacity of each queue, which is about 4,000 records
QUEUE_BYTES: Final = 1 << 20
# How long a change waits for its record to be written. It does not wait for a slower output at all.
WAIT_SECONDS: Final = 0.05
# How often a failed output is retried and dropped records are reported
RETRY_SECONDS: Final = 1.0
# How long a write may take before the output counts as failing
BLOCKED_SECONDS: Final = 5.0
# How long a stopping member waits for its last records to be written
CLOSE_SECONDS: Final = 1.0
# How many records of one class are written before the other classes are served
_BATCH_RECORDS: Final = 200


class _Queue:
    """The records of one class. Each field is assigned by only one of the two threads."""

    def __init__(self, kind: Audit) -> None:
        self.kind = kind
        self.lines: deque[str] = deque()
        # Assigned by the event loop: the bytes ever queued, and the records ever dropped
        self.added_bytes = 0
        self.dropped = 0
        # Assigned by the writer thread
        self.written_bytes = 0
        self.reported_drops = 0
        self.output: Output | None = None
        self.error = ""
        self.retry_at = 0.0


class Queues:
    def __init__(
        self, open_output: Callable[[Audit], Output], describe_drops: Callable[[Audit, int], str]
    ) -> None:
        """`describe_drops` returns the line that reports drops. The thread calls both."""
        self._open_output = open_output
        self._describe_drops = describe_drops
        self._loop = asyncio.get_running_loop()
        self._queues = {kind: _Queue(kind) for kind in Audit}
        # The callbacks that wait until a queue has been written up to some byte, or until some time
        self._waiting: deque[tuple[_Queue, int, float, Callable[[], object]]] = deque()
        # Releases all of them when the time of the oldest one is up
        self._deadline: asyncio.TimerHandle | None = None
        self._has_work = threading.Event()
        self._is_wake_due = False
        self._is_closing = False
        # When the thread began its current round of writes, or 0, and how long the last round took
        self._busy_since = 0.0
        self._round_seconds = 0.0
        self._thread = threading.Thread(target=self._run, name="audit", daemon=True)

    def start(self) -> None:
        self._thread.start()

    async def close(self) -> None:
        """Write the remaining records, unless the output is too slow."""
        self._is_closing = True
        self._release(everything=True)
        self._has_work.set()
        deadline = time.monotonic() + CLOSE_SECONDS
        while self._thread.is_alive() and time.monotonic() < deadline:  # noqa: ASYNC110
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
        if self._busy_seconds() > BLOCKED_SECONDS:
            return "the output is blocked"
        return next((queue.error for queue in self._queues.values() if queue.error), "")

    def add(self, kind: Audit, lines: list[str], then: Callable[[], object] | None = None) -> bool:
        """Queue records. Return True if `then` will be called, once they have been written.

        If the output turns out to be slow, `then` is called after WAIT_SECONDS at the latest.
        """
        queue = self._queues[kind]
        for line in lines:
            if queue.added_bytes - queue.written_bytes + len(line) > QUEUE_BYTES:
                queue.dropped += 1
            else:
                queue.added_bytes += len(line)
                queue.lines.append(line)
        if not self._is_wake_due:
            # Wake the thread once per event-loop iteration, so that it writes batches.
            self._is_wake_due = True
            self._loop.call_soon(self._wake)
        if then is None or queue.error or self._is_closing:
            return False
        if max(self._round_seconds, self._busy_seconds()) > WAIT_SECONDS:
            return False
        self._waiting.append((queue, queue.added_bytes, self._loop.time() + WAIT_SECONDS, then))
        if self._deadline is None:
            self._deadline = self._loop.call_later(WAIT_SECONDS, self._release, True)
        return True

    def _busy_seconds(self) -> float:
        since = self._busy_since
        return time.monotonic() - since if since else 0.0

    def _wake(self) -> None:
        self._is_wake_due = False
        self._has_work.set()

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

    # ------------------------------------------------------------------------ the writer thread

    def _run(self) -> None:
        queues = self._queues.values()
        while True:
            self._has_work.clear()
            is_last = self._is_closing
            self._busy_since = began = time.monotonic()
            has_written = [self._serve(queue, began, is_last=is_last) for queue in queues]
            self._busy_since = 0.0
            if any(has_written):
                self._round_seconds = time.monotonic() - began
            if self._waiting:
                with suppress(RuntimeError):  # The loop is closed.
                    self._loop.call_soon_threadsafe(self._release)
            if any(queue.lines and not queue.error for queue in queues):
                continue
            if is_last:
                break
            self._has_work.wait(RETRY_SECONDS)
        for queue in queues:
            _close(queue)

    def _serve(self, queue: _Queue, now: float, *, is_last: bool) -> bool:
        """Write a batch of a queue's records, and return whether there were any."""
        is_due = now >= queue.retry_at or is_last
        if not is_due and (queue.error or not queue.lines):
            return False
        try:
            # Open even an idle output, so that a wrong path is reported at once.
            output = queue.output = queue.output or self._open_output(queue.kind)
            batch = [queue.lines[at] for at in range(min(len(queue.lines), _BATCH_RECORDS))]
            has_records = bool(batch)
            while batch:
                count = output.write(batch)
                queue.written_bytes += sum(len(queue.lines.popleft()) for _ in range(count))
                del batch[:count]
            if is_due and (drops := queue.dropped - queue.reported_drops):
                output.write([self._describe_drops(queue.kind, drops)])
                queue.reported_drops += drops
            queue.error = ""
        except OSError as error:
            queue.error = (error.strerror or str(error)).lower()
            has_records = False
            _close(queue)
        if is_due or queue.error:
            queue.retry_at = now + RETRY_SECONDS
        return has_records


def _close(queue: _Queue) -> None:
    output, queue.output = queue.output, None
    if output is not None:
        with suppress(OSError):
            output.close()
