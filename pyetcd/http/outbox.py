"""The life cycle of a response stream, for gRPC, the JSON gateway and the v2 API alike.

An `Outbox` owns the state of one stream, the bytes that its client has not read, and the decision
to give up on that client. It accepts data only while it is OPEN, and discards data only when it is
ABORTED, which the client sees as a broken stream. So a client receives a prefix of the messages
without gaps, and a final status only after all of them.

All limits and timeouts for slow clients are in this module; `budget.py` limits their sum. Client
sockets do not use `TCP_USER_TIMEOUT`, which Linux applies to paused and unreachable clients alike.
"""

from collections import deque
from typing import Final

from mypy_extensions import mypyc_attr

from pyetcd.http.budget import Account
from pyetcd.step_size import StepSize

# A producer that can wait, such as a watch or a snapshot, does so while this much is unread on its
# stream, or on its connection.
AHEAD_BYTES: Final[StepSize] = 512 << 10
CONNECTION_AHEAD_BYTES: Final = 16 << 20
# A stream whose producer cannot wait, such as a v2 watch, fails when it gets this far ahead.
MAX_BACKLOG_BYTES: Final = 16 << 20

# How long a client may read nothing while a producer waits for it. The default is short, because
# the store keeps old revisions meanwhile. A watch keeps none: it continues from the history.
RESPONSE_SECONDS: Final = 30
SNAPSHOT_SECONDS: Final = 600
FOREVER: Final = 1 << 30
# The same for a response that is complete, and for a connection without streams
UNREAD_SECONDS: Final = 300

# States
OPEN: Final = 0  # accepts data
ENDING: Final = 1  # its status, OK or an error, is fixed and follows the queued data
DELIVERED: Final = 2  # the connection has all data and the status
ABORTED: Final = 3  # the client has left, or the server has reset the stream

# Events
_END: Final = 0  # the producer is done, and data is still queued
_END_DRAINED: Final = 1  # the producer is done, and nothing is queued
_DRAIN: Final = 2  # the connection has taken the last queued data
_ABORT: Final = 3

# An event that is missing in a row is ignored in that state.
_TRANSITIONS: Final[dict[int, dict[int, int]]] = {
    OPEN: {_END: ENDING, _END_DRAINED: DELIVERED, _ABORT: ABORTED},
    ENDING: {_DRAIN: DELIVERED, _ABORT: ABORTED},
    DELIVERED: {},
    ABORTED: {},
}


