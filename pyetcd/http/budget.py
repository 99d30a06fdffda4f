"""Limits the memory that clients can make a server hold: `--quota-connection-bytes`.

Each connection has an `Account`, which is charged for the connection itself, for its open requests
and whatever their handlers keep (such as watches), and for response bytes that the client has not
read. Three rules keep the total within the budget without letting one client lock out the others:

1. A connection's requests may use three quarters of the memory that other connections leave free.
   Beyond that, they are refused.
2. Large responses (`reservation.py`) and large requests (`uploads.py`) each have an *allowance* of
   a quarter of the free memory, and then wait in a queue. Once responses have used theirs, the
   budget is *congested*, and each stream buffers a single write instead of WINDOW_BYTES.
3. The last eighth of the budget is a reserve. If that runs out too, connections are closed,
   starting with the largest ones from the host that holds the most memory.

Stalled streams are reset while a response is queued or the reserve is in use.
"""

import logging
from typing import Final, Protocol

from pyetcd.base.step_size import StepSize
from pyetcd.base.system.throttled_log import ThrottledLog

log = logging.getLogger(__name__)

DEFAULT_BUDGET_BYTES: Final = 512 << 20
# The unread bytes in a stream at which its producer pauses. It is two encoding steps, so that one
# is sent while the next is encoded.
WINDOW_BYTES: Final[StepSize] = 512 << 10
# A message above this size is large: it waits for memory, and is transferred in pieces while the
# budget is congested. The value is what a socket buffers and the default HTTP/2 window allows, so
# a smaller one would not save memory.
LARGE_BYTES: Final = 64 << 10
# Up to this size, which is the default limit of gRPC clients, a message is ordinary. Ordinary
# messages get through even while other clients have taken their full shares.
ORDINARY_BYTES: Final = 4 << 20
# A client that has read nothing for this long is stalled. It outlasts a lost packet or a garbage
# collection, yet frees the memory before the requests that wait for it time out.
STALLED_SECONDS: Final = 3

# The fixed overhead charged for a connection and for an open request
CONNECTION_BYTES: Final = 2500
TLS_CONNECTION_BYTES: Final = 32_000
REQUEST_BYTES: Final = 1000
# The memory that a large response needs for one page of keys and the piece being encoded
_ENCODER_BYTES: Final = 32 << 10

# The causes that `ConnectionBudget.refusals` counts
OVER_SHARE: Final = "connection_quota"
DISCONNECTED: Final = "connection_closed"
TOO_SLOW: Final = "slow_reader"

_UNLIMITED: Final = 1 << 60


class Owner(Protocol):
    """The connection that an account belongs to."""

    @property
    def remote_address(self) -> str: ...

    def abort(self) -> None:
        """Drop the connection. Its requests are notified in a later event-loop iteration."""


class Waiter(Protocol):
    """A response that is waiting for its client to read."""

    account: Account
    stalled_seconds: int

    def tick(self) -> None:
        """Advance the stall timer by one second."""

    def evict(self) -> None:
        """Reset the stream to free its memory."""


