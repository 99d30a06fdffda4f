"""The JSON gateway: the methods of the v3 API as POST requests over HTTP/1.1.

    POST /v3/kv/put
    {"key": "Zm9v", "value": "YmFy"}

    {"header": {"cluster_id": "14841639068965178418", "revision": "2", ...}}

If a method sends a stream, the response has one line for each message: `{"result": {...}}`. If it
receives a stream, the body contains all messages of the client, one after the other.
"""

import json
import logging
import re
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from types import MappingProxyType
from typing import Final, cast

from pyetcd.http import Handler, Request, Route, Stream
from pyetcd.http.outbox import RESPONSE_SECONDS
from pyetcd.scheduler import Scheduler, Timer, Work, in_pieces
from pyetcd.step_size import StepSize
from pyetcd.system.throttled_log import ThrottledLog
from pyetcd.v3.errors import (
    CANCELED,
    DEADLINE_EXCEEDED,
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    NOT_FOUND,
    OK,
    OUT_OF_RANGE,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    UNAUTHENTICATED,
    UNAVAILABLE,
    UNIMPLEMENTED,
    V3Error,
)
from pyetcd.v3.messages import Message, Method, Parts
from pyetcd.v3.messages.parts import json_steps
from pyetcd.v3.methods import METHODS
from pyetcd.v3.row import Json, JsonOrGet, Lifetime, Row
from pyetcd.v3.transport.call import Methods, Receiver, StreamMethod, UnaryMethod, charge
from pyetcd.v3.transport.counts import CallCounts
from pyetcd.v3.transport.deadline import timeout_seconds
from pyetcd.v3.transport.json_lines import JsonLines

log = logging.getLogger(__name__)

_JSON_HEAD: Final = b"Content-Type: application/json\r\n"
# HTTP statuses by gRPC code. All other codes have the status 500.
_STATUSES: Final = {
    INVALID_ARGUMENT: 400,
    DEADLINE_EXCEEDED: 504,
    NOT_FOUND: 404,
    PERMISSION_DENIED: 403,
    RESOURCE_EXHAUSTED: 429,
    FAILED_PRECONDITION: 400,
    OUT_OF_RANGE: 400,
    UNIMPLEMENTED: 501,
    UNAVAILABLE: 503,
    UNAUTHENTICATED: 401,
}
# The messages of one request that are handled in one step
_MESSAGES_PER_STEP: Final[StepSize] = 20
# A larger response is sent in pieces, as fast as its client reads.
_WHOLE_BYTES: Final = 256 << 10
# Larger requests are read through the scheduler, because many can come at once.
_SMALL_BYTES: Final[StepSize] = 4 << 10
_BLANKS: Final = re.compile(r"[ \t\r\n]*")
# Numbers stay as they are written, because converting many digits takes long.
_DECODER: Final = json.JSONDecoder(parse_int=str.encode, parse_float=str.encode)


class Gateway:
    """Serves methods by their HTTP paths."""

    def __init__(
        self,
        methods: Methods,
        scheduler: Scheduler,
        counts: dict[str, CallCounts],
        *,
        max_message_bytes: int = 2 << 20,
        max_fields: int = 9_000,
    ) -> None:
        """`counts` has the calls by the name of the method; the gateway adds its own.

        `max_message_bytes` and `max_fields` limit the messages of clients.
        """
        self._scheduler = scheduler
        # Base64 turns 3 bytes into 4 characters.
        self.max_body_bytes = max_message_bytes * 4 // 3
        # An operation has two fields, and up to eight of these signs: a comma, "{" or "[". Keys and
        # values have none of them.
        self._max_signs = 4 * max_fields
        self._refusals = ThrottledLog(log, scheduler.clock)
        self._counts = counts
        self.routes: list[Route] = []
        # Those that exist only while the web UI is enabled
        self.ui_routes: list[Route] = []
        for name, function in methods.items():
            row = METHODS[name]
            for route in _routes(row, self._handler(row, function)):
                (self.ui_routes if route.pattern.startswith(b"/ui/") else self.routes).append(route)

    def _handler(self, row: Row, function: UnaryMethod | StreamMethod) -> Handler:
        """Return the handler for the requests of a method."""
        method = row.method
        counts = self._counts.setdefault(method.name, CallCounts())
        # Such a stream is sent to its end even if the client closes its side of the connection.
        is_finite = method.server_streams and row.lifetime is Lifetime.FINITE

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
        """Yield the messages in the body of a request. Raises V3Error."""
        if len(body) > self.max_body_bytes:
            text = (
                f"etcdserver: request is too large: {len(body)} bytes of JSON, at most"
                f" {self.max_body_bytes} are allowed: divide it, or raise -max-request-bytes"
            )
            self._refusals.warning("refused a request from %s: %s", request.remote_address, text)
            raise V3Error(RESOURCE_EXHAUSTED, text)
        # Two megabytes of empty objects would take seconds. `count` needs a pass for each sign.
        if len(body) > self._max_signs:
            signs = len(body) - len(body.translate(None, b",{["))
            if signs > self._max_signs:
                text = (
                    f"the request has {signs} commas and opening brackets, at most"
                    f" {self._max_signs} are allowed: divide it, or raise -max-txn-ops"
                )
                self._refusals.warning(
                    "refused a transaction from %s: %s", request.remote_address, text
                )
                raise V3Error(INVALID_ARGUMENT, text)
        try:
            # Editors on Windows begin a file with a byte order mark.
            text = body.decode("utf-8-sig")
            for value in _json_values(text):
                yield method.request.from_json(value)
        except (ValueError, RecursionError) as error:
            raise V3Error(INVALID_ARGUMENT, f"invalid request: {error}") from None


