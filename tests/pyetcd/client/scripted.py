"""A stream for `pyetcd.client.http.Connection` that needs no socket."""

from collections import deque
from collections.abc import Iterable


class Scripted:
    """Receives the given pieces, raising those that are exceptions, and then ends."""

    def __init__(self, pieces: Iterable[bytes | BaseException]) -> None:
        self.pieces = deque(pieces)
        self.sent = b""

    async def send(self, data: bytes) -> None:
        self.sent += data

    async def receive(self) -> bytes:
        piece = self.pieces.popleft() if self.pieces else b""
        if isinstance(piece, BaseException):
            raise piece
        return piece

    def is_idle(self) -> bool:
        return not self.pieces

    def keep_alive(self) -> None: ...

    def close(self) -> None: ...

    def interrupt(self) -> None: ...
