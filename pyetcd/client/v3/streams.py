"""Gives the streaming responses of gRPC and of the JSON gateway one interface."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from pyetcd.base.system import real_time as time
from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import NotEtcd, Refused
from pyetcd.client.lines import Lines
from pyetcd.client.messages import Messages, Received
from pyetcd.client.request import Answer, json_object, text_of

if TYPE_CHECKING:
    from pyetcd.client.liveness import Liveness


def stream_of(answer: Answer, endpoints: Endpoints, liveness: "Liveness | None") -> Messages:
    """Return a response's messages. `liveness` checks the member while the gateway is silent."""
    if answer.lines is not None:
        return _JsonLines(answer.lines, liveness)
    messages = answer.messages
    assert messages is not None, "not a streaming response"

    def avoid_if_hung(received: Received | None) -> None:
        if received is None and messages.is_hung:
            endpoints.avoid(messages.endpoint)

    return Relayed(messages, avoid_if_hung)


class Relayed(Messages):
    """Shows everything that another stream returns to a function, which may modify it."""

    def __init__(self, source: Messages, observe: Callable[[Received | None], object]) -> None:
        self.endpoint = source.endpoint
        self._source = source
        self._observe = observe

    async def next(self) -> Received | None:
        received = await self._source.next()
        self._observe(received)
        return received

    def close(self) -> None:
        self._source.close()

    @property
    def silent_seconds(self) -> float:
        return self._source.silent_seconds


class _JsonLines(Messages):
    def __init__(self, lines: Lines, liveness: "Liveness | None") -> None:
        self.endpoint = lines.endpoint
        self._lines = lines
        self._liveness = liveness
        self._note_alive()

    async def next(self) -> Received | None:
        if self._liveness is None:
            line = await self._lines.next()
        else:
            line = await self._liveness.next_line(self._lines, self._note_alive)
        if line is None:
            return None
        self._note_alive()
        match json_object(line):
            case {"result": dict(result)}:
                return Received(result, len(line))
            case {"error": error}:
                raise Refused(500, text_of(error, "message") if isinstance(error, dict) else "")
            case _:
                raise NotEtcd

    def close(self) -> None:
        self._lines.close()

    @property
    def silent_seconds(self) -> float:
        return time.monotonic() - self._heard_at

    def _note_alive(self) -> None:
        self._heard_at = time.monotonic()
