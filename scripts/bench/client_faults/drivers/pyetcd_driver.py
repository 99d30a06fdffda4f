"""pyetcd's own client."""

import asyncio
from collections.abc import AsyncIterator

from pyetcd.client import AsyncClient, Event, tls_context
from pyetcd.client.endpoints import Ranked
from scripts.bench.client_faults.drivers.protocol import (
    CA_FILE,
    KEY,
    PASSWORD,
    TTL_SECONDS,
    URLS,
    report,
    reporting_errors,
    send_requests,
    wait_for_start,
)


async def hold_lease(number: int, client: AsyncClient) -> None:
    with reporting_errors(number, "lease-lost"):
        async with client.lease(TTL_SECONDS) as lease:
            await client.put(f"{KEY}/{number}", "x", lease=lease)
            report(number, "leased")
            await asyncio.Event().wait()


async def follow(number: int, events: AsyncIterator[Event]) -> None:
    with reporting_errors(number, "watch-ended"):
        async for event in events:
            report(number, "event", event.kv.version)


async def run(number: int) -> None:
    client = AsyncClient(
        Ranked(URLS[number:] + URLS[:number]),
        username="root" if PASSWORD else "",
        password=PASSWORD,
        tls=tls_context(ca_file=CA_FILE) if CA_FILE else None,
    )
    async with client, client.watch(KEY) as events:
        await asyncio.to_thread(wait_for_start, number)
        await asyncio.gather(
            hold_lease(number, client),
            follow(number, events),
            send_requests(number, put=lambda: client.put(KEY, "x"), get=lambda: client.get(KEY)),
        )


async def main() -> None:
    await asyncio.gather(*map(run, range(len(URLS))))


if __name__ == "__main__":
    asyncio.run(main())
