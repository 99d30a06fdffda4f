"""A TCP balancer on the test's event loop, whose connections can be made to hang."""

import asyncio
from typing import Self
from urllib.parse import urlsplit

from pyetcd.protocol.framing.frames import PREFACE


class Balancer:
    """Forwards connections to one member. A hung connection stands for one to another member."""

    def __init__(self, url: str, *, is_http1: bool = False) -> None:
        self.is_http1 = is_http1
        # How many of the next connections hang from the start, and how many are closed at once
        self.hangs = self.closes = 0
        # What each connection's client has sent
        self.sent: list[bytearray] = []
        self._member = urlsplit(url)
        self._hung: set[asyncio.Task[None]] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._resumed = asyncio.Event()

    async def __aenter__(self) -> Self:
        self._listener = await asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=1000)
        self.url = f"http://127.0.0.1:{self._listener.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._listener.close()
        await self.reset()

    def hang(self) -> None:
        """Let the connections that are open now deliver nothing until `resume`."""
        self._hung |= self._tasks

    def resume(self) -> None:
        self._resumed.set()

    async def reset(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        task, sent = asyncio.current_task(), bytearray()
        self._tasks.add(task)
        self.sent.append(sent)
        if self.hangs:
            self.hangs -= 1
            self._hung.add(task)

        async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            while data := await source.read(1 << 16):
                if source is requests:
                    sent.extend(data)
                    if self.is_http1 and data.startswith(PREFACE):
                        client.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
                        break
                if task in self._hung:
                    await self._resumed.wait()
                sink.write(data)
            raise ConnectionError

        member = None
        try:
            if self.closes:
                self.closes -= 1
                return
            answers, member = await asyncio.open_connection(
                self._member.hostname, self._member.port
            )
            async with asyncio.TaskGroup() as group:
                group.create_task(copy(requests, member))
                group.create_task(copy(answers, client))
        except* (OSError, asyncio.CancelledError):
            pass
        finally:
            self._tasks.discard(task)
            client.close()
            if member is not None:
                member.transport.abort()
