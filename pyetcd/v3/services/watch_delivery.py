"""Delivers watch events at the pace at which the client reads them.

The store notifies a watch of each change as it is applied, so events are complete and in order. A
watch that cannot send events falls behind instead of buffering them, so a stalled client costs
little and stays connected until a revision that it needs is compacted. Once the client has read
enough, the watch reads the missed changes from the history, a few per time slice. A watch that
starts at a past revision catches up in the same way.
"""

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from pyetcd.base.scheduler import Retry, Work
from pyetcd.base.step_size import StepSize
from pyetcd.http.reservation import Reservation
from pyetcd.protocol.messages import Encoded, Parts
from pyetcd.protocol.messages.rpc import WatchCreateRequest, WatchResponse
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.memory.readers import Pin, with_cleanup
from pyetcd.v3.services.guard import Login
from pyetcd.v3.services.pagination import whole_bytes
from pyetcd.v3.services.service import Service
from pyetcd.v3.services.slow_readers import pin_events
from pyetcd.v3.services.watch_events import Events, SharedResponses
from pyetcd.v3.store import KeyChanges, RangeWatcher
from pyetcd.v3.store.resumption import MAX_REBUILT_EVENTS
from pyetcd.v3.transport.call import Call

# The number of past changes that a watch sends per step, and of keys that it examines
HISTORY_LIMIT: Final[StepSize] = 250
# The memory reserved per change of a large revision, which is collected in full before it is sent
_CHANGE_BYTES: Final = 100
# The maximum number of watches served and bytes sent in one catch-up step
WATCHES_PER_STEP: Final[StepSize] = 20
_BYTES_PER_STEP: Final[StepSize] = 1 << 18


class Owner(Protocol):
    """The stream that created a watch, which is notified when the watch cannot continue."""

    def end_revoked(self, watch_id: int, error: V3Error) -> None: ...

    def end_compacted(self, watch_id: int) -> None: ...

    def crash(self, error: Exception) -> None: ...


