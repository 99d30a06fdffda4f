"""Queues large requests, so that a burst of them fits in the connection budget.

A request needs a slot once its first `BACKLOG_BYTES` have arrived, and holds the slot until the
response is sent. All slots together may use only a quarter of the spare budget, because a request
is copied several times while it is processed. A connection is not read while its request is queued
for a slot. Three rules prevent starvation:

1. If no request holds a slot, the next one gets a slot regardless of its size.
2. A connection that holds a slot is always read, because the request needs its data and the
   response needs window updates. Its other HTTP/2 streams therefore cannot wait: they get a slot
   immediately if the spare budget allows it, and are refused otherwise.
3. If the queue has not moved for `STALLED_SECONDS`, all slots and queue positions expire. A request
   asks for a slot again only after another `BACKLOG_BYTES` arrive, so stalled requests drop out.
"""

from collections.abc import Callable
from typing import Final

from pyetcd.http.budget import BACKLOG_BYTES, STALLED_SECONDS, Account, ConnectionBudget

# The size assumed if the client announces none: the largest JSON write allowed by default
_ASSUMED_BYTES: Final = 2 << 20


class Uploads:
    """The large requests of one listener.

    Invariants:
      1. `size` and `missing` are the sums over `slots`.
      2. `queue` is empty whenever `slots` is empty, and holds at most one request per connection.
    """

    def __init__(self, budget: ConnectionBudget) -> None:
        self.budget = budget
        self.slots: dict[Upload, None] = {}
        self.queue: dict[Upload, None] = {}
        self.size = 0
        self.missing = 0
        self._stalled_seconds = 0

    def has_room(self, size: int) -> bool:
        """Return whether a request of this size fits alongside those that hold a slot."""
        return not self.slots or self.size + size <= self.budget.spare // 4

    def advance(self) -> None:
        """Grant slots to the requests that have waited longest."""
        while self.queue:
            first = next(iter(self.queue))
            if not self.has_room(first.size):
                return
            first.withdraw()
            first.take_slot()
            self._stalled_seconds = 0

    def tick(self) -> None:
        """Grant slots, and expire a stalled queue (rule 3 above). Called every second."""
        self.advance()
        self._stalled_seconds = self._stalled_seconds + 1 if self.queue else 0
        if self._stalled_seconds >= STALLED_SECONDS:
            self._stalled_seconds = 0
            for upload in [*self.slots, *self.queue]:
                upload.withdraw()


class Upload:
    """One large request. The caller charges its bytes to the account as they arrive."""

    def __init__(
        self, uploads: Uploads, account: Account, size: int, resume: Callable[[], None]
    ) -> None:
        """Track a request whose announced size is `size`, or 0 if the client announced none.

        The connection must stop reading while `account.awaits_slot` is true. `resume` is called
        when the request leaves the queue.
        """
        self._uploads = uploads
        self._account = account
        self._resume = resume
        self._is_announced = size > 0
        # Reserve at most an eighth of the budget. That is enough to make a second request of this
        # size wait, and reserving more would only cause other requests to be refused.
        self.size = min(size or _ASSUMED_BYTES, uploads.budget.limit // 8)
        self.is_complete = False
        self._received = 0
        self._asks_after = BACKLOG_BYTES
        # How many of the bytes reserved by this request's slot have not arrived yet
        self._missing = 0

    def receive(self, received: int) -> bool:
        """Record how much of the request has arrived. Return False if it must be refused."""
        uploads, account = self._uploads, self._account
        self._received = received
        if self in uploads.slots:
            self._set_missing(max(self.size - received, 0))
        elif received > self._asks_after and not account.awaits_slot:
            if not uploads.queue and uploads.has_room(self.size):
                self.take_slot()
            elif account.slots:
                if not self._is_announced:
                    # Use the size received so far, so that a mere guess never causes a refusal.
                    self.size = received
                if uploads.missing + self.size > uploads.budget.spare:
                    account.refuse(self.size)
                    return False
                self.take_slot()
            elif account.can_spare(uploads.missing):
                uploads.queue[self] = None
                account.awaits_slot = True
            else:
                # Refuse the request, because queued requests have already used up the budget.
                return False
        return True

    def complete(self) -> None:
        self.is_complete = True
        self._set_missing(0)
        if self in self._uploads.queue:
            self.end()

    def end(self) -> None:
        """Hand the slot to the next request once this one is finished, refused or cancelled."""
        self.withdraw()
        self._uploads.advance()

    def take_slot(self) -> None:
        self._uploads.slots[self] = None
        self._uploads.size += self.size
        self._account.slots += 1
        self._set_missing(max(self.size - self._received, 0))

    def withdraw(self) -> None:
        """Give up the slot or the queue position."""
        uploads = self._uploads
        self._asks_after = self._received + BACKLOG_BYTES
        if self in uploads.slots:
            del uploads.slots[self]
            uploads.size -= self.size
            self._account.slots -= 1
            self._set_missing(0)
        elif self in uploads.queue:
            del uploads.queue[self]
            self._account.awaits_slot = False
            self._resume()

    def _set_missing(self, missing: int) -> None:
        self._uploads.missing += missing - self._missing
        self._missing = missing
