"""Applies a lock's `wait_seconds` to the steps of its acquisition."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final

# The least time that the cluster gets to respond, so that a short wait can acquire a free lock
_RESPONSE_SECONDS: Final = 1.0


class NoResponse(TimeoutError):
    """The time for acquiring a lock ran out before the cluster told whether it is free."""


class Deadline:
    """The time limit of one acquisition, which starts now."""

    def __init__(self, wait_seconds: float | None, noun: str, name: str) -> None:
        # A try-lock is bounded only by the timeouts of its requests. With a limit of its own, it
        # would miss a free lock on a slow network, or whenever it has to leave a hung member.
        self.is_single_try = wait_seconds == 0
        self._wait_seconds = wait_seconds
        self._began_at = asyncio.get_running_loop().time()
        self._failure = f"did not get the {noun} {name} within {wait_seconds} s"
        self._name = name

    def responding(self) -> AbstractAsyncContextManager[None]:
        """Limit the requests that find out whether the lock is free. Raises NoResponse."""
        seconds = max(self._wait_seconds, _RESPONSE_SECONDS) if self._wait_seconds else None
        return self._limit(seconds, NoResponse(f"{self._failure}; no member responded in time"))

    def waiting(self) -> AbstractAsyncContextManager[None]:
        """Limit the wait for a lock that is taken. Raises TimeoutError."""
        owner = f"the value of the oldest key below {self._name}/ names the owner"
        error = TimeoutError(f"{self._failure}; {owner}")
        if self.is_single_try:
            raise error
        return self._limit(self._wait_seconds, error)

    @asynccontextmanager
    async def _limit(self, seconds: float | None, error: TimeoutError) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout_at(None if seconds is None else self._began_at + seconds):
                yield
        except TimeoutError:
            raise error from None
