"""Lets responses that need much memory take turns, so that none of them has to be refused.

This module is not compiled, because a reservation is released when it is garbage collected.
"""

from typing import Final

from pyetcd.http.budget import Account, Budget
from pyetcd.scheduler import Recipient

# What a large response needs for a page of keys and the pieces that are being encoded
_ENCODER_BYTES: Final = 48 << 10
# What the first one of a connection can later add to the write buffer of the socket
_SOCKET_BYTES: Final = 80 << 10


class Reservation:
    """Memory for encoding a response, and for what it collects, such as the keys of a sorted range.

    Work yields a reservation to the scheduler, which resumes the work once it has been granted.
    It lasts until `release`, or until nothing refers to this object.
    """

    def __init__(self, account: Account, collected_bytes: int, client: Recipient) -> None:
        self._account = account
        self._collected_bytes = collected_bytes
        self._client = client
        self._granted_by: Budget | None = None
        self._size = 0

    @property
    def has_room(self) -> bool:
        """Whether the memory has been granted, or the client has left."""
        if self._granted_by is not None or self._client.is_closed:
            return True
        budget = self._account.budget
        # Half of the spare memory stays available for windows and requests.
        available = max(budget.spare // 2, 0)
        # A connection's first response has priority, so that one greedy client delays nobody else.
        is_busy = budget.is_congested if self._account.reservations else budget.is_crowded
        if is_busy or (self._collected_bytes > available and budget.collectors):
            budget.is_wanted = True
            return False
        # One at a time may collect more than the budget has. That is a fraction of what the keys
        # themselves count towards the storage quota.
        self._size = _ENCODER_BYTES + min(self._collected_bytes, available)
        self._size += 0 if self._account.reservations else _SOCKET_BYTES
        self._account.reservations += 1
        self._granted_by = budget
        budget.collectors += self._collected_bytes > 0
        self._account.add_encoder(self._size)
        return True

    def release(self) -> None:
        """Give the memory back. A second call does nothing."""
        if self._granted_by is not None:
            self._granted_by.collectors -= self._collected_bytes > 0
            self._granted_by = None
            self._account.reservations -= 1
            self._account.add_encoder(-self._size)

    def __del__(self) -> None:
        self.release()
