"""The memory that clients can make a server hold: `--quota-connection-bytes`.

Each connection has an `Account`. It is charged for the connection itself, for its open requests and
whatever their handlers keep (such as watches), and for response bytes that the client has not read.
Three rules keep the sum within the budget without letting one client lock out the others:

1. A request is refused if its connection would hold over three times what is left for others.
   The host that holds the most also gets none of the last eighth for searches and similar work.
2. While much is unread, large responses wait, and connections that barely read are closed.
3. If the budget is still exceeded, the largest connections of the largest host are closed.
"""

import logging
from typing import Final, Protocol

from pyetcd.system.throttled_log import ThrottledLog

log = logging.getLogger(__name__)

DEFAULT_BUDGET_BYTES: Final = 512 << 20

# What a connection and an open request count in addition to their data
CONNECTION_BYTES: Final = 2500
TLS_CONNECTION_BYTES: Final = 32_000
REQUEST_BYTES: Final = 1000
# What each header counts in addition to its name and value. These count twice, because handlers
# keep decoded copies, for example of a token.
HEADER_FIELD_BYTES: Final = 100

# Rule 1 does not apply to a connection that holds less, so that ordinary requests always work.
_GUARANTEED_BYTES: Final = 4 << 20
# Under rule 2, a connection is closed if it reads less than this per second for so many seconds.
_SLOW_BYTES: Final = 16 << 10
SLOW_SECONDS: Final = 3
_UNLIMITED: Final = 1 << 60


class Owner(Protocol):
    """The connection of an account."""

    @property
    def remote_address(self) -> str:
        """The client's `host:port`; empty for a unix socket."""

    def abort(self) -> None:
        """Drop the connection. Its requests learn of that in a later event-loop iteration."""


class Waiter(Protocol):
    """A response that waits for its client."""

    def tick(self) -> None:
        """Count one second."""


