"""An event loop in a thread of its own, which can be paused."""

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any, Final, TypeVar

from pyetcd.client.event_loop import new_event_loop

# No call of a test takes so long, also on a busy machine.
PATIENCE_SECONDS: Final = 30.0

T = TypeVar("T")


def sleep(seconds: float) -> None:
    """Wait even if the test has mocked `time.sleep`. Under gevent, other greenlets run."""
    threading.Event().wait(seconds)


class LoopThread:
    """Runs coroutines for the other threads of a program."""

    def __init__(self, name: str) -> None:
        self._continue = threading.Event()
        self._continue.set()
        started: Future[asyncio.AbstractEventLoop] = Future()
        # A daemon, so that a test that forgets the server does not keep the process alive.
        self._thread = threading.Thread(target=self._run, args=[started], name=name, daemon=True)
        self._thread.start()
        self._loop = started.result(PATIENCE_SECONDS)

    def call(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the thread, and return its result."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(PATIENCE_SECONDS)

    def end(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run a last coroutine, also in a paused thread, and wait until the thread has ended."""
        last = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        # Only now, so that the coroutine comes before anything that has arrived during the pause.
        self.resume()
        try:
            last.result(PATIENCE_SECONDS)
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(PATIENCE_SECONDS)

    def pause(self) -> None:
        """Stop the thread, as SIGSTOP stops a process. Its connections stay open."""
        paused = threading.Event()
        self._continue.clear()
        self._loop.call_soon_threadsafe(self._wait, paused)
        paused.wait(PATIENCE_SECONDS)

    def resume(self) -> None:
        """Continue after `pause`."""
        self._continue.set()

    def _wait(self, paused: threading.Event) -> None:
        paused.set()
        self._continue.wait()

    def _run(self, started: Future[asyncio.AbstractEventLoop]) -> None:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            loop = runner.get_loop()
            started.set_result(loop)
            loop.run_forever()
