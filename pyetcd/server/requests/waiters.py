"""Requests awaiting a result. `proposals.py` tracks them, and `apply.py` completes them."""

from collections.abc import Callable
from enum import Enum
from typing import Any, TypeAlias

from pyetcd.base.scheduler import Client
from pyetcd.server.commands import Command
from pyetcd.server.memory.budget import StateBudget

# What a request completes with: the result of `ApiState.execute`, None or a MembershipError for a
# membership change, PermissionsChanged, or an EtcdError if the request timed out.
Result: TypeAlias = Any
Done: TypeAlias = Callable[[Result], None]


class PermissionsChanged:
    """The result of a command that was skipped because users or roles changed in the meantime.

    The proposer must recheck the permission and retry the command.
    """

    __slots__ = ("last_sweep",)

    def __init__(self, last_sweep: int) -> None:
        """`last_sweep` is the deadline of the waiting request, or 0 if there is none."""
        self.last_sweep = last_sweep


class Waiter:
    """A request that is waiting for Raft; see `pyetcd/server/requests/proposals.py`."""

    __slots__ = ("_on_bug", "client", "done", "last_sweep", "request")

    def __init__(
        self,
        done: Done,
        on_bug: Callable[[Done, Exception], None],
        sweep: int,
        client: Client | None,
        request: object,
    ) -> None:
        """`sweep` is the deadline. If `done` raises, `on_bug` receives `done` and the exception.

        `client` is None for the member's internal requests.
        """
        self.done = done
        self._on_bug = on_bug
        self.last_sweep = sweep
        self.client = client
        # The client's message, or the command derived from it
        self.request = request

    def can_wait(self, sweep: int) -> bool:
        """Return whether the request stays pending although this member cannot serve it."""
        return self.last_sweep > sweep and self.client is not None and self.client.is_patient

    def answer(self, result: Result) -> None:
        """Deliver the result, without letting a bug in the handler stop the member."""
        try:
            self.done(result)
        except Exception as bug:
            self._on_bug(self.done, bug)


class Place(Enum):
    """What is known about whether a proposal has reached a log."""

    # The proposal may be in the log of the member that was the leader in `Proposal.term`.
    PROPOSED = 1
    # The proposal is not in any log, and is waiting for a leader.
    QUEUED = 2
    # The proposal may be included in a snapshot that this member has installed.
    UNKNOWN = 3


class Proposal(Waiter):
    __slots__ = (
        "auth_revision",
        "budget",
        "command",
        "data",
        "kind",
        "place",
        "request_id",
        "reserved",
        "term",
        "user",
    )

    def __init__(
        self,
        done: Done,
        on_bug: Callable[[Done, Exception], None],
        sweep: int,
        command: Command,
        auth_revision: int,
        kind: int,
        client: Client | None = None,
        user: str = "",
    ) -> None:
        Waiter.__init__(self, done, on_bug, sweep, client, command)
        self.command = command
        self.auth_revision = auth_revision
        # The user who sent the command; see `commands.ProposedCommand`
        self.user = user
        # The Raft entry kind: NORMAL or CONFIG
        self.kind = kind
        # The entry's payload, which includes `request_id`
        self.data = b""
        self.request_id = 0
        self.place = Place.QUEUED
        # The term in which the command was last proposed
        self.term = 0
        # The budget that `reserved` bytes are charged to while the proposal is in flight. Before
        # that, `budget` is None and `reserved` is the space that the command declares.
        self.budget: StateBudget | None = None
        self.reserved = 0

    @property
    def is_abandoned(self) -> bool:
        return self.client is not None and self.client.has_left

    def answer(self, result: Result) -> None:
        if self.budget is not None:
            self.budget.in_flight -= self.reserved
        Waiter.answer(self, result)
