"""Event loops for background threads, which tolerate gevent and pause during a fork."""

import asyncio
import os
import selectors
import sys
import threading
import time
from typing import Any, Final

from pyetcd.base.system import real_time
from pyetcd.client import forks

# The longest time for which a fork delays the loops, and the loops delay a fork
_PAUSE_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.0005

# The loops that are running callbacks, as opposed to waiting for events
_busy: Final[set[_BackgroundLoop]] = set()
# A time rather than a lock, because a signal can interrupt a fork handler before it releases one
_paused_until = 0.0


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop that can share an OS thread with others, and that tolerates forks."""
    return _BackgroundLoop()


class _BackgroundLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        selector = selectors.DefaultSelector()
        self._select = selector.select
        selector.select = self._wait  # type: ignore[method-assign]
        self._generation = forks.generation()
        self._is_asleep = self._has_callbacks = False
        super().__init__(selector)
        self.time = real_time.monotonic  # type: ignore[method-assign]

    def run_forever(self) -> None:
        try:
            super().run_forever()
        finally:
            _busy.discard(self)

    def close(self) -> None:
        # A forked child shares the parent's epoll instance, and would unregister its descriptors.
        if self._generation == forks.generation():
            super().close()

    def _wait(self, timeout: float | None = None) -> Any:
        """Wait for events.

        gevent and eventlet replace threads with greenlets, which share one OS thread and switch
        whenever one of them blocks. asyncio tracks only one running loop per OS thread, so this
        loop unregisters itself while it is blocked.
        """
        hooks = sys.get_asyncgen_hooks()
        asyncio._set_running_loop(None)
        _busy.discard(self)
        try:
            # Poll first. That releases the GIL, so threads that have just received their results
            # can submit their next calls without waking the loop.
            if (events := self._select(0)) or timeout == 0:
                return events
            self._is_asleep = True
            return self._select(0 if self._has_callbacks else timeout)
        finally:
            self._is_asleep = self._has_callbacks = False
            self._resume()
            asyncio._set_running_loop(self)
            sys.set_asyncgen_hooks(*hooks)

    def _write_to_self(self) -> None:
        """Wake the loop for a new callback, unless it is going to look for callbacks anyway.

        The system call makes its thread queue for the GIL again, which is slow with many threads.
        If asyncio stops calling this private method, the loop is merely woken every time.
        """
        self._has_callbacks = True
        if self._is_asleep:
            super()._write_to_self()  # type: ignore[misc]

    def _resume(self) -> None:
        """Wait until no thread is forking. In a forked child, wait forever."""
        _busy.add(self)
        while _is_paused():
            _busy.discard(self)
            time.sleep(_POLL_SECONDS)
            _busy.add(self)
        if self._generation != forks.generation():
            # Unlike a thread, a greenlet survives a fork, and would continue the parent's tasks.
            _busy.discard(self)
            threading.Event().wait()


def _is_paused() -> bool:
    return bool(_paused_until) and real_time.monotonic() < _paused_until


def _pause() -> None:
    """Let the loops finish their callbacks before a fork.

    A callback may hold a lock of OpenSSL or of an import, which would stay locked in the child.
    """
    global _paused_until
    _paused_until = real_time.monotonic() + _PAUSE_SECONDS
    while _busy - {asyncio._get_running_loop()} and _is_paused():
        time.sleep(_POLL_SECONDS)


def _unpause() -> None:
    global _paused_until
    _paused_until = 0.0


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_pause, after_in_parent=_unpause, after_in_child=_unpause)
    os.register_at_fork(after_in_child=_busy.clear)
