"""A pausable event loop that runs in its own thread.

A native thread is used even under gevent, because a greenlet would share asyncio's per-thread state
with other event loops. All synchronization with the thread therefore uses native locks.
"""

import _thread
import asyncio
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Final

from pyetcd.client.event_loop import new_event_loop

# The timeout for calls into the thread. No call should take this long, even on a busy machine.
PATIENCE_SECONDS: Final = 30.0
_YIELD_SECONDS: Final = 0.005


def sleep(seconds: float) -> None:
    """Sleep even if the test has mocked `time.sleep`. Under gevent, let other greenlets run."""
    threading.Event().wait(seconds)


def _has_gevent() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def _native(name: str) -> Any:
    """Return the function `name` from `_thread`, bypassing any gevent patch."""
    monkey = sys.modules.get("gevent.monkey")
    return getattr(_thread, name) if monkey is None else monkey.get_original("_thread", name)


class _Signal:
    """A one-shot signal that wakes up a single waiting thread."""

    def __init__(self) -> None:
        self._lock = _native("allocate_lock")()
        self._lock.acquire()

    def send(self, *_: object) -> None:
        self._lock.release()

    def wait(self, seconds: float = PATIENCE_SECONDS) -> None:
        """Wait up to `seconds` (forever if -1) for the signal, or raise TimeoutError."""
        if not self._lock.acquire(timeout=seconds):
            raise TimeoutError(f"the thread of an etcd server did not respond in {seconds:g} s")


class LoopThread:
    """An event loop in its own thread, on which other threads can run coroutines."""

    def __init__(self, name: str) -> None:
        self._resumed: _Signal | None = None
        self._had_gevent = _has_gevent()
        started, self._ended = _Signal(), _Signal()
        self._thread: threading.Thread | None = None
        if self._had_gevent:
            _native("start_new_thread")(self._run, (name, started))
        else:
            # Use a daemon thread, so that a server that is never closed does not block exit.
            self._thread = threading.Thread(
                target=self._run, args=[name, started], name=name, daemon=True
            )
            self._thread.start()
        started.wait()

    @property
    def predates_gevent(self) -> bool:
        """Whether gevent was activated after startup, which breaks this loop's thread pools."""
        return _has_gevent() and not self._had_gevent

    def call[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the thread, and return its result."""
        return self._submit(coroutine)()

    def end(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run a final coroutine, even if the loop is paused, and wait for the thread to exit."""
        wait = self._submit(coroutine)
        if self.predates_gevent:
            self._loop.call_soon_threadsafe(self._yield_to_greenlets)
        # Resume only now, so that the coroutine runs before any I/O that arrived during the pause.
        self.resume()
        try:
            wait()
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._ended.wait()
            if self._thread is not None and not self.predates_gevent:
                self._thread.join()

    def pause(self) -> None:
        """Freeze the thread, as SIGSTOP freezes a process. Its connections stay open."""
        paused, resumed = _Signal(), _Signal()
        self._resumed = resumed

        def wait() -> None:
            paused.send()
            resumed.wait(-1)

        self._loop.call_soon_threadsafe(wait)
        paused.wait()

    def resume(self) -> None:
        resumed, self._resumed = self._resumed, None
        if resumed is not None:
            resumed.send()

    def _submit[T](self, coroutine: Coroutine[Any, Any, T]) -> Callable[[], T]:
        """Start a coroutine in the thread, and return a function that waits for its result."""
        done = _Signal()
        tasks: list[asyncio.Task[T]] = []

        def start() -> None:
            tasks.append(self._loop.create_task(coroutine))
            tasks[0].add_done_callback(done.send)

        def wait() -> T:
            done.wait()
            return tasks[0].result()

        self._loop.call_soon_threadsafe(start)
        return wait

    def _yield_to_greenlets(self) -> None:
        """Keep yielding to threads started during shutdown, which gevent turns into greenlets."""
        sys.modules["gevent"].sleep(0)
        self._loop.call_later(_YIELD_SECONDS, self._yield_to_greenlets)

    def _run(self, name: str, started: _Signal) -> None:
        threading.current_thread().name = name
        try:
            with asyncio.Runner(loop_factory=new_event_loop) as runner:
                self._loop = runner.get_loop()
                started.send()
                self._loop.run_forever()
            if self._had_gevent:
                gevent = sys.modules["gevent"]
                # Helper threads are greenlets here. Let them exit before destroying gevent's hub.
                gevent.sleep(_YIELD_SECONDS)
                gevent.get_hub().destroy()
        finally:
            self._ended.send()
