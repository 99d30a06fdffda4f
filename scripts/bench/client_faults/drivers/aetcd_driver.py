"""aetcd, which takes only one endpoint, has no TLS, and leaves renewals to the program."""

import asyncio
from urllib.parse import urlsplit

import aetcd

from scripts.bench.client_faults.drivers.protocol import (
    KEY,
    TIMEOUT_SECONDS,
    TTL_SECONDS,
    URLS,
    report,
    reporting_errors,
    send_requests,
    wait_for_start,
)


async def keep_alive(number: int, lease: aetcd.Lease) -> None:
    while True:
        await asyncio.sleep(TTL_SECONDS / 3)
        with reporting_errors(number, "failed", "renew"):
            await lease.refresh()


async def follow(number: int, watch: aetcd.Watch) -> None:
    with reporting_errors(number, "watch-ended"):
        async for event in watch:
            report(number, "event", event.kv.version)


async def run(number: int) -> None:
    url, key = urlsplit(URLS[number]), KEY.encode()
    async with aetcd.Client(url.hostname, url.port, timeout=TIMEOUT_SECONDS) as client:
        watch = await client.watch(key)
        await asyncio.to_thread(wait_for_start, number)
        lease = await client.lease(TTL_SECONDS)
        await client.put(f"{KEY}/{number}".encode(), b"x", lease=lease.id)
        report(number, "leased")
        await asyncio.gather(
            keep_alive(number, lease),
            follow(number, watch),
            send_requests(number, put=lambda: client.put(key, b"x"), get=lambda: client.get(key)),
        )


async def main() -> None:
    await asyncio.gather(*map(run, range(len(URLS))))


if __name__ == "__main__":
    asyncio.run(main())