class Delivery:
    """Shares the connection of one stream among its watches."""

    def __init__(self, service: Service, responses: SharedResponses, call: Call) -> None:
        self.service = service
        self.responses = responses
        self.call = call
        self.is_open = True
        # The watches that are catching up
        self._late: OrderedDict[OneWatch, None] = OrderedDict()
        self._is_catching_up = False
        # Pins the changes that the watches in `_late` need, unless the client is not reading
        self._history: Pin | None = None
        self._sent_bytes = 0
        # Whether a large response is being sent, which blocks all other events on the stream
        self._is_sending = False
        # Memory for a large revision, while the first watch in `_late` collects and sends it
        self._reservation: Reservation | None = None

    def close(self) -> None:
        self.is_open = False
        self._late.clear()
        self._release()

    def forget(self, watch: OneWatch) -> None:
        """Remove a stopped watch from the catch-up queue."""
        if next(iter(self._late), None) is watch and not self._is_sending:
            self._release()
        self._late.pop(watch, None)

    def _release(self) -> None:
        if self._reservation is not None:
            self._reservation.release()
            self._reservation = None

    @property
    def has_room(self) -> bool:
        """Whether the stream can accept more events."""
        return not self.is_open or not (self._is_sending or self.call.is_backlogged)

    def _try_to_continue(self) -> bool:
        """Return whether the late watches can continue, once any memory they need is reserved."""
        call = self.call
        if call.is_backlogged or (self._is_sending and not call.has_room):
            # Unpin the history, so that a stalled client cannot hold up compaction forever.
            self._unpin()
            # The changes that a watch has collected so far are not pinned, so nothing else would
            # stop it from retaining them, and the values that they replaced.
            first = next(iter(self._late), None)
            if first is not None and first.is_within_revision and call.is_stalled:
                if first.next_revision < self.service.store.compact_revision:
                    call.give_up("has stalled at a revision that is now compacted")
        if self._reservation is None:
            return self.has_room
        if not self.has_room and not self._reservation.is_acquired:
            # Leave the queue, or stalled streams would be reset for memory that nobody can use.
            self._release()
        return self.has_room and self._reservation.acquire()

    def send_events(self, response: Encoded) -> None:
        if self.is_open:
            self._sent_bytes += len(response.prefixed)
            self.call.send(response)

    def send_large(
        self,
        watcher: RangeWatcher,
        changes: KeyChanges,
        response: Parts,
        done: Callable[[], None],
    ) -> None:
        """Send a large response that carries `changes`, and call `done` once it has been sent."""
        response.is_short = True
        response.is_reserved = self._reservation is not None and self._reservation.is_acquired
        size = 0 if response.is_reserved else _CHANGE_BYTES * min(len(changes), HISTORY_LIMIT)
        if not self.call.hold(size):
            self.call.give_up("has too many watches that wait for large events")
        elif self.is_open:
            self._is_sending = True
            # A large batch never spans revisions (see `History.read`), so pinning one is enough.
            revision, store = next(iter(changes)).kv.mod_revision, self.service.store
            key, range_end = watcher.key, watcher.range_end
            if len(changes) <= HISTORY_LIMIT:
                keys = [change.kv.key for change in changes]
                key, range_end = min(keys), max(keys) + b"\0"
            response.pins = pin_events(key, range_end, revision, self.call, store)
            self.call.send_large(response, partial(self._on_sent, size, done))

    def _on_sent(self, size: int, done: Callable[[], None]) -> None:
        self._is_sending = False
        self.call.release(size)
        self._release()
        done()

    def continue_later(self, watch: OneWatch) -> None:
        """Queue a watch to catch up in later time slices."""
        if not self.is_open:
            return  # The stream is about to stop the watch.
        self._late[watch] = None
        if not self._is_catching_up:
            self._is_catching_up = True
            # Pin the changes immediately, because the next command may be a compaction.
            self._history = self.service.store.pin_missed_changes()
            if self._history is not None:
                self._history.release_under_pressure()
            work = with_cleanup(self._catch_up(), self._end_catch_up)
            self.service.scheduler.add(work, self.call)

    def _catch_up(self) -> Work:
        """Serve the lagging watches round-robin until all have caught up, at the client's pace."""
        while self._late:
            self._continue_some()
            yield Retry(self._try_to_continue)

    def _end_catch_up(self) -> None:
        self._is_catching_up = False
        self._unpin()

    def _unpin(self) -> None:
        if self._history is not None:
            self._history.release()

    def _reserve(self, watch: OneWatch) -> bool:
        """Reserve memory if the watch's next revision is large. Return whether it can proceed."""
        if self._reservation is None:
            count = self.service.store.count_changes(watch.next_revision)
            if watch.is_rebuilding:
                count = MAX_REBUILT_EVENTS
            if count <= HISTORY_LIMIT:
                return True
            # The watch will finish quickly if it matches none of these changes, so set `is_short`
            # to keep the reservation from queueing behind large range responses.
            size = _CHANGE_BYTES * count
            self._reservation = Reservation(self.call.account, size, self.call, is_short=True)
        return self._reservation.acquire()

    def _continue_some(self) -> None:
        self._sent_bytes = 0
        for _ in range(WATCHES_PER_STEP):
            if not self._late or self._sent_bytes > _BYTES_PER_STEP or not self.has_room:
                return
            if not self._reserve(next(iter(self._late))):
                return
            watch = self._late.popitem(last=False)[0]
            has_more = watch.catch_up()
            if not self._is_sending and not (has_more and watch.is_within_revision):
                self._release()
            if has_more:
                # A watch that is partway through a revision holds the changes so far in memory.
                # Requeue it at the front, so that only one watch at a time is in this state.
                self._late[watch] = None
                self._late.move_to_end(watch, last=not watch.is_within_revision)
                return


