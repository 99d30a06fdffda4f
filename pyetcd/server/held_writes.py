"""Holds writes back until the budget allows them to be proposed.

A write waits while the writes in flight could fill the quota, or while the history exceeds its
allowance; see `budget.py`. A waiting write is charged to its client's connection budget, and its
usual deadline applies.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from pyetcd.scheduler import Client
from pyetcd.server.budget import TOO_MANY_REQUESTS, OverBudget, StateBudget
from pyetcd.server.commands import encode
from pyetcd.server.waiters import Proposal


class _Held(NamedTuple):
    proposal: Proposal
    client: Client
    size: int
    charge: int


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
        self._queue: deque[_Held] = deque()
        budget.listeners.append(self._start_oldest)

    def add(self, proposal: Proposal, client: Client) -> None:
        """Start a write that needs space, or queue it until the budget allows it to start."""
        # Keep only the size: storing the encoding would double a waiting write's memory use.
        size = len(encode(0, proposal.command))
        # Charge only for v2 commands, which are tuples. A v3 command is the decoded request itself,
        # which the transport has already charged to the client.
        charge = size if isinstance(proposal.command, tuple) else 0
        size = max(size, proposal.reserved)
        if self._budget.can_start(size):
            self._begin(proposal)
        elif not charge or client.hold(charge):
            self._keep(_Held(proposal, client, size, charge))
        else:
            self._refuse(proposal, OverBudget(TOO_MANY_REQUESTS))

    def sweep(self, sweep: int) -> None:
        """Reject overdue writes, and let small writes overtake a large one that is waiting."""
        if not self._queue:
            return
        # Update the budget here, as no update is triggered when time passes or a reader finishes.
        self._budget.update()
        for held in self._take_all():
            if held.client.has_left:
                self._end(held, TOO_MANY_REQUESTS)
            elif held.proposal.last_sweep <= sweep:
                self._end(held, self._budget.timeout(held.size, held.client))
            elif self._budget.can_start(held.size):
                self._admit(held)
            else:
                self._keep(held)

    def take_all(self) -> list[Proposal]:
        return [held.proposal for held in self._take_all()]

    def _take_all(self) -> deque[_Held]:
        queue, self._queue = self._queue, deque()
        self._budget.waiting = 0
        return queue

    def _keep(self, held: _Held) -> None:
        self._queue.append(held)
        self._budget.waiting += 1

    def _start_oldest(self) -> None:
        while self._queue and self._budget.can_start(self._queue[0].size):
            self._budget.waiting -= 1
            self._admit(self._queue.popleft())

    def _admit(self, held: _Held) -> None:
        budget, cause = self._budget, ""
        if held.client.has_left:
            cause = TOO_MANY_REQUESTS
        elif held.proposal.reserved > budget.room or budget.has_alarm:
            # Earlier writes have taken the space. Compare the declared space, because `held.size`
            # includes data that is never stored, such as a transaction's comparisons.
            cause = budget.refusal(held.proposal.reserved, held.client)
        self._end(held, cause)

    def _end(self, held: _Held, cause: str) -> None:
        held.client.release(held.charge)
        if cause:
            self._refuse(held.proposal, OverBudget(cause))
        else:
            self._begin(held.proposal)

    def _begin(self, proposal: Proposal) -> None:
        self._start(proposal)
        self._budget.paced_bytes += proposal.reserved
