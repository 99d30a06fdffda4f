"""Lets tasks wait until a condition on a server's state holds."""

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final

# Lets calls that need to wait fail clearly inside a condition, which cannot wait
is_evaluating: Final = ContextVar("is_evaluating", default=False)


def evaluate[T](condition: Callable[[], T]) -> T:
    token = is_evaluating.set(True)
    try:
        return condition()
    finally:
        is_evaluating.reset(token)


class Conditions:
    """The conditions that tasks are waiting for. A change wakes only those whose own one holds."""

    def __init__(self) -> None:
        self._waiting: dict[asyncio.Event, Callable[[], object]] = {}
        self._is_due = False

    async def wait(self, condition: Callable[[], object]) -> None:
        """Wait for a change after which `condition` is true or raises. The caller checks again."""
        woken = asyncio.Event()
        self._waiting[woken] = condition
        try:
            await woken.wait()
        finally:
            del self._waiting[woken]

    def on_change(self) -> None:
        """Check the conditions soon, when the server is no longer in the middle of a step."""
        if self._waiting and not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._check)

    def _check(self) -> None:
        self._is_due = False
        for woken, condition in self._waiting.items():
            try:
                if evaluate(condition):
                    woken.set()
            except Exception:
                woken.set()