class HttpCall:
    """The response to one request; it implements `pyetcd.v3.transport.call.Call`."""

    def __init__(
        self, request: Request, method: Method, scheduler: Scheduler, counts: CallCounts
    ) -> None:
        self._counts = counts
        self._begun_at = counts.begin()
        self._has_ended = False
        self._request = request
        self._method = method
        self._scheduler = scheduler
        self.patience_seconds = RESPONSE_SECONDS
        # A response in pieces, and the messages of a method that sends a stream of them
        self._stream: Stream | None = None
        self._lines: JsonLines | None = None
        self._receiver: Receiver | None = None
        self._cancel: Callable[[], None] | None = None
        self._deadline: Timer | None = None
        # The only request message of the call, until the call ends
        self._message: Message | None = None

    @property
    def remote_address(self) -> str:
        return self._request.remote_address

    @property
    def common_name(self) -> str:
        return self._request.common_name

    @property
    def has_left(self) -> bool:
        return self.is_closed or self._request.has_left

    @property
    def is_closed(self) -> bool:
        return self._has_ended or (self._stream is not None and self._stream.is_closed)

    @property
    def is_backlogged(self) -> bool:
        return self._lines is not None and self._lines.is_backlogged

    @property
    def has_room(self) -> bool:
        if self._stream is None or self._has_ended:
            return True
        return self._stream.has_room and not self.is_backlogged

    def give_up(self, reason: str) -> None:
        if self._stream is not None:
            self._stream.give_up(reason)

    def hold(self, size: int) -> bool:
        return self._request.hold(size)

    def release(self, size: int) -> None:
        self._request.release(size)

    def metadata(self, name: str) -> str:
        """Return the header `Grpc-Metadata-NAME`; only `Authorization` has no prefix."""
        header = name.lower().encode()
        if header != b"authorization":
            header = b"grpc-metadata-" + header
        return (self._request.header(header) or b"").decode("utf-8", "replace")

    def limit_time(self) -> None:
        """End the call when the time that its client has set has passed. Raises V3Error."""
        header = self._request.header(b"grpc-timeout")
        if header is not None:
            seconds = timeout_seconds(header.decode("utf-8", "replace"))
            self._deadline = Timer(self._scheduler, seconds, self._time_out)

    def read(self, messages: Iterator[Message]) -> Message:
        """Return the message of the client. Raises V3Error.

        As in etcd, only the first message has an effect. Reading on finds an error in the text
        after it, such as a bracket too many.
        """
        message, *_ = [*islice(messages, 2)] or [self._method.request()]
        self._message = message
        self._counts.add_request(self, message, len(self._request.body))
        return message

    def receive(self, receiver: Receiver, messages: Iterator[Message]) -> None:
        """Pass the messages of the client to a method with a stream of requests."""
        self._receiver = receiver
        self._notify_disconnect()
        receiving = self._receive_all(messages)
        for _ in receiving:
            # There are more than it can handle at once.
            self._scheduler.add(receiving, self)
            return

    def _receive_all(self, messages: Iterator[Message]) -> Work:
        count = 0
        try:
            for message in messages:
                if self._receiver is None or self.is_closed:
                    return
                self._counts.add_request(self, message, 0 if count else len(self._request.body))
                self._receiver.on_message(message)
                count += 1
                if count % _MESSAGES_PER_STEP == 0:
                    yield None
        except V3Error as error:
            self._stop(error)
            return
        if self._receiver is not None and not self.is_closed:
            self._receiver.on_end()

    def remind(self, name: str, seconds: int, callback: Callable[[str], None]) -> None: ...

    def send(self, message: Message) -> None:
        if not self._has_ended:
            self._start_lines(200).send(message)

    def send_in_steps(self, messages: Iterator[Message | None], done: Callable[[], None]) -> None:
        """Encode large messages in steps, send them together, and call `done`."""
        if self._has_ended:
            done()
        else:
            self._start_lines(200).send_in_steps(messages, done)

    def answer(self, message: Message) -> None:
        if self._has_ended:
            return
        pieces = json_steps(message)
        first: list[bytes] = []
        if not isinstance(message, Parts):
            size = 0
            for piece in pieces:
                first.append(piece)
                size += len(piece)
                if size > _WHOLE_BYTES:
                    break
            else:
                self._counts.sent += 1
                self._count_sent(size)
                self._end(OK)
                self._request.respond(200, _JSON_HEAD, b"".join(first))
                return
        self._counts.sent += 1
        self._request.is_finite = True
        stream = self._start_stream(200)
        self._send_piece(b"".join(first))
        self._scheduler.add(in_pieces(pieces, stream, self._send_piece, self._end_pieces), self)

    def _send_piece(self, piece: bytes) -> None:
        self._count_sent(len(piece))
        self._start_stream(200).write(piece)

    def _count_sent(self, size: int) -> None:
        self._counts.add_sent_bytes(self, self._message, size)

    def _end_pieces(self) -> None:
        stream = self._start_stream(200)
        self._end(CANCELED if stream.is_closed else OK)
        stream.finish()

    def end(self) -> None:
        """End a stream without an error."""
        if self._end(OK):
            self._start_lines(200).end(b"")

    def fail(self, error: V3Error) -> None:
        if not self._end(error.code):
            return
        status = _status_of(error.code)
        if self._method.server_streams:
            # Clients for etcd 3.5 and older read these codes.
            codes = {"grpc_code": error.code, "http_code": status}
            self._start_lines(status).end(b'{"error":%b}\n' % _error_json(error, codes))
        elif self._stream is None:
            self._request.respond(status, _JSON_HEAD, _error_json(error))
        else:
            # The status has been sent, and an error cannot follow half of a JSON object.
            self._stream.reset()

    def crash(self, error: Exception) -> None:
        """Report a bug that prevents the response, and disconnect the client."""
        self._request.crash(error)

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Let `callback` be called if the client disconnects before the end of the call."""
        self._cancel = callback
        self._notify_disconnect()

    def end_if_left(self) -> None:
        """End a call that waits for an event, if its client left before the call began."""
        if self._cancel is not None and self._request.has_left and not self._request.is_finite:
            self._on_disconnect()

    def _time_out(self) -> None:
        self._stop(V3Error(DEADLINE_EXCEEDED, "context deadline exceeded"))

    def _end(self, code: int) -> bool:
        """Fix the status of the call; return False if it has one already."""
        if self._has_ended:
            return False
        self._has_ended = True
        # Both refer to this call.
        self._receiver = self._cancel = None
        self._message = None
        if self._deadline is not None:
            self._deadline.cancel()
        self._counts.end(code, self._begun_at)
        return True

    def _start_stream(self, status: int) -> Stream:
        if self._stream is None:
            self._stream = self._request.start_stream(status, _JSON_HEAD, self._on_disconnect)
            self._stream.is_finite = self._request.is_finite
            self._stream.patience_seconds = self.patience_seconds
        return self._stream

    def _start_lines(self, status: int) -> JsonLines:
        if self._lines is None:
            stream, response = self._start_stream(status), self._method.response
            self._lines = JsonLines(
                self._request, stream, response, self._scheduler, self._counts, self._count_sent
            )
        return self._lines

    def _notify_disconnect(self) -> None:
        # A stream already does so. Other calls do it only on demand, because a server that shuts
        # down waits for the answers to all other requests.
        if not self._request.answered:
            self._request.on_disconnect = self._on_disconnect

    def _on_disconnect(self) -> None:
        """End the call, because the client has disconnected or the server shuts down."""
        if self._request.has_left:
            # Not an error of this member, which could raise an alert
            self._stop(V3Error(CANCELED, "context canceled"))
        else:
            self._stop(V3Error(UNAVAILABLE, "etcdserver: server stopped"))
        if self._lines is not None:
            self._lines.flush()

    def _stop(self, error: V3Error) -> None:
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.on_cancel()
        cancel, self._cancel = self._cancel, None
        if cancel is not None:
            cancel()
        self.fail(error)


def _read_and_begin(
    method: UnaryMethod, messages: Iterator[Message], call: HttpCall, size: int
) -> Work:
    """Decode a large request, which takes another `size` bytes, and then call its method."""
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


def _status_of(code: int) -> int:
    """Return the HTTP status for a gRPC status code."""
    return 200 if code == OK else _STATUSES.get(code, 500)


def _json_values(text: str) -> Iterator[object]:
    """Read the JSON values in a text. Between them, there can be blanks."""
    at = _skip_blanks(text, 0)
    while at < len(text):
        value, at = _DECODER.raw_decode(text, at)
        yield value
        at = _skip_blanks(text, at)


def _skip_blanks(text: str, at: int) -> int:
    found = _BLANKS.match(text, at)
    return found.end() if found else at


def _error_json(error: V3Error, codes: Mapping[str, int] = MappingProxyType({})) -> bytes:
    # Clients for etcd 3.4 and older read `error` instead of `message`.
    content = {"error": error.message, "code": error.code, "message": error.message, **codes}
    return json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode()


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
    error = V3Error(UNIMPLEMENTED, "Method Not Allowed")
    request.respond(501, _JSON_HEAD, _error_json(error))
