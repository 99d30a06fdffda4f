"""Large messages, which are encoded in steps so that other clients need not wait."""

from collections.abc import Callable, Iterator
from typing import Final

from pyetcd.v3.messages.message import Encoded, Message
from pyetcd.v3.messages.wire import varint

# The wire type of fields that have a length, such as messages
_BYTES: Final = 2


class Parts(Message):
    """A large message, divided into several of its type.

    The first one has all fields except one list, of which each of the others has some items. They
    can be drawn and encoded over some time. In a stream, each part is a message of its own.
    """

    def __init__(self, name: str, parts: "Iterator[Message | None]") -> None:
        """`name` is that of the list. None stands for a step without a part."""
        self.name = name
        self.parts = parts

    def encode(self) -> bytes:
        return b"".join([piece for pieces in binary_steps(self) for piece in pieces])

    def whole(self) -> Message:
        """Return the undivided message. The parts can be drawn only once."""
        first = next(part for part in self.parts if part is not None)
        # The binary form of a message is that of its parts, one after another.
        return type(first).decode(first.encode() + self.encode())


class Outer(Message):
    """A message with only one field, which leads to a large message, perhaps some levels deeper."""

    def __init__(self, path: tuple[tuple[str, int], ...], content: Message) -> None:
        """`path` has the names and the numbers of the fields, the outermost first."""
        self.path = path
        self.content = content

    def encode(self) -> bytes:
        return b"".join([piece for pieces in binary_steps(self) for piece in pieces])


def _ignore(size: int) -> None: ...


def binary_steps(message: Message, count: Callable[[int], None] = _ignore) -> Iterator[list[bytes]]:
    """Encode a message in steps. Each one yields some pieces, or none yet.

    `count` receives the size of each piece when it is encoded, which can be long before it is due.
    """
    if isinstance(message, Parts):
        for part in message.parts:
            if part is None:
                yield []
            else:
                yield from binary_steps(part, count)
    elif isinstance(message, Outer):
        pieces: list[bytes] = []
        for step in binary_steps(message.content, count):
            pieces += step
            yield []
        # The size comes first, so the pieces have to wait for the last one.
        size = sum(map(len, pieces))
        head = b""
        for _, number in reversed(message.path):
            head = varint(number << 3 | _BYTES) + varint(size + len(head)) + head
        yield [head, *pieces]
    else:
        data = message.encode()
        count(len(data))
        yield [data]


def json_steps(message: Message) -> Iterator[bytes]:
    """Encode the JSON form of a message in steps; yield the pieces."""
    if not isinstance(message, Parts):
        yield from message.json_pieces()
        return
    while (first := next(message.parts)) is None:
        yield b""
    head = first.to_json()[:-1]
    separator = head + ("" if head == "{" else ",") + f'"{message.name}":['
    for part in message.parts:
        if part is None:
            yield b""
            continue
        if isinstance(part, Outer):
            names = [name for name, _ in part.path[1:]]
            yield (separator + "".join([f'{{"{name}":' for name in names])).encode()
            yield from json_steps(part.content)
            yield b"}" * len(names)
        else:
            if isinstance(part, Encoded):
                part = type(first).decode(part.encode())
            pieces = part.json_pieces()
            piece = next(pieces)
            piece = separator.encode() + piece[piece.index(b"[") + 1 :]
            for following in pieces:
                yield piece
                piece = following
            yield piece[:-2]  # without the end of the list
        separator = ","
    yield b"]}" if separator == "," else head.encode() + b"}"
