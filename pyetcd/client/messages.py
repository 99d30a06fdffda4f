"""The responses of the v3 API in the gateway's form, whichever protocol has carried them."""

from abc import ABC, abstractmethod
from collections.abc import Generator
from types import coroutine
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pyetcd.client.errors import NotEtcd, Refused

if TYPE_CHECKING:
    from pyetcd.protocol.messages import Message

# A larger message is decoded in steps of this size, between which other tasks run.
_STEP_BYTES: Final = 64 << 10


class Received(NamedTuple):
    """One message of a streaming response."""

    fields: dict[str, Any]
    # The size of the encoded message in bytes
    size: int

    @staticmethod
    async def decode(kind: "type[Message]", data: bytes) -> "Received":
        return Received(await fields_of(kind, data), len(data))


class Messages(ABC):
    """A streaming response, such as the events of a watch. The caller must close it."""

    endpoint: str

    @abstractmethod
    async def next(self) -> Received | None:
        """Return the next message, or None once the stream has ended. Safe to cancel.

        In an event loop, a stream also ends if its member hangs. Raises Refused if the server ends
        it with an error, and Closed if the client has been closed.
        """

    @abstractmethod
    def close(self) -> None: ...

    @property
    def is_hung(self) -> bool:
        """Whether the stream has ended because its member hangs."""
        return False

    @property
    def silent_seconds(self) -> float:
        """The time since the member last gave a sign of life."""
        return 0.0


def end_of(code: int, reason: str) -> Received | None:
    """Return what `Messages.next` returns after a gRPC status, or raise the status's error."""
    if code > 0:
        raise Refused(500, reason)
    return None


async def fields_of(kind: "type[Message]", data: bytes) -> dict[str, Any]:
    """Decode a protobuf message. Raises NotEtcd if it is invalid."""
    try:
        if len(data) <= _STEP_BYTES:
            return kind.decode(data).to_dict()
        from pyetcd.protocol.messages.wire import read_field

        # Any run of a message's fields is a message too.
        fields: dict[str, Any] = {}
        start = end = 0
        while start < len(data):
            while end < len(data) and end - start < _STEP_BYTES:
                end = read_field(data, end)[2]
            for name, value in kind.decode(data[start:end]).to_dict().items():
                if isinstance(value, list) and name in fields:
                    fields[name] += value
                else:
                    fields[name] = value
            start = end
            await pause()
    except ValueError:
        raise NotEtcd from None
    return fields


@coroutine
def pause() -> Generator[None, None, None]:
    """Let other tasks run. Unlike `asyncio.sleep(0)`, this does not import asyncio."""
    yield
