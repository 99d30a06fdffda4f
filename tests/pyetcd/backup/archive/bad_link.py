"""An unreliable link to an S3 server."""

import asyncio
import re

from pyetcd.testing.relay import Link, Relay, copy, read, write


class BadLink(Relay):
    """Can drop connections, hold back the bodies of uploads, or reject requests as S3 would."""

    is_down = False
    is_stalling = False
    has_stalled = False
    # Requests whose head matches this pattern get an error with this status and code.
    rejects: tuple[str, int, str] | None = None

    async def directions(self, link: Link):
        return self._requests(link), copy(link.answers, link.client)

    async def _requests(self, link: Link) -> None:
        while True:
            data = await read(link.requests)
            while self.is_stalling and data.startswith(b"PUT "):
                self.has_stalled = True
                await asyncio.sleep(0.01)
            if self.is_down:
                raise EOFError
            pattern, status, code = self.rejects or ("", 0, "")
            if pattern and re.match(pattern.encode(), data, re.DOTALL):
                body = f"<Error><Code>{code}</Code><Message>rejected</Message></Error>"
                head = f"HTTP/1.1 {status} No\r\nConnection: close\r\nContent-Length: {len(body)}"
                await write(link.client, f"{head}\r\n\r\n{body}".encode())
            else:
                await write(link.server, data)
