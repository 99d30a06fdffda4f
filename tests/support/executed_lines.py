"""Measures work in executed lines of pyetcd, which do not depend on the speed of the machine.

The count misses loops inside built-in functions, so it cannot show that a set or a dictionary is
copied or scanned. It also misses compiled modules, so mark a test that uses it with
`@counts_lines`, which leaves it out of the runs on compiled builds.
"""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, Final, Self

import pytest

counts_lines: Final = pytest.mark.sources_only("counts the executed lines")


class LineCounter:
    """Counts the lines that the current thread executes within a `with` block."""

    def __init__(self) -> None:
        self.lines = 0

    def __enter__(self) -> Self:
        self._previous = sys.gettrace()
        sys.settrace(self._on_call)
        return self

    def __exit__(self, *_: object) -> None:
        sys.settrace(self._previous)

    def seconds(self) -> float:
        """Return the time on a virtual clock, on which each line takes a microsecond."""
        return self.lines / 1e6

    def _on_call(self, frame: FrameType, event: str, _: object) -> Any:
        return self._on_event if frame.f_globals.get("__name__", "").startswith("pyetcd.") else None

    def _on_event(self, frame: FrameType, event: str, _: object) -> Any:
        self.lines += event == "line"
        return self._on_event


def lines_of(action: Callable[[], object]) -> int:
    """Return the number of lines that one call executes."""
    with LineCounter() as counter:
        action()
    return counter.lines
