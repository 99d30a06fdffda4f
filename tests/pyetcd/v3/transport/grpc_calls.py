"""Calls methods of the v3 API with the grpcio client."""

from typing import Any

import grpc

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.services import SERVICES

METHODS = {method.name: (path.decode(), method) for path, method in SERVICES.items()}


def callable_of(channel: grpc.Channel, name: str) -> Any:
    """Return the client's side of a method."""
    path, method = METHODS[name]
    create = channel.stream_stream if method.client_streams else channel.unary_unary
    return create(
        path, request_serializer=lambda m: m.encode(), response_deserializer=method.response.decode
    )


def call(channel: grpc.Channel, name: str, request: Message) -> Any:
    """Return the response of a method."""
    return callable_of(channel, name)(request, timeout=20)
