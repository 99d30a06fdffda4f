"""Ctrl-C during a blocking call."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest


@contextmanager
def interrupted(*, after: Callable[[], object]) -> Iterator[None]:
    """Send SIGINT once `after` has returned in another thread, and expect KeyboardInterrupt.

    `after` must wait until the block has begun its call. The signal is repeated until its handler
    has run, because Python overlooks a signal that arrives just before a blocking system call.
    """
    waiting = threading.get_ident()
    is_over = threading.Event()
    first = iter([True])

    def raise_once(*_: object) -> None:
        if next(first, False):
            is_over.set()
            raise KeyboardInterrupt

    def interrupt() -> None:
        after()
        while not is_over.is_set():
            signal.pthread_kill(waiting, signal.SIGINT)
            is_over.wait(0.1)

    thread = threading.Thread(target=interrupt)
    usual = signal.signal(signal.SIGINT, raise_once)
    thread.start()
    try:
        with pytest.raises(KeyboardInterrupt):
            yield
    finally:
        next(first, False)
        is_over.set()
        thread.join()
        signal.signal(signal.SIGINT, usual)