class ConnectionBudget:
    """Tracks the memory held by all of a listener's connections.

    Invariants:
    1. `used` and `unsent` are the sums over `accounts`.
    2. `used` exceeds `limit` only temporarily, inside a method of `Account`.
    """

    def __init__(self, limit: int = DEFAULT_BUDGET_BYTES) -> None:
        self.limit = limit
        self.accounts: dict[Account, None] = {}
        self.used = 0
        # The part of `used` that consists of unread responses
        self.unsent = 0
        # The number of responses that have reserved memory to collect results; see `reservation.py`
        self.collectors = 0
        # The reservations that are waiting for memory
        self.queue: set[object] = set()
        # The number of refused requests, failed responses and closed connections, by cause
        self.refusals: dict[str, int] = {OVER_SHARE: 0, DISCONNECTED: 0, TOO_SLOW: 0}
        self._log = ThrottledLog(log, self.clock)
        # The accounts that have had a request refused since the last tick
        self.refused: set[Account] = set()
        self._largest_host: str | None = None
        self._seconds = 0.0

    def resize(self, limit: int) -> None:
        """Change the limit, and close connections if they no longer fit."""
        self.limit = limit
        if self.used > limit:
            self.shed()

    @property
    def allowance(self) -> int:
        """The bytes that large requests, unread responses, or one list's collected keys may take.

        It is only a quarter, because a request is copied several times while it is processed.
        """
        return max(self.limit - self.used - WINDOW_BYTES, 0) // 4

    @property
    def is_congested(self) -> bool:
        """Whether unread responses have used up their allowance."""
        return self.unsent > self.allowance

    @property
    def window(self) -> int:
        """The number of unread bytes in a stream beyond which its producer pauses."""
        # A fixed large window would let a few stalled streams fill a small budget, and a fixed
        # small one would slow down every list.
        return 0 if self.is_congested else WINDOW_BYTES

    @property
    def is_exhausted(self) -> bool:
        """Whether the reserve is in use, and unread responses are a cause."""
        return self.spare < 0 and self.is_congested

    @property
    def is_crowded(self) -> bool:
        """Whether unread responses hold more memory than is still free."""
        return self.unsent > self.limit - self.used

    @property
    def _is_short(self) -> bool:
        return bool(self.queue) or self.spare < 0

    @property
    def reserve(self) -> int:
        """The bytes kept for the requests and responses that arrive while others have to wait."""
        return self.limit // 8

    @property
    def spare(self) -> int:
        """The bytes available outside the reserve of rule 3; negative if the reserve is in use."""
        return self.limit - self.reserve - self.used

    def largest_host(self) -> str:
        """Return the host that holds the most memory. The result is cached for one tick."""
        if self._largest_host is None:
            sizes = self._sizes_by_host()
            self._largest_host = max(sizes, key=sizes.__getitem__)
        return self._largest_host

    def _sizes_by_host(self) -> dict[str, int]:
        sizes: dict[str, int] = {}
        for account in self.accounts:
            host = account.host
            sizes[host] = sizes.get(host, 0) + account.used
        return sizes

    def tick(self) -> None:
        """Apply timeouts, and reset stalled streams if memory is short. Called every second."""
        self._seconds += 1
        self._largest_host = None
        readers = [
            candidate
            for candidate in self.accounts
            if candidate.unsent or candidate.waiting or candidate.stalled_seconds
        ]
        for account in readers:
            account.tick()
        waiters = [waiter for account in readers for waiter in account.waiting]
        for waiter in sorted(waiters, key=lambda waiter: -waiter.stalled_seconds):
            # A client's own stalled streams also give way to the requests that it still makes.
            is_wanted = self._is_short or waiter.account in self.refused
            if is_wanted and waiter.stalled_seconds >= STALLED_SECONDS:
                waiter.evict()
        self.refused.clear()
        self._close_stalled(readers)

    def _close_stalled(self, accounts: list[Account]) -> None:
        """While memory is short, close the connections whose clients have stopped reading."""
        for account in accounts:
            is_stuck = account.socket_bytes > 0 and account.stalled_seconds >= STALLED_SECONDS
            if is_stuck and self._is_short and account in self.accounts:
                self._disconnect(account, "does not read its responses")

    def remove(self, account: Account) -> None:
        del self.accounts[account]
        self.used -= account.used
        self.unsent -= account.unsent

    def clock(self) -> float:
        """Return the number of ticks so far, which approximates the elapsed seconds."""
        return self._seconds

    def shed(self) -> None:
        """Close connections until the whole reserve is free, to avoid shedding again soon."""
        self._close_stalled([*self.accounts])
        hosts: dict[str, list[Account]] = {}
        for account in sorted(
            self.accounts, key=lambda candidate: (candidate.stalled_seconds, candidate.used)
        ):
            hosts.setdefault(account.host, []).append(account)
        sizes = self._sizes_by_host()
        while self.spare < 0:
            host = max(sizes, key=sizes.__getitem__)
            largest = hosts[host].pop()
            sizes[host] -= largest.used
            self._disconnect(largest, "uses the most memory")

    def _disconnect(self, account: Account, reason: str) -> None:
        self.refusals[DISCONNECTED] += 1
        # Throttle across connections, because thousands can be closed at once.
        text = "disconnected client %s, which %s: %s"
        self._log.warning(text, account.address, reason, account.describe())
        account.disconnect()


