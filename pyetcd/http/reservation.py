"""Queues large responses, so that none of them has to be refused for lack of memory."""

from pyetcd.base.scheduler import Recipient
from pyetcd.http.budget import WINDOW_BYTES, Account


class Reservation:
    """Memory to encode a response and to hold collected data, such as keys to be sorted.

    The owner retries `acquire` until it succeeds, and must call `release` even if it never does.
    """

    def __init__(
        self, account: Account, collected_bytes: int, client: Recipient, *, is_short: bool = False
    ) -> None:
        """Set `is_short` if the response will finish quickly and should not wait for long ones."""
        self._account = account
        # Keep the budget, because a closed account switches to another one.
        self._budget = account.budget
        self._collected_bytes = collected_bytes
        self._client = client
        self._is_short = is_short
        self.is_acquired = False
        self._size = 0

    def acquire(self) -> bool:
        """Charge the memory, or else join the queue. Return whether the wait is over."""
        account, budget = self._account, self._budget
        if self.is_acquired or self._client.is_closed:
            return True
        if self._must_wait():
            budget.queue.add(self)
            return False
        budget.queue.discard(self)
        self.is_acquired = True
        self._size = min(self._collected_bytes, budget.allowance)
        budget.collectors += self._collected_bytes > 0
        account.reservations += 1
        account.add_collected(self._size)
        return True

    def _must_wait(self) -> bool:
        account, budget = self._account, self._budget
        # One response at a time may collect more than the budget allows. The excess is tolerable,
        # because collecting a key takes only a fraction of the memory needed to store it.
        if budget.collectors and self._collected_bytes > budget.allowance:
            return True
        # Busy connections wait first, so that a greedy one leaves memory for other lists. Then the
        # largest host's lists wait, so that slow readers delay no watch event or single value.
        if account.reservations and account.unsent > WINDOW_BYTES:
            return budget.is_congested
        if not self._is_short and budget.is_crowded and account.host == budget.largest_host():
            return True
        return budget.is_exhausted

    def release(self) -> None:
        """Leave the queue or release the memory. A second call does nothing."""
        self._budget.queue.discard(self)
        if self.is_acquired:
            self.is_acquired = False
            self._budget.collectors -= self._collected_bytes > 0
            self._account.reservations -= 1
            self._account.add_collected(-self._size)
