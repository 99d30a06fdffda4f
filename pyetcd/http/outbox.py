"""The life cycle of a response stream, shared by gRPC, the JSON gateway and the v2 API.

An `Outbox` owns the state of one stream, the bytes that its client has not read, and the decision
to give up on that client. An outbox accepts data only while OPEN, and discards data only when
ABORTED, which the client sees as an error or a broken stream. A client therefore receives a prefix
of the messages without gaps, and a successful status only after every message.

Backpressure is per stream, and `budget.py` limits the total across streams. Client sockets do not
use `TCP_USER_TIMEOUT`, because Linux would drop paused clients as well as unreachable ones.
"""

from collections import deque
from typing import Final

from mypy_extensions import mypyc_attr

from pyetcd.http.budget import STALLED_SECONDS, TOO_SLOW, Account
from pyetcd.http.uploads import Upload
from pyetcd.protocol.framing.header_memory import SharedCharge

# The backlog at which a stream fails. Only producers that cannot pause, like v2 watches, reach it.
# It lets a client catch up after a burst of about ten writes of the maximum size.
MAX_BACKLOG_BYTES: Final = 16 << 20
# How long a client may go without reading while nobody needs its memory: longer than any plausible
# pause, but not so long that abandoned responses pile up. The limit for watches is FOREVER.
UNREAD_SECONDS: Final = 600
FOREVER: Final = 1 << 30

# The states, which a stream only passes through in ascending order
OPEN: Final = 0  # accepts data
ENDING: Final = 1  # the final status is decided, and will be sent after the queued data
DELIVERED: Final = 2  # all data and the status have been passed to the connection
ABORTED: Final = 3  # the client has disconnected, or the server has reset the stream


class _LargeResponse:
    """A response that is being written in pieces, and the messages held back behind it."""

    def __init__(self) -> None:
        # How many bytes of its current message are still to be written
        self.missing_bytes = 0
        # The memory charged for pieces that are encoded before their message can begin
        self.reserved_bytes = 0
        self.deferred: list[bytes] = []
        self.deferred_bytes = 0


