"""Streams messages through the JSON gateway, one per line: `{"result": {...}}`.

Each line is sent as its own HTTP chunk, because some clients treat every chunk as one message.
"""

from collections import deque
from collections.abc import Callable, Iterable
from itertools import chain
from typing import Final

from pyetcd.base.scheduler import Scheduler, Work
from pyetcd.base.step_size import StepSize
from pyetcd.http import Request, StreamedResponse, chunk
from pyetcd.protocol.messages import Encoded, Message
from pyetcd.protocol.messages.parts import json_pieces, messages_in
from pyetcd.v3.transport.counts import CallCounts
from pyetcd.v3.transport.pacing import STEP_BYTES, send_paced, write_paced

_MESSAGES_PER_STEP: Final[StepSize] = 20
# The memory charged for each message that is waiting to be encoded, in addition to its payload
_MESSAGE_BYTES: Final = 200


class JsonLines:
    """Encodes messages in order and writes them to the stream.

    One request can have thousands of watches, and JSON encoding is slow. To keep the event loop
    responsive, only the first message of an iteration is encoded immediately. The rest are queued
    and encoded in scheduler steps.
    """

    def __init__(
        self,
        request: Request,
        stream: StreamedResponse,
        response: type[Message],
        scheduler: Scheduler,
        counts: CallCounts,
        count_bytes: Callable[[int], None],
    ) -> None:
        self._request = request
        self._stream = stream
        self._response = response
        self._scheduler = scheduler
        self._counts = counts
        self._count_bytes = count_bytes
        self._pending: deque[Message] = deque()
        self._pending_bytes = 0
        self._is_scheduled = False
        # The line to send after the pending messages, or None until `end` is called
        self._last_line: bytes | None = None

    @property
    def is_backlogged(self) -> bool:
        """Whether earlier messages should be drained before more are sent."""
        stream = self._stream
        return self._pending_bytes > stream.account.budget.window or stream.is_backlogged

    def send(self, message: Message) -> None:
        if self._is_scheduled:
            size = _size_of(message)
            self._pending.append(message)
            self._pending_bytes += size
            self._stream.account.charge(size)
        else:
            self._is_scheduled = True
            self._scheduler.add(self._send_pending(), self._request)
            self._write([message])

    def send_large(self, response: Message, done: Callable[[], None]) -> None:
        """Send a large message at the client's pace, and then call `done`."""

        # Send the pending messages first, as they may include earlier events of the same watch.
        earlier, size = [*self._pending], self._pending_bytes
        self._pending.clear()
        self._pending_bytes = 0

        def end() -> None:
            self._stream.account.release(size)
            self._stream.end_large()
            done()

        self._stream.begin_large()
        work = self._write_large(chain(earlier, messages_in(response)))
        self._scheduler.begin(send_paced(self._stream, response, work, end), self._request)

    def end(self, last_line: bytes) -> None:
        """Finish the response after the pending messages and `last_line`, which may be empty."""
        self._last_line = last_line
        if self._stream.break_off():
            # A large message was abandoned, so drop the messages queued after it. Otherwise, the
            # client would see a gap in the stream.
            self._take(len(self._pending))
        if not self._pending:
            self._send_some()

    def flush(self) -> None:
        """Send the pending messages now, because the stream is about to be closed."""
        while self._pending:
            self._send_some()

    def _send_pending(self) -> Work:
        while self._pending:
            self._send_some()
            yield None
        self._is_scheduled = False

    def _send_some(self) -> None:
        pending, stream = self._pending, self._stream
        self._write(self._take(len(pending) if stream.is_closed else _MESSAGES_PER_STEP))
        if self._last_line is not None and not pending:
            stream.write(self._last_line)
            stream.finish()
            # Break the reference cycle with the call.
            self._count_bytes = lambda size: None

    def _take(self, count: int) -> list[Message]:
        messages = [self._pending.popleft() for _ in range(min(count, len(self._pending)))]
        size = sum(map(_size_of, messages))
        self._pending_bytes -= size
        self._stream.account.release(size)
        return messages

    def _write(self, messages: list[Message]) -> None:
        """Send messages in a single write, because a write costs more than encoding a message."""
        if not self._stream.is_closed:
            lines = [b'{"result":%b}\n' % self._to_json(message) for message in messages]
            self._counts.sent += len(lines)
            self._count_bytes(sum(map(len, lines)))
            self._stream.write_chunk(b"".join(map(chunk, lines)))

    def _to_json(self, message: Message) -> bytes:
        if not isinstance(message, Encoded):
            return b"".join(message.json_pieces())
        if not message.json:
            # Cache the JSON, because many watches share the message.
            message.json = b"".join(self._response.decode(message.encode()).json_pieces())
        return message.json

    def _write_large(self, messages: Iterable[Message | None]) -> Work:
        """Write messages in steps. Each is encoded twice, because its size must be sent first."""
        stream = self._stream
        for message in messages:
            if message is None:
                yield None
                continue
            if isinstance(message, Encoded):
                message = self._response.decode(message.encode())
            size = 0
            for piece in _line(message):
                if not piece or size // STEP_BYTES < (size + len(piece)) // STEP_BYTES:
                    yield None
                size += len(piece)
            self._counts.sent += 1
            self._count_bytes(size)
            head, tail = stream.framing(size)
            stream.begin_message(len(head) + size + len(tail))
            yield from write_paced(
                stream, chain([head], _line(message), [tail]), stream.write_pieces
            )
            yield None


def _line(message: Message) -> chain[bytes]:
    return chain([b'{"result":'], json_pieces(message), [b"}\n"])


def _size_of(message: Message) -> int:
    return _MESSAGE_BYTES + (len(message.prefixed) if isinstance(message, Encoded) else 0)
