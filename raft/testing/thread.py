"""Runs blocking code in a thread, in lockstep with the test's event loop."""

import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from queue import SimpleQueue
from typing import Any, Final

from raft.server.blocking import BlockingServer
from raft.server.server import Server

_END: Final = None


class TestedServer(BlockingServer[Any]):
    """A `BlockingServer` for a server that runs on a test's event loop.

    The event loop and the function passed to `call` take turns, which keeps tests deterministic:
    the loop runs only while the function is waiting for a result from the server.
    """

    __test__ = False  # Stops pytest from collecting this class as a test.

    def __init__(self, server: Server[Any]) -> None:
        super().__init__(server)
        self._calls: SimpleQueue[tuple[Coroutine[Any, Any, Any], Future[Any]] | None] = (
            SimpleQueue()
        )

    def run[T](self, call: Coroutine[Any, Any, T]) -> T:
        result: Future[T] = Future()
        self._calls.put((call, result))
        return result.result()

    async def call[T](self, function: Callable[[BlockingServer[Any]], T]) -> T:
        """Call a function in a thread, and return its result."""
        returned: Future[T] = Future()

        def work() -> None:
            try:
                returned.set_result(function(self))
            except BaseException as error:
                returned.set_exception(error)
            self._calls.put(_END)

        threading.Thread(target=work, daemon=True).start()
        while (waiting := self._calls.get()) is not _END:
            call, result = waiting
            try:
                result.set_result(await call)
            except Exception as error:
                result.set_exception(error)
            except BaseException:
                result.cancel()
                raise
        return returned.result()