class Account:
    """The memory held for one connection. A closed account no longer affects the budget."""

    def __init__(self, budget: ConnectionBudget, owner: Owner, *, is_secure: bool) -> None:
        self.budget = budget
        self._owner: Owner | None = owner
        # The total bytes charged, and how many of them are for unread responses
        self.used = 0
        self.unsent = 0
        self._buffered_bytes = 0
        self._collected_bytes = 0
        # How many of the buffered bytes are in the socket's write buffer
        self.socket_bytes = 0
        self.reservations = 0
        self.waiting: dict[Waiter, None] = {}
        # Whether the client has read anything since the last tick
        self.has_progress = False
        self.stalled_seconds = 0
        self._log: ThrottledLog | None = None
        budget.accounts[self] = None
        self.charge(TLS_CONNECTION_BYTES if is_secure else CONNECTION_BYTES)

    @property
    def address(self) -> str:
        return ("" if self._owner is None else self._owner.remote_address) or "(no address)"

    @property
    def host(self) -> str:
        return self.address.rpartition(":")[0]

    @property
    def must_read_first(self) -> bool:
        """Whether the client must read some responses before it is sent more."""
        return self._buffered_bytes > 0 and self.budget.is_exhausted

    def admit_for_host(self, size: int, *, needs: int | None = None) -> bool:
        """Return whether a request of `size` bytes may start, and log a refusal if not.

        `needs` is how much of the budget must be spare, if that differs from `size`.

        Unlike `admit`, this limits a whole host. Otherwise, a host could start an expensive request
        on each of many connections, until rule 3 forced those connections to close.
        """
        if (
            size if needs is None else needs
        ) <= self.budget.spare or self.host != self.budget.largest_host():
            return True
        self.refuse(size)
        return False

    def admit(self, size: int) -> bool:
        """Charge for a request. If that would break rule 1, log a refusal and return False."""
        budget = self.budget
        held = self.used - self.unsent + size
        # Three quarters of the default budget hold the documented 100,000 watch streams.
        # Ordinary requests are exempt, as far as the reserve can pay for them.
        if held > 3 * (budget.limit - budget.used - size) and (
            held > ORDINARY_BYTES or held > budget.reserve
        ):
            self.refuse(size)
            return False
        self.charge(size)
        return True

    def refuse(self, size: int) -> None:
        self.budget.refused.add(self)
        self.budget.refusals[OVER_SHARE] += 1
        self.warn(
            "refused a request of client %s for %s more bytes: %s", str(size), self.describe()
        )

    def warn(self, text: str, first: str, second: str) -> None:
        """Log a rate-limited warning, formatted with the client's address and two arguments."""
        if self._log is None:
            self._log = ThrottledLog(log, self.budget.clock)
        self._log.warning(text, self.address, first, second)

    def describe(self) -> str:
        return (
            f"it holds {self.used} bytes and all clients hold {self.budget.used},"
            f" with --quota-connection-bytes={self.budget.limit}"
        )

    def charge(self, size: int) -> None:
        """Charge `size` bytes unconditionally. Used for memory that is already allocated."""
        budget = self.budget
        self.used += size
        budget.used += size
        if budget.used > budget.limit:
            budget.shed()

    def release(self, size: int) -> None:
        self.used -= size
        self.budget.used -= size

    def add_unsent(self, size: int) -> None:
        """Adjust the count of buffered response bytes. `size` may be negative."""
        self._buffered_bytes += size
        self._update_unsent()

    def add_collected(self, size: int) -> None:
        """Adjust the memory for response data that is not yet in a stream's queue."""
        self._collected_bytes += size
        self._update_unsent()

    def _update_unsent(self) -> None:
        unsent = self._buffered_bytes
        if count := self.reservations:
            # Charge for each stream and for the socket before their buffers fill. Otherwise, a
            # burst of responses would all be admitted, and then overrun the budget.
            unsent = max(unsent + count * _ENCODER_BYTES, (count + 1) * LARGE_BYTES)
        unsent += self._collected_bytes
        change, self.unsent = unsent - self.unsent, unsent
        self.budget.unsent += change
        self.charge(change)

    def count_socket(self, size: int) -> None:
        """Record the current size of the socket's write buffer."""
        change, self.socket_bytes = size - self.socket_bytes, size
        if change < 0:
            self.has_progress = True
        if change:
            self.add_unsent(change)

    def tick(self) -> None:
        for waiter in list(self.waiting):
            waiter.tick()
        is_stalled = self._buffered_bytes > 0 and not self.has_progress
        self.stalled_seconds = self.stalled_seconds + 1 if is_stalled else 0
        self.has_progress = False

    def disconnect(self) -> None:
        owner = self._owner
        self.close()
        if owner is not None:
            owner.abort()

    def close(self) -> None:
        """Release all charges. Called when the connection is closed."""
        if self._owner is None:
            return
        self._owner = None
        self.budget.remove(self)
        # Requests that finish later still update this account, so give it a throwaway budget.
        self.budget = ConnectionBudget(_UNLIMITED)
