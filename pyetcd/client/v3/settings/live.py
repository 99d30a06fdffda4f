"""`LiveSettings` holds an application's parsed settings, and keeps them up to date."""

import asyncio
import copy
import os
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final, Self

from pyetcd.base.system import real_time as time
from pyetcd.client import sandbox
from pyetcd.client.endpoints import check_wait
from pyetcd.client.errors import ClientError, Closed
from pyetcd.client.exchange import complete
from pyetcd.client.forks import Origin, PerProcess
from pyetcd.client.v3.async_closing import AsyncClosing
from pyetcd.client.v3.callbacks import Helper
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.settings.cache import CacheFile
from pyetcd.client.v3.settings.follower import Follower, OffLoop, OnLoop
from pyetcd.client.v3.settings.last_good import LastGood, Parse
from pyetcd.client.v3.settings.report import reports_prefix
from pyetcd.client.v3.settings.reporter import Reporter
from pyetcd.client.v3.startup import START_SECONDS
from pyetcd.client.v3.wire import Key, counted, decoded, encoded

# How often reads check for a fork. That takes a system call, which costs far more than the clock.
_FORK_CHECK_SECONDS: Final = 0.001


class LiveSettings[T]:
    """The last valid settings under a prefix, kept up to date until they are closed.

    Create them with `Client.settings` or `AsyncClient.settings`. Any thread can read them.
    """

    def __init__(
        self,
        gateway: GatewayClient,
        cancel_on_close: Callable[[asyncio.Task[None]], None],
        prefix: Key,
        parse: Parse[T],
        cache_file: str | os.PathLike[str] | None,
        *,
        nested: bool = False,
        report: bool = False,
    ) -> None:
        self._gateway = gateway
        self._cancel_on_close = cancel_on_close
        self._prefix = encoded(prefix)
        name = decoded(gateway.absolute(self._prefix))
        cache = None if cache_file is None else CacheFile(cache_file, name, gateway._endpoints.urls)
        self._good = LastGood(name, parse, cache, nested=nested)
        self._reports = reports_prefix(decoded(self._prefix)) if report else None
        self._is_closed = False
        self._followers = PerProcess(self._create_follower)
        self._check_fork_at = 0.0
        sandbox.track(self)

    @property
    def value(self) -> T:
        """What `parse` has returned for the newest keys that it accepted."""
        if time.monotonic() >= self._check_fork_at:
            self._resume()
        return self._good.value

    @property
    def error(self) -> ClientError | None:
        """Why `value` may be out of date, or None.

        This is InvalidSettings after a rejected change, Unavailable during an outage, Refused if
        the user has lost access, and Closed once the settings or their client are closed.
        """
        source = self._resume().source
        if self._is_closed:
            return Closed("the settings or their client are closed")
        return source.error or self._good.rejection

    @property
    def stale_seconds(self) -> float:
        """The time in seconds since `value` was last known to be current, or 0 if it still is."""
        silent_seconds = self._resume().source.mirror.silent_seconds
        since = self._good.stale_since
        return max(silent_seconds, 0.0 if since is None else time.monotonic() - since)

    def __repr__(self) -> str:
        return f"<LiveSettings under {self._good.prefix!r}>"

    def close(self) -> None:
        """Stop updating the settings. Their last value remains readable."""
        self._is_closed = True
        if (follower := self._followers.peek()) is not None and follower.task is not None:
            with suppress(RuntimeError):  # The loop is closed.
                follower.task.get_loop().call_soon_threadsafe(follower.task.cancel)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _find_loop(self) -> asyncio.AbstractEventLoop:
        """Return the client's event loop in this process."""
        raise NotImplementedError

    def _create_follower(self) -> Follower:
        follower = Follower(self._gateway, self._prefix, self._good)

        def launch() -> None:
            task = follower.launch()
            task.add_done_callback(lambda _: self.close())
            self._cancel_on_close(task)
            if self._reports is not None:
                follower.reporter = Reporter(self._gateway, self._reports)
                self._cancel_on_close(follower.reporter.task)
            if self._is_closed:
                task.cancel()

        self._good.mark_unconfirmed()
        try:
            if self._is_closed:
                raise Closed
            self._find_loop().call_soon_threadsafe(launch)
        except Closed:
            self._is_closed = True
            follower.settled.set()
        return follower

    def _resume(self) -> Follower:
        """Return the follower of this process, which a forked child starts on first use."""
        follower = self._followers.get()
        self._check_fork_at = time.monotonic() + _FORK_CHECK_SECONDS
        return follower

    async def _start(self, on_loop: OnLoop, off_loop: OffLoop) -> Self:
        try:
            await self._followers.get().start(on_loop, off_loop)
        except BaseException:
            self.close()
            raise
        return self

    async def _wait_for(self, revision: int, wait_seconds: float | None) -> None:
        revision, wait_seconds = counted("revision", revision), check_wait(wait_seconds)
        try:
            async with asyncio.timeout(wait_seconds):
                await self._followers.get().reach(revision)
        except TimeoutError:
            target = f"revision {revision}" if revision else "the current revision"
            text = f"the settings did not reach {target} within {wait_seconds:g} s"
            raise TimeoutError(text) from None
        if (rejection := self._good.rejection) is not None:
            raise copy.copy(rejection) from None

    async def _wait_for_change(self, seen: T, wait_seconds: float | None) -> T:
        wait_seconds = check_wait(wait_seconds)
        try:
            async with asyncio.timeout(wait_seconds):
                await self._followers.get().wait_for_change(seen)
        except TimeoutError:
            raise TimeoutError(f"the settings did not change within {wait_seconds:g} s") from None
        return self._good.value


