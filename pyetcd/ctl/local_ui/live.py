"""Merges the event streams of all members into one.

A browser opens only six connections to a server, so one stream for each member would leave none for
the requests of a large cluster. The `id` of each event is the URL at which the page reaches the
member that sent it.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from typing import Final

from pyetcd.http import Request, StreamedResponse
from pyetcd.proxy.forwarding import Relay, RelayError, read_line
from pyetcd.ui.live import FIRST_LINE, HEAD

RETRY_SECONDS: Final = 1.0
# Members send ten events per second, so one that is silent for this long has hung or vanished.
SILENT_SECONDS: Final = 5.0


async def stream_all(
    request: Request, relay: Relay, members: Callable[[], Mapping[str, str]]
) -> None:
    """Respond with events until the page closes the stream.

    `members` returns the page's URL for each member's URL.
    """
    task = asyncio.current_task()
    assert task is not None, "a stream outside of a task"
    stream = request.start_stream(200, HEAD, task.cancel)
    stream.write(FIRST_LINE)
    copying: dict[str, asyncio.Task[None]] = {}
    async with asyncio.TaskGroup() as tasks:
        while True:
            for url, source in members().items():
                if url not in copying or copying[url].done():
                    copying[url] = tasks.create_task(_copy(relay, url, source, stream))
            await asyncio.sleep(RETRY_SECONDS)


async def _copy(relay: Relay, url: str, source: str, stream: StreamedResponse) -> None:
    """Pass on one member's events until it fails."""
    time = asyncio.get_running_loop().time
    with suppress(RelayError, TimeoutError):
        async with asyncio.timeout(SILENT_SECONDS) as limit:
            with closing(await relay.send("GET", f"{url}/ui/live", ())) as response:
                while line := await read_line(response):
                    limit.reschedule(time() + SILENT_SECONDS)
                    is_event = line.startswith(b"data: ") and line.endswith(b"\n")
                    if is_event and not stream.is_backlogged:
                        stream.write(b"id: %b\n%b\n" % (source.encode(), line))