@mypyc_attr(allow_interpreted_subclasses=True)
class Outbox:
    """The sending side of one response. Each HTTP version has its own subclass.

    Invariants:
    1. `queued_bytes` is the size of `_queue` from `_position` onward, or 0 if `_queue` is None.
    2. The outbox is in `account.waiting` while it has queued data.
    3. In the DELIVERED and ABORTED states, nothing is charged to the account for this outbox.
    """

    __slots__ = (
        "_has_progress",
        "_held_bytes",
        "_large",
        "_position",
        "_queue",
        "_shared_charge",
        "account",
        "patience_seconds",
        "queued_bytes",
        "stalled_seconds",
        "state",
        "upload",
    )

    def __init__(self, account: Account) -> None:
        self.account = account
        self.state = OPEN
        self.patience_seconds = UNREAD_SECONDS
        self.queued_bytes = 0
        self.stalled_seconds = 0
        # For a large HTTP/2 request, the upload whose slot is released when this response ends
        self.upload: Upload | None = None
        self._queue: deque[bytes] | None = None
        self._position = 0
        self._held_bytes = 0
        self._shared_charge: SharedCharge | None = None
        # Whether the client has read any of this stream since the last tick
        self._has_progress = False
        self._large: _LargeResponse | None = None

    # --- implemented for each HTTP version ---

    def write_now(self, data: bytes) -> bool:
        """Pass data to the connection if it can take all of it; return whether it could."""
        raise NotImplementedError

    def on_queued(self) -> None:
        """Arrange for `take` to be called when the connection can send more."""
        raise NotImplementedError

    def on_delivered(self) -> None:
        """Send the end of the response."""
        raise NotImplementedError

    def reset(self) -> None:
        """Call `abort`, and make sure that the client sees an error or a broken stream."""
        raise NotImplementedError

    def has_own_window(self) -> bool:
        """Return whether the stream's own flow-control window is open."""
        return True

    def window_bytes(self) -> int:
        """Return how many bytes of a large response may be queued before its producer pauses."""
        return self.account.budget.window

    def on_too_slow(self) -> None:
        """Fail an open stream, because its client reads too slowly."""
        self.reset()

    def on_refused(self) -> None:
        """Fail the stream, because its request exceeds the budget."""
        self.reset()

    # --- called by producers ---

    @property
    def is_closed(self) -> bool:
        return self.state != OPEN

    @property
    def is_backlogged(self) -> bool:
        """Whether the producer should wait for the client to read before sending more."""
        account = self.account
        if not account.unsent or self.state != OPEN:
            return False
        if not self.queued_bytes:
            return account.must_read_first
        return self.queued_bytes > account.budget.window

    @property
    def has_room(self) -> bool:
        """Whether more of a large response may be sent."""
        is_ahead = self.state == OPEN and self.queued_bytes > self.window_bytes()
        return not (is_ahead or self.is_backlogged)

    @property
    def is_stalled(self) -> bool:
        return self.stalled_seconds >= STALLED_SECONDS

    def write_data(self, data: bytes) -> None:
        """Send a whole message, or queue it until the client can accept it."""
        if self.state != OPEN or not data:
            return
        if (large := self._large) is not None:
            large.deferred.append(data)
            large.deferred_bytes += len(data)
            self.account.add_collected(len(data))
            if large.deferred_bytes > MAX_BACKLOG_BYTES:
                self.give_up("has fallen too far behind")
            return
        queue = self._queue
        if queue is None:
            if not self.write_now(data):
                self._enqueue(data)
        # The message that the client is reading does not count, because it can have any size.
        elif self.queued_bytes + self._position - len(queue[0]) > MAX_BACKLOG_BYTES:
            self.give_up("has fallen too far behind")
        else:
            self._enqueue(data)

    def begin_large(self) -> None:
        """Begin a response that is written in pieces. Other messages wait for `end_large`."""
        if self.state == OPEN:
            assert self._large is None, "two large responses at once"
            self._large = _LargeResponse()

    def reserve(self, size: int) -> None:
        """Set the memory that is charged for unwritten pieces of the large response."""
        if (large := self._large) is not None:
            change, large.reserved_bytes = size - large.reserved_bytes, size
            self.account.add_collected(change)

    def begin_message(self, size: int) -> None:
        """Announce the size of the next message of the large response."""
        if self._large is not None:
            self._large.missing_bytes = size

    def write_pieces(self, pieces: list[bytes]) -> None:
        """Send further pieces of the current message. The caller must wait for `has_room`."""
        for data in pieces:
            if self._large is not None and data:
                self._large.missing_bytes -= len(data)
                assert self._large.missing_bytes >= 0, "a message is longer than announced"
                self.write_piece(data)

    def write_piece(self, data: bytes) -> None:
        """Always queue the piece, so that a connection's streams are interleaved fairly."""
        self._enqueue(data)

    def end_large(self) -> None:
        """Send the messages that were held back behind the large response."""
        if (large := self._take_large()) is not None:
            assert not large.missing_bytes, "a message is shorter than announced"
            for data in large.deferred:
                self.write_data(data)

    def break_off(self) -> bool:
        """Abandon the large response, if any, and the messages held back behind it.

        Returns False if no large response is in progress. If a message is only partly written, the
        stream is reset, because nothing else in the body can follow a partial message.
        """
        large = self._take_large()
        if large is not None and large.missing_bytes:
            self.reset()
        return large is not None

    def end_output(self) -> None:
        """Stop accepting data, and call `on_delivered` once the queue is empty."""
        if self._large is not None:
            self.break_off()
        if self.state == OPEN:
            self.state = ENDING
            self.after_take()

    def give_up(self, reason: str) -> None:
        """Log a warning and fail the stream, or reset it if its final status is already decided."""
        if self.state <= ENDING:
            self._log_failure(reason)
            self.stalled_seconds = 0
            if self.state == OPEN:
                self.on_too_slow()
            else:
                self.reset()

    def evict(self) -> None:
        """Reset a stalled stream, because other clients need its memory."""
        if self.state <= ENDING:
            self._log_failure("has stalled while --quota-connection-bytes is nearly used up")
            self.reset()

    def _log_failure(self, reason: str) -> None:
        account = self.account
        account.budget.refusals[TOO_SLOW] += 1
        text = "gave up on a response to client %s, which %s: %s bytes are unread"
        account.warn(text, reason, str(account.unsent))

    def hold(self, size: int) -> bool:
        """Charge `size` bytes until `release` or the stream's end. Return False if over budget."""
        if self.state <= ENDING:
            if not self.account.admit(size):
                return False
            self._held_bytes += size
        return True

    def hold_shared(self, charge: SharedCharge) -> bool:
        """Keep `charge` on the account until the stream's end. Return False if over budget."""
        if self.state <= ENDING:
            if charge.holders == 0 and not self.account.admit(charge.size):
                return False
            charge.holders += 1
            self._shared_charge = charge
        return True

    def release(self, size: int) -> None:
        if self.state <= ENDING:
            self._held_bytes -= size
            self.account.release(size)

    # --- called by the connection ---

    def take(self, limit: int) -> bytes:
        """Dequeue and return up to `limit` bytes. Call `after_take` once they are written."""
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
        self.stalled_seconds = 0
        self._has_progress = self.account.has_progress = True
        self.account.add_unsent(-size)
        return data

    def after_take(self) -> None:
        """Complete the response if its last bytes have been taken."""
        if self._queue is None and self.state == ENDING:
            self._close(DELIVERED)
            self.on_delivered()

    def abort(self) -> bool:
        """Discard all unsent data. Return False if the stream had already finished."""
        if self.state > ENDING:
            return False
        self._close(ABORTED)
        size, self.queued_bytes, self._queue = self.queued_bytes, 0, None
        self.account.add_unsent(-size)
        return True

    def tick(self) -> None:
        """Advance the stall timer, and give up if the client has not read for too long."""
        account = self.account
        # A stream that is only queued behind others on a busy connection is not stalled.
        is_moving = self._has_progress or (account.has_progress and self.has_own_window())
        self._has_progress = False
        if self._queue is None:
            account.waiting.pop(self, None)
        self.stalled_seconds = 0 if is_moving or self._queue is None else self.stalled_seconds + 1
        patience = self.patience_seconds if self.state == OPEN else UNREAD_SECONDS
        if self.stalled_seconds > patience and (self.state == ENDING or not self.has_room):
            self.give_up(f"has read nothing for {patience} s")

    def _take_large(self) -> _LargeResponse | None:
        large, self._large = self._large, None
        if large is not None:
            self.account.add_collected(-large.deferred_bytes - large.reserved_bytes)
        return large

    def _close(self, state: int) -> None:
        """Enter a final state, and release everything that the stream holds."""
        self.state = state
        account = self.account
        account.release(self._held_bytes)
        if (charge := self._shared_charge) is not None:
            charge.holders -= 1
            if charge.holders == 0:
                account.release(charge.size)
        if self.upload is not None:
            self.upload.end()
            self.upload = None  # It refers back to this stream.
        if self._large is not None:
            self._take_large()
        if account.waiting:
            account.waiting.pop(self, None)

    def _enqueue(self, data: bytes) -> None:
        if self._queue is None:
            self._queue = deque()
            self.account.waiting[self] = None
        self._queue.append(data)
        self.queued_bytes += len(data)
        self.account.add_unsent(len(data))
        self.on_queued()
