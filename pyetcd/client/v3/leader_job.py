"""Runs a function whenever this program leads an election.

To stop, a job first tells its function, then waits for it, and only then resigns. The function of
the next leader therefore cannot overlap with it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Coroutine
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from typing import Final, Self

from pyetcd.client.errors import ClientError, Closed
from pyetcd.client.forks import Origin
from pyetcd.client.lock_names import check_name
from pyetcd.client.v3.admission import LEADERSHIP
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.lock import Lock, acquire
from pyetcd.client.v3.tenure import Tenure
from pyetcd.client.v3.wire import counted, put_request

log = logging.getLogger(__name__)

# The pause between two campaigns. It doubles while the function keeps failing.
_FIRST_PAUSE_SECONDS: Final = 1.0
_LAST_PAUSE_SECONDS: Final = 10.0

# The job whose function has made the current call, and so cannot wait for that job
_caller: Final[ContextVar[AsyncLeaderJob | None]] = ContextVar("leader_job", default=None)


class AsyncLeaderJob:
    """A job from `run_as_leader` or `run_every`. As an async context manager, it stops on exit."""

    def __init__(
        self,
        gateway: GatewayClient,
        name: str,
        function: Callable[[Lock], Awaitable[object]],
        value: str | bytes | None,
        ttl_seconds: int,
        *,
        can_cancel: bool,
    ) -> None:
        # Check the arguments here, where the caller gets the error.
        check_name(name)
        put_request(f"{name}/", "" if value is None else value, None)
        counted("ttl_seconds", ttl_seconds, 1)
        if gateway.background.is_closing:
            raise Closed
        self._campaign = partial(acquire, gateway, name, LEADERSHIP, value, ttl_seconds)
        self._name = name
        self._ttl_seconds = ttl_seconds
        self._can_cancel = can_cancel
        self._is_stopped = False
        # Once the job is stopped, the time until which it waits for the function
        self._deadline: float | None = None
        self._pause_seconds = 0.0
        # The latest call of the function, and the period in which that may work
        self._call: asyncio.Task[None] | None = None
        self._turn = Tenure()
        self._origin = Origin()
        self._task = asyncio.get_running_loop().create_task(self._run(function))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def stop(self) -> None:
        """Cancel the function, and resign as soon as it has returned, or after `ttl_seconds`."""
        if not self._origin.is_inherited:
            await stop_all([self])

    def _begin_stop(self) -> None:
        if not self._is_stopped:
            self._is_stopped = True
            self._task.cancel()
            self._end_turn()

    async def _run(self, function: Callable[[Lock], Awaitable[object]]) -> None:
        try:
            await self._keep_campaigning(function)
        finally:
            if self._is_stopped and not await self._returns_in_time():
                text = "the job %s has not stopped within %d s, so it may run twice at once"
                log.warning(text, self._name, self._ttl_seconds)

    async def _keep_campaigning(self, function: Callable[[Lock], Awaitable[object]]) -> None:
        reported: type[ClientError] | None = None
        while not self._is_stopped:
            pause_seconds = _FIRST_PAUSE_SECONDS
            try:
                async with self._campaign() as lock:
                    reported = None
                    await self._lead(function, lock)
                    pause_seconds = max(pause_seconds, self._pause_seconds)
            except Closed:
                return
            except ClientError as error:
                if type(error) is not reported:
                    log.warning("the job %s will campaign again: %s", self._name, error)
                reported = type(error)
                if self._call is not None:
                    await asyncio.wait([self._call])
            await asyncio.sleep(pause_seconds)

    async def _lead(self, function: Callable[[Lock], Awaitable[object]], lock: Lock) -> None:
        # The function's turn can end before the leadership does.
        self._turn = Tenure()
        self._call = asyncio.create_task(self._work(function, replace(lock, _tenure=self._turn)))
        with lock._tenure.on_end(self._end_turn):
            try:
                await asyncio.wait([self._call])
            finally:
                self._end_turn()
                if lock.is_held:  # The job may be stopped, or its event loop is shutting down.
                    await self._returns_in_time()

    async def _work(self, function: Callable[[Lock], Awaitable[object]], leadership: Lock) -> None:
        _caller.set(self)
        clock = asyncio.get_running_loop().time
        began_at, last_pause, self._pause_seconds = clock(), self._pause_seconds, 0.0
        try:
            await function(leadership)
        except Exception as error:
            if self._is_stopped and isinstance(error, Closed):
                return
            # A failed request is part of any failover, so it gets no traceback.
            is_bug = not isinstance(error, ClientError)
            log.error("the job %s has failed: %s", self._name, error, exc_info=is_bug)
            if clock() - began_at < _LAST_PAUSE_SECONDS:
                doubled = 2 * last_pause or _FIRST_PAUSE_SECONDS
                self._pause_seconds = min(doubled, _LAST_PAUSE_SECONDS)

    async def _returns_in_time(self) -> bool:
        """Wait for the function of a stopped job, but not beyond the deadline."""
        if self._call is None or self._call.done():
            return True
        now = asyncio.get_running_loop().time()
        self._deadline = self._deadline or now + self._ttl_seconds
        await asyncio.wait([self._call], timeout=self._deadline - now)
        return self._call.done()

    def _end_turn(self) -> None:
        if self._call is not None and self._can_cancel and not self._turn.is_over:
            self._call.cancel()
        self._turn.end()


class LeaderJob:
    """A job from `Client.run_as_leader` or `run_every`. As a context manager, it stops on exit."""

    def __init__(
        self, job: AsyncLeaderJob, run: Callable[[Coroutine[None, None, None]], None]
    ) -> None:
        self._job = job
        self._run = run
        # Until the job ends, this reference keeps its client from being garbage-collected.
        job._task.add_done_callback(lambda _: run)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Tell the function to stop, and resign once it has returned, or after `ttl_seconds`."""
        with suppress(Closed):
            self._run(self._job.stop())


async def stop_all(jobs: Collection[AsyncLeaderJob]) -> None:
    """Stop jobs, and wait until they have resigned. They also do so if this call is cancelled."""
    for job in jobs:
        job._begin_stop()
    if tasks := [job._task for job in jobs if job is not _caller.get()]:
        await asyncio.wait(tasks)
