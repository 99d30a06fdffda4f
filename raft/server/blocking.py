"""Runs a `Server` on a background event loop, for programs that do not use asyncio."""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Self

from raft.errors import InvalidRequest, Stopped
from raft.server.leader_task import LeaderThread
from raft.server.pending_call import PendingCall
from raft.server.server import Server, check_ordinary


class BlockingServer[R]:
    """A thread-safe, blocking interface to a `Server`, which it runs in a background thread.

    Use it as a context manager to start and stop the server. Methods raise InvalidRequest if the
    calling thread is running an event loop, and Stopped if the process was forked after `start`.
    """

    def __init__(self, server: Server[R]) -> None:
        """Take ownership of `server`, whose application is then called in the background thread."""
        self.server = server
        self._lock = threading.Lock()
        # The background thread, or None while the server is not running.
        self._thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        # The ID of the process that started the server
        self._process = 0
        self._leader_threads: list[LeaderThread] = []

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start the server. Exiting without calling `stop` is equivalent to a crash."""
        self._check()
        with self._lock:
            if self._thread is not None:
                raise InvalidRequest(f"server {self.server.server_id} is already running")
            started: Future[asyncio.AbstractEventLoop] = Future()
            caller = threading.get_native_id()
            # Use a daemon thread, so that a program that forgets to call `stop` can still exit.
            thread = threading.Thread(
                target=lambda: asyncio.run(self._serve(started, caller)), name="raft", daemon=True
            )
            thread.start()
            try:
                self._loop = started.result()
            finally:
                started.cancel()  # If the wait was interrupted, `_serve` stops the server.
            self._thread, self._process = thread, os.getpid()

    def stop(self) -> None:
        """Stop the server. Does nothing if it is not running in this process."""
        if self._is_forked():
            return
        self._check()
        with self._lock:
            thread, self._thread = self._thread, None
            if thread is not None and self._loop is not None:
                # The loop runs this callback after all calls that have already been submitted.
                self._loop.call_soon_threadsafe(self._ending.set)
                thread.join()
            stopping, self._leader_threads = self._leader_threads, []
        for leader_thread in stopping:
            leader_thread._join(self.server._settings.timeout_seconds)

    async def _serve(self, started: Future[asyncio.AbstractEventLoop], caller: int) -> None:
        self._ending = asyncio.Event()
        try:
            if threading.get_native_id() == caller:
                raise InvalidRequest(
                    "gevent or eventlet has replaced the threads of this program, and this server "
                    "needs real ones: do not patch `threading`"
                )
            await self.server.start()
        except BaseException as error:
            if started.set_running_or_notify_cancel():
                started.set_exception(error)
            return
        if started.set_running_or_notify_cancel():
            started.set_result(asyncio.get_running_loop())
            await self._ending.wait()
        await self.server.stop()

    def run[T](self, call: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine, such as `server.add_server(4, url)`, in the server's thread.

        An exception in the calling thread, such as KeyboardInterrupt, cancels the coroutine.
        """
        if not isinstance(call, Coroutine):
            raise InvalidRequest(
                f"{call!r} is not a coroutine: only `async` methods of raft.Server need `run`"
            )
        pending = None
        try:
            self._check()
            with self._lock:
                if self._thread is None or self._loop is None:
                    raise Stopped("the server is not running: call `start`, or use `with`")
                pending = PendingCall(call)
                self._loop.call_soon_threadsafe(pending.start)
            return pending.result()
        except BaseException:
            if pending is None:
                call.close()
            else:
                self._call_soon(pending.cancel)
            raise

    def _call_soon(self, callback: Callable[[], object]) -> None:
        """Call a function in the server's thread, unless that has exited. This does not wait."""
        if self._loop is not None and not self._is_forked():
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(callback)

    def _is_forked(self) -> bool:
        return self._thread is not None and self._process != os.getpid()

    def _check(self) -> None:
        """Raise Stopped after a fork, or InvalidRequest if waiting would block an event loop."""
        if self._is_forked():
            raise Stopped(
                "the server runs in the process that started it, not in this fork. Start it after"
                " the fork, in a single process, and use threads for concurrency"
            )
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return
        raise InvalidRequest(
            "this call would block the event loop of this thread: use raft.Server with `await`, or "
            "call raft.BlockingServer through asyncio.to_thread"
        )

    def propose(self, command: bytes, *, timeout: float | None = None) -> R:
        """Replicate `command` and return its result. See `Server.propose`."""
        return self.run(self.server.propose(command, timeout=timeout))

    def read[T](self, function: Callable[[], T], *, timeout: float | None = None) -> T:
        """Perform a linearizable read: call `function` between two commands, and return its result.

        The function must return an immutable value or a copy; otherwise, later commands could
        modify the result. Raises the same errors as `Server.read_barrier`.
        """

        async def read() -> T:
            await self.server.read_barrier(timeout=timeout)
            return function()

        return self.run(read())

    def wait_until[T](
        self, condition: Callable[[], T | None], *, timeout: float | None = None
    ) -> T:
        """Wait until `condition` returns a true value, and return it. See `Server.wait_until`.

        As with `read`, the function runs in the server's thread, and should return a copy.
        """
        return self.run(self.server.wait_until(condition, timeout=timeout))

    def run_as_leader(self, function: Callable[[threading.Event], object]) -> LeaderThread:
        """Run a function in a thread whenever this server leads. See `Server.run_as_leader`.

        The function must return once the event that it receives is set.
        """
        check_ordinary("the leader's task", function)
        thread = LeaderThread(function)

        async def start() -> None:
            thread._task = self.server.run_as_leader(thread._call)
            self._leader_threads.append(thread)

        self.run(start())
        return thread
