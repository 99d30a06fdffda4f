"""Lets a command finish its current step before a signal stops it."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from pyetcd.ctl.settings import Failed

# Windows has no SIGHUP.
_SIGNALS: Final = [
    number for number in signal.Signals if number.name in ("SIGINT", "SIGTERM", "SIGHUP")
]
# Shells report death by a signal as this value plus the signal number.
_EXIT_BASE: Final = 128


@contextmanager
def deferred_signals() -> Iterator[Callable[[], None]]:
    """Defer signals until the yielded function is called or the block exits.

    At that point, Failed is raised if a signal has arrived. A second Ctrl-C raises immediately, but
    SIGTERM and SIGHUP stay deferred even when repeated, because they are often sent twice.
    """
    received: list[int] = []

    def check() -> None:
        if received:
            raise Failed(_EXIT_BASE + received[0])

    def receive(number: int, _frame: object) -> None:
        if number == signal.SIGINT:
            check()
        received.append(number)

    is_main = threading.current_thread() is threading.main_thread()
    # Leave ignored signals alone, such as SIGHUP under nohup.
    handled = [
        signum for signum in _SIGNALS if is_main and signal.getsignal(signum) is not signal.SIG_IGN
    ]
    previous = {signum: signal.signal(signum, receive) for signum in handled}
    try:
        yield check
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
    check()
