"""Applies a lock's `wait_seconds` to the steps of its acquisition.

The wait for a lock that is taken ends at the deadline. The requests that find out whether it is
free may take longer, since they may have to fail over, but only while the cluster works.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from pyetcd.client.errors import with_hint
from pyetcd.client.v3.admission import explain_foreign_key
from pyetcd.client.v3.leader_probe import LeaderProbe
from pyetcd.client.v3.tenure import running
from pyetcd.client.v3.wire import KeyValue

# The start of the advice with which the first line of a timeout's message ends
OWNER_ADVICE: Final = "; the value of the oldest key below"

# How long a request may take before all endpoints are asked, and the pause before each repeat
_PATIENCE_SECONDS: Final = 0.25
# How long they get to respond, which must allow for a few new connections through a balancer
_PROBE_SECONDS: Final = 2.0
# How much of the owner's value an error shows
_OWNER_BYTES: Final = 100


class NoResponse(TimeoutError):
    """The time for acquiring a lock ran out before the cluster told whether it is free."""


class Deadline:
    """The time limit of one acquisition, which starts now."""

    def __init__(
        self, wait_seconds: float | None, noun: str, name: str, probe: LeaderProbe
    ) -> None:
        # A try-lock is bounded only by the timeouts of its requests.
        self.is_single_try = wait_seconds == 0
        # Whether `responding` has raised NoResponse
        self.has_given_up = False
        # Whether a request has been slow, although the cluster works
        self.has_met_slow_member = False
        self._loop = asyncio.get_running_loop()
        self._ends_at = self._loop.time() + wait_seconds if wait_seconds else None
        self._failure = f"did not get the {noun} {name} within {wait_seconds} s"
        self._name = name
        self._probe = probe

    @asynccontextmanager
    async def responding(self) -> AsyncIterator[None]:
        """Limit the requests that find out whether the lock is free. Raises NoResponse."""
        if self._ends_at is None:
            yield
            return
        # A cluster can have a leader and still be unable to commit, as when its disks stall.
        latest = max(self._ends_at, self._loop.time() + self._probe.failover_seconds)
        try:
            async with asyncio.timeout_at(latest) as limit:
                with running(self._expire_if_silent(limit, self._ends_at)):
                    yield
        except TimeoutError:
            self.has_given_up = True
            raise NoResponse(f"{self._failure}; no member responded in time") from None

    @asynccontextmanager
    async def waiting(self, owner: Callable[[], KeyValue | None]) -> AsyncIterator[None]:
        """Limit the wait for a lock that is taken. Raises TimeoutError."""
        if self.is_single_try:
            raise self._taken_by(owner())
        try:
            async with asyncio.timeout_at(self._ends_at):
                yield
        except TimeoutError:
            raise self._taken_by(owner()) from None

    def _taken_by(self, owner: KeyValue | None) -> TimeoutError:
        # Programs may compare the first line.
        text = f"{self._failure}{OWNER_ADVICE} {self._name}/ names the owner"
        if owner is not None:
            # etcd's own clients leave the value empty.
            name = owner.value[:_OWNER_BYTES].decode(errors="replace") or owner.key
            text = with_hint(text, f"last known owner: {name!r}")
        error = TimeoutError(text)
        if owner is not None and (reason := explain_foreign_key(self._name, owner)):
            error.add_note(reason)
        return error

    async def _expire_if_silent(self, limit: asyncio.Timeout, ends_at: float) -> None:
        """Make `limit` expire once the deadline has passed and the cluster does not work."""
        pause = max(ends_at - self._loop.time() - _PROBE_SECONDS, _PATIENCE_SECONDS)
        has_leader = True
        while has_leader:
            await asyncio.sleep(pause)
            has_leader = await self._probe.finds_leader(_PROBE_SECONDS)
            self.has_met_slow_member, pause = has_leader, _PATIENCE_SECONDS
        if not limit.expired():
            limit.reschedule(self._loop.time())
