"""Large messages, which are encoded piece by piece as the client reads them.

The encoders yield an empty piece wherever the caller should pause to serve other clients.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any, Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.message import Message
from pyetcd.protocol.messages.wire import varint

# The approximate size of a part and of an encoded piece: one HTTP/2 frame. When memory is scarce,
# no more than this is buffered for a stalled client.
PIECE_BYTES: Final[StepSize] = 16 << 10

# The wire type of length-delimited fields, such as messages
_BYTES: Final = 2


class Parts(Message):
    """A large message, split into several smaller messages of the same type.

    The first part holds every field except one repeated field, whose items are spread over the
    remaining parts. Parts refer to stored values instead of copying them.
    """

    def __init__(
        self, name: str, draw: Callable[[], Iterable[Message | None]], collected_bytes: int = 0
    ) -> None:
        """Create a message from the parts that `draw` yields.

        `name` is the name of the repeated field, or "" to send each part as a separate message.
        `draw` yields None where the caller may pause. It must yield the same parts on every call,
        because one pass measures them and another sends them. `collected_bytes` is the memory
        needed to produce the parts, for example to sort keys.
        """
        self.name = name
        self.draw = draw
        self.collected_bytes = collected_bytes
        # Whether the message is known to fit in a few megabytes, as a single value or event does
        self.is_short = False
        # Whether the caller has already reserved the memory for sending the message
        self.is_reserved = False
        # Where the keys and values come from: a list or a `LargeRange` for each operation, or None
        # if the message can refer to anything in the store
        self.sources: list[Any] | None = None
        # The pins on the versions that the message refers to
        self.pins: list[Any] = []

    def draw_last(self) -> Iterable[Message | None]:
        """Like `draw`, but for the final pass, which sends the message."""
        for source in self.sources or []:
            if not isinstance(source, list):
                source.expect_last_pass()
        return self.draw()

    def encode(self) -> bytes:
        return b"".join([part.encode() for part in self.draw() if part is not None])

    def whole(self) -> Message:
        """Return the parts merged into a single message."""
        first = next(part for part in self.draw() if part is not None)
        # The binary form of a message is the concatenation of its parts.
        return type(first).decode(self.encode())


class Outer(Message):
    """A message that wraps a large message in one or more levels of nested fields."""

    def __init__(self, path: tuple[tuple[str, int], ...], content: Parts) -> None:
        """Wrap `content`. `path` gives each enclosing field's name and number, outermost first."""
        self.path = path
        self.content = content
        # The encoded size of `content`, set by `measure`
        self.content_size = 0

    def head(self, size: int) -> bytes:
        """Return the tags and lengths that precede `size` bytes of content."""
        head = b""
        for _, number in reversed(self.path):
            head = varint(number << 3 | _BYTES) + varint(size + len(head)) + head
        return head

    def encode(self) -> bytes:
        data = self.content.encode()
        return self.head(len(data)) + data


def release_pins(response: Message) -> None:
    """Release a response's pins. Whoever finishes sending it, or drops it, must call this."""
    if isinstance(response, Parts):
        for pin in response.pins:
            pin.release()


def messages_in(response: Message) -> Iterable[Message | None]:
    """Return the messages that a stream sends for a response, with None wherever it may pause."""
    if isinstance(response, Parts) and not response.name:
        return response.draw_last()
    return [response]


def measure(message: Message, pieces: list[bytes], limit: int) -> Generator[None, None, int]:
    """Return the size of the binary form, yielding wherever the caller may pause.

    If the size is at most `limit`, the binary form is appended to `pieces`, which saves a second
    pass. Otherwise, `pieces` is empty afterwards.
    """
    size = 0
    for part in message.draw() if isinstance(message, Parts) else [message]:
        if part is None:
            yield None
        elif isinstance(part, Outer):
            start = len(pieces)
            part.content_size = yield from measure(part.content, pieces, limit - size)
            head = part.head(part.content_size)
            pieces.insert(start, head)
            size += len(head) + part.content_size
        elif size < limit:
            fields: list[bytes] = []
            size += part.write(fields)
            if size <= limit:
                pieces.append(b"".join(fields))
        else:
            size += part.encoded_size()
    if size > limit:
        pieces.clear()
    return size


def binary_pieces(message: Message) -> Iterator[bytes]:
    """Yield a message's binary form in pieces. The caller must run `measure` first."""
    for part in message.draw_last() if isinstance(message, Parts) else [message]:
        if part is None:
            yield b""
        elif isinstance(part, Outer):
            yield part.head(part.content_size)
            yield from binary_pieces(part.content)
        else:
            fields: list[bytes] = []
            if part.write(fields) <= 2 * PIECE_BYTES:
                yield b"".join(fields)
            else:
                yield from _in_pieces(fields)


def _in_pieces(fields: list[bytes]) -> Iterator[bytes]:
    """Join short fields and slice long ones, so that no value is copied as a whole."""
    short: list[bytes] = []
    size = 0
    for data in fields:
        if short and size + len(data) > PIECE_BYTES:
            yield b"".join(short)
            short, size = [], 0
        if len(data) <= PIECE_BYTES:
            short.append(data)
            size += len(data)
        else:
            for start in range(0, len(data), PIECE_BYTES):
                yield data[start : start + PIECE_BYTES]
    if short:
        yield b"".join(short)


def json_pieces(message: Message) -> Iterator[bytes]:
    if not isinstance(message, Parts):
        yield from message.json_pieces()
        return
    separator = ""
    for part in message.draw_last():
        if part is None:
            yield b""
        elif not message.name:
            yield from part.json_pieces()
        elif not separator:
            head = part.to_json()[:-1]
            yield head.encode()
            separator = ("" if head == "{" else ",") + f'"{message.name}":['
        else:
            yield from _json_items(part, separator.encode())
            separator = ","
    if message.name:
        yield b"]}" if separator == "," else b"}"


def _json_items(part: Message, separator: bytes) -> Iterator[bytes]:
    """Yield `separator`, followed by the JSON for the items in the part's only repeated field."""
    if isinstance(part, Outer):
        names = [name for name, _ in part.path[1:]]
        yield separator + "".join([f'{{"{name}":' for name in names]).encode()
        yield from json_pieces(part.content)
        yield b"}" * len(names)
        return
    pieces = part.json_pieces()
    piece = next(pieces)
    piece = separator + piece[piece.index(b"[") + 1 :]
    for following in pieces:
        yield piece
        piece = following
    yield piece[:-2]  # Strip the closing "]}".