class OneWatch:
    def __init__(
        self,
        owner: Owner,
        delivery: Delivery,
        watch_id: int,
        key: bytes,
        request: WatchCreateRequest,
        login: Login,
    ) -> None:
        # Whether the watch has had no events since the last progress notification
        self.is_idle = True
        self._owner = owner
        self._delivery = delivery
        self._store = delivery.service.store
        self._id = watch_id
        self.request = request
        self._guard = delivery.service.guard
        self.login = login
        # The auth revision at which the user's permission was last verified
        self._auth_revision = self._guard.auth.revision_in_force
        self._events = Events(watch_id, request, delivery.service.config.max_request_bytes)
        first = request.start_revision or self._store.revision + 1
        # The revision of the latest events sent, or the one before the watch's start
        self._sent_revision = first - 1
        self._watcher = RangeWatcher(
            key,
            request.range_end,
            first,
            self._on_changes,
            self.continue_later,
            self._is_ready,
            owner.crash,
        )
        self._watcher.wants_puts = self._events.have_puts
        self._watcher.wants_deletions = self._events.have_deletions
        self._watcher.wants_prev_kv = request.prev_kv
        # Whether a large response is being sent, after which the watch must catch up again
        self.is_sending = False
        self._is_stopped = False

    @property
    def is_behind(self) -> bool:
        """Whether the watch has undelivered events or starts at a future revision."""
        return self._store.is_behind(self._watcher) or (
            self.request.start_revision > self._store.revision and not self._is_stopped
        )

    @property
    def is_within_revision(self) -> bool:
        """Whether the watch has examined some, but not all, of the changes in `next_revision`."""
        return self._watcher.examined > 0 or self._watcher.received is not None

    @property
    def is_rebuilding(self) -> bool:
        """Whether the watch is collecting the events of a compacted revision in several steps."""
        return self._watcher.proven is not None and self._watcher.received is not None

    @property
    def next_revision(self) -> int:
        """The first revision whose events have not all been delivered."""
        return self._watcher.next_revision

    def start(self) -> None:
        """Send any past events, and then each new event as it happens."""
        if self._watcher.next_revision > self._store.revision:
            self._store.watch(self._watcher, HISTORY_LIMIT)
        else:
            self.continue_later()

    def stop(self) -> None:
        self._is_stopped = True
        self._store.unwatch(self._watcher)
        # Break the reference cycle between the watch and its watcher.
        self._watcher.forget_callbacks()

    def continue_later(self) -> None:
        """Suspend live delivery, and schedule a catch-up from `next_revision`."""
        if not self._is_stopped:
            self._store.suspend(self._watcher)
            self._delivery.continue_later(self)

    def catch_up(self) -> bool:
        """Send a batch of past events, and return whether more remain.

        Once none remain, the store notifies the watch of each change directly.
        """
        if self._is_stopped:
            return False
        if not self._is_permitted():
            # Check again once this member's users and roles are up to date.
            self._delivery.service.server.read_index(self._on_caught_up)
            return False
        try:
            is_complete = self._store.watch(self._watcher, HISTORY_LIMIT)
        except V3Error:
            self._owner.end_compacted(self._id)
            return False
        return not is_complete and not self.is_sending

    def recheck(self) -> None:
        """Suspend an idle watch that may have lost its permission, so that `catch_up` decides."""
        if not self._store.is_behind(self._watcher) and not self._is_permitted():
            self.continue_later()

    def report_resumption_point(self) -> None:
        """Before the stream closes, send a progress notification if the client needs one to resume.

        That is only so after a compaction. A program that has not asked for one may not expect it.
        """
        if self._is_stopped:
            return
        store, delivery = self._store, self._delivery
        store.suspend(self._watcher)  # This updates `next_revision`.
        is_needed = self._sent_revision < store.compact_revision <= self.next_revision
        if is_needed and delivery.is_open and delivery.has_room:
            header = delivery.service.header_at(self.next_revision - 1)
            delivery.call.send(WatchResponse(header, self._id))

    def _is_ready(self) -> bool:
        """Return whether the watch can send more events now."""
        is_current = self._auth_revision == self._guard.auth.revision_in_force
        return self._delivery.has_room and (is_current or self._is_permitted())

    def _is_permitted(self) -> bool:
        """Return whether the user may receive more events, as far as this member knows."""
        revision = self._guard.auth.revision_in_force
        if self._auth_revision != revision:
            if self._check_permission() is not None:
                return False
            self._auth_revision = revision
        return True

    def _check_permission(self) -> V3Error | None:
        """Return the permission error if the user may no longer receive events, or else None."""
        try:
            self._guard.check_login(self.request, self.login)
        except V3Error as error:
            return error
        return None

    def _on_caught_up(self, unconfirmed: EtcdError | None) -> None:
        refusal = self._check_permission() if unconfirmed is None else None
        if self._is_stopped or not self._delivery.is_open:
            return
        if refusal is None:
            self.continue_later()
        else:
            self._owner.end_revoked(self._id, refusal)

    def _on_changes(self, revision: int, changes: KeyChanges) -> None:
        events = self._events
        if events.are_filtered and isinstance(changes, list):
            changes = events.select(changes)
            if not changes:
                return
        self.is_idle = False
        self._sent_revision = revision
        self._store.event_count += len(changes)
        delivery = self._delivery
        if not isinstance(changes, list) or events.are_large(changes, whole_bytes(delivery.call)):
            self.is_sending = True
            self._store.suspend(self._watcher)
            response = events.large_response(delivery.service.header_at(revision), changes)
            delivery.send_large(self._watcher, changes, response, self._on_sent)
        else:
            delivery.send_events(
                delivery.responses.get(
                    self._id, revision, changes, with_prev_kv=events.with_prev_kv
                )
            )

    def _on_sent(self) -> None:
        self.is_sending = False
        self.continue_later()
