"""The Watch service, which handles requests to create and cancel watches and to report progress.

A stream can carry any number of watches. `watch_delivery.py` sends their events.
"""

from collections import deque
from functools import partial
from typing import Final

from pyetcd.base.scheduler import Timer, Work
from pyetcd.base.step_size import StepSize
from pyetcd.http.outbox import FOREVER
from pyetcd.protocol.messages.rpc import (
    WatchCancelRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.protocol.v3_errors import (
    COMPACTED,
    INVALID_ARGUMENT,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    TOO_MANY_REQUESTS,
    UNAUTHENTICATED,
    UNAVAILABLE,
    V3Error,
)
from pyetcd.v3.services.guard import Login, token_of
from pyetcd.v3.services.service import Context, Service
from pyetcd.v3.services.stale_tokens import StaleTokens
from pyetcd.v3.services.watch_delivery import Delivery, OneWatch
from pyetcd.v3.services.watch_events import SharedResponses
from pyetcd.v3.transport.call import Call, charge

# The bytes charged to the client's budget per stream and per watch, excluding the watch's keys
STREAM_BYTES: Final = 1500
WATCH_BYTES: Final = 1400
# The number of watches checked for progress notifications per step
IDLE_PER_STEP: Final[StepSize] = 200
# The number of watches stopped per step when a stream closes
STOPPED_PER_STEP: Final[StepSize] = 100

# The watch ID in a response that rejects a watch or applies to all watches
NO_WATCH: Final = -1
EMPTY_RANGE: Final = "mvcc: watcher range is empty"
DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"
# Go's names for the status codes, which appear in cancel reasons
_CODES: Final = {
    INVALID_ARGUMENT: "InvalidArgument",
    PERMISSION_DENIED: "PermissionDenied",
    RESOURCE_EXHAUSTED: "ResourceExhausted",
    UNAUTHENTICATED: "Unauthenticated",
}


class WatchService(Service):
    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.responses = SharedResponses(self)
        self.stale_tokens = StaleTokens(self.server.loop_time)
        # The open streams, as an ordered set
        self.streams: dict[WatchStream, None] = {}

    def watch(self, call: Call) -> WatchStream:
        charge(call, STREAM_BYTES)
        return WatchStream(self, call)


class WatchStream:
    """The watches on one stream. They keep running after the client half-closes the stream."""

    def __init__(self, service: WatchService, call: Call) -> None:
        self.service = service
        self.call = call
        self._watches: dict[int, OneWatch] = {}
        self._next_id = 0
        # The login with which the latest watch was created
        self._login: Login | None = None
        self._delivery = Delivery(service, service.responses, call)
        self._progress_timer: Timer | None = None
        # The last revision up to which all watches have received all events, cached so that
        # repeated progress requests do not each scan all watches. A new watch resets the cache.
        self._progress = 0
        # The auth revision at which all watches were last rechecked for a progress request
        self._auth_revision = service.guard.auth.revision_in_force
        # The last watch found to be behind, which is checked first next time
        self._behind: OneWatch | None = None
        # Whether a permission check is in progress. Later requests wait for it, so that responses
        # stay in order: a rejection has no watch ID, so only the order identifies its request.
        self._is_admitting = False
        self._waiting: deque[WatchRequest] | None = None
        call.patience_seconds = FOREVER
        service.leader_check.add(call, self._fail)
        service.guard.add_stream(call)
        service.streams[self] = None

    def watches(self) -> list[OneWatch]:
        return list(self._watches.values())

    def on_message(self, request: WatchRequest) -> None:
        if self._is_admitting or self._waiting:
            charge(self.call, _waiting_size(request))
            if self._waiting is None:
                self._waiting = deque()
                self.service.scheduler.add(self._handle_waiting(self._waiting), self.call)
            self._waiting.append(request)
        else:
            self._handle(request)

    @property
    def has_room(self) -> bool:
        """Whether the next waiting request may be handled."""
        return not self._is_admitting or not self._delivery.is_open

    def _handle_waiting(self, waiting: deque[WatchRequest]) -> Work:
        while waiting and self._delivery.is_open:
            if not self._is_admitting:
                request = waiting.popleft()
                self.call.release(_waiting_size(request))
                self._handle(request)
            yield self
        self._waiting = None

    def _handle(self, request: WatchRequest) -> None:
        if request.create_request is not None:
            self._admit(request.create_request)
        elif request.cancel_request is not None:
            self._cancel(request.cancel_request)
        elif request.progress_request is not None:
            self._report_progress()

    def on_end(self) -> None: ...

    def on_cancel(self) -> None:
        self._delivery.close()
        self.service.leader_check.remove(self.call)
        if self._progress_timer is not None:
            self._progress_timer.cancel()
        self.service.guard.remove_stream(self.call)
        self.service.streams.pop(self, None)
        stopping = self._stop_all()
        for _ in stopping:
            # Too many watches to stop in one step, so finish in the background.
            self.service.scheduler.add(stopping)
            return

    def _stop_all(self) -> Work:
        count = 0
        while self._watches:
            self._watches.popitem()[1].stop()
            count += 1
            if count % STOPPED_PER_STEP == 0:
                yield None

    def _fail(self, error: V3Error) -> None:
        self.on_cancel()
        self.call.fail(error)

    def crash(self, error: Exception) -> None:
        """Close the stream after a bug in event delivery. Safe to call during a write."""
        self.on_cancel()
        self.service.crash_later(self.call, error)

    def _admit(self, request: WatchCreateRequest) -> None:
        """Create a watch if the client has enough budget and is permitted to read the keys."""
        if not self.call.hold(_size_of(request)):
            self._send_refusal(_reason(V3Error(*TOO_MANY_REQUESTS)))
            return
        service, guard = self.service, self.service.guard
        refuse = partial(self._refuse_user, request)
        self._is_admitting = True
        # A stream's token cannot be replaced, so a login that has outlived it for the open watches
        # also serves the new one.
        login = self._login
        if login is None or login.revision is None or not self._watches:
            login = None
        create = partial(self._create, login)
        if guard.auth.enabled or not token_of(self.call):
            guard.admit(request, self.call, create, refuse, login)
            return
        # The client sent a token, so auth may have been enabled without this member knowing yet.
        # Catch up first, or the watch would be created without a user and cancelled later.
        admit = partial(guard.admit_now, request, self.call, create, refuse, login=login)
        service.server.read_index(admit, self.call, request)

    def _create(self, login: Login | None, request: WatchCreateRequest, call: Call) -> None:
        self._is_admitting = False
        key, range_end = request.key or b"\0", request.range_end
        if not self._delivery.is_open:
            return  # The client disconnected during the permission check.
        if range_end and range_end != b"\0" and range_end <= key:
            self._refuse(request, EMPTY_RANGE)
        elif request.start_revision < 0:
            self._refuse(request, COMPACTED[1])
        elif request.watch_id and request.watch_id in self._watches:
            self._refuse(request, DUPLICATE_ID)
        else:
            watch_id = request.watch_id or self._free_id()
            self._progress = 0
            if login is None:
                login = self.service.guard.login_of(call)
            self._login = login
            watch = OneWatch(self, self._delivery, watch_id, key, request, login)
            self._watches[watch_id] = watch
            if (auditor := self.service.guard.auditor) is not None:
                auditor.on_watch(request, call, login.user)
            self.call.send(WatchResponse(self.service.header(), watch_id, created=True))
            watch.start()
            if request.progress_notify:
                self._start_timer()

    def _refuse(self, request: WatchCreateRequest, reason: str) -> None:
        self.call.release(_size_of(request))
        self._send_refusal(reason)

    def _send_refusal(self, reason: str) -> None:
        header = self.service.header()
        self.call.send(
            WatchResponse(header, NO_WATCH, created=True, canceled=True, cancel_reason=reason)
        )

    def _refuse_user(self, request: WatchCreateRequest, error: V3Error) -> None:
        self._is_admitting = False
        if error.code == UNAVAILABLE:
            self._fail(error)  # The client will retry, possibly on another member.
        elif self._needs_login(error):
            self._ask_for_login(error)
        else:
            self._refuse(request, _reason(error))

    def _needs_login(self, error: V3Error) -> bool:
        if self._login is None:
            return self.service.stale_tokens.may_be_replaced(self.call, error)
        return self._login.is_stale(error)

    def _ask_for_login(self, error: V3Error) -> None:
        """Close the stream, so that the client logs in again and resumes all its watches.

        A stream's token cannot be replaced, and Go's client never retries a cancelled watch.
        """
        for watch in self.watches():
            watch.report_resumption_point()
        if self._delivery.is_open:
            self._fail(V3Error(UNAVAILABLE, error.message))

    def _free_id(self) -> int:
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    def _cancel(self, request: WatchCancelRequest) -> None:
        if request.watch_id in self._watches:
            self._remove(request.watch_id)
            self.call.send(WatchResponse(self.service.header(), request.watch_id, canceled=True))

    def _remove(self, watch_id: int) -> None:
        watch = self._watches.pop(watch_id)
        watch.stop()
        self.call.release(_size_of(watch.request))
        self._delivery.forget(watch)

    def end_revoked(self, watch_id: int, error: V3Error) -> None:
        """Cancel a watch whose user no longer has permission, unless only the login is stale."""
        watch = self._watches[watch_id]
        self.service.guard.record_denial(watch.request, self.call, error, watch.login.user)
        if watch.login.is_stale(error):
            self._ask_for_login(error)
            return
        self._remove(watch_id)
        header = self.service.header()
        self.call.send(WatchResponse(header, watch_id, canceled=True, cancel_reason=_reason(error)))

    def end_compacted(self, watch_id: int) -> None:
        """Cancel a watch that needs a compacted revision."""
        self._remove(watch_id)
        # Clear the revision as etcd does, so that no client mistakes this for a progress report.
        header = self.service.header_at(0)
        compact_revision = self.service.store.compact_revision
        self.call.send(
            WatchResponse(header, watch_id, canceled=True, compact_revision=compact_revision)
        )

    # ---------------------------------------------------------------------------------- progress

    def _report_progress(self) -> None:
        """Send the revision up to which all watches have received all events.

        As in etcd, nothing is sent while any watch is behind, so the client has to ask again.
        Nothing is sent to a stalled client either.
        """
        if self._auth_revision != self.service.guard.auth.revision_in_force:
            self._auth_revision = self.service.guard.auth.revision_in_force
            self._progress = 0
            for watch in self._watches.values():
                watch.recheck()
        if self._progress != self.service.store.revision:
            if self._behind is None or not self._behind.is_behind:
                self._behind = next(
                    (watch for watch in self._watches.values() if watch.is_behind), None
                )
            if self._behind is not None:
                return
            self._progress = self.service.store.revision
        if self._watches and self._delivery.is_open and self._delivery.has_room:
            self.call.send(WatchResponse(self.service.header(), NO_WATCH))

    def _start_timer(self) -> None:
        if self._progress_timer is None and self._delivery.is_open:
            seconds = self.service.config.watch_progress_seconds
            self._progress_timer = Timer(self.service.scheduler, seconds, self._notify_idle_watches)

    def _notify_idle_watches(self) -> None:
        self._progress_timer = None
        self.service.scheduler.add(self._notify([*self._watches]), self.call)

    def _notify(self, ids: list[int]) -> Work:
        for count, watch_id in enumerate(ids, start=1):
            if not self._delivery.is_open:
                return
            watch = self._watches.get(watch_id)
            if watch is not None and watch.request.progress_notify:
                watch.recheck()
                if watch.is_idle and not watch.is_behind and self._delivery.has_room:
                    self.call.send(WatchResponse(self.service.header(), watch_id))
                watch.is_idle = True
                self._start_timer()
            if count % IDLE_PER_STEP == 0:
                yield None


def _size_of(request: WatchCreateRequest) -> int:
    """Return the bytes to charge for a watch. The key counts twice, as the store copies it."""
    return WATCH_BYTES + 2 * len(request.key) + len(request.range_end) + 8 * len(request.filters)


def _waiting_size(request: WatchRequest) -> int:
    return WATCH_BYTES if request.create_request is None else _size_of(request.create_request)


def _reason(error: V3Error) -> str:
    """Format an error as the cancel reason that clients parse."""
    return f"rpc error: code = {_CODES[error.code]} desc = {error.message}"
