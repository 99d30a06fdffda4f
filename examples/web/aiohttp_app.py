"""An aiohttp server that leaves the list of addresses before it closes its port."""

import asyncio
import os
import signal

from aiohttp import web

from pyetcd.client import AsyncClient


async def greet(request: web.Request) -> web.Response:
    return web.json_response({"greeting": "Hello"})


async def serve(app: web.Application, address: str) -> None:
    stop = asyncio.Event()
    for number in signal.SIGTERM, signal.SIGINT:
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, port=int(address.rpartition(":")[2])).start()
    async with AsyncClient.from_environment() as client:
        async with client.register_service("app/hosts/", address):
            await stop.wait()
        await runner.cleanup()


if __name__ == "__main__":
    app = web.Application()
    app.router.add_get("/", greet)
    asyncio.run(serve(app, os.environ.get("ADDRESS", "127.0.0.1:8000")))
