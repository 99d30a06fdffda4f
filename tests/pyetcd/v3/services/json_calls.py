"""Calls the methods whose messages exist only as JSON."""

from typing import Any

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.browse import ChildrenResponse
from tests.pyetcd.v3.services.clients import Client, RecordedCall


class JsonCall(RecordedCall):
    """Receives messages that have no binary form."""

    def send(self, message: Message) -> None:
        self.messages.append(message)


def ask(client: Client, name: str, request: Message, token: str = "") -> Any:
    """Call a method, and return the keys in its response or its error."""
    call = JsonCall(ChildrenResponse, {"token": token})
    method: Any = client.methods[f"Browse.{name}"]
    method(request, call)
    client.cluster.run(0.5)
    if call.ended != "OK":
        return call.ended
    (response,) = call.messages
    if name == "Outline":
        return response.starts
    if name == "Usage":
        return [child.key for child in response.largest]
    return [item.key for item in (response.children if name == "Children" else response.kvs)]
