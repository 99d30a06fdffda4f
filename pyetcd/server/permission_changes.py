"""Queues the retries of concurrent changes to users and roles.

Applying one change invalidates all other changes that are in flight. If those were all retried at
once, only one would succeed per round, and a hundred changes would need five thousand log entries.
"""

from collections import deque
from collections.abc import Callable
from functools import partial

from pyetcd.base.scheduler import Client
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.commands import Command
from pyetcd.server.requests.waiters import Done, Result
from pyetcd.server.server import MemberServer


class PermissionChanges:
    """Proposes changes to one API's users and roles, and retries them one at a time."""

    def __init__(self, server: MemberServer) -> None:
        self._server = server
        # Queued retries. Each rechecks the permission, then calls `propose` or returns an error.
        self._waiting: deque[Callable[[], object]] = deque()
        # The number of retries in flight
        self._under_way = 0

    def propose(self, command: Command, done: Done, last_sweep: int, client: Client) -> None:
        """Propose a change; see `MemberServer.propose`. A nonzero `last_sweep` marks a retry."""
        if last_sweep:
            self._under_way += 1
            done = partial(self._end, done)
        self._server.propose(command, done, last_sweep, client)

    def retry(self, attempt: Callable[[], object]) -> None:
        """Call `attempt` once all earlier retries have completed."""
        self._waiting.append(attempt)
        self._server.call_later(0, self._continue)

    def _continue(self, *, waits: bool = True) -> None:
        if self._waiting and not (waits and self._under_way):
            # Schedule the next attempt first, so that an exception here does not stall the queue.
            self._server.call_later(0, partial(self._continue, waits=waits))
            self._waiting.popleft()()

    def _end(self, done: Done, result: Result) -> None:
        self._under_way -= 1
        # If the cluster is unresponsive, start the remaining retries together, so that they do not
        # time out one after another.
        waits = not isinstance(result, RaftInternal)
        # Defer the next change, so that writes invalidated by the completed one are retried first.
        self._server.call_later(0, partial(self._continue, waits=waits))
        done(result)