@mypyc_attr(allow_interpreted_subclasses=True)
class Outbox:
    """The sending side of one response. Each version of HTTP derives a class that writes it.

    Invariants:
      1. `queued_bytes` is the size of `_queue` from `_position` on; 0 if `_queue` is None.
      2. It is in `account.waiting` while it has queued data or its producer waits.
      3. In the states DELIVERED and ABORTED, its account is charged nothing for it.
    """

    __slots__ = (
        "_held_bytes",
        "_is_awaited",
        "_paced_bytes",
        "_position",
        "_queue",
        "_stalled_seconds",
        "account",
        "patience_seconds",
        "queued_bytes",
        "state",
    )

    def __init__(self, account: Account) -> None:
        self.account = account
        self.state = OPEN
        self.patience_seconds = RESPONSE_SECONDS
        self.queued_bytes = 0
        self._queue: deque[bytes] | None = None
        self._position = 0
        # The first queued bytes, which came from a producer that had waited for the client
        self._paced_bytes = 0
        self._held_bytes = 0
        self._is_awaited = False
        self._stalled_seconds = 0

    # --- implemented by the versions of HTTP ---

    def write_now(self, data: bytes) -> bool:
        """Pass data to the connection if it can take all of it; return whether it could."""
        raise NotImplementedError

    def on_queued(self) -> None:
        """Arrange for calls of `take` when the connection can send more."""
        raise NotImplementedError

    def on_delivered(self) -> None:
        """Send the end of the response."""
        raise NotImplementedError

    def reset(self) -> None:
        """Call `abort`, and make sure that the client sees a broken stream."""
        raise NotImplementedError

    def on_too_slow(self) -> None:
        """End an open stream with an error, because its client reads too slowly."""
        self.reset()

    def on_refused(self) -> None:
        """End the stream with an error, because its request exceeds the budget."""
        self.reset()

    def on_too_large(self) -> None:
        """End an open stream with an error, because one of its messages exceeds the budget."""
        self.reset()

    # --- called by producers ---

    @property
    def is_closed(self) -> bool:
        """Whether the stream accepts no more data."""
        return self.state != OPEN

    @property
    def is_backlogged(self) -> bool:
        """Whether the client should read what it was sent before it gets more."""
        account = self.account
        if not account.unsent or self.state != OPEN:
            return False
        return (
            self.queued_bytes + account.socket_bytes > AHEAD_BYTES
            or account.unsent > CONNECTION_AHEAD_BYTES
            or account.budget.is_tight
        )

    @property
    def has_room(self) -> bool:
        """Whether the next piece of a large response may follow. If not, its timeout runs."""
        if self.state != OPEN:
            return True
        self._is_awaited = self.is_backlogged
        if self._is_awaited:
            self.account.waiting[self] = None
        return not self._is_awaited and not self.account.budget.is_congested

    def write_data(self, data: bytes) -> None:
        """Send data as soon as the client can take it."""
        if self.state != OPEN or not data:
            return
        if self._queue is None and self.write_now(data):
            return
        if self.queued_bytes <= AHEAD_BYTES:
            self._paced_bytes = self.queued_bytes + len(data)
        elif self.queued_bytes - self._paced_bytes > MAX_BACKLOG_BYTES:
            self.give_up("has fallen too far behind")
            return
        self._enqueue(data)

    def write_pieces(self, pieces: list[bytes]) -> None:
        """Send the pieces of one message of any size. The caller has waited for `has_room`."""
        for data in pieces:
            if self.state == OPEN and data and not (self._queue is None and self.write_now(data)):
                self._enqueue(data)
        self._paced_bytes = self.queued_bytes

    def end_output(self) -> None:
        """Accept no more data, and call `on_delivered` after the queued data."""
        self._advance(_END_DRAINED if self._queue is None else _END)

    def give_up(self, reason: str) -> None:
        """Fail the stream, or reset it if its status is fixed already, and name the client."""
        if self.state == OPEN or self.state == ENDING:
            text = "gave up on a response to client %s, which %s: %s bytes are unread"
            self.account.warn(text, reason, str(self.account.unsent))
            self._stalled_seconds = 0
            if self.state == OPEN:
                self.on_too_slow()
            else:
                self.reset()

    def hold(self, size: int) -> bool:
        """Charge for memory until `release` or the end of the stream; False if it is refused."""
        if self.state == OPEN or self.state == ENDING:
            if not self.account.admit(size):
                return False
            self._held_bytes += size
        return True

    def can_spare(self, size: int) -> bool:
        """See `Account.can_spare`."""
        return self.account.can_spare(size)

    def release(self, size: int) -> None:
        """Give back what `hold` has charged."""
        if self.state == OPEN or self.state == ENDING:
            self._held_bytes -= size
            self.account.release(size)

    # --- called by the connection ---

    def take(self, limit: int) -> bytes:
        """Remove and return the next queued bytes. Call `after_take` when they are written."""
        queue = self._queue
        assert queue is not None, "nothing is queued"
        first, start = queue[0], self._position
        data = first[start : start + limit]
        size = len(data)
        self._position += size
        if self._position == len(first):
            self._position = 0
            queue.popleft()
            if not queue:
                self._queue = None
        self.queued_bytes -= size
        self._paced_bytes = max(0, self._paced_bytes - size)
        self._stalled_seconds = 0
        self.account.read_bytes += size
        self.account.add_unsent(-size)
        return data

    def after_take(self) -> None:
        """Complete a response whose last bytes were taken."""
        if self._queue is None:
            self._advance(_DRAIN)

    def abort(self) -> bool:
        """Discard everything, because the stream is broken; return False if it was over."""
        return self._advance(_ABORT)

    def tick(self) -> None:
        """Count one second, and give up if the client has read nothing for too long."""
        account = self.account
        if self._queue is None and not self._is_awaited:
            account.waiting.pop(self, None)
            self._stalled_seconds = 0
        elif account.has_socket_progress or (self._queue is None and account.read_bytes):
            self._stalled_seconds = 0  # It waits behind other data, which the client does read.
        elif self.state == ENDING or self._is_awaited:
            self._stalled_seconds += 1
            patience = self.patience_seconds if self.state == OPEN else UNREAD_SECONDS
            if self._stalled_seconds > patience:
                self.give_up(f"has read nothing for {patience} s")

    def _advance(self, event: int) -> bool:
        """Change the state, and clean up in a final one; return False for an ignored event."""
        state = _TRANSITIONS[self.state].get(event)
        if state is None:
            return False
        self.state = state
        if state != ENDING:
            account = self.account
            account.release(self._held_bytes)
            if account.waiting:
                account.waiting.pop(self, None)
            if state == DELIVERED:
                self.on_delivered()
            else:
                size, self.queued_bytes, self._queue = self.queued_bytes, 0, None
                account.add_unsent(-size)
        return True

    def _enqueue(self, data: bytes) -> None:
        if self._queue is None:
            self._queue = deque()
            self.account.waiting[self] = None
        self._queue.append(data)
        self.queued_bytes += len(data)
        self.account.add_unsent(len(data))
        self.on_queued()
