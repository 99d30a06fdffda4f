"""Programs that must keep their leases and stay up to date, and the beacon that they follow.

The beacon is a key to which the current time is written through every member. Its writes show when
each member was serving, and its value shows how far a watch, an observer or a mapping is behind.
All functions run until they are cancelled.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from typing import Final

from pyetcd.client import AsyncClient, ClientError, KeyValue
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.protocol.v3_errors import V3Error
from scripts.soak.coordination.checks import Loss, Span, Stream, View
from scripts.soak.coordination.stage import Stage
from scripts.soak.grpc_channel import GrpcChannel

BEACON_SECONDS: Final = 0.2
POLL_SECONDS: Final = 0.05
# The `wait_seconds` of the polling loops. With None, the caller cancels each wait instead.
WAITS: Final = (0, 0.01, 0.1, 1, None)


def _election(stage: Stage) -> str:
    """Return the name of an election whose only candidate is the beacon."""
    return f"{stage.prefix}beacon"


def _beacon(stage: Stage) -> str:
    return f"{_election(stage)}/time"


async def send_beacon(stage: Stage, channel: GrpcChannel) -> None:
    """Write the beacon through one member, and record when that succeeds."""
    writes: list[Span] = []
    stage.records.service.append(writes)
    while True:
        sent = time.monotonic()
        with suppress(V3Error):
            await channel.call("KV.Put", PutRequest(_beacon(stage).encode(), b"%r" % sent), 1.0)
            writes.append(Span(sent, time.monotonic()))
        await asyncio.sleep(BEACON_SECONDS)


async def keep_lease(stage: Stage, client: AsyncClient, ttl_seconds: int) -> None:
    """Hold one lease after another, and record their losses."""
    while True:
        with suppress(ClientError):
            async with client.lease(ttl_seconds) as lease:
                granted = time.monotonic()
                try:
                    await asyncio.Event().wait()
                finally:
                    # Here, because leaving the block may take a while.
                    if not lease.is_held:
                        stage.records.losses.append(Loss(ttl_seconds, granted, time.monotonic()))
        await asyncio.sleep(POLL_SECONDS)


async def follow(
    stage: Stage,
    client: AsyncClient,
    reader: Callable[[Stage, AsyncClient, View, float | None], Awaitable[None]],
    route: str,
) -> None:
    """Run `watch`, `observe` or `mapping`, and start it again after each error."""
    wait_seconds = stage.random.choice(WAITS)
    name = reader.__name__ + ("" if reader is mapping else f"(wait_seconds={wait_seconds})")
    view = View(f"{name} {route}", time.monotonic())
    stage.records.views.append(view)
    while True:
        try:
            await reader(stage, client, view, wait_seconds)
        except ClientError:
            view.fail(time.monotonic())
            await asyncio.sleep(BEACON_SECONDS)


async def watch(stage: Stage, client: AsyncClient, view: View, wait_seconds: float | None) -> None:
    """Poll a watch of all coordination keys."""
    stream = Stream((await client.get_prefix(stage.prefix, limit=1)).revision)
    stage.records.streams.append(stream)
    async with client.watch_prefix(
        stage.prefix, start_revision=stream.after + 1, wait_seconds=wait_seconds
    ) as events:
        while True:
            kv = (await _poll(stage, events, wait_seconds)).kv
            stream.events.append((kv.mod_revision, kv.key.encode()))
            if kv.key == _beacon(stage):
                view.show(float(kv.value), time.monotonic())


async def observe(
    stage: Stage, client: AsyncClient, view: View, wait_seconds: float | None
) -> None:
    """Poll the beacon as the leader of an election."""
    leaders: AsyncIterator[KeyValue | None]
    async with client.observe(_election(stage), wait_seconds=wait_seconds) as leaders:
        while True:
            if leader := await _poll(stage, leaders, wait_seconds):
                view.show(float(leader.value), time.monotonic())


async def mapping(stage: Stage, client: AsyncClient, view: View, _: float | None) -> None:
    """Poll a mapping of all coordination keys."""
    with await client.mapping(stage.prefix) as values:
        while True:
            view.show(float(values.get(_beacon(stage), b"0")), time.monotonic())
            await asyncio.sleep(POLL_SECONDS)


async def _poll[T](stage: Stage, items: AsyncIterator[T], wait_seconds: float | None) -> T:
    """Return the next item, after any number of timeouts or cancellations."""
    while True:
        try:
            async with asyncio.timeout(POLL_SECONDS if wait_seconds is None else None):
                return await anext(items)
        except TimeoutError:
            await stage.pause(POLL_SECONDS)
