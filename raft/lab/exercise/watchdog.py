"""Interrupts code that does not terminate."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Final

from raft.lab.exercise.mistakes import Mistake

# Each timer's signal and timeout in seconds. The timeouts are ample, as a run normally takes only
# milliseconds. The first timer measures CPU time, and the second real time, to catch sleeping code.
_TIMERS: Final = {
    signal.ITIMER_VIRTUAL: (signal.SIGVTALRM, 3.0),
    signal.ITIMER_REAL: (signal.SIGALRM, 20.0),
}


class Watchdog:
    """Raises Endless in the main thread if a run takes too long."""

    def __init__(self, path: str) -> None:
        """Create a watchdog that interrupts only code from the file at `path`."""
        self._path = path

    @contextmanager
    def watch(self) -> Iterator[None]:
        # Save any existing timers, such as a test's timeout, and restore them afterwards.
        before = [
            (timer, signal.setitimer(timer, 0)[0], number, signal.signal(number, self._interrupt))
            for timer, (number, _) in _TIMERS.items()
        ]
        try:
            yield
        finally:
            for timer, seconds, number, handler in before:
                signal.setitimer(timer, 0)
                signal.signal(number, handler)
                signal.setitimer(timer, seconds)

    def begin(self) -> None:
        """Start the timers for the next run."""
        for timer, (_, seconds) in _TIMERS.items():
            signal.setitimer(timer, seconds)

    def _interrupt(self, _signal: int, frame: FrameType | None) -> None:
        while frame is not None and frame.f_code.co_filename != self._path:
            frame = frame.f_back
        if frame is not None:
            raise Endless(frame.f_code.co_name, self._path, frame.f_lineno)


class Endless(BaseException):
    """Raised when the reader's code does not terminate.

    This is a BaseException, so that an `except Exception` in that code cannot swallow it.
    """

    def __init__(self, function: str, path: str, line: int) -> None:
        super().__init__(function, path, line)
        self.mistake = Mistake(
            f"your code does not terminate: {function} is still running at"
            f" {Path(path).name}:{line}",
            kind="endless",
        )
