"""Sends a stream of messages through the JSON gateway, one line for each: `{"result": {...}}`.

Each line is a chunk of its own, because some clients take a chunk for a message.
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from pyetcd.http import Request, Stream, chunk
from pyetcd.http.assembly import Assembly
from pyetcd.http.outbox import AHEAD_BYTES
from pyetcd.scheduler import Scheduler, Work
from pyetcd.step_size import StepSize
from pyetcd.v3.messages import Encoded, Message
from pyetcd.v3.messages.parts import json_steps
from pyetcd.v3.transport.counts import CallCounts

_MESSAGES_PER_STEP: Final[StepSize] = 20
# What a message counts while it waits to be encoded, in addition to its events
_MESSAGE_BYTES: Final = 200


class JsonLines:
    """Encodes messages in their order, and passes them to the stream.

    One request can have thousands of watches, and JSON takes long to encode. So only the first
    message of an event-loop iteration is encoded at once, and the others in steps.
    """

    def __init__(
        self,
        request: Request,
        stream: Stream,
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
        # What follows the pending messages; None until `end`
        self._last_line: bytes | None = None

    @property
    def is_backlogged(self) -> bool:
        """Whether earlier messages should be sent and read before there are more."""
        return self._pending_bytes > AHEAD_BYTES or self._stream.is_backlogged

    def send(self, message: Message) -> None:
        """Send one message."""
        if self._is_scheduled:
            size = _size_of(message)
            self._pending.append(message)
            self._pending_bytes += size
            self._stream.account.charge(size)
        else:
            self._is_scheduled = True
            self._scheduler.add(self._send_pending(), self._request)
            self._write([message])

    def send_in_steps(self, messages: Iterator[Message | None], done: Callable[[], None]) -> None:
        """Encode large messages in steps, send them together, and call `done`."""
        self._scheduler.add(self._assemble_and_send(messages, done), self._request)

    def end(self, last_line: bytes) -> None:
        """End the response after the pending messages, and after a line that can be empty."""
        self._last_line = last_line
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
        count = len(pending) if stream.is_closed else min(len(pending), _MESSAGES_PER_STEP)
        messages = [pending.popleft() for _ in range(count)]
        size = sum(map(_size_of, messages))
        self._pending_bytes -= size
        stream.account.release(size)
        self._write(messages)
        if self._last_line is not None and not pending:
            stream.write(self._last_line)
            stream.finish()
            # It refers to the call, which refers to this object.
            self._count_bytes = lambda size: None

    def _write(self, messages: list[Message]) -> None:
        """Send messages in one write, which costs more than a message does."""
        if not self._stream.is_closed:
            lines = [b'{"result":%b}\n' % self._to_json(message) for message in messages]
            self._counts.sent += len(lines)
            self._count_bytes(sum(map(len, lines)))
            self._stream.write_chunk(b"".join(map(chunk, lines)))

    def _to_json(self, message: Message) -> bytes:
        if not isinstance(message, Encoded):
            return b"".join(message.json_pieces())
        if not message.json:
            # Many watches share the message.
            message.json = b"".join(self._response.decode(message.encode()).json_pieces())
        return message.json

    def _assemble_and_send(
        self, messages: Iterator[Message | None], done: Callable[[], None]
    ) -> Work:
        # Earlier events of the same watch can be among the pending messages.
        for _ in range(0, len(self._pending), _MESSAGES_PER_STEP):
            self._send_some()
            yield None
        assembly = Assembly(self._stream)
        lines: list[list[bytes]] = []
        yield from assembly.run(self._encode(messages, assembly, lines))
        for pieces in lines:
            self._counts.sent += 1
            self._count_bytes(sum(map(len, pieces)))
            self._stream.write_large(pieces)
        done()

    def _encode(
        self, messages: Iterator[Message | None], assembly: Assembly, lines: list[list[bytes]]
    ) -> Iterator[None]:
        """Add the pieces of each message to `lines`."""
        for message in messages:
            if message is None:
                yield None
                continue
            if isinstance(message, Encoded):
                message = self._response.decode(message.encode())
            pieces = [b'{"result":']
            for piece in json_steps(message):
                pieces.append(piece)
                assembly.add(len(piece))
                yield None
            lines.append([*pieces, b"}\n"])


def _size_of(message: Message) -> int:
    return _MESSAGE_BYTES + (len(message.prefixed) if isinstance(message, Encoded) else 0)
