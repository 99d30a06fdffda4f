"""Time-slices a member's work, so that one client's large requests do not stall the others.

Long work is written as an iterator that does about a millisecond of work per item:

    def answer(pieces: Iterator[bytes], reader: Reader) -> Work:
        for piece in pieces:
            reader.send(piece)
            yield reader  # resume once the client has read enough

Each item is None, a client that must read before the work continues, or a `Retry`. The scheduler
limits how much work runs in each event-loop iteration, and serves clients in turn. Clients are
identified by address. `http/outbox.py` decides when to give up on a stalled client.

Blocked work is polled rather than notified, because one missed notification would stall it forever.

Threads would require locks around the store, and a queue per service would let several large
requests run in the same event-loop iteration.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Any, Final, Protocol, TypeAlias

from pyetcd.base.step_size import StepSize

# Schedules a function to be called after a delay in seconds
CallLater: TypeAlias = Callable[[float, Callable[[], object]], object]

# The time slice per event-loop iteration. It is kept short because a write takes several iterations
# to complete and can be delayed by a full slice in each.
SLICE_SECONDS: Final = 0.002
# The maximum time that one step is charged against the time budget. Without this cap, pausing the
# process or its virtual machine mid-step would use up thousands of future time slices.
LONGEST_SECONDS: Final = 0.1

# The backoff schedule for polling blocked work. Each row gives the interval in seconds and the
# number of polls before moving to the next row. The intervals grow because a fast client drains its
# buffer within milliseconds, whereas a stalled watcher can stay connected for days.
POLLS: Final = [(0.0, 2), (0.001, 8), (0.01, 100), (0.2, 0)]
_POLLED_AT_ONCE: Final[StepSize] = 1000
# The longest single wait of a `Timer`, which bounds how long it lingers after being cancelled.
_TIMER_SECONDS: Final = 30.0


class Client(Protocol):
    """The client of a request."""

    @property
    def has_left(self) -> bool:
        """Whether the client has stopped waiting for the response."""

    @property
    def is_patient(self) -> bool:
        """Whether a member that cannot serve must hold the request instead of rejecting it."""

    @property
    def remote_address(self) -> str:
        """The client's `host:port`, or an empty string for a unix socket."""

    def crash(self, error: Exception) -> None:
        """Report an internal error, and fail the request."""

    def hold(self, size: int) -> bool:
        """Charge the client for memory; return False if that exceeds its budget."""

    def release(self, size: int) -> None:
        """Refund memory that was charged with `hold`."""


class PacedClient(Protocol):
    """A client that receives a response in pieces, subject to back pressure."""

    @property
    def has_room(self) -> bool:
        """Whether the client has read most of what it was sent, or has disconnected."""


class Recipient(PacedClient, Protocol):
    """A paced client whose response can be cut short."""

    @property
    def is_closed(self) -> bool:
        """Whether the response is complete or can no longer reach the client."""


class Retry:
    """Suspends work until `attempt`, which may acquire something for the work, returns True."""

    def __init__(self, attempt: Callable[[], bool]) -> None:
        self.attempt = attempt


Work: TypeAlias = Iterator[PacedClient | Retry | None]

# Long work that yields about once a millisecond and returns a result. `finish` runs it in one go.
type Steps[T] = Generator[None, None, T]


