"""A program that uses the recipes of the Python client, and often times out or is cancelled."""

import asyncio
import time
from contextlib import suppress
from typing import Any, Final

from pyetcd.client import AsyncClient, ClientError, LeaseLost, Lock, Put
from pyetcd.protocol.messages.lease import LeaseGrantRequest
from scripts.soak.coordination.checks import Hold, Loss
from scripts.soak.coordination.stage import (
    HOLD_SECONDS,
    LONG_TTL_SECONDS,
    SHORT_TTL_SECONDS,
    THINK_SECONDS,
    Stage,
    patience,
)

SLOTS: Final = 2
# The lease that some locks share is never renewed, so it must outlast even the slowest round.
SHARED_TTL_SECONDS: Final = 3600


class PythonContender:
    """Makes one attempt after another, each with a random recipe."""

    def __init__(self, stage: Stage, client: AsyncClient) -> None:
        self._stage = stage
        self._client = client

    async def run(self) -> None:
        """Run until the round stops. Raises Unhealthy."""
        stage = self._stage
        grant = LeaseGrantRequest(SHARED_TTL_SECONDS)
        lease = (await stage.channels.retry("Lease.LeaseGrant", grant)).ID
        stopped = asyncio.create_task(stage.stopping.wait())
        while not stopped.done():
            await stage.pause(THINK_SECONDS / 2)
            attempt = asyncio.create_task(self._attempt(lease))
            seconds = patience(stage.random) if stage.random.random() < 0.3 else None
            try:
                await asyncio.wait(
                    [attempt, stopped], timeout=seconds, return_when=asyncio.FIRST_COMPLETED
                )
            finally:
                await self._cancel(attempt)

    async def _cancel(self, attempt: asyncio.Task[None]) -> None:
        """Cancel an attempt, either once or, as anyio does, at every `await`."""
        self._stage.records.abandoned += attempt.cancel()
        if self._stage.random.random() < 0.5:
            while not attempt.done():
                await asyncio.sleep(0.001)
                attempt.cancel()
        await asyncio.wait([attempt])
        if not attempt.cancelled():
            attempt.result()

    async def _attempt(self, lease: int) -> None:
        stage, began = self._stage, time.monotonic()
        recipe = stage.random.choice(("lock", "campaign", "read_lock", "semaphore", "register"))
        ttl_seconds = stage.random.choice((SHORT_TTL_SECONDS, LONG_TTL_SECONDS))
        try:
            if recipe == "register":
                await self._register(ttl_seconds)
            elif stage.random.random() < 0.3:
                ttl_seconds = LONG_TTL_SECONDS
                await self._hold(recipe, lease=lease)
            else:
                await self._hold(recipe, ttl_seconds=ttl_seconds)
        except TimeoutError:
            stage.records.abandoned += 1
        except LeaseLost:
            # For a short TTL, this would need the time of the grant. `keep_lease` covers those.
            if ttl_seconds == LONG_TTL_SECONDS:
                stage.records.losses.append(Loss(ttl_seconds, began, time.monotonic()))
        except ClientError:
            pass  # The cluster is unavailable.

    async def _register(self, ttl_seconds: int) -> None:
        key = f"{self._stage.queues}services/{self._stage.random.getrandbits(32):x}"
        # The value is empty, because the history rejects any other value that is written twice.
        async with self._client.register(key, "", ttl_seconds=ttl_seconds):
            await self._stage.pause(HOLD_SECONDS)

    async def _hold(self, recipe: str, **options: Any) -> None:
        stage = self._stage
        name, limit = stage.random.choice(stage.locks), 1
        if recipe == "semaphore":
            name, limit = f"{stage.queues}semaphore", SLOTS
            options["limit"] = limit
        wait_seconds = stage.random.choice((None, None, 0, patience(stage.random)))
        acquire = getattr(self._client, recipe)
        async with acquire(name, value="", wait_seconds=wait_seconds, **options) as lock:
            await self._write(lock, recipe, limit)
            # Longer for a semaphore, which would otherwise seldom be full.
            await stage.pause(THINK_SECONDS if recipe == "semaphore" else HOLD_SECONDS)
            await self._write(lock, recipe, limit)

    async def _write(self, lock: Lock, recipe: str, limit: int) -> None:
        put = Put(self._stage.fenced_key, "", lock.lease)
        with suppress(ClientError):
            result = await self._client.txn([lock.condition], [put], [put])
            hold = Hold(f"Python {recipe}", lock.key.encode(), result.revision, result.succeeded)
            self._stage.records.holds.append(
                hold._replace(limit=limit, is_reader=recipe == "read_lock")
            )
