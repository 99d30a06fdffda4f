"""The time limit that a client can set for a call, with the header `grpc-timeout`."""

import re
from collections.abc import Callable
from typing import Final

from pyetcd.scheduler import Scheduler
from pyetcd.v3.errors import INVALID_ARGUMENT, V3Error

_TIMEOUT: Final = re.compile(r"([0-9]{1,8})([HMSmun])")
_UNIT_SECONDS: Final = {"H": 3600, "M": 60, "S": 1, "m": 1e-3, "u": 1e-6, "n": 1e-9}


class Deadline:
    """Calls a function when the time of a call has passed, unless the call has ended."""

    __slots__ = ("_scheduler", "_time_out")

    def __init__(self, header: str, scheduler: Scheduler, time_out: Callable[[], None]) -> None:
        """`header` is a number with its unit, such as "500m" for milliseconds. Raises V3Error."""
        found = _TIMEOUT.fullmatch(header)
        if found is None:
            raise V3Error(INVALID_ARGUMENT, f"invalid grpc-timeout: {header}")
        self._scheduler = scheduler
        self._time_out: Callable[[], None] | None = time_out
        scheduler.call_later(int(found[1]) * _UNIT_SECONDS[found[2]], self._on_timer)

    def end(self) -> None:
        """Forget the call. The timer can fire hours later, and must not keep it in memory."""
        self._time_out = None

    def _on_timer(self) -> None:
        if self._time_out is not None:
            # Thousands can be due at the same time.
            self._scheduler.call(Deadline._end_call, self, None)

    def _end_call(self) -> None:
        time_out, self._time_out = self._time_out, None
        if time_out is not None:
            time_out()