class AsyncSettings[T](AsyncClosing, LiveSettings[T]):  # type: ignore[misc]
    """The `LiveSettings` of an `AsyncClient`."""

    async def wait_for(self, revision: int = 0, *, wait_seconds: float | None = None) -> None:
        """Wait until `value` reflects all writes up to `revision`, or by default, up to now.

        This sends a request, so it also waits for the end of an outage. Raises InvalidSettings if
        the keys were rejected, TimeoutError after `wait_seconds`, and Closed after `close`.
        """
        self._check_loop()
        await self._wait_for(revision, wait_seconds)

    async def wait_for_change(self, seen: T, *, wait_seconds: float | None = None) -> T:
        """Return the newest accepted value, once it is another one than `seen`.

        Pass the value that you have last used, so that you miss no change. Rejected changes and
        outages do not end the wait. Raises TimeoutError after `wait_seconds`, and Closed after
        `close`.
        """
        self._check_loop()
        return await self._wait_for_change(seen, wait_seconds)

    def _check_loop(self) -> None:
        task = self._resume().task
        if task is not None and task.get_loop() is not asyncio.get_running_loop():
            raise RuntimeError("wait for settings on the event loop of their client")

    async def _open(self) -> Self:
        return await self._start(lambda step: step, Helper().run)

    def _find_loop(self) -> asyncio.AbstractEventLoop:
        try:
            return asyncio.get_running_loop()
        except RuntimeError:
            raise RuntimeError(
                "this process was forked, and the settings of an AsyncClient need an event loop;"
                " read them in a coroutine first, or use Client"
            ) from None


class BlockingSettings[T](LiveSettings[T]):
    """The `LiveSettings` of a `Client`."""

    def wait_for(self, revision: int = 0, *, wait_seconds: float | None = None) -> None:
        """Wait until `value` reflects all writes up to `revision`, or by default, up to now.

        This sends a request, so it also waits for the end of an outage. Raises InvalidSettings if
        the keys were rejected, TimeoutError after `wait_seconds`, and Closed after `close`.
        """
        self._run(self._wait_for(revision, wait_seconds))

    def wait_for_change(self, seen: T, *, wait_seconds: float | None = None) -> T:
        """Return the newest accepted value, once it is another one than `seen`.

        Pass the value that you have last used, so that you miss no change. Rejected changes and
        outages do not end the wait. Raises TimeoutError after `wait_seconds`, and Closed after
        `close`.
        """
        value: T = self._run(self._wait_for_change(seen, wait_seconds))
        return value

    def _open(
        self,
        run: Callable[[Coroutine[Any, Any, Any]], Any],
        find_loop: Callable[[], asyncio.AbstractEventLoop],
    ) -> Self:
        self._run, self._loop_of_client = run, find_loop
        self._origin = Origin()

        async def on_loop(step: Coroutine[Any, Any, Any]) -> Any:
            return run(step)

        # In another thread, `parse` would deadlock if it imported a module that the caller is in.
        async def in_this_thread(step: Callable[[], Any]) -> Any:
            return step()

        return complete(self._start(on_loop, in_this_thread))

    def _find_loop(self) -> asyncio.AbstractEventLoop:
        return self._loop_of_client()

    def _resume(self) -> Follower:
        # A worker may have been idle for hours since its fork, so let it catch up, or turn to the
        # cache. The wait has its own limit, because `parse` or a log handler may be the reader.
        if self._origin.is_inherited:
            self._followers.get().settled.wait(START_SECONDS + 0.5)
            self._origin = Origin()
        return super()._resume()
