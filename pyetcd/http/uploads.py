"""Queues large requests, so that a burst of them fits in the connection budget.

A request needs a slot once its first `LARGE_BYTES` have arrived, and holds the slot until the
response is sent. All slots together may use only the budget's `allowance`, because a request
is copied several times while it is processed. A queued request holds back only itself: an HTTP/2
stream gets no more window, and an HTTP/1.1 connection is not read. Three rules prevent starvation:

1. If no request holds a slot, the next one gets a slot regardless of its size.
2. Connections are served round-robin, however many requests each of them has queued.
3. If the queue has not moved for `STALLED_SECONDS`, all slots and queue positions expire. A request
   asks for a slot again only after another `LARGE_BYTES` arrive, so stalled requests drop out.
"""

from collections.abc import Callable

from pyetcd.http.budget import (
    LARGE_BYTES,
    ORDINARY_BYTES,
    STALLED_SECONDS,
    Account,
    ConnectionBudget,
)


class Uploads:
    """The large requests of one listener.

    Invariants:
      1. `size` and `missing` are the sums over `slots`.
      2. `queue` is empty whenever `slots` is empty, and lists only connections that are waiting.
    """

    def __init__(self, budget: ConnectionBudget) -> None:
        self.budget = budget
        self.slots: dict[Upload, None] = {}
        self.queue: dict[Account, dict[Upload, None]] = {}
        self.size = 0
        self.missing = 0
        self._stalled_seconds = 0

    def has_room(self, size: int) -> bool:
        """Return whether a request of this size fits alongside those that hold a slot."""
        return not self.slots or self.size + size <= self.budget.allowance

    def advance(self) -> None:
        """Grant slots to queued requests, as far as they fit."""
        while self.queue:
            account = next(iter(self.queue))
            first = next(iter(self.queue[account]))
            if not self.has_room(first.size):
                return
            self.queue[account] = self.queue.pop(account)
            first.take_slot()
            self._stalled_seconds = 0

    def tick(self) -> None:
        """Grant slots, and expire a stalled queue (rule 3 above). Called every second."""
        self.advance()
        self._stalled_seconds = self._stalled_seconds + 1 if self.queue else 0
        if self._stalled_seconds >= STALLED_SECONDS:
            self._stalled_seconds = 0
            queued = [upload for uploads in self.queue.values() for upload in uploads]
            for upload in [*self.slots, *queued]:
                upload.withdraw()


class Upload:
    """One large request. The caller charges its bytes to the account as they arrive."""

    def __init__(
        self, uploads: Uploads, account: Account, size: int, resume: Callable[[], None]
    ) -> None:
        """Track a request whose announced size is `size`, or 0 if the client announced none.

        The caller must hold the request back while `is_queued` is true. `resume` is called when
        the request leaves the queue.
        """
        self._uploads = uploads
        self._account = account
        self._resume = resume
        # A request that exceeds the allowance runs alone, and can count on the reserve. Reserving
        # more would only cause other requests to be refused.
        self.size = min(size or ORDINARY_BYTES, uploads.budget.reserve)
        self.is_queued = False
        self.is_complete = False
        # How many of the bytes reserved by this request's slot have not arrived yet
        self.missing = 0
        self._received = 0
        self._asks_after = LARGE_BYTES

    def receive(self, received: int) -> bool:
        """Record how much of the request has arrived. Return False if it must be refused."""
        uploads, account = self._uploads, self._account
        self._received = received
        if self in uploads.slots:
            self._set_missing(max(self.size - received, 0))
        elif received > self._asks_after:
            if not uploads.queue and uploads.has_room(self.size):
                self.take_slot()
            elif not account.admit_for_host(self.size, needs=uploads.missing):
                # Queued requests have used up the budget. This also stops a queued stream that
                # keeps sending, with window from an expired slot or against the protocol.
                return False
            elif not self.is_queued:
                self.is_queued = True
                uploads.queue.setdefault(account, {})[self] = None
        return True

    def complete(self) -> None:
        self.is_complete = True
        self._set_missing(0)
        if self.is_queued:
            self.end()

    def end(self) -> None:
        """Hand the slot to the next request once this one is finished, refused or cancelled."""
        self.withdraw()
        self._uploads.advance()

    def take_slot(self) -> None:
        self._uploads.slots[self] = None
        self._uploads.size += self.size
        self._set_missing(max(self.size - self._received, 0))
        self._leave_queue()

    def withdraw(self) -> None:
        """Give up the slot or the queue position."""
        uploads = self._uploads
        self._asks_after = self._received + LARGE_BYTES
        if self in uploads.slots:
            del uploads.slots[self]
            uploads.size -= self.size
            self._set_missing(0)
        self._leave_queue()

    def _leave_queue(self) -> None:
        if self.is_queued:
            self.is_queued = False
            queue = self._uploads.queue
            del queue[self._account][self]
            if not queue[self._account]:
                del queue[self._account]
            self._resume()

    def _set_missing(self, missing: int) -> None:
        self._uploads.missing += missing - self.missing
        self.missing = missing
