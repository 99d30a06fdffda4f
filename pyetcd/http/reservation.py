"""Queues responses that need a lot of memory, so that none of them has to be refused.

This module is not compiled, because it relies on `__del__` to release abandoned reservations.
"""

from typing import Final

from pyetcd.http.budget import WINDOW_BYTES, Account, ConnectionBudget
from pyetcd.scheduler import Recipient

# The memory that a large response needs for one page of keys and the piece being encoded
_ENCODER_BYTES: Final = 32 << 10
# The bytes buffered per response and per socket while the budget is congested
_BUFFER_BYTES: Final = 32 << 10
_SOCKET_BYTES: Final = 80 << 10


class Reservation:
    """Memory reserved to encode a response and to hold collected data, such as keys to be sorted.

    A generator yields a reservation to the scheduler, which resumes the generator once the memory
    has been granted. The reservation lasts until it is released or garbage-collected.
    """

    def __init__(
        self, account: Account, collected_bytes: int, client: Recipient, *, is_short: bool = False
    ) -> None:
        """Set `is_short` if the response will finish quickly and should not wait for long ones."""
        self._account = account
        self._collected_bytes = collected_bytes
        self._client = client
        self._is_short = is_short
        self._granted_by: ConnectionBudget | None = None
        self._size = 0
        self._buffer_bytes = 0

    @property
    def has_room(self) -> bool:
        """Whether the memory has been granted or the client has disconnected."""
        if self._granted_by is not None or self._client.is_closed:
            return True
        account, budget = self._account, self._account.budget
        # Leave half of the spare memory for stream buffers and incoming requests.
        available = max(budget.spare // 2, 0)
        if self._must_wait() or (self._collected_bytes > available and budget.collectors):
            budget.is_wanted = True
            return False
        # One response at a time may collect more than the budget allows. The excess is tolerable,
        # because collecting a key takes only a fraction of the memory needed to store it.
        self._size = _ENCODER_BYTES + min(self._collected_bytes, available)
        self._buffer_bytes = _BUFFER_BYTES + (0 if account.reservations else _SOCKET_BYTES)
        self._granted_by = budget
        budget.collectors += self._collected_bytes > 0
        account.reservations += 1
        account.add_encoder(self._size, self._buffer_bytes)
        return True

    def _must_wait(self) -> bool:
        """Return whether this response must wait for memory.

        As memory runs low, responses on backlogged connections are the first to wait, followed by
        long responses to the host that holds the most memory. This keeps both kinds from delaying
        short responses, such as a watch event or a single value.
        """
        account, budget = self._account, self._account.budget
        if account.reservations and account.unsent > WINDOW_BYTES:
            return budget.is_congested
        if not self._is_short and budget.is_crowded and account.host == budget.largest_host():
            return True
        return budget.spare < 0 and budget.is_congested and budget.unsent > 0

    def release(self) -> None:
        """Release the memory. A second call does nothing."""
        if self._granted_by is not None:
            self._granted_by.collectors -= self._collected_bytes > 0
            self._granted_by = None
            self._account.reservations -= 1
            self._account.add_encoder(-self._size, -self._buffer_bytes)

    def __del__(self) -> None:
        self.release()
