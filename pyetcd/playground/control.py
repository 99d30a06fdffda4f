"""The playground's HTTP port, which serves the web UI, its buttons and other terminals.

Like the members, it trusts every program on this machine, but no other website.
"""

import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from pyetcd.base.tasks import Tasks
from pyetcd.client.fetch import FetchError, fetch
from pyetcd.http import Listener, Request, Route, Router, bind, cors, error
from pyetcd.member import pages
from pyetcd.playground.cluster import COMMANDS, Cluster
from pyetcd.playground.layout import HOST, NAMES, PlaygroundError, Ports, url
from pyetcd.ui import Files, greet

_REFUSED: Final = 409
_PROBE_SECONDS: Final = 10.0


@asynccontextmanager
async def serving(cluster: Cluster) -> AsyncIterator[None]:
    """Serve the port until the block exits."""
    tasks = Tasks()

    def show_members(request: Request) -> None:
        states = {name: cluster.state(name) for name in NAMES}
        request.respond(200, b"Content-Type: application/json\r\n", json.dumps(states).encode())

    async def change(name: str, command: str, request: Request) -> None:
        try:
            request.respond(200, body=(await cluster.change(name, command)).encode())
        except (PlaygroundError, OSError) as refusal:
            error(request, _REFUSED, str(refusal).encode())

    def press(name: str, command: str, request: Request) -> None:
        _ = tasks.spawn(change(name, command, request))

    can_edit = os.environ.get("ETCD_UI") != "read"  # The members inherit this setting.
    files = Files(lambda: map(cluster.client_url, NAMES), can_edit=can_edit, buttons=COMMANDS)
    routes = [
        Route(b"/members", {b"GET": show_members}),
        *(
            Route(f"/members/{name}/{command}".encode(), {b"POST": partial(press, name, command)})
            for name in NAMES
            for command in COMMANDS
        ),
        *pages.routes(pages.Ports.CLIENT, files=files),
    ]
    router = Router(cors.allow_options(routes, greet))
    handler = cors.wrap(router, origins=frozenset(), hosts=frozenset({HOST, "localhost"}))
    listener = Listener(handler, clock=time.time)
    await listener.start(bind(HOST, cluster.ports.ui))
    try:
        yield
    finally:
        await listener.close(grace_seconds=0)
        await tasks.close()


async def is_running(ports: Ports) -> bool:
    """Return whether a playground responds at these ports."""
    try:
        _, text = await _request(ports, "GET", "/members", _PROBE_SECONDS)
        return tuple(json.loads(text)) == NAMES
    except FetchError, TypeError, ValueError:
        return False


async def send(ports: Ports, command: str, name: str) -> str:
    """Send a command to the running playground, and return what it has done."""
    try:
        status, text = await _request(ports, "POST", f"/members/{name}/{command}", None)
    except FetchError:
        raise PlaygroundError("the cluster has stopped") from None
    if status != 200:
        raise PlaygroundError(text)
    return text


async def _request(ports: Ports, method: str, path: str, seconds: float | None) -> tuple[int, str]:
    async with fetch(method, url(ports.ui) + path, {}, seconds=seconds) as response:
        body = b"".join([piece async for piece in response.body])
        return response.status, body.decode(errors="replace").strip()
