"""Checks that run before each method: readiness, learner status, leader and permissions."""

from collections import deque
from functools import partial
from typing import Any, Final

from pyetcd.base.scheduler import Work
from pyetcd.protocol.messages import Message
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.protocol.v3_errors import (
    CANCELED,
    NOT_SENT,
    NOT_SUPPORTED_BY_LEARNERS,
    V3Error,
    unavailable,
)
from pyetcd.server.server import MemberServer
from pyetcd.server.serving import LEARNER, NOT_READY, REQUESTS
from pyetcd.v3.row import Effect, Lifetime, Row, Served, Touches
from pyetcd.v3.services.service import Context
from pyetcd.v3.transport.call import Call, Receiver, StreamMethod, UnaryMethod, charge

# The memory overhead of each buffered message
_MESSAGE_BYTES: Final = 1_000


def checked(context: Context, row: Row, method: UnaryMethod) -> UnaryMethod:
    """Wrap a method so that it rejects calls that fail the learner, leader or permission check.

    Except for health checks, calls wait until the member has caught up.
    """
    server, leader_check, auth = context.server, context.leader_check, context.guard.auth
    guarded = context.guard.guarded(method)
    served = row.served
    waits_for_start = served is not Served.STARTING
    is_endless = row.lifetime is Lifetime.ENDLESS
    is_endless_stream = is_endless and row.method.server_streams
    store = context.state.store

    def checked(request: Message, call: Call) -> None:
        if is_endless:
            # Mark the call cancellable, so that its deadline applies and it cannot delay shutdown.
            call.on_cancel(_do_nothing)
        if reasons := server.reasons(REQUESTS):
            if NOT_READY in reasons and waits_for_start:
                server.wait_ready(partial(_go_on, row, checked, request, call), call)
                return
            if LEARNER in reasons and not _is_for_learners(served, request):
                raise V3Error(*NOT_SUPPORTED_BY_LEARNERS)
            if not is_endless_stream:  # Streams have a grace period; see `LeaderCheck.add`.
                leader_check.check(call)
        if store.is_dropped and row.touches is Touches.KEYS and call.is_patient:
            server.read_index(partial(_go_on, row, checked, request, call), call, request)
        elif auth.enabled:
            guarded(request, call)
        else:
            method(request, call)

    return checked


def checked_stream(server: MemberServer, row: Row, method: StreamMethod) -> StreamMethod:
    """Like `checked`, for client streams. The method must pass each request to `Guard.admit`."""

    def checked(call: Call) -> Receiver:
        reasons = server.reasons(REQUESTS)
        if NOT_READY in reasons:
            return _WaitingReceiver(server, checked, call)
        if LEARNER in reasons and row.served is not Served.LEARNERS:
            raise V3Error(*NOT_SUPPORTED_BY_LEARNERS)
        return method(call)

    return checked


def _do_nothing() -> None: ...


def _go_on(
    row: Row, method: UnaryMethod, request: Message, call: Call, refused: EtcdError | None
) -> None:
    """Resume a call once the member has caught up, or fail it if the wait was unsuccessful."""
    if refused is not None:
        # Report writes as NOT_SENT, so that clients retry them on another member.
        is_write = row.touches is Touches.KEYS and row.effect is not Effect.READS
        call.fail(V3Error(*NOT_SENT) if is_write else unavailable(refused))
        return
    if call.has_left:
        call.fail(V3Error(CANCELED, "context canceled"))
        return
    try:
        method(request, call)
    except V3Error as error:
        call.fail(error)


class _WaitingReceiver:
    """Buffers a client's messages until the member has caught up."""

    def __init__(self, server: MemberServer, method: StreamMethod, call: Call) -> None:
        self._method = method
        self._call = call
        self._scheduler = server.scheduler
        # The waiting messages, and the bytes charged for each
        self._messages: deque[tuple[Any, int]] = deque()
        self._has_ended = False
        self._has_left = False
        self._receiver: Receiver | None = None
        server.wait_ready(self._go_on, call)

    def on_message(self, request: Any) -> None:
        if self._receiver is not None and not self._messages:
            self._receiver.on_message(request)
        else:
            size = _MESSAGE_BYTES + len(request.encode())
            charge(self._call, size)
            self._messages.append((request, size))

    def on_end(self) -> None:
        self._has_ended = True
        if self._receiver is not None and not self._messages:
            self._receiver.on_end()

    def on_cancel(self) -> None:
        self._has_left = True
        if self._receiver is not None:
            self._receiver.on_cancel()

    def _go_on(self, refused: EtcdError | None) -> None:
        if self._has_left:
            return
        if refused is None:
            self._scheduler.begin(self._replay(), self._call)
        else:
            self._call.fail(unavailable(refused))

    def _replay(self) -> Work:
        """Start the method, and pass it the waiting messages, one per step."""
        if self._has_left:
            return
        try:
            self._receiver = receiver = self._method(self._call)
            while self._messages:
                yield None
                if self._call.is_closed:
                    return
                message, size = self._messages.popleft()
                self._call.release(size)
                receiver.on_message(message)
        except V3Error as error:
            if self._receiver is not None:
                self._receiver.on_cancel()
            self._call.fail(error)
            return
        if self._has_ended and not self._has_left:
            receiver.on_end()


def _is_for_learners(served: Served, request: Any) -> bool:
    if served is Served.LEARNERS_IF_STALE:
        return bool(request.serializable)
    return served is Served.LEARNERS
