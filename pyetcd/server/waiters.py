"""Requests that wait for their result. `proposals.py` keeps them, and `apply.py` answers them."""

from collections.abc import Callable
from enum import Enum
from typing import Any, TypeAlias

from pyetcd.scheduler import Client
from pyetcd.server.budget import StateBudget
from pyetcd.server.commands import Command

# The result of `ApiState.execute`; None or a MembershipError for a change of the members;
# PermissionsChanged; or an EtcdError if the cluster did not answer in time.
Result: TypeAlias = Any
Done: TypeAlias = Callable[[Result], None]


class PermissionsChanged:
    """The result of a command that was not applied, because users or roles changed meanwhile.

    The proposer must check the permission again and propose the command again.
    """

    __slots__ = ("last_sweep",)

    def __init__(self, last_sweep: int) -> None:
        """`last_sweep` is the deadline of the waiting request; 0 if none waits."""
        self.last_sweep = last_sweep


class Waiter:
    """A request that waits for the log; see `pyetcd/server/proposals.py`."""

    __slots__ = ("_on_bug", "client", "done", "last_sweep", "request")

    def __init__(
        self,
        done: Done,
        on_bug: Callable[[Done, Exception], None],
        sweep: int,
        client: Client | None,
        request: object,
    ) -> None:
        """`on_bug` receives `done` and its exception. The request times out in this sweep.

        `client` is None for a request of the member itself.
        """
        self.done = done
        self._on_bug = on_bug
        self.last_sweep = sweep
        self.client = client
        # A message of the client, or the command that it led to
        self.request = request

    def answer(self, result: Result) -> None:
        """Give the request its result. A bug in its handler must not end the member."""
        try:
            self.done(result)
        except Exception as bug:
            self._on_bug(self.done, bug)


class Place(Enum):
    """Where a proposal can be."""

    # It may be in the log of the leader of its term.
    PROPOSED = 1
    # It is in no log, and waits for a leader.
    QUEUED = 2
    # The snapshot that was restored may contain it.
    UNKNOWN = 3


class Proposal(Waiter):
    """A proposed command whose request waits until it is applied."""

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
        # As in `commands.ProposedCommand`
        self.user = user
        # Raft's kind of the entry
        self.kind = kind
        # The data of the entry, with this ID
        self.data = b""
        self.request_id = 0
        self.place = Place.QUEUED
        # The term in which it was proposed last
        self.term = 0
        # The budget in which it holds `reserved` bytes until it is answered
        self.budget: StateBudget | None = None
        self.reserved = 0

    def answer(self, result: Result) -> None:
        if self.budget is not None:
            self.budget.in_flight -= self.reserved
        Waiter.answer(self, result)
