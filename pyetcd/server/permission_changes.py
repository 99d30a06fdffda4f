"""Queues the retries of concurrent changes to users and roles.

Each applied change makes all others void that were proposed before it. If all of them were proposed
again at once, a hundred changes would need five thousand log entries.
"""

from collections import deque
from collections.abc import Callable
from functools import partial

from pyetcd.errors import RaftInternal
from pyetcd.scheduler import Client
from pyetcd.server.commands import Command
from pyetcd.server.server import MemberServer
from pyetcd.server.waiters import Done, Result


class PermissionChanges:
    """The changes of one API that this member proposes."""

    def __init__(self, server: MemberServer) -> None:
        self._server = server
        # Each one checks the permission again, and then calls `propose` or answers with an error.
        self._waiting: deque[Callable[[], object]] = deque()
        # The number of retries without a result
        self._under_way = 0

    def propose(self, command: Command, done: Done, last_sweep: int, client: Client) -> None:
        """Propose a change; see `MemberServer.propose`. Retries have a `last_sweep`."""
        if last_sweep:
            self._under_way += 1
            done = partial(self._end, done)
        self._server.propose(command, done, last_sweep, client)

    def retry(self, attempt: Callable[[], object]) -> None:
        """Call `attempt` when the retries before it have their results."""
        self._waiting.append(attempt)
        self._server.call_later(0, self._continue)

    def _continue(self, *, waits: bool = True) -> None:
        if self._waiting and not (waits and self._under_way):
            # First, so that an attempt that fails does not stop the others.
            self._server.call_later(0, partial(self._continue, waits=waits))
            self._waiting.popleft()()

    def _end(self, done: Done, result: Result) -> None:
        self._under_way -= 1
        # If the cluster does not answer, the others must not wait for one time limit each.
        waits = not isinstance(result, RaftInternal)
        # Later, so that writes that the change has made void are proposed before the next one
        self._server.call_later(0, partial(self._continue, waits=waits))
        done(result)
