"""Holds back SIGTERM and SIGINT, so that a server keeps serving while it leaves the registry."""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Any, Self

from pyetcd.client.forks import Origin


class StopSignals:
    """Within its block, the previous handlers get these signals only after `release`.

    The handler never waits, because the main thread must go on accepting connections. Instead,
    `release` sends each signal again, which also wakes a main thread that waits for a connection.
    """

    def __init__(self) -> None:
        # Whether the block was entered in the only thread that can install handlers
        self.is_in_main_thread = False
        self.has_arrived = False
        self._previous: dict[int, Any] = {}
        self._held: list[int] = []
        self._is_released = False
        self._on_arrival: Callable[[], object] = lambda: None
        self._origin = Origin()

    def __enter__(self) -> Self:
        self.is_in_main_thread = threading.current_thread() is threading.main_thread()
        for number in (signal.SIGTERM, signal.SIGINT) if self.is_in_main_thread else ():
            # None stands for a handler that was installed in C, which Python cannot call.
            if (previous := signal.getsignal(number)) not in (None, signal.SIG_IGN):
                self._previous[number] = previous
                signal.signal(number, self._handle)
        return self

    def __exit__(self, *_: object) -> None:
        try:
            for number, previous in self._previous.items():
                # A later handler may call ours, which from now on passes each signal on.
                if signal.getsignal(number) == self._handle:
                    with suppress(ValueError):  # This is not the main thread.
                        signal.signal(number, previous)
        finally:
            self.release()

    @property
    def is_installed(self) -> bool:
        """Whether SIGTERM reaches this object, which it does not if a server has taken it since."""
        return signal.getsignal(signal.SIGTERM) == self._handle

    def notify(self, on_arrival: Callable[[], object]) -> None:
        """Call `on_arrival` when a signal arrives or has arrived. It runs in a signal handler."""
        self._on_arrival = on_arrival
        if self.has_arrived:
            on_arrival()

    def release(self) -> None:
        """Deliver the signals that were held back, and hold no more. Any thread can call this."""
        self._is_released = True
        while not self._origin.is_inherited:
            try:
                number = self._held.pop(0)
            except IndexError:
                return
            if sys.platform == "win32":  # There, `os.kill` would terminate the process.
                signal.raise_signal(number)
            else:
                os.kill(os.getpid(), number)

    def _handle(self, number: int, frame: FrameType | None) -> None:
        if self._is_released or self._origin.is_inherited:
            self._pass_on(number, frame)
            return
        self.has_arrived = True
        with suppress(RuntimeError):  # The client's event loop is closed.
            self._on_arrival()
        if _belongs_to_event_loop(self._previous[number]):
            self._pass_on(number, frame)
        elif number not in self._held:
            self._held.append(number)
            if self._is_released:  # by another thread, just now
                self.release()
        elif number == signal.SIGINT:
            # A second Ctrl-C means "now", but under systemd, each worker gets SIGTERM twice.
            with suppress(ValueError):
                self._held.remove(number)
                self._pass_on(number, frame)

    def _pass_on(self, number: int, frame: FrameType | None) -> None:
        if callable(previous := self._previous[number]):
            previous(number, frame)
        else:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)


def _belongs_to_event_loop(handler: object) -> bool:
    """Return whether a handler is from `add_signal_handler`, of asyncio or of uvloop.

    Such a loop learns of each signal through a socket, so it would get a held one twice.
    """
    return getattr(handler, "__module__", "") == "asyncio.unix_events" or isinstance(
        getattr(handler, "__self__", None), asyncio.AbstractEventLoop
    )