class Scheduler:
    """Runs work that outlasts a handler call, round-robin across clients.

    Invariants:
      1. Whenever work is queued, `_run_slice` is scheduled.
      2. Whenever work is blocked on its reader, `_poll` is scheduled.
    """

    __slots__ = (
        "_blocked",
        "_calls",
        "_is_scheduled",
        "_is_step_due",
        "_is_working",
        "_repaid_at",
        "_seconds",
        "_tasks",
        "call_later",
        "clock",
    )

    def __init__(self, call_later: CallLater, clock: Callable[[], float]) -> None:
        """Create a scheduler. `clock` returns the time in seconds, like `time.perf_counter`."""
        self.call_later = call_later
        self.clock = clock
        # Both queues are keyed by client address.
        self._calls: dict[str, deque[tuple[Callable[[Any], object], Any, Client | None]]] = {}
        self._tasks: dict[str, deque[_Task]] = {}
        # The tasks that are waiting for their clients to read, grouped by their row in POLLS
        self._blocked: list[deque[_Task]] = [deque() for _ in POLLS]
        # How much of the time budget has been used. Each `_run_slice` subtracts one time slice.
        self._seconds = 0.0
        # When the rest of the event loop will have had as much time as `_seconds`
        self._repaid_at = 0.0
        self._is_scheduled = False
        # Whether `_do` is running
        self._is_working = False
        # Whether a task step must run before more calls, so that calls cannot starve tasks
        self._is_step_due = False

    def call[T](self, function: Callable[[T], object], argument: T, client: Client | None) -> None:
        """Call a function now, or in a later time slice if the current one is used up.

        Use this for short work that can arrive in bursts. Calls take priority over long work.
        """
        if self._is_working or self._calls or self._seconds >= SLICE_SECONDS:
            address = _address_of(client)
            if address not in self._calls:
                self._calls[address] = deque()
            self._calls[address].append((function, argument, client))
            self._schedule()
        else:
            self._do(function, argument, client)
            if self._seconds >= SLICE_SECONDS:
                self._schedule()

    def add(self, work: Work, client: Client | None = None) -> None:
        """Queue long work for later time slices. `client` is None for background work."""
        self._continue(_Task(work, client))

    def begin(self, work: Work, client: Client | None = None) -> None:
        """Like `add`, but treat the first step as a `call`, since it is often the only one."""
        self.call(self._step, _Task(work, client), client)

    def _continue(self, task: _Task) -> None:
        self._tasks.setdefault(task.address, deque()).append(task)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self.call_later(0.0, self._run_slice)

    def _run_slice(self) -> None:
        self._seconds = max(0.0, self._seconds - SLICE_SECONDS)
        # On an overloaded machine, a step that was preempted costs many time slices, and iterations
        # are long. Sitting out all of them would stall requests and watches for many seconds.
        if self._seconds >= SLICE_SECONDS and self.clock() >= self._repaid_at:
            self._seconds = 0.0
        try:
            if self._is_step_due:
                self._do_step()
            while self._calls and self._seconds < SLICE_SECONDS:
                self._is_step_due = True
                function, argument, client = _next_of(self._calls)
                self._do(function, argument, client)
            while self._tasks and self._seconds < SLICE_SECONDS:
                self._do_step()
        finally:
            # An exception in one piece of work must not strand the rest.
            self._is_scheduled = False
            if self._calls or self._tasks or self._seconds >= SLICE_SECONDS:
                self._schedule()

    def _do[T](self, function: Callable[[T], object], argument: T, client: Client | None) -> None:
        self._is_working = True
        began = self.clock()
        try:
            function(argument)
        except Exception as bug:
            if client is None:
                raise
            # Fail the request, or the client would wait forever.
            client.crash(bug)
        finally:
            self._is_working = False
            ended = self.clock()
            self._seconds += min(ended - began, LONGEST_SECONDS)
            self._repaid_at = ended + self._seconds

    def _do_step(self) -> None:
        if self._tasks and self._seconds < SLICE_SECONDS:
            self._is_step_due = False
            task = _next_of(self._tasks)
            self._do(self._step, task, task.client)

    def _step(self, task: _Task) -> None:
        if task.reader is not None and not _try_to_resume(task.reader):
            self._wait(task, 0)
            return
        for reader in task.work:
            task.reader = reader
            self._continue(task)
            return

    # ----------------------------------------------------------------------------- slow clients

    def _wait(self, task: _Task, row: int) -> None:
        """Park a task, and poll it until its client has read enough."""
        task.polls = 0
        if not self._blocked[row]:
            self._poll_later(row)
        self._blocked[row].append(task)

    def _poll_later(self, row: int) -> None:
        self.call_later(POLLS[row][0], partial(self._poll, row))

    def _poll(self, row: int) -> None:
        queue = self._blocked[row]
        try:
            for _ in range(min(len(queue), _POLLED_AT_ONCE)):
                task = queue.popleft()
                task.polls += 1
                assert task.reader is not None, "a task waits for nobody"
                if _try_to_resume(task.reader):
                    self._continue(task)
                elif task.polls == POLLS[row][1]:
                    self._wait(task, row + 1)
                else:
                    queue.append(task)
        finally:
            # An exception from one reader must not strand the other tasks.
            if queue:
                self._poll_later(row)


class Timer:
    """A cancellable delayed callback.

    A cancelled timer stays in the event loop until its current wait ends. Clients can choose delays
    of hours, so long delays are split into short waits to keep cancelled timers from piling up.
    """

    __slots__ = ("_callback", "_scheduler", "_seconds")

    def __init__(self, scheduler: Scheduler, seconds: float, callback: Callable[[], None]) -> None:
        self._scheduler = scheduler
        self._seconds = seconds
        self._callback: Callable[[], None] | None = callback
        self._wait()

    def cancel(self) -> None:
        self._callback = None

    def _wait(self) -> None:
        seconds = min(self._seconds, _TIMER_SECONDS)
        self._seconds -= seconds
        self._scheduler.call_later(seconds, self._on_time)

    def _on_time(self) -> None:
        if self._callback is None:
            return
        if self._seconds > 0:
            self._wait()
        else:
            # Go through the scheduler, because thousands of timers can be due at once.
            self._scheduler.call(_fire, self, None)

    def fire(self) -> None:
        """Call the callback now, unless the timer is cancelled."""
        callback, self._callback = self._callback, None
        if callback is not None:
            callback()


def _fire(timer: Timer) -> None:
    timer.fire()


class _Task:
    __slots__ = ("address", "client", "polls", "reader", "work")

    def __init__(self, work: Work, client: Client | None) -> None:
        self.work = work
        self.client = client
        # The client's address, cached because it is unavailable after a disconnect
        self.address = _address_of(client)
        # The client that has to read before the next step
        self.reader: PacedClient | Retry | None = None
        # How many times the task has been polled at the current interval
        self.polls = 0


def _try_to_resume(reader: PacedClient | Retry) -> bool:
    return reader.attempt() if isinstance(reader, Retry) else reader.has_room


def _address_of(client: Client | None) -> str:
    return "" if client is None else client.remote_address


def _next_of[T](queues: dict[str, deque[T]]) -> T:
    """Pop the next client's first item, and move that client to the back of the queue."""
    address = next(iter(queues))
    items = queues.pop(address)
    item = items.popleft()
    if items:
        queues[address] = items
    return item


def in_pieces[T](
    pieces: Iterator[T | None],
    reader: Recipient,
    send: Callable[[T], object],
    done: Callable[[], object],
) -> Work:
    """Send a response as fast as the client reads it.

    A None in `pieces` sends nothing but lets other work run. Calls `done` at the end, even after a
    disconnect.
    """
    for piece in pieces:
        if reader.is_closed:
            break
        if piece is not None:
            send(piece)
        yield reader
        if reader.is_closed:
            break  # Don't fetch the next piece, because its data may already have been released.
    done()


def finish[T](steps: Steps[T]) -> T:
    """Run all steps synchronously and return the result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
