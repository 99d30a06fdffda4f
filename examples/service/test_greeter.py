"""Tests greeter.py against an etcd server in this process."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import aiohttp
import greeter
import pytest

from pyetcd.client import AsyncClient
from pyetcd.testing import ClientLink, Server

pytestmark = pytest.mark.asyncio


@asynccontextmanager
async def instance(etcd: Server, name: str) -> AsyncIterator[ClientLink]:
    """Run an instance on a free port, and yield its link to etcd."""
    link = etcd.link()
    async with AsyncClient(link.endpoints) as client:
        task = asyncio.create_task(greeter.serve(client, name, "127.0.0.1", 0))
        try:
            yield link
        finally:
            task.cancel()
            with suppress(asyncio.CancelledError):
                await task


async def wait_for_report(etcd: Server, worker: str, visits: dict[str, int]) -> None:
    """Wait until the report has these contents."""
    async with asyncio.timeout(20), AsyncClient(etcd.endpoints) as client:
        changed = asyncio.Event()
        keys = await client.mapping("greeter/report", on_change=lambda _: changed.set())
        while json.loads(keys.get("greeter/report", "{}")) != {"worker": worker, "visits": visits}:
            await changed.wait()
            changed.clear()


async def visit(etcd: Server, name: str) -> str:
    """Find an instance, and return its greeting."""
    url = etcd.client.get_value(f"greeter/instances/{name}").decode()
    async with aiohttp.request("GET", url) as response:
        return await response.text()


async def test_greeting_follows_the_configuration(etcd: Server) -> None:
    async with instance(etcd, "a"):
        await wait_for_report(etcd, "a", {"a": 0})
        assert await visit(etcd, "a") == "Hello from a!\n"

        etcd.client.put("greeter/config/greeting", "Hola")
        async with asyncio.timeout(20):
            while await visit(etcd, "a") != "Hola from a!\n":
                await asyncio.sleep(0.05)


async def test_worker_that_is_cut_off_is_replaced_and_rejoins(etcd: Server) -> None:
    async with instance(etcd, "a") as link:
        await wait_for_report(etcd, "a", {"a": 0})
        async with instance(etcd, "b"):
            await wait_for_report(etcd, "a", {"a": 0, "b": 0})

            link.cut()
            etcd.advance(greeter.TTL_SECONDS, keep_alive=True)
            await wait_for_report(etcd, "b", {"b": 0})

            link.heal()
            await wait_for_report(etcd, "b", {"a": 0, "b": 0})
