"""The JSON gateway: the methods of the v3 API as POST requests over HTTP/1.1.

    POST /v3/kv/put
    {"key": "Zm9v", "value": "YmFy"}

    {"header": {"cluster_id": "14841639068965178418", "revision": "2", ...}}

A server-streaming method responds with one line per message: `{"result": {...}}`. For a
client-streaming method, the request body contains all of the client's messages in sequence.

This module routes and decodes requests; `http_call.py` sends the responses.
"""

import json
import logging
import re
from collections.abc import Iterator
from typing import Final, cast

from pyetcd.base.scheduler import Scheduler, Work
from pyetcd.base.step_size import StepSize
from pyetcd.base.system.throttled_log import ThrottledLog
from pyetcd.http import Handler, Request, Route
from pyetcd.protocol.messages import Message, Method
from pyetcd.protocol.v3_errors import (
    INVALID_ARGUMENT,
    RESOURCE_EXHAUSTED,
    UNIMPLEMENTED,
    V3Error,
)
from pyetcd.v3.methods import METHODS
from pyetcd.v3.row import Json, JsonOrGet, Lifetime, Row
from pyetcd.v3.transport.call import Methods, StreamMethod, UnaryMethod, charge
from pyetcd.v3.transport.counts import CallCounts
from pyetcd.v3.transport.http_call import HttpCall, respond_with_error

log = logging.getLogger(__name__)

# Requests above this size are decoded through the scheduler, so that a burst of them does not block
# the event loop.
_SMALL_BYTES: Final[StepSize] = 4 << 10
_BLANKS: Final = re.compile(r"[ \t\r\n]*")
# Numbers are left unparsed, because converting one with many digits is slow.
_DECODER: Final = json.JSONDecoder(parse_int=str.encode, parse_float=str.encode)


class Gateway:
    """Routes HTTP requests to v3 methods by path."""

    def __init__(
        self,
        methods: Methods,
        scheduler: Scheduler,
        counts: dict[str, CallCounts],
        *,
        max_message_bytes: int = 2 << 20,
        max_fields: int = 9_000,
    ) -> None:
        """Create the routes. Calls are added to `counts`, which is keyed by method name.

        `max_message_bytes` and `max_fields` limit the size of request messages.
        """
        self._scheduler = scheduler
        # Base64 turns 3 bytes into 4 characters.
        self.max_body_bytes = max_message_bytes * 4 // 3
        # The limit on commas and opening brackets in a body, which are a cheap proxy for its field
        # count. Four are allowed per field, because a transaction operation counts as two fields
        # and has up to eight of these characters. Base64-encoded keys and values contain none.
        self._max_signs = 4 * max_fields
        self._refusals = ThrottledLog(log, scheduler.clock)
        self._counts = counts
        self.routes: list[Route] = []
        # Routes that exist only while the web UI is enabled
        self.ui_routes: list[Route] = []
        for name, function in methods.items():
            row = METHODS[name]
            for route in _routes(row, self._handler(row, function)):
                (self.ui_routes if route.pattern.startswith(b"/ui/") else self.routes).append(route)

    def _handler(self, row: Row, function: UnaryMethod | StreamMethod) -> Handler:
        method = row.method
        counts = self._counts.setdefault(method.name, CallCounts())
        # Finite server-streaming methods and pyetcd's own JSON methods, such as searches, run to
        # completion even if the client half-closes the connection. Logins are left out, because
        # anyone can attempt one and checking a password is expensive.
        is_completed = method.server_streams or isinstance(row.messages, Json)
        is_finite = is_completed and row.lifetime is Lifetime.FINITE

        def handle(request: Request) -> None:
            request.is_finite = is_finite
            call = HttpCall(request, method, self._scheduler, counts)
            try:
                call.limit_time()
                messages = self._read(method, request.body, request)
                counts.received_bytes += len(request.body)
                if method.client_streams:
                    call.receive(cast(StreamMethod, function)(call), messages)
                elif len(request.body) > _SMALL_BYTES:
                    work = _read_and_begin(
                        cast(UnaryMethod, function), messages, call, len(request.body)
                    )
                    self._scheduler.add(work, call)
                else:
                    cast(UnaryMethod, function)(call.read(messages), call)
            except V3Error as error:
                call.fail(error)

        return handle

    def _read(self, method: Method, body: bytes, request: Request) -> Iterator[Message]:
        """Yield the messages in a request body. Raises V3Error if it is invalid or too large."""
        if len(body) > self.max_body_bytes:
            text = (
                f"etcdserver: request is too large: {len(body)} bytes of JSON, at most"
                f" {self.max_body_bytes} are allowed: divide it, or raise --max-request-bytes"
            )
            self._refusals.warning("refused a request from %s: %s", request.remote_address, text)
            raise V3Error(RESOURCE_EXHAUSTED, text)
        # Limit the number of JSON values, because parsing 2 MB of empty objects would take seconds.
        # `translate` counts the commas and opening brackets in a single pass.
        if len(body) > self._max_signs:
            signs = len(body) - len(body.translate(None, b",{["))
            if signs > self._max_signs:
                text = (
                    f"the request has {signs} commas and opening brackets, at most"
                    f" {self._max_signs} are allowed: divide it, or raise --max-txn-ops"
                )
                self._refusals.warning(
                    "refused a transaction from %s: %s", request.remote_address, text
                )
                raise V3Error(INVALID_ARGUMENT, text)
        try:
            # Accept a byte order mark, which Windows editors may add to a request file.
            text = body.decode().removeprefix("\ufeff")
            for value in _json_values(text):
                yield method.request.from_json(value)
        except (ValueError, RecursionError) as error:
            raise V3Error(INVALID_ARGUMENT, f"invalid request: {error}") from None


def _read_and_begin(
    method: UnaryMethod, messages: Iterator[Message], call: HttpCall, size: int
) -> Work:
    """Decode a large request, charge the client `size` bytes for it, and call the method."""
    try:
        message = call.read(messages)
        charge(call, size)
        yield None
        if call.is_closed:
            return  # The call has timed out.
        method(message, call)
    except V3Error as error:
        call.fail(error)
    call.end_if_left()


def _json_values(text: str) -> Iterator[object]:
    """Yield each JSON value in `text`, skipping any whitespace between values."""
    at = _skip_blanks(text, 0)
    while at < len(text):
        value, at = _DECODER.raw_decode(text, at)
        yield value
        at = _skip_blanks(text, at)


def _skip_blanks(text: str, at: int) -> int:
    found = _BLANKS.match(text, at)
    return found.end() if found else at


def _routes(row: Row, handler: Handler) -> list[Route]:
    if isinstance(row.messages, Json):
        verbs = (b"GET", b"POST") if isinstance(row.messages, JsonOrGet) else (b"POST",)
        return [Route(row.messages.path.encode(), dict.fromkeys(verbs, handler), b",".join(verbs))]
    return [
        Route(prefix + path.removeprefix("/v3").encode(), {b"POST": handler, None: _refuse_method})
        for path in row.method.http_paths
        for prefix in (b"/v3", b"/v3beta")
    ]


def _refuse_method(request: Request) -> None:
    respond_with_error(request, V3Error(UNIMPLEMENTED, "Method Not Allowed"))
