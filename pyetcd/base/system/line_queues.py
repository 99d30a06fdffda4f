"""Carries the lines of a log to a thread that writes them, so that no output can block a member.

The ordinary log and the audit log both use this. Lines stay queued while their output hangs or
fails, and new ones are dropped and counted once their queue is full.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, Protocol

from pyetcd.base.system import real_time as time

# The capacity of each queue, which is several thousand lines
QUEUE_BYTES: Final = 1 << 20
# How often a failed output is retried and dropped lines are reported
RETRY_SECONDS: Final = 1.0
# How long a write may take before the output counts as failing
BLOCKED_SECONDS: Final = 5.0
# How long a stopping member waits for its last lines to be written
CLOSE_SECONDS: Final = 1.0
# How many lines of one queue are written before the other queues are served
_BATCH_LINES: Final = 200


class Output(Protocol):
    def write(self, lines: list[str]) -> int:
        """Write the first lines, at least one, and return their number. Raises OSError."""

    def close(self) -> None: ...


class Wakeup:
    """Wakes one thread. `threading.Event` would deadlock if a finalizer logged during a call."""

    def __init__(self) -> None:
        self._lock = threading.Lock()

    def send(self) -> None:
        with suppress(RuntimeError):  # A wakeup is already pending.
            self._lock.release()

    def wait(self, seconds: float) -> None:
        self._lock.acquire(timeout=seconds)


class Queue[K]:
    """The lines for one output. Only one thread at a time may add to it."""

    def __init__(self, kind: K) -> None:
        self.kind = kind
        self.lines: deque[str] = deque()
        # Assigned by `add`: the bytes ever queued, and the lines ever dropped
        self.added_bytes = 0
        self.dropped = 0
        # Assigned by the writer thread
        self.written_bytes = 0
        self.reported_drops = 0
        self.output: Output | None = None
        self.error = ""
        self.retry_at = 0.0

    def add(self, line: str, *, is_fatal: bool = False) -> None:
        """Queue or drop a line. The reason for an exit is never dropped."""
        if self.added_bytes - self.written_bytes + len(line) > QUEUE_BYTES and not is_fatal:
            self.dropped += 1
        else:
            self.added_bytes += len(line)
            self.lines.append(line)


class Writer[K]:
    """One queue for each kind of line, and the thread that empties them."""

    def __init__(
        self,
        name: str,
        kinds: Iterable[K],
        open_output: Callable[[K], Output],
        describe_drops: Callable[[K, int], str],
        on_round: Callable[[], None],
    ) -> None:
        """The thread calls all three functions, and `on_round` after each round of writes.

        `describe_drops` returns the line that reports drops.
        """
        self.queues = {kind: Queue(kind) for kind in kinds}
        self.thread = threading.Thread(target=self._run, name=name, daemon=True)
        self.is_closing = False
        self._open_output = open_output
        self._describe_drops = describe_drops
        self._on_round = on_round
        self._has_work = Wakeup()
        # When the thread began its current round of writes, or 0, and how long the last round took
        self._busy_since = 0.0
        self._round_seconds = 0.0

    def wake(self) -> None:
        self._has_work.send()

    def close(self) -> None:
        """Tell the thread to write the remaining lines, and then to exit."""
        self.is_closing = True
        self.wake()

    @property
    def latency(self) -> float:
        """How many seconds the output has recently needed for a round of writes."""
        return max(self._round_seconds, self._busy_seconds())

    @property
    def problem(self) -> str:
        """Why lines cannot be written at the moment, or "" if they can."""
        if self._busy_seconds() > BLOCKED_SECONDS:
            return "the output is blocked"
        return next((queue.error for queue in self.queues.values() if queue.error), "")

    def _busy_seconds(self) -> float:
        since = self._busy_since
        return time.monotonic() - since if since else 0.0

    # ------------------------------------------------------------------------ the writer thread

    def _run(self) -> None:
        queues = self.queues.values()
        while True:
            is_last = self.is_closing
            self._busy_since = began = time.monotonic()
            has_written = [self._serve(queue, began, is_last=is_last) for queue in queues]
            self._busy_since = 0.0
            if any(has_written):
                self._round_seconds = time.monotonic() - began
            self._on_round()
            if any(queue.lines and not queue.error for queue in queues):
                continue
            if is_last:
                break
            self._has_work.wait(RETRY_SECONDS)
        for queue in queues:
            _close(queue)

    def _serve(self, queue: Queue[K], now: float, *, is_last: bool) -> bool:
        """Write a batch of a queue's lines, and return whether there were any."""
        is_due = now >= queue.retry_at or is_last
        if not is_due and (queue.error or not queue.lines):
            return False
        try:
            # Open even an idle output, so that a wrong path is reported at once.
            output = queue.output = queue.output or self._open_output(queue.kind)
            batch = [queue.lines[at] for at in range(min(len(queue.lines), _BATCH_LINES))]
            has_lines = bool(batch)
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
            has_lines = False
            _close(queue)
        if is_due or queue.error:
            queue.retry_at = now + RETRY_SECONDS
        return has_lines


def _close[K](queue: Queue[K]) -> None:
    output, queue.output = queue.output, None
    if output is not None:
        with suppress(OSError):
            output.close()