class Budget:
    """The accounts of all connections of one listener.

    Invariants:
      1. `used` and `unsent` are the sums over `accounts`.
      2. `used` exceeds `limit` only within a call of an account.
    """

    def __init__(self, limit: int = DEFAULT_BUDGET_BYTES) -> None:
        self.limit = limit
        self.guaranteed = min(_GUARANTEED_BYTES, limit // 8)
        self.accounts: dict[Account, None] = {}
        self.used = 0
        # Parts of `used`: responses that wait for their clients, and those that are being encoded
        self.unsent = 0
        self.assembling = 0
        # The response that may go on encoding while the others wait; see `assembly.py`
        self.assembler: object = None
        # The account with the most unsent bytes at the last tick
        self._largest: Account | None = None
        # The host that holds the most; looked up at most once per tick
        self._largest_host: str | None = None
        self._seconds = 0.0

    @property
    def is_tight(self) -> bool:
        """Whether a client has to read everything before it gets more events or pieces."""
        return self.unsent > self.limit // 16

    @property
    def is_congested(self) -> bool:
        """Whether all large responses wait. One connection alone cannot cause that."""
        largest = 0 if self._largest is None else self._largest.unsent
        return self.unsent - largest > self.limit // 4

    @property
    def is_exhausted(self) -> bool:
        """Whether a client has to read everything before its next requests start."""
        return self.unsent >= self.limit // 2

    @property
    def high_water(self) -> int:
        """All of the budget except its last eighth."""
        return self.limit - self.limit // 8

    def largest_host(self) -> str:
        """Return the host that holds the most, as of this second."""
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
        """Apply rule 2 and the timeouts of responses; called every second."""
        self._seconds += 1
        self._largest_host = None
        readers = [it for it in self.accounts if it.unsent or it.waiting]
        for account in readers:
            account.tick()
        readers = sorted([it for it in readers if it in self.accounts], key=_unsent, reverse=True)
        self._largest = readers[0] if readers else None
        for account in readers[1:]:
            if account.slow_seconds >= SLOW_SECONDS and self.is_congested:
                self._evict(account, "does not read its responses")

    def remove(self, account: "Account") -> None:
        """Stop counting an account."""
        del self.accounts[account]
        self.used -= account.used
        self.unsent -= account.unsent
        self.assembling -= account.assembling
        if self._largest is account:
            self._largest = None

    def clock(self) -> float:
        """Return the number of ticks."""
        return self._seconds

    def shed(self) -> None:
        """Apply rule 3. It frees an eighth of the budget, so that this search is rare."""
        hosts: dict[str, list[Account]] = {}
        for account in sorted(self.accounts, key=_used):
            hosts.setdefault(account.host, []).append(account)
        sizes = self._sizes_by_host()
        while self.used > self.high_water:
            host = max(sizes, key=sizes.__getitem__)
            largest = hosts[host].pop()
            sizes[host] -= largest.used
            self._evict(largest, "uses the most memory")

    def _evict(self, account: "Account", reason: str) -> None:
        account.warn("disconnected client %s, which %s: %s", reason, account.describe())
        account.disconnect()


class Account:
    """What one connection makes the server hold. After `close`, it counts towards nothing."""

    def __init__(self, budget: Budget, owner: Owner, *, is_secure: bool) -> None:
        self.budget = budget
        self._owner: Owner | None = owner
        # Everything, and its parts that belong to responses
        self.used = 0
        self.unsent = 0
        self.assembling = 0
        # The part of `unsent` that is in the write buffer of the socket
        self.socket_bytes = 0
        self.waiting: dict[Waiter, None] = {}
        # What the client has read since the last tick: in all, and from the socket's buffer
        self.read_bytes = 0
        self.has_socket_progress = False
        self.slow_seconds = 0
        self._log: ThrottledLog | None = None
        budget.accounts[self] = None
        self.charge(TLS_CONNECTION_BYTES if is_secure else CONNECTION_BYTES)

    @property
    def address(self) -> str:
        """The client's `host:port`, for the log."""
        return ("" if self._owner is None else self._owner.remote_address) or "(no address)"

    @property
    def host(self) -> str:
        """The client's address without the port."""
        return self.address.rpartition(":")[0]

    def can_spare(self, size: int) -> bool:
        """Return whether work of this size may start; otherwise log the refusal.

        Many connections with one such request each would pass `admit`, and be closed by rule 3.
        """
        budget = self.budget
        if budget.used + size <= budget.high_water or self.host != budget.largest_host():
            return True
        self.log_refusal(size)
        return False

    def admit(self, size: int) -> bool:
        """Charge for something that a request needs; log and return False if rule 1 refuses it."""
        budget = self.budget
        if self.used + size > budget.guaranteed:
            held = self.used - self.unsent - self.assembling + size
            if held > budget.guaranteed and held > 3 * (budget.limit - budget.used - size):
                self.log_refusal(size)
                return False
        self.used += size
        budget.used += size
        if budget.used > budget.limit:
            budget.shed()
        return True

    def log_refusal(self, size: int) -> None:
        """Name the client whose request is refused because it needs `size` more bytes."""
        self.warn(
            "refused a request of client %s for %s more bytes: %s", str(size), self.describe()
        )

    def warn(self, text: str, first: str, second: str) -> None:
        """Log a line with the client's address and two more arguments, but not too often."""
        if self._log is None:
            self._log = ThrottledLog(log, self.budget.clock)
        self._log.warning(text, self.address, first, second)

    def describe(self) -> str:
        """Return the figures that explain a refusal."""
        return (
            f"it holds {self.used} bytes and all clients hold {self.budget.used},"
            f" with --quota-connection-bytes={self.budget.limit}"
        )

    def charge(self, size: int) -> None:
        """Charge for memory that is in use already."""
        budget = self.budget
        self.used += size
        budget.used += size
        if budget.used > budget.limit:
            budget.shed()

    def release(self, size: int) -> None:
        """Give back what was charged."""
        self.used -= size
        self.budget.used -= size

    def add_unsent(self, size: int) -> None:
        """Count response bytes that wait for the client; negative for fewer."""
        self.unsent += size
        self.budget.unsent += size
        self.charge(size)

    def add_assembling(self, size: int) -> None:
        """Count bytes of a response that is being encoded; negative for fewer."""
        self.assembling += size
        self.budget.assembling += size
        self.charge(size)

    def count_socket(self, size: int) -> None:
        """Note the current size of the socket's write buffer."""
        change, self.socket_bytes = size - self.socket_bytes, size
        if change < 0:
            self.read_bytes -= change
            self.has_socket_progress = True
        if change:
            self.add_unsent(change)

    def tick(self) -> None:
        """Count one second."""
        for waiter in list(self.waiting):
            waiter.tick()
        is_slow = self.unsent > 0 and self.read_bytes < _SLOW_BYTES
        self.slow_seconds = self.slow_seconds + 1 if is_slow else 0
        self.read_bytes = 0
        self.has_socket_progress = False

    def disconnect(self) -> None:
        """Drop the connection, and close the account."""
        owner = self._owner
        self.close()
        if owner is not None:
            owner.abort()

    def close(self) -> None:
        """Give everything back, because the connection is gone."""
        if self._owner is None:
            return
        self._owner = None
        self.budget.remove(self)
        # Requests that still wind down count towards a budget that nobody else uses.
        self.budget = Budget(_UNLIMITED)


def _used(account: Account) -> int:
    return account.used


def _unsent(account: Account) -> int:
    return account.unsent
