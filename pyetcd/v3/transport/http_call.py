"""One call through the JSON gateway: its response, errors and cancellation."""

import json
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from types import MappingProxyType
from typing import Final

from pyetcd.base.scheduler import Scheduler, Timer, Work
from pyetcd.base.step_size import StepSize
from pyetcd.http import JSON_HEAD, Request, StreamedResponse
from pyetcd.http.budget import Account
from pyetcd.http.outbox import UNREAD_SECONDS
from pyetcd.protocol.messages import Message, Method, Parts
from pyetcd.protocol.messages.parts import json_pieces, release_pins
from pyetcd.protocol.v3_errors import (
    CANCELED,
    DEADLINE_EXCEEDED,
    OK,
    UNAVAILABLE,
    V3Error,
    http_status,
)
from pyetcd.v3.transport.call import READS_TOO_SLOWLY, Receiver
from pyetcd.v3.transport.counts import CallCounts
from pyetcd.v3.transport.deadline import timeout_seconds
from pyetcd.v3.transport.json_lines import JsonLines
from pyetcd.v3.transport.pacing import STEP_BYTES, send_paced, write_paced

# How many messages of a client-streaming request are handled in one scheduler step
_MESSAGES_PER_STEP: Final[StepSize] = 20


class HttpCall:
    """The response side of one request. Implements `pyetcd.v3.transport.call.Call`."""

    def __init__(
        self, request: Request, method: Method, scheduler: Scheduler, counts: CallCounts
    ) -> None:
        self._counts = counts
        self._begun_at = counts.begin()
        self._has_ended = False
        self._request = request
        self._method = method
        self._scheduler = scheduler
        self.patience_seconds = UNREAD_SECONDS
        # The chunked response, if any, and the line encoder of a server-streaming method
        self._stream: StreamedResponse | None = None
        self._lines: JsonLines | None = None
        self._receiver: Receiver | None = None
        self._cancel: Callable[[], None] | None = None
        self._deadline: Timer | None = None
        # The request of a unary call, kept until the call finishes
        self._message: Message | None = None

    @property
    def account(self) -> Account:
        return self._request.account

    @property
    def remote_address(self) -> str:
        return self._request.remote_address

    @property
    def method_name(self) -> str:
        return self._method.name

    @property
    def certificate_serial(self) -> str:
        return self._request.certificate_serial

    @property
    def common_name(self) -> str:
        return self._request.common_name

    @property
    def has_certificate(self) -> bool:
        return self._request.has_certificate

    @property
    def has_left(self) -> bool:
        return self.is_closed or self._request.has_left

    @property
    def is_patient(self) -> bool:
        return self._request.is_patient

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

    @property
    def is_stalled(self) -> bool:
        return self._stream is not None and self._stream.is_stalled

    def give_up(self, reason: str) -> None:
        if self._stream is not None:
            self._stream.give_up(reason)
        else:
            self._stop(V3Error(UNAVAILABLE, f"the client {reason}"))

    def hold(self, size: int) -> bool:
        return self._request.hold(size)

    def release(self, size: int) -> None:
        self._request.release(size)

    def metadata(self, name: str) -> str:
        """Return the `Grpc-Metadata-NAME` header. `Authorization` is read without that prefix."""
        header = name.lower().encode()
        if header != b"authorization":
            header = b"grpc-metadata-" + header
        return (self._request.header(header) or b"").decode("utf-8", "replace")

    def limit_time(self) -> None:
        """Enforce the client's `grpc-timeout`. Raises V3Error if the header is invalid."""
        header = self._request.header(b"grpc-timeout")
        if header is not None:
            self._deadline = Timer(self._scheduler, timeout_seconds(header), self._time_out)

    def read(self, messages: Iterator[Message]) -> Message:
        """Return the request message. Raises V3Error if the body is invalid or too large.

        As in etcd, only the first message takes effect. A second message is read only to detect
        trailing syntax errors, such as an extra bracket.
        """
        message, *_ = [*islice(messages, 2)] or [self._method.request()]
        self._message = message
        self._counts.add_request(self, message, len(self._request.body))
        return message

    def receive(self, receiver: Receiver, messages: Iterator[Message]) -> None:
        """Pass the client's messages to a client-streaming method."""
        self._receiver = receiver
        self._notify_disconnect()
        receiving = self._receive_all(messages)
        for _ in receiving:
            # There are too many messages for one step, so finish in the background.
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

    def remind(
        self, name: str, owner: str, seconds: int, callback: Callable[[str], None]
    ) -> None: ...

    def send(self, message: Message) -> None:
        if not self._has_ended:
            self._start_lines(200).send(message)

    def send_large(self, response: Message, done: Callable[[], None]) -> None:
        if self._has_ended:
            release_pins(response)
            done()
        else:
            self._start_lines(200).send_large(response, done)

    def answer(self, message: Message) -> None:
        if self._has_ended:
            release_pins(message)
            return
        self._counts.sent += 1
        pieces = json_pieces(message)
        first: list[bytes] = []
        if not isinstance(message, Parts):
            size = 0
            for piece in pieces:
                first.append(piece)
                size += len(piece)
                if size > STEP_BYTES:
                    break
            else:
                self._count_sent(size)
                self._end(OK)
                self._request.respond(200, JSON_HEAD, b"".join(first))
                return
        self._request.is_finite = True
        stream = self._start_stream(200)
        self._write_chunk(first)
        work = write_paced(stream, pieces, self._write_chunk)
        self._scheduler.begin(send_paced(stream, message, work, self._end_pieces), self)

    def _write_chunk(self, pieces: list[bytes]) -> None:
        data = b"".join(pieces)
        self._count_sent(len(data))
        self._start_stream(200).write(data)

    def _count_sent(self, size: int) -> None:
        self._counts.add_sent_bytes(self, self._message, size)

    def _end_pieces(self) -> None:
        stream = self._start_stream(200)
        self._end(CANCELED if stream.is_closed else OK)
        stream.finish()

    def end(self) -> None:
        if self._end(OK):
            self._start_lines(200).end(b"")

    def fail(self, error: V3Error) -> None:
        if not self._end(error.code):
            return
        if self._method.server_streams:
            self._start_lines(_status_of(error.code)).end(_error_line(error))
        elif self._stream is None:
            respond_with_error(self._request, error)
        else:
            # Reset the stream: the status has been sent, and an error cannot follow partial JSON.
            self._stream.reset()

    def crash(self, error: Exception) -> None:
        """Report a bug that prevents the response, and disconnect the client."""
        self._request.crash(error)

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Register a callback for when the client disconnects before the call finishes."""
        self._cancel = callback
        self._notify_disconnect()

    def end_if_left(self) -> None:
        """Cancel the call if it is waiting for an event but its client has already left."""
        if self._cancel is not None and self._request.has_left and not self._request.is_finite:
            self._on_disconnect()

    def _time_out(self) -> None:
        self._stop(V3Error(DEADLINE_EXCEEDED, "context deadline exceeded"))

    def _end(self, code: int) -> bool:
        """Record the call's final status. Return False if it already has one."""
        if self._has_ended:
            return False
        self._has_ended = True
        # Break the reference cycles with this call.
        self._receiver = self._cancel = None
        self._message = None
        if self._deadline is not None:
            self._deadline.cancel()
        self._counts.end(code, self._begun_at)
        return True

    def _start_stream(self, status: int) -> StreamedResponse:
        if self._stream is None:
            self._stream = self._request.start_stream(status, JSON_HEAD, self._on_disconnect)
            self._stream.is_finite = self._request.is_finite
            self._stream.patience_seconds = self.patience_seconds
        return self._stream

    def _start_lines(self, status: int) -> JsonLines:
        if self._lines is None:
            stream, response = self._start_stream(status), self._method.response
            stream.too_slow_text = _TOO_SLOW_LINE
            self._lines = JsonLines(
                self._request, stream, response, self._scheduler, self._counts, self._count_sent
            )
        return self._lines

    def _notify_disconnect(self) -> None:
        # Ask the request to report a disconnect, unless a streamed response already does so. Only
        # cancellable calls set `on_disconnect`, because a graceful shutdown does not wait for
        # requests that have this callback.
        if not self._request.answered:
            self._request.on_disconnect = self._on_disconnect

    def _on_disconnect(self) -> None:
        """Cancel the call, because the client disconnected or the server is shutting down."""
        if self.has_left:
            # Use CANCELED, because counting a disconnect as a server error could trigger an alert.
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


def respond_with_error(request: Request, error: V3Error) -> None:
    """Send an error as the whole response."""
    request.respond(_status_of(error.code), JSON_HEAD, _error_json(error))


def _status_of(code: int) -> int:
    return 200 if code == OK else http_status(code)


def _error_json(error: V3Error, codes: Mapping[str, int] = MappingProxyType({})) -> bytes:
    # Clients for etcd 3.4 and older read `error` instead of `message`.
    content = {"error": error.message, "code": error.code, "message": error.message, **codes}
    return json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode()


def _error_line(error: V3Error) -> bytes:
    # Clients for etcd 3.5 and older expect the status codes inside the error object.
    codes = {"grpc_code": error.code, "http_code": _status_of(error.code)}
    return b'{"error":%b}\n' % _error_json(error, codes)


_TOO_SLOW_LINE: Final = _error_line(V3Error(*READS_TOO_SLOWLY))
