"""Releases locks and revokes leases in tasks that belong to the client.

A caller only waits for a cleanup, so cancelling the caller cannot skip it. If no member responds,
the caller continues, and the cleanup is retried until it succeeds or the client is closed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final

from pyetcd.client.errors import ClientError, Refused, Unavailable
from pyetcd.protocol.v2_errors import EtcdError

# The delay between attempts grows with the outage, of which it is about a tenth.
_FIRST_RETRY_SECONDS: Final = 0.25
_LAST_RETRY_SECONDS: Final = 10.0
_RETRY_GROWTH: Final = 1.1
# The least time for which a caller should wait. It is enough for a member that works.
MIN_WAIT_SECONDS: Final = 1.0
# How long a cleanup may delay a caller that has given up, for example at its deadline
_BRIEF_SECONDS: Final = 1.5


class Cleanup:
    """One cleanup, which may consist of several requests. Start it with `Cleanups.start`."""

    def __init__(
        self,
        work: Callable[[Cleanup], Awaitable[object]],
        wait_seconds: float,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._on_failure = on_failure
        # Set once it is no longer worth waiting for the cleanup
        self._settled = asyncio.Event()
        self._timer = asyncio.get_running_loop().call_later(
            wait_seconds, self._settle, TimeoutError("no response")
        )
        self.task = asyncio.create_task(self._run(work))
        self.task.add_done_callback(lambda _: self._settle(None))

    async def wait(self) -> None:
        """Wait until the cleanup has finished, has failed on every endpoint, or is overdue."""
        await self._settled.wait()

    async def wait_briefly(self) -> None:
        """Like `wait`, but only for as long as a member that works would need."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_BRIEF_SECONDS):
                await self.wait()

    async def send[T](self, request: Callable[[bool], Awaitable[T]]) -> T:
        """Call `request(is_retry)` until a member executes or rejects it, and return its result.

        If `is_retry` is true, an earlier attempt may already have taken effect.
        """
        is_retry, seconds = False, _FIRST_RETRY_SECONDS
        while True:
            try:
                return await request(is_retry)
            except (Unavailable, Refused) as error:
                if isinstance(error, Refused) and error.status != HTTPStatus.TOO_MANY_REQUESTS:
                    raise
                # A write with an unknown outcome has not been tried on the other endpoints yet.
                if is_retry or not (isinstance(error, Unavailable) and error.maybe_done):
                    self._settle(error)
                    await asyncio.sleep(seconds)
                    seconds = min(seconds * _RETRY_GROWTH, _LAST_RETRY_SECONDS)
            is_retry = True

    async def _run(self, work: Callable[[Cleanup], Awaitable[object]]) -> None:
        try:
            await work(self)
        except (ClientError, EtcdError) as error:
            self._settle(error)

    def _settle(self, failure: Exception | None) -> None:
        if not self._settled.is_set():
            self._settled.set()
            self._timer.cancel()
            if failure is not None:
                self._on_failure(failure)


class Cleanups:
    """A client's running cleanups."""

    def __init__(self) -> None:
        self._running: dict[asyncio.Task[None], Cleanup] = {}
        # The running cleanups for which `stop_waiting` has ended the wait
        self._overdue: set[asyncio.Task[None]] = set()
        self._closing: asyncio.Task[None] | None = None

    def start(
        self,
        work: Callable[[Cleanup], Awaitable[object]],
        wait_seconds: float,
        on_failure: Callable[[Exception], None] = lambda _: None,
    ) -> Cleanup:
        """Run `work` in the background. It must make its requests through `Cleanup.send`.

        Callers and `close` wait for at most `wait_seconds`. If the cleanup has not succeeded when
        they stop waiting, `on_failure` receives the reason.
        """
        if self._overdue:
            wait_seconds = min(wait_seconds, MIN_WAIT_SECONDS)
        cleanup = Cleanup(work, wait_seconds, on_failure)
        self._running[cleanup.task] = cleanup
        cleanup.task.add_done_callback(self._running.pop)
        return cleanup

    def stop_waiting(self) -> None:
        """End the waits for the running cleanups, and keep later ones brief until those finish."""
        for task, cleanup in self._running.items():
            self._overdue.add(task)
            task.add_done_callback(self._overdue.discard)
            cleanup._settle(TimeoutError("no response"))

    async def close(self, then: Callable[[], Awaitable[object]]) -> None:
        """Wait for the cleanups as their callers would, cancel the rest, and then call `then`.

        All of this continues if the caller is cancelled.
        """
        self._closing = asyncio.create_task(self._close(then))
        await asyncio.shield(self._closing)

    async def wait_if_closing(self) -> None:
        while self._closing is not None and not self._closing.done():
            await asyncio.wait([self._closing])

    async def _close(self, then: Callable[[], Awaitable[object]]) -> None:
        await asyncio.sleep(0)  # The blocks that closing has cancelled start their cleanups.
        while self._running:
            task, cleanup = next(iter(self._running.items()))
            await cleanup.wait()
            task.cancel()
            await asyncio.wait([task])
        await then()


async def cancel_all(tasks: Collection[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
