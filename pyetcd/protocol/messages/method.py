"""The `Method` type, which describes one method of a gRPC service."""

import sys
from typing import NamedTuple

from pyetcd.protocol.messages.message import Message


class Method(NamedTuple):
    """The signature of one gRPC method. `SERVICES` lists all of etcd's methods."""

    request: type[Message]
    response: type[Message]
    # The URL paths at which the JSON gateway serves this method
    http_paths: tuple[str, ...] = ()
    client_streams: bool = False
    server_streams: bool = False
    name: str = ""  # such as "KV.Range"


def method(
    request: type[Message],
    *http_paths: str,
    response: type[Message] | None = None,
    client_streams: bool = False,
    server_streams: bool = False,
) -> Method:
    """Build a `Method`. For a request class named XRequest, `response` defaults to XResponse."""
    if response is None:
        name = request.__name__.removesuffix("Request") + "Response"
        response = getattr(sys.modules[request.__module__], name)
    return Method(request, response, http_paths, client_streams, server_streams)


def with_names(methods: dict[bytes, Method]) -> dict[bytes, Method]:
    """Name each method after its path: KV.Range for /etcdserverpb.KV/Range."""
    return {
        path: method._replace(name=path.decode().rpartition(".")[2].replace("/", "."))
        for path, method in methods.items()
    }
