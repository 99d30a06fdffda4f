"""A TCP balancer on the test's event loop, whose connections can be made to hang."""

import asyncio
from typing import Self
from urllib.parse import urlsplit


class Balancer:
    """Forwards connections to one member. A hung connection stands for one to another member."""

    def __init__(self, url: str) -> None:
        self._member = urlsplit(url)
        self._hung: set[asyncio.Task[None]] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self._listener = await asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=1000)
        self.url = f"http://127.0.0.1:{self._listener.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        self._listener.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def hang(self) -> None:
        """Let the connections that are open now deliver nothing."""
        self._hung |= self._tasks

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        self._tasks.add(task)

        async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            while data := await source.read(1 << 16):
                if task not in self._hung:
                    sink.write(data)
            raise ConnectionError

        member = None
        try:
            answers, member = await asyncio.open_connection(
                self._member.hostname, self._member.port
            )
            async with asyncio.TaskGroup() as group:
                group.create_task(copy(requests, member))
                group.create_task(copy(answers, client))
        except* OSError, asyncio.CancelledError:
            pass
        finally:
            self._tasks.discard(task)
            client.close()
            if member is not None:
                member.transport.abort()
