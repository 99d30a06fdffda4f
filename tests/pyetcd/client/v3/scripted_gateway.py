"""A server that sends prepared messages to a watch."""

import asyncio
import json
from typing import Any

from pyetcd.client.endpoints import Endpoints
from pyetcd.client.lines import Lines
from pyetcd.client.messages import Messages
from pyetcd.client.request import Answer
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.streams import stream_of
from pyetcd.client.v3.wire import encoded

CREATED = {"header": {"revision": "4"}, "created": True}
DENIED = {"canceled": True, "cancel_reason": "permission denied"}


class ScriptedGateway(GatewayClient):
    """A server that sends one message per read, and then stays silent. None closes the stream."""

    def __init__(self, *messages: dict[str, Any] | None, revision: int = 4) -> None:
        super().__init__(Endpoints("localhost"))
        self.messages = [*messages]
        self.revision = revision
        self.connections = self.open_streams = 0

    async def open(self, *_: object, **__: object) -> Messages:
        async def read() -> bytes:
            if not self.messages:
                await asyncio.Event().wait()
            message = self.messages.pop(0)
            return b"" if message is None else json.dumps({"result": message}).encode() + b"\n"

        def close() -> None:
            self.open_streams -= 1

        self.connections += 1
        self.open_streams += 1
        answer = Answer(200, b"", lines=Lines(read, close, ""))
        return stream_of(answer, self._endpoints, None)

    async def call(self, *_: object, **__: object) -> dict[str, Any]:
        return {"header": {"revision": str(self.revision)}}


def put(key: str, revision: int, value: str = "") -> dict[str, Any]:
    kv = {"key": encoded(key), "value": encoded(value), "mod_revision": str(revision)}
    return {"header": {"revision": str(revision)}, "events": [{"kv": kv}]}


def progress(revision: int) -> dict[str, Any]:
    return {"header": {"revision": str(revision)}}
