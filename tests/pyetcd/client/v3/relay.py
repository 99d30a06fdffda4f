"""Passes connections on to a real member, and loses answers when a test says so."""

import asyncio
from asyncio import StreamReader, StreamWriter
from contextlib import ExitStack
from typing import Self
from urllib.parse import urlsplit

from pyetcd.client import AsyncClient
from pyetcd.protocol.framing import frames
from tests.support.other_servers import running_haproxy


class Relay:
    """Listens on a port of its own while its context is open."""

    def __init__(self, url: str, route: str = "direct") -> None:
        """`route` is one of the `ROUTES`, by which clients reach the relay."""
        self._member = urlsplit(url)
        self._route = route
        self._proxy = ExitStack()
        self._tasks: set[asyncio.Task[None]] = set()
        # How many bytes of answers still arrive; then their connection breaks, once.
        self._bytes_left: int | None = None

    async def __aenter__(self) -> Self:
        self._listener = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.url = f"http://127.0.0.1:{self._listener.sockets[0].getsockname()[1]}"
        if self._route == "haproxy":
            self.url = self._proxy.enter_context(running_haproxy([self.url]))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._proxy.close()
        self._listener.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def client(self, **settings: str) -> AsyncClient:
        """Return a client that takes one member for two, so that it can repeat a request."""
        return AsyncClient([self.url, self.url], **settings)

    def lose_answer(self, after_bytes: int = 0) -> None:
        """Let the member execute the next request, but break the connection during its answer."""
        self._bytes_left = after_bytes

    async def _serve(self, requests: StreamReader, client: StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            answers, member = await asyncio.open_connection(
                self._member.hostname, self._member.port
            )
            try:
                await asyncio.gather(self._copy_answers(answers, client), _copy(requests, member))
            finally:
                member.transport.abort()
        except OSError:
            pass  # the member does not run
        finally:
            client.transport.abort()
            self._tasks.discard(task)

    async def _copy_answers(self, answers: StreamReader, client: StreamWriter) -> None:
        while data := await answers.read(65_536):
            if self._bytes_left is not None and not _is_control(data):
                if len(data) > self._bytes_left:
                    client.write(data[: self._bytes_left])
                    self._bytes_left = None
                    break
                self._bytes_left -= len(data)
            client.write(data)
        # Ends the connection after what was written.
        client.close()


def _is_control(data: bytes) -> bool:
    """Return whether these are only HTTP/2 frames that etcd sends before it executes a request."""
    while data[3:4] and data[3] in (frames.SETTINGS, frames.PING, frames.WINDOW_UPDATE):
        data = data[frames.HEAD_BYTES + int.from_bytes(data[:3]) :]
    return not data


async def _copy(requests: StreamReader, member: StreamWriter) -> None:
    while data := await requests.read(65_536):
        member.write(data)
    member.close()
