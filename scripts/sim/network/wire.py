"""Simulated HTTP/1.1 connections, each with one request."""

import base64
from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from typing import Final

from raft.sim import MILLISECOND, World
from scripts.sim.network.link import UNLIMITED, Capacity, Link, do_nothing

Credential = tuple[str, str]

_FORM: Final = "application/x-www-form-urlencoded"
_JSON: Final = "application/json"
# How long a client pauses if `hiccups` is set, and how much data it appears to leave unread. This
# is enough data to make a member hold back events, but not enough to make it disconnect the client.
_PAUSE_US: Final = 100 * MILLISECOND
_UNREAD_BYTES: Final = 3 << 20


@dataclass(slots=True)
class Answer:
    """An HTTP response. Header names are lowercase."""

    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""

    @property
    def etcd_index(self) -> int:
        """The store index from the X-Etcd-Index header, or 0 if it is missing."""
        return int(self.headers.get("x-etcd-index", "0"))


class Call(Link):
    """A connection with one request. The client closes it after the response."""

    def __init__(
        self,
        world: World,
        delay_us: int,
        *,
        on_answer: Callable[[Answer], None],
        on_lost: Callable[[], None],
        on_head: Callable[[Answer], None] = do_nothing,
        on_body: Callable[[bytes], None] = do_nothing,
        capacity: Capacity = UNLIMITED,
        user: str = "",
        hiccups: bool = False,
    ) -> None:
        """Create a call. `on_head` receives the headers, and `on_body` each part of the body.

        If `hiccups` is true, the client pretends half of the time to have megabytes of unread data,
        so that a few small events are enough to cause back pressure.
        """
        super().__init__(world, delay_us, capacity, user)
        self.answer = Answer()
        self._on_answer = on_answer
        self._on_lost = on_lost
        self._on_head = on_head
        self._on_body = on_body
        self._has_hiccups = hiccups
        self._parser = self._parse()
        next(self._parser)
        # Called when the server sends the head of a 2xx response.
        self.on_success: Callable[[], None] = do_nothing

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if bytes(data[:10]) == b"HTTP/1.1 2":
            self.on_success()
        super().write(data)

    def get_write_buffer_size(self) -> int:
        is_behind = self._has_hiccups and not self.world.clock.now // _PAUSE_US % 2
        return super().get_write_buffer_size() + (_UNREAD_BYTES if is_behind else 0)

    def on_lost(self) -> None:
        self._on_lost()

    def on_data(self, data: bytes) -> None:
        try:
            self._parser.send(data)
        except StopIteration:
            if not self.is_over:
                self.hang_up()
                self._on_answer(self.answer)

    def _parse(self) -> Generator[None, bytes]:
        """Parse one response. Each `yield` receives the next bytes."""
        data = b""
        while b"\r\n\r\n" not in data:
            data += yield
        head, _, data = data.partition(b"\r\n\r\n")
        status_line, *lines = head.decode().split("\r\n")
        answer = self.answer
        answer.status = int(status_line.split()[1])
        for line in lines:
            name, _, value = line.partition(": ")
            answer.headers[name.lower()] = value
        self._on_head(answer)
        if "transfer-encoding" not in answer.headers:
            size = int(answer.headers.get("content-length", "0"))
            while len(data) < size:
                data += yield
            self._add_to_body(data[:size])
            return
        size = -1
        while size != 0:
            while b"\r\n" not in data:
                data += yield
            size_line, _, data = data.partition(b"\r\n")
            size = int(size_line, 16)
            while len(data) < size + 2:
                data += yield
            self._add_to_body(data[:size])
            data = data[size + 2 :]

    def _add_to_body(self, data: bytes) -> None:
        self.answer.body += data
        if data:
            self._on_body(data)


def in_lines(on_line: Callable[[bytes], None]) -> Callable[[bytes], None]:
    """Return a callback that buffers body fragments and calls `on_line` for each complete line."""
    rest = b""

    def on_body(data: bytes) -> None:
        nonlocal rest
        *lines, rest = (rest + data).split(b"\n")
        for line in lines:
            on_line(line + b"\n")

    return on_body


def form_request(
    method: str, target: str, form: str = "", credential: Credential | None = None
) -> bytes:
    return _request(method, target, form, _FORM, credential)


def json_request(
    method: str, target: str, body: str = "", credential: Credential | None = None
) -> bytes:
    return _request(method, target, body, _JSON, credential)


def _request(
    method: str, target: str, body: str, content_type: str, credential: Credential | None
) -> bytes:
    lines = [f"{method} {target} HTTP/1.1", "Host: member"]
    if credential is not None:
        encoded = base64.b64encode(":".join(credential).encode()).decode()
        lines.append(f"Authorization: Basic {encoded}")
    if body:
        lines += [f"Content-Type: {content_type}", f"Content-Length: {len(body)}"]
    return "\r\n".join((*lines, "", body)).encode()
