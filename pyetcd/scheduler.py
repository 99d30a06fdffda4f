"""Shares out the time of a member, so that no client waits for the large requests of another one.

Long work is an iterator. It does a part of its work for each item, in about a millisecond:

    def answer(pieces: Iterator[bytes], reader: Reader) -> Work:
        for piece in pieces:
            reader.send(piece)
            yield reader  # continue when the client has taken enough of its answers

An item is None, or the client that has to read before the work continues. The scheduler decides how
long the time slice of each event-loop iteration is, and in which order clients get it. It tells
clients apart by their addresses. When to give up on a client is decided in `http/outbox.py`.

Connections do not signal free buffer space, because one missed signal would strand work forever.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Any, Final, Protocol, TypeAlias, TypeVar

from pyetcd.step_size import StepSize

T = TypeVar("T")

# Calls a function after some seconds
CallLater: TypeAlias = Callable[[float, Callable[[], object]], object]

# The time slice of one event-loop iteration. It is short, because a write needs several of those.
SLICE_SECONDS: Final = 0.002
# One step counts as at most this long. If the process is paused meanwhile, for example with its
# virtual machine, the rest would wait for thousands of time slices.
LONGEST_SECONDS: Final = 0.1

# How often the scheduler polls blocked work: the seconds between polls, and after how many of them
# it goes on to the next row. A fast client empties its buffer within milliseconds, whereas a
# stalled watcher can stay for days.
POLLS: Final = [(0.0, 2), (0.001, 8), (0.01, 100), (0.2, 0)]
_POLLED_AT_ONCE: Final[StepSize] = 1000
# A cancelled `Timer` stays in the event loop for at most this long.
_TIMER_SECONDS: Final = 30.0


class Client(Protocol):
    """The client of a request."""

    @property
    def has_left(self) -> bool:
        """Whether the client no longer waits for the answer."""

    @property
    def remote_address(self) -> str:
        """The client's `host:port`; empty for a unix socket."""

    def crash(self, error: Exception) -> None:
        """Report a bug that prevents the answer, and end the request."""

    def hold(self, size: int) -> bool:
        """Charge the client for memory; return False if that exceeds its budget."""

    def release(self, size: int) -> None:
        """Give back what `hold` has charged."""


class PacedClient(Protocol):
    """The client that receives an answer in pieces."""

    @property
    def has_room(self) -> bool:
        """Whether the client has taken most of what it was sent, or has left."""


class Recipient(PacedClient, Protocol):
    """A reader whose response can end early."""

    @property
    def is_closed(self) -> bool:
        """Whether the response is complete, or cannot reach the client any more."""


Work: TypeAlias = Iterator[PacedClient | None]

# Work with a result, for modules without a scheduler. Each `yield` ends a step of a millisecond.
Steps: TypeAlias = Generator[None, None, T]


