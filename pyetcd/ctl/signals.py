"""Lets a command finish its current step before a signal stops it."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from pyetcd.ctl.settings import Failed

# Windows has no SIGHUP.
_SIGNALS: Final = [it for it in signal.Signals if it.name in ("SIGINT", "SIGTERM", "SIGHUP")]
# Shells report this plus the number of the signal.
_EXIT_BASE: Final = 128


@contextmanager
def deferred_signals() -> Iterator[Callable[[], None]]:
    """Yield a function that raises Failed if a signal has arrived, as the end of the block does.

    A second Ctrl-C raises it immediately. Other signals are often sent twice, so they do not.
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
    # nohup makes a program ignore SIGHUP.
    handled = [it for it in _SIGNALS if is_main and signal.getsignal(it) is not signal.SIG_IGN]
    previous = {it: signal.signal(it, receive) for it in handled}
    try:
        yield check
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
    check()
