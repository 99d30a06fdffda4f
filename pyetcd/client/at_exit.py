"""Runs a function when the program exits, after all of its exit handlers."""

import atexit
from collections.abc import Callable


def after_exit_handlers(function: Callable[[], None]) -> None:
    """Call `function` after all `atexit` handlers, even those that were registered earlier."""
    atexit.register(_Handler(function))


class _Handler:
    """`atexit` releases its handlers once it has called them all, while threads can still run."""

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._is_exiting = False

    def __call__(self) -> None:
        self._is_exiting = True

    def __del__(self) -> None:
        if self._is_exiting:  # A child of `multiprocessing` discards the handlers when it starts.
            self._function()