class Scheduler:
    """The work of one member that outlasts the call of a handler, served round-robin by client.

    Invariants:
      1. Work waits only while `_run_slice` is scheduled.
      2. Work waits for its reader only while `_poll` is scheduled.
    """

    __slots__ = (
        "_blocked",
        "_calls",
        "_is_scheduled",
        "_is_step_due",
        "_is_working",
        "_seconds",
        "_tasks",
        "call_later",
        "clock",
    )

    def __init__(self, call_later: CallLater, clock: Callable[[], float]) -> None:
        """`clock` returns seconds, such as `time.perf_counter`."""
        self.call_later = call_later
        self.clock = clock
        # Both by the address of their client
        self._calls: dict[str, deque[tuple[Callable[[Any], object], Any, Client | None]]] = {}
        self._tasks: dict[str, deque[_Task]] = {}
        # Those whose clients have to read first, by their row in POLLS
        self._blocked: list[deque[_Task]] = [deque() for _ in POLLS]
        # The time that the work has taken, minus the time slices that have passed since
        self._seconds = 0.0
        self._is_scheduled = False
        # Whether `_do` is running
        self._is_working = False
        # Whether calls were the last to work. Then a step precedes the next calls, and otherwise
        # they precede it, so that neither can take the time of all slices.
        self._is_step_due = False

    def call(self, function: Callable[[T], object], argument: T, client: Client | None) -> None:
        """Call a function now, or in a later time slice if others have just taken long.

        This is for short work of which much can come at the same time. It precedes long work.
        """
        if self._is_working or self._calls or self._seconds >= SLICE_SECONDS:
            waiting = self._calls.setdefault(_address_of(client), deque())
            waiting.append((function, argument, client))
            self._schedule()
        else:
            self._do(function, argument, client)
            if self._seconds >= SLICE_SECONDS:
                self._schedule()

    def add(self, work: Work, client: Client | None = None) -> None:
        """Do long work in later time slices; `client` is None for the member's own."""
        self._continue(_Task(work, client))

    def begin(self, work: Work, client: Client | None = None) -> None:
        """Like `add`, but treat the first step as a `call`, since it is often the only one."""
        self.call(self._step, _Task(work, client), client)

    def _continue(self, task: "_Task") -> None:
        self._tasks.setdefault(task.address, deque()).append(task)
        self._schedule()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self.call_later(0.0, self._run_slice)

    def _run_slice(self) -> None:
        self._seconds = max(0.0, self._seconds - SLICE_SECONDS)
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
            # Work that fails must not keep the rest from continuing.
            self._is_scheduled = False
            if self._calls or self._tasks or self._seconds >= SLICE_SECONDS:
                self._schedule()

    def _do(self, function: Callable[[T], object], argument: T, client: Client | None) -> None:
        self._is_working = True
        began = self.clock()
        try:
            function(argument)
        except Exception as bug:
            if client is None:
                raise
            # Otherwise, the client would wait for ever.
            client.crash(bug)
        finally:
            self._is_working = False
            self._seconds += min(self.clock() - began, LONGEST_SECONDS)

    def _do_step(self) -> None:
        if self._tasks and self._seconds < SLICE_SECONDS:
            self._is_step_due = False
            task = _next_of(self._tasks)
            self._do(self._step, task, task.client)

    def _step(self, task: "_Task") -> None:
        if task.reader is not None and not task.reader.has_room:
            self._wait(task, 0)
            return
        for reader in task.work:
            task.reader = reader
            self._continue(task)
            return

    # ----------------------------------------------------------------------------- slow clients

    def _wait(self, task: "_Task", row: int) -> None:
        """Let a task continue when its client has read enough.

        The scheduler polls, because clients are connected in several ways, and none of them has to
        tell. So a change of a connection cannot leave work behind for ever.
        """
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
                if task.reader.has_room:
                    self._continue(task)
                elif task.polls == POLLS[row][1]:
                    self._wait(task, row + 1)
                else:
                    queue.append(task)
        finally:
            # A reader with a bug must not keep the others from continuing.
            if queue:
                self._poll_later(row)


class Timer:
    """A callback that is due later and can be cancelled.

    Clients choose delays of hours. The timer waits in short stretches, so that cancelled ones do
    not pile up in the event loop.
    """

    __slots__ = ("_callback", "_scheduler", "_seconds")

    def __init__(self, scheduler: Scheduler, seconds: float, callback: Callable[[], None]) -> None:
        self._scheduler = scheduler
        self._seconds = seconds
        self._callback: Callable[[], None] | None = callback
        self._wait()

    def cancel(self) -> None:
        """Forget the callback."""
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
            # Thousands can be due at the same time.
            self._scheduler.call(_fire, self, None)

    def fire(self) -> None:
        """Call the callback now, unless the timer is cancelled."""
        callback, self._callback = self._callback, None
        if callback is not None:
            callback()


def _fire(timer: Timer) -> None:
    timer.fire()


class _Task:
    """Long work that is not complete."""

    __slots__ = ("address", "client", "polls", "reader", "work")

    def __init__(self, work: Work, client: Client | None) -> None:
        self.work = work
        self.client = client
        # Kept, because a client that has left has none
        self.address = _address_of(client)
        # The client that has to read before the next step
        self.reader: PacedClient | None = None
        # How often the scheduler has polled it at the current interval
        self.polls = 0


def _address_of(client: Client | None) -> str:
    return "" if client is None else client.remote_address


def _next_of(queues: dict[str, deque[T]]) -> T:
    """Take the next item of the next client, whose other items then wait behind all clients."""
    address = next(iter(queues))
    items = queues.pop(address)
    item = items.popleft()
    if items:
        queues[address] = items
    return item


def in_pieces(
    pieces: Iterator[T | None],
    reader: Recipient,
    send: Callable[[T], object],
    done: Callable[[], object],
) -> Work:
    """Send an answer as fast as its client reads. None stands for a step without a piece.

    Calls `done` at the end, and also if the client has left.
    """
    for piece in pieces:
        if reader.is_closed:
            break
        if piece is not None:
            send(piece)
        yield reader
        if reader.is_closed:
            break  # What the next piece needs may have been released.
    done()


def finish(steps: Steps[T]) -> T:
    """Take all steps at once, and return the result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result
