"""The wire formats of v3 calls: gRPC, and the JSON gateway over HTTP/1.1 or HTTP/2.

The decoders check that each response is a sequence of complete, valid messages. Only a reset, a
lost connection or a gRPC error status may cut a message short.
"""

import json
from collections.abc import Callable
from typing import Any, Final, TypeAlias
from urllib.parse import unquote

from pyetcd.protocol.framing.frames import REFUSED_STREAM
from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.services import SERVICES
from pyetcd.protocol.v3_errors import CANCELED, NOT_SENT, UNAVAILABLE, V3Error
from raft.sim import Unsafe
from scripts.sim.network.http2_client import CANCEL, Headers, Http2Client
from scripts.sim.network.link import do_nothing

METHODS: Final = {method.name: method for method in SERVICES.values()}
_GRPC_PATHS: Final = {method.name: path for path, method in SERVICES.items()}
_PREFIX_BYTES: Final = 5
NO_RESPONSE: Final = (UNAVAILABLE, "no response")
# The errors that a gRPC client reports for these RST_STREAM codes. A refused stream counts as never
# sent, because gRPC retries it transparently.
_RESETS: Final = {REFUSED_STREAM: NOT_SENT, CANCEL: (CANCELED, "the stream was reset")}

OnMessage: TypeAlias = Callable[[Any], None]
# A callback that receives a call's error, or None if its status is OK.
OnEnd: TypeAlias = Callable[[V3Error | None], None]


class Rpc:
    """One v3 call, which decodes the bytes of its response into messages and a status."""

    content_type: bytes

    def __init__(self, name: str, on_message: OnMessage, on_end: OnEnd) -> None:
        self.method = METHODS[name]
        self.cancel: Callable[[], None] = do_nothing
        self._on_message = on_message
        self._on_end = on_end
        self._input = bytearray()

    @property
    def path(self) -> bytes:
        raise NotImplementedError

    @property
    def is_within_message(self) -> bool:
        return bool(self._input)

    def encode(self, request: Message) -> bytes:
        raise NotImplementedError

    def on_data(self, data: bytes) -> None:
        """Decode the next part of the response body. Raises Unsafe if it is malformed."""
        raise NotImplementedError

    def on_end(self, headers: Headers) -> None:
        """Handle the normal end of the response. Raises Unsafe if it is truncated or malformed."""
        raise NotImplementedError

    def on_reset(self, code: int) -> None:
        """Handle a reset of the stream, or the loss of the connection."""
        self._on_end(V3Error(*_RESETS.get(code, NO_RESPONSE)))

    def start(self, connection: Http2Client, on_data: Callable[[bytes], None]) -> bytes:
        """Open a stream for the call, and return its ID. `on_data` receives the body."""
        stream_id = connection.open(
            self.path,
            self.content_type,
            on_data=on_data,
            on_end=self.on_end,
            on_reset=self.on_reset,
        )
        self.cancel = lambda: connection.cancel(stream_id)
        return stream_id

    def _invalid(self, problem: object) -> Unsafe:
        return Unsafe(f"the response to {self.method.name} cannot be decoded: {problem}")


class GrpcRpc(Rpc):
    content_type = b"application/grpc"

    @property
    def path(self) -> bytes:
        return _GRPC_PATHS[self.method.name]

    def encode(self, request: Message) -> bytes:
        body = request.encode()
        return len(body).to_bytes(_PREFIX_BYTES, "big") + body

    def on_data(self, data: bytes) -> None:
        buffer = self._input
        buffer += data
        while len(buffer) >= _PREFIX_BYTES:
            # The compression flag and the high byte of the length must both be 0.
            if buffer[0] or buffer[1]:
                raise self._invalid(f"a message begins with {bytes(buffer[:_PREFIX_BYTES])!r}")
            end = _PREFIX_BYTES + int.from_bytes(buffer[:_PREFIX_BYTES], "big")
            if len(buffer) < end:
                return
            try:
                message = self.method.response.decode(bytes(buffer[_PREFIX_BYTES:end]))
            except ValueError as error:
                raise self._invalid(error) from None
            del buffer[:end]
            self._on_message(message)

    def on_end(self, headers: Headers) -> None:
        status = headers.get(b"grpc-status")
        if status is None or (self._input and status == b"0"):
            raise self._invalid(f"it ends with {len(self._input)} bytes of a message and {headers}")
        code = int(status)
        self._on_end(V3Error(code, unquote(headers[b"grpc-message"])) if code else None)


class JsonRpc(Rpc):
    """A call through the JSON gateway. A streaming response has one message per line."""

    content_type = b"application/json"
    _error: V3Error | None = None

    @property
    def path(self) -> bytes:
        return self.method.http_paths[0].encode()

    def encode(self, request: Message) -> bytes:
        return request.to_json().encode()

    def on_data(self, data: bytes) -> None:
        self._input += data
        if self.method.server_streams and b"\n" in data:
            *lines, self._input = self._input.split(b"\n")
            for line in lines:
                self._read(line)

    def on_end(self, headers: Headers) -> None:
        if self._input or not self.method.server_streams:
            self._read(self._input)
        self._on_end(self._error)

    def _read(self, text: bytearray) -> None:
        if self._error is not None:
            raise self._invalid(f"it continues after the error {self._error}")
        try:
            fields = json.loads(text)
            if "error" in fields:
                # Streams nest the code and message under "error"; unary calls do not.
                error = fields["error"] if isinstance(fields["error"], dict) else fields
                self._error = V3Error(error["code"], error["message"])
                return
            message = self.method.response.from_json(fields.get("result", fields))
        except ValueError as problem:
            raise self._invalid(problem) from None
        self._on_message(message)
