"""The service Watch. One stream has any number of watches.

The store notifies a watch of each change while it is applied, so events are in order and complete.
A watch that cannot receive them now is behind. It reads the changes from the history later, a few
per time slice, and only when its client has read enough. So a stalled client costs little, and is
kept until its revision is compacted. Watches of past revisions start in the same way.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from pyetcd.config import Config
from pyetcd.errors import EtcdError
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
from pyetcd.v3.messages import Encoded, Message
from pyetcd.v3.messages.rpc import (
    ResponseHeader,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.leader_check import LeaderCheck
from pyetcd.v3.services.service import Service
from pyetcd.v3.services.watch_events import Events
from pyetcd.v3.store import Change, RangeWatcher, Store
from pyetcd.v3.store.readers import Reader
from pyetcd.v3.transport.call import Call, charge

# The past changes that a watch examines in one step
HISTORY_LIMIT: Final[StepSize] = 1000
# What a stream of watches counts towards its client's budget, and a watch besides its keys
STREAM_BYTES: Final = 1200
WATCH_BYTES: Final = 1400
# The time between two notifications of progress if none is set, and the shortest time, as in etcd
DEFAULT_PROGRESS_SECONDS: Final = 600.0
MIN_PROGRESS_SECONDS: Final = 0.1
# A step of a stream whose watches catch up ends after so many of them, or so many bytes.
WATCHES_PER_STEP: Final[StepSize] = 20
_BYTES_PER_STEP: Final[StepSize] = 1 << 18

# While the watches of a stream catch up, the changes that they need stay for so many steps after a
# compaction. Not longer, because the history of a member that is always late would fill its memory.
KEPT_STEPS: Final[StepSize] = 2000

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
        # The newest changes, and the responses with them. Watches with equal ids share these.
        self._changes: list[Change] = []
        self._revision = 0
        self._responses: dict[int, Encoded] = {}

    def watch(self, call: Call) -> "WatchStream":
        """Begin a stream of watches."""
        charge(call, STREAM_BYTES)
        return WatchStream(self, call)

    def header_at(self, revision: int) -> ResponseHeader:
        """Return the header for a watch that has all events up to `revision`.

        Clients resume after the revision in a header, so it must not be ahead of the events.
        """
        header = self.header()
        header.revision = revision
        return header

    def response(
        self, watch_id: int, revision: int, changes: list[Change], *, with_prev_kv: bool
    ) -> Encoded:
        """Return the response that tells a watch of its changes up to `revision`."""
        if changes is not self._changes or revision != self._revision:
            self._changes, self._revision, self._responses = changes, revision, {}
        # A number, because thousands of watches look for the same response.
        key = 2 * watch_id + with_prev_kv
        response = self._responses.get(key)
        if response is None:
            head = WatchResponse(self.header_at(revision), watch_id).encode()
            events = [change.encode(with_prev_kv=with_prev_kv) for change in changes]
            response = Encoded(b"".join([head, *events]))
            self._responses[key] = response
        return response


class WatchStream:
    """The watches of one call. They continue when the client ends its requests."""

    def __init__(self, service: WatchService, call: Call) -> None:
        self.service = service
        self.call = call
        self._watches: dict[int, OneWatch] = {}
        self._next_id = 0
        # Those that catch up
        self._late: OrderedDict[OneWatch, None] = OrderedDict()
        self._is_catching_up = False
        # Keeps the changes that they need from being discarded, for so many more steps
        self._history: Reader | None = None
        self._kept_steps = 0
        self._sent_bytes = 0
        # Whether a large response is being encoded. All events of the stream wait for it.
        self._is_sending = False
        # Follows that response if its watch is cancelled meanwhile, so that no events come later.
        self._cancellation: WatchResponse | None = None
        self._progress_timer: Timer | None = None
        # The last revision of which all watches have received all events; 0 after a new watch.
        # Otherwise, each of a thousand requests for progress would examine all watches.
        self._progress = 0
        # A watch that was behind
        self._behind: OneWatch | None = None
        self._is_open = True
        call.patience_seconds = FOREVER
        service.leader_check.add(call, self._fail)
        service.guard.add_stream(call)

    def on_message(self, request: WatchRequest) -> None:
        if request.create_request is not None:
            self._admit(request.create_request)
        elif request.cancel_request is not None:
            self._cancel(request.cancel_request)
        elif request.progress_request is not None:
            self._report_progress()

    def on_end(self) -> None: ...

    def on_cancel(self) -> None:
        self._is_open = False
        self.service.leader_check.remove(self.call)
        self._late.clear()
        if self._progress_timer is not None:
            self._progress_timer.cancel()
        self.service.guard.remove_stream(self.call)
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
        if guard.auth.enabled or not self.call.metadata("token"):
            guard.admit(request, self.call, self._create, refuse)
            return
        # The client has a token, so this member may not know yet that auth is enabled. Later, it
        # would end the watch, which would have no user.
        admit = partial(guard.admit_now, request, self.call, self._create, refuse)
        service.server.read_index(admit)

    def _create(self, request: WatchCreateRequest, call: Call) -> None:
        key, range_end = request.key or b"\0", request.range_end
        if not self._is_open:
            return  # The client has left during the check of its permission.
        if range_end and range_end != b"\0" and range_end <= key:
            self._refuse(request, EMPTY_RANGE)
        elif request.start_revision < 0:
            self._refuse(request, COMPACTED[1])
        elif request.watch_id in self._watches and request.watch_id:
            self._refuse(request, DUPLICATE_ID)
        else:
            watch_id = request.watch_id or self._free_id()
            self._progress = 0
            watch = OneWatch(self, watch_id, key, request)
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
            is_sending = self._watches[request.watch_id].is_sending
            self._remove(request.watch_id)
            response = WatchResponse(self.service.header(), request.watch_id, canceled=True)
            if is_sending:
                self._cancellation = response
            else:
                self.call.send(response)

    def _remove(self, watch_id: int) -> None:
        watch = self._watches.pop(watch_id)
        watch.stop()
        self.call.release(_size_of(watch.request))
        self._late.pop(watch, None)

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

    # ------------------------------------------------------------------------------ late watches

    @property
    def has_room(self) -> bool:
        """Whether the stream can take more events."""
        if not self._is_open:
            return True
        if self.call.is_backlogged:
            # A client can stall for ever, so it must not hold up a compaction.
            self._release_history()
            return False
        return not self._is_sending

    def send_events(self, response: Encoded) -> None:
        """Send a response with some events."""
        if self._is_open:
            self._sent_bytes += len(response.prefixed)
            self.call.send(response)

    def send_large(self, responses: Iterator[Message | None], done: Callable[[], None]) -> None:
        """Send one large response or its fragments, and call `done`."""
        if self._is_open:
            self._is_sending = True
            self.call.send_in_steps(responses, partial(self._on_sent, done))

    def _on_sent(self, done: Callable[[], None]) -> None:
        self._is_sending = False
        cancellation, self._cancellation = self._cancellation, None
        if cancellation is not None and self._is_open:
            self.call.send(cancellation)
        done()

    def continue_later(self, watch: "OneWatch") -> None:
        """Let a watch catch up in later time slices."""
        if not self._is_open:
            return  # `_stop_all` is going to stop it.
        self._late[watch] = None
        if not self._is_catching_up:
            self._is_catching_up = True
            self._kept_steps = KEPT_STEPS
            # Now, because the next command can be a compaction. But not while the store frees the
            # changes before an earlier one, which could wait for ever.
            if not self.service.store.is_discarding:
                self._history = self.service.store.keep_history()
            self.service.scheduler.add(self._catch_up(), self.call)

    def _catch_up(self) -> Work:
        """Serve the late watches round-robin until none is left, as fast as the client reads."""
        while self._late:
            self._continue_some()
            self._kept_steps -= 1
            if not self._kept_steps:
                self._release_history()
            yield self
        self._is_catching_up = False
        self._release_history()

    def _release_history(self) -> None:
        if self._history is not None:
            self._history.release()
            self._history = None

    def _continue_some(self) -> None:
        self._sent_bytes = 0
        for _ in range(WATCHES_PER_STEP):
            if not self._late or self._sent_bytes > _BYTES_PER_STEP or not self.has_room:
                return
            watch = self._late.popitem(last=False)[0]
            if watch.catch_up():
                # It has used the time of this step. The changes of a revision stay in memory until
                # it has all of them, so only one watch at a time is in the middle.
                self._late[watch] = None
                self._late.move_to_end(watch, last=not watch.is_within_revision)
                return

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
        if self._watches and self._is_open and self.has_room:
            self.call.send(WatchResponse(self.service.header(), NO_WATCH))

    def _start_timer(self) -> None:
        if self._progress_timer is None and self._is_open:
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
            if not self._is_open:
                return
            watch = self._watches.get(watch_id)
            if watch is not None and watch.wants_progress:
                if watch.is_idle and not watch.is_behind and self.has_room:
                    self.call.send(WatchResponse(self.service.header(), watch_id))
                watch.is_idle = True
                self._start_timer()
            if count % IDLE_PER_STEP == 0:
                yield None


class OneWatch:
    """One watch: a key or a range, and the options of its events."""

    def __init__(
        self, stream: WatchStream, watch_id: int, key: bytes, request: WatchCreateRequest
    ) -> None:
        self.wants_progress = request.progress_notify
        # Whether it had no events since the last progress notification
        self.is_idle = True
        self._stream = stream
        self._store = stream.service.store
        self._id = watch_id
        self.request = request
        self._guard = stream.service.guard
        self._login = self._guard.login_of(stream.call)
        # The revision of users and roles at which the user had permission
        self._auth_revision = self._guard.auth.revision_in_force
        self._events = Events(watch_id, request, stream.service.config.max_request_bytes)
        self._start_revision = request.start_revision
        first = request.start_revision or self._store.revision + 1
        self._watcher = RangeWatcher(
            key,
            request.range_end,
            first,
            self._on_changes,
            self.continue_later,
            self._is_ready,
            stream.crash,
        )
        # Whether it sends a large response, after which it catches up again
        self.is_sending = False
        # Whether its events come from the history right now
        self._is_late = False
        self._is_stopped = False

    @property
    def is_behind(self) -> bool:
        """Whether it has to receive events up to the current revision, or begins after that."""
        return self._store.is_behind(self._watcher) or (
            self._start_revision > self._store.revision and not self._is_stopped
        )

    @property
    def is_within_revision(self) -> bool:
        """Whether the next past event belongs to the same revision as the last one."""
        return self._watcher.examined > 0

    def start(self) -> None:
        """Send past events, if there are any, and then each new one."""
        if self._watcher.next_revision > self._store.revision:
            self._store.watch(self._watcher, HISTORY_LIMIT)
        else:
            self.continue_later()

    def stop(self) -> None:
        """Send no more events."""
        self._is_stopped = True
        self._store.unwatch(self._watcher)
        # Otherwise, a cycle of references would keep both in memory.
        self._watcher.forget_callbacks()

    def continue_later(self) -> None:
        """Send the events since `next_revision`."""
        if not self._is_stopped:
            self._store.suspend(self._watcher)
            self._stream.continue_later(self)

    def catch_up(self) -> bool:
        """Send some past events; return whether there are more.

        If there are none, the store notifies the watch of each change from now on.
        """
        if self._is_stopped:
            return False
        if not self._is_permitted():
            # Look again when this member knows the newest users and roles.
            self._stream.service.server.read_index(self._on_caught_up)
            return False
        self._is_late = True
        try:
            is_complete = self._store.watch(self._watcher, HISTORY_LIMIT)
        except V3Error:
            self._stream.end_compacted(self._id)
            return False
        self._is_late = False
        return not is_complete and not self.is_sending

    def _is_ready(self) -> bool:
        """Tell whether it can send more events now."""
        is_current = self._auth_revision == self._guard.auth.revision_in_force
        return self._stream.has_room and (is_current or self._is_permitted())

    def _is_permitted(self) -> bool:
        """Tell whether the user may receive more events, as far as this member knows."""
        revision = self._guard.auth.revision_in_force
        if self._auth_revision != revision:
            if self._check_permission() is not None:
                return False
            self._auth_revision = revision
        return True

    def _check_permission(self) -> V3Error | None:
        """Return the reason why the user may not receive more events, or None."""
        try:
            self._guard.check_login(self.request, self._login)
        except V3Error as error:
            return error
        return None

    def _on_caught_up(self, unconfirmed: EtcdError | None) -> None:
        refusal = self._check_permission() if unconfirmed is None else None
        if self._is_stopped:
            return
        if refusal is None:
            self.continue_later()
        else:
            self._stream.end_revoked(self._id, refusal)

    def _on_changes(self, revision: int, changes: list[Change]) -> None:
        """Send some changes."""
        events = self._events
        if events.are_filtered:
            changes = events.select(changes)
            if not changes:
                return
        self.is_idle = False
        self._store.event_count += len(changes)
        stream = self._stream
        # Watchers that are up to date share the encoded form of a single change, however large.
        if (len(changes) > 1 or self._is_late) and events.are_large(changes):
            self.is_sending = True
            self._store.suspend(self._watcher)
            header = stream.service.header_at(revision)
            stream.send_large(events.large_responses(header, changes), self._on_sent)
        else:
            stream.send_events(
                stream.service.response(
                    self._id, revision, changes, with_prev_kv=events.with_prev_kv
                )
            )

    def _on_sent(self) -> None:
        self.is_sending = False
        self.continue_later()


def _size_of(request: WatchCreateRequest) -> int:
    """Return what a watch counts. The store keeps another copy of the prefix of a range."""
    return WATCH_BYTES + 2 * len(request.key) + len(request.range_end) + 8 * len(request.filters)


def _reason(error: V3Error) -> str:
    """Return the text from which clients learn why a watch is refused."""
    return f"rpc error: code = {_CODES[error.code]} desc = {error.message}"
