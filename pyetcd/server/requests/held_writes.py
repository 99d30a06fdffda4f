"""Holds writes back until the budget allows them to be proposed.

A write waits while the writes in flight could fill the quota, or while the history exceeds its
allowance; see `budget.py`. A waiting write is charged to its client's connection budget, and its
usual deadline applies.
"""

from collections import deque
from collections.abc import Callable

from pyetcd.base.scheduler import Client
from pyetcd.server.commands import encode
from pyetcd.server.memory.budget import TOO_MANY_REQUESTS, OverBudget, StateBudget
from pyetcd.server.requests.waiters import Proposal


class HeldWrites:
    """A member's waiting writes, in arrival order. None of them has been proposed yet."""

    def __init__(
        self,
        budget: StateBudget,
        start: Callable[[Proposal], None],
        refuse: Callable[[Proposal, OverBudget], None],
    ) -> None:
        """Create a queue. Each write goes to `start` or `refuse`, unless `take_all` removes it."""
        self._budget = budget
        self._start = start
        self._refuse = refuse
        # Each write with its client and the bytes charged to it, in the order of `budget.waiting`
        self._queue: deque[tuple[Proposal, Client, int]] = deque()
        budget.listeners.append(self._start_oldest)

    def add(self, proposal: Proposal, client: Client) -> None:
        """Start a write that needs space, or queue it until the budget allows it to start."""
        if self._budget.can_start(proposal.reserved):
            self._begin(proposal)
            return
        # Charge only for v2 commands, which are tuples. A v3 command is the decoded request itself,
        # which the transport has already charged to the client.
        charge = len(encode(0, proposal.command)) if isinstance(proposal.command, tuple) else 0
        if not charge or client.hold(charge):
            self._queue.append((proposal, client, charge))
            self._budget.waiting.append(proposal.reserved)
        else:
            self._refuse(proposal, OverBudget(TOO_MANY_REQUESTS))

    def sweep(self, sweep: int) -> None:
        """Reject overdue writes, and let small writes overtake a large one that is waiting."""
        if not self._queue:
            return
        budget = self._budget
        # Update the budget here, as no update is triggered when time passes or a reader finishes.
        budget.update()
        for _ in range(len(self._queue)):
            proposal, client, _ = self._queue[0]
            if client.has_left:
                self._finish_oldest(TOO_MANY_REQUESTS)
            elif proposal.last_sweep <= sweep:
                self._finish_oldest(budget.timeout(proposal.reserved, client))
            elif budget.can_start(proposal.reserved):
                self._finish_oldest()
            else:
                self._queue.rotate(-1)
                budget.waiting.rotate(-1)

    def take_all(self) -> list[Proposal]:
        self._budget.waiting.clear()
        return [self._queue.popleft()[0] for _ in range(len(self._queue))]

    def _start_oldest(self) -> None:
        while self._queue and self._budget.can_start(self._budget.waiting[0]):
            self._finish_oldest(TOO_MANY_REQUESTS if self._queue[0][1].has_left else "")

    def _finish_oldest(self, error: str = "") -> None:
        """Start the oldest write, unless it has failed or earlier writes have taken its space."""
        proposal, client, charge = self._queue.popleft()
        self._budget.waiting.popleft()
        client.release(charge)
        if error := error or self._budget.refusal(proposal.reserved, client):
            self._refuse(proposal, OverBudget(error))
        else:
            # Without this, a write could start just before its deadline, and take effect although
            # its client is told that it timed out.
            proposal.last_sweep += 1
            self._begin(proposal)

    def _begin(self, proposal: Proposal) -> None:
        self._start(proposal)
        self._budget.paced_bytes += proposal.reserved
