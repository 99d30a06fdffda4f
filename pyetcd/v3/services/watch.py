"""The service Watch: the requests of a stream, which create and cancel watches or ask for progress.

One stream has any number of watches. `watch_delivery.py` sends their events.
"""

from collections import deque
from functools import partial
from typing import Final

from pyetcd.config import Config
from pyetcd.http.outbox import FOREVER
from pyetcd.scheduler import Timer, Work
from pyetcd.server.server import MemberServer
from pyetcd.step_size import StepSize
from pyetcd.v3.errors import (
    COMPACTED,
    INVALID_ARGUMENT,
    PERMISSION_DENIED,
    RESOURCE_EXHAUSTED,
    TOO_MANY_REQUESTS,
    UNAUTHENTICATED,
    UNAVAILABLE,
    V3Error,
)
from pyetcd.v3.messages.rpc import (
    WatchCancelRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.leader_check import LeaderCheck
from pyetcd.v3.services.service import Service
from pyetcd.v3.services.watch_delivery import Delivery, OneWatch
from pyetcd.v3.services.watch_events import SharedResponses
from pyetcd.v3.store import Store
from pyetcd.v3.transport.call import Call, charge

# What a stream of watches counts towards its client's budget, and a watch besides its keys
STREAM_BYTES: Final = 1200
WATCH_BYTES: Final = 1400
# The time between two notifications of progress if none is set, and the shortest time, as in etcd
DEFAULT_PROGRESS_SECONDS: Final = 600.0
MIN_PROGRESS_SECONDS: Final = 0.1
# The watches whose progress is sent in one step
IDLE_PER_STEP: Final[StepSize] = 200
# The watches of an ended stream that are stopped in one step
STOPPED_PER_STEP: Final[StepSize] = 100

# Instead of the id of a watch: the watch was refused, or the response is about all watches.
NO_WATCH: Final = -1
EMPTY_RANGE: Final = "mvcc: watcher range is empty"
DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"
# The codes of refusals, as Go writes them
_CODES: Final = {
    INVALID_ARGUMENT: "InvalidArgument",
    PERMISSION_DENIED: "PermissionDenied",
    RESOURCE_EXHAUSTED: "ResourceExhausted",
    UNAUTHENTICATED: "Unauthenticated",
}


class WatchService(Service):
    """The methods of the service."""

    def __init__(
        self,
        server: MemberServer,
        store: Store,
        config: Config,
        guard: Guard,
        leader_check: LeaderCheck,
    ) -> None:
        super().__init__(server, store, config, guard)
        self.leader_check = leader_check
        self.responses = SharedResponses(self)
        store.run_later = self.scheduler.add
        # The open ones
        self.streams: dict[WatchStream, None] = {}

    def watch(self, call: Call) -> "WatchStream":
        """Begin a stream of watches."""
        charge(call, STREAM_BYTES)
        return WatchStream(self, call)


class WatchStream:
    """The watches of one call. They continue when the client ends its requests."""

    def __init__(self, service: WatchService, call: Call) -> None:
        self.service = service
        self.call = call
        self._watches: dict[int, OneWatch] = {}
        self._next_id = 0
        self._delivery = Delivery(service, service.responses, call)
        self._progress_timer: Timer | None = None
        # The last revision of which all watches have received all events; 0 after a new watch.
        # Otherwise, each of a thousand requests for progress would examine all watches.
        self._progress = 0
        # A watch that was behind
        self._behind: OneWatch | None = None
        # A refusal has no watch ID, so clients match responses to requests by their order. While a
        # permission is being confirmed, later requests therefore wait.
        self._is_admitting = False
        self._waiting: deque[WatchRequest] | None = None
        call.patience_seconds = FOREVER
        service.leader_check.add(call, self._fail)
        service.guard.add_stream(call)
        service.streams[self] = None

    def watches(self) -> "list[OneWatch]":
        """Return the current watches."""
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
            # There are more than it can stop at once.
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
        """End the stream because of a bug in sending an event, while the store applies a write."""
        self.on_cancel()
        self.service.crash_later(self.call, error)

    def _admit(self, request: WatchCreateRequest) -> None:
        """Create a watch if the client has the budget and the permission for it."""
        if not self.call.hold(_size_of(request)):
            self._send_refusal(_reason(V3Error(*TOO_MANY_REQUESTS)))
            return
        service, guard = self.service, self.service.guard
        refuse = partial(self._refuse_user, request)
        self._is_admitting = True
        if guard.auth.enabled or not self.call.metadata("token"):
            guard.admit(request, self.call, self._create, refuse)
            return
        # The client has a token, so this member may not know yet that auth is enabled. Later, it
        # would end the watch, which would have no user.
        admit = partial(guard.admit_now, request, self.call, self._create, refuse)
        service.server.read_index(admit)

    def _create(self, request: WatchCreateRequest, call: Call) -> None:
        self._is_admitting = False
        key, range_end = request.key or b"\0", request.range_end
        if not self._delivery.is_open:
            return  # The client has left during the check of its permission.
        if range_end and range_end != b"\0" and range_end <= key:
            self._refuse(request, EMPTY_RANGE)
        elif request.start_revision < 0:
            self._refuse(request, COMPACTED[1])
        elif request.watch_id and request.watch_id in self._watches:
            self._refuse(request, DUPLICATE_ID)
        else:
            watch_id = request.watch_id or self._free_id()
            self._progress = 0
            watch = OneWatch(self, self._delivery, watch_id, key, request)
            self._watches[watch_id] = watch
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
            self._fail(error)  # The client tries again, also on other members.
        else:
            self._refuse(request, _reason(error))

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
        """Cancel a watch whose user has lost the permission."""
        self._remove(watch_id)
        header = self.service.header()
        self.call.send(WatchResponse(header, watch_id, canceled=True, cancel_reason=_reason(error)))

    def end_compacted(self, watch_id: int) -> None:
        """Cancel a watch that needs a compacted revision."""
        self._remove(watch_id)
        header = self.service.header()
        # As in etcd, so that no client takes this response for progress
        header.revision = 0
        compact_revision = self.service.store.compact_revision
        self.call.send(
            WatchResponse(header, watch_id, canceled=True, compact_revision=compact_revision)
        )

    # ---------------------------------------------------------------------------------- progress

    def _report_progress(self) -> None:
        """Send the revision up to which all watches have received all events.

        As in etcd, there is no response if one of them has not. Clients ask again. A client that
        does not read its responses gets no more of them.
        """
        if self._progress != self.service.store.revision:
            if self._behind is None or not self._behind.is_behind:
                self._behind = next((it for it in self._watches.values() if it.is_behind), None)
            if self._behind is not None:
                return
            self._progress = self.service.store.revision
        if self._watches and self._delivery.is_open and self._delivery.has_room:
            self.call.send(WatchResponse(self.service.header(), NO_WATCH))

    def _start_timer(self) -> None:
        if self._progress_timer is None and self._delivery.is_open:
            seconds = self.service.config.watch_progress_seconds or DEFAULT_PROGRESS_SECONDS
            self._progress_timer = Timer(
                self.service.scheduler,
                max(seconds, MIN_PROGRESS_SECONDS),
                self._notify_idle_watches,
            )

    def _notify_idle_watches(self) -> None:
        """Send the progress of each watch that wants it, and that had no events since last time."""
        self._progress_timer = None
        self.service.scheduler.add(self._notify([*self._watches]), self.call)

    def _notify(self, ids: list[int]) -> Work:
        for count, watch_id in enumerate(ids, start=1):
            if not self._delivery.is_open:
                return
            watch = self._watches.get(watch_id)
            if watch is not None and watch.wants_progress:
                if watch.is_idle and not watch.is_behind and self._delivery.has_room:
                    self.call.send(WatchResponse(self.service.header(), watch_id))
                watch.is_idle = True
                self._start_timer()
            if count % IDLE_PER_STEP == 0:
                yield None


def _size_of(request: WatchCreateRequest) -> int:
    """Return what a watch counts. The store keeps another copy of the prefix of a range."""
    return WATCH_BYTES + 2 * len(request.key) + len(request.range_end) + 8 * len(request.filters)


def _waiting_size(request: WatchRequest) -> int:
    return WATCH_BYTES if request.create_request is None else _size_of(request.create_request)


def _reason(error: V3Error) -> str:
    """Return the text from which clients learn why a watch is refused."""
    return f"rpc error: code = {_CODES[error.code]} desc = {error.message}"
