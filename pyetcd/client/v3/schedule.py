"""Starts a leader's function at most once per interval, for `run_every`.

Before each run, the leader *claims* it by writing the key `NAME.last-run`, with a lease that lasts
until the next run is due. A new leader reads the remaining time from that lease, and then measures
it on its own monotonic clock. No decision depends on a wall clock.
"""

import asyncio
import inspect
import json
import logging
import math
import os
import socket
from annotationlib import Format
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

from pyetcd.client.errors import ClientError, Closed, Refused, Unavailable
from pyetcd.client.v3.admission import explain_foreign_key
from pyetcd.client.v3.deletion import watch_for_deletion
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.kv import execute, read
from pyetcd.client.v3.lease import Lease
from pyetcd.client.v3.lease_calls import LeaseCalls
from pyetcd.client.v3.lock import Lock
from pyetcd.client.v3.tenure import LeaseLost
from pyetcd.client.v3.wire import Compare, Get, KeyValue, Put, Txn

log = logging.getLogger(__name__)

# etcd restarts every TTL when it elects a leader, which could postpone a daily job forever. The
# claim therefore moves to a lease with the remaining time this often, which limits the delay.
_CHECKPOINT_SECONDS: Final = 600
_RETRY_SECONDS: Final = 1.0
# About 30 years, which is safely below the longest TTL that servers grant
_MAX_INTERVAL_SECONDS: Final = 10**9


def check_takes_leadership(function: Callable[[Lock], object]) -> None:
    """Raise TypeError now for a function that would use up each of its runs with one."""
    with suppress(ValueError):  # Some built-in functions have no signature.
        try:
            inspect.signature(
                function, follow_wrapped=False, annotation_format=Format.FORWARDREF
            ).bind(None)
        except TypeError:
            raise TypeError(
                "the job must take one argument, the leadership, as in `def report(leadership):`"
            ) from None


class Schedule:
    """One program's part in a scheduled job. Pass `lead` to a leader job as its function."""

    def __init__(
        self,
        gateway: GatewayClient,
        name: str,
        interval_seconds: float,
        function: Callable[[Lock], Awaitable[object]],
    ) -> None:
        if not isinstance(interval_seconds, int | float):
            raise TypeError(f"interval_seconds must be a number, not {interval_seconds!r}")
        if not _is_interval(interval_seconds):
            raise ValueError(
                f"interval_seconds must be above 0 and at most {_MAX_INTERVAL_SECONDS},"
                f" not {interval_seconds!r}"
            )
        self._gateway = gateway
        self._name = name
        self._key = f"{name}.last-run"
        self._interval = interval_seconds
        self._function = function
        # How long a claim may take. Its lease is longer than the interval by this time.
        self._slack_seconds = 1
        # The value of the last claim that this program has seen, and when the next run is due
        self._claim: bytes | None = None
        self._due = 0.0

    async def lead(self, leadership: Lock) -> None:
        """Run the function whenever it is due, until the leadership ends or is to be passed on."""
        while leadership.is_held:
            try:
                with leadership._tenure.interrupting(leadership.lease.id):
                    while not await self._try_to_start(leadership):
                        pass
            except LeaseLost:
                return
            try:
                await self._function(leadership)
            except Closed:
                raise
            except Exception as error:
                log.error("the job %s has failed: %s", self._name, error, exc_info=True)
                # The cause may be this machine. But resigning in vain would delay the next run.
                if await self._may_have_successor(leadership):
                    return

    async def _may_have_successor(self, leadership: Lock) -> bool:
        """Return False if it is certain that no other worker would lead after a resignation."""
        oldest = Get(f"{self._name}/", prefix=True, limit=2, sort_by="create_revision")
        if not leadership.is_held:
            return True
        try:
            with leadership._tenure.interrupting(leadership.lease.id):
                listing = await read(self._gateway, oldest)
        except LeaseLost, Refused, Unavailable:
            return True
        return any(not explain_foreign_key(self._name, kv) for kv in listing.kvs[1:])

    async def _try_to_start(self, leadership: Lock) -> bool:
        """Claim the next run and return True, or wait for a reason to try again."""
        try:
            listing = await read(self._gateway, Get(self._key))
            last = next(iter(listing.kvs), None)
            if last is None or not await self._wait(leadership, last, listing.revision):
                return await self._claim_run(leadership, last)
        except Unavailable as error:
            log.info("the job %s will read its schedule again: %s", self._name, error)
            await asyncio.sleep(_RETRY_SECONDS)
        except Refused as error:
            raise ClientError(f"cannot use the key {self._key}: {error}") from error
        return False

    async def _wait(self, leadership: Lock, last: KeyValue, revision: int) -> bool:
        """Wait for a deletion, a checkpoint or the next run. Return False if that is due."""
        if last.value == self._claim and _now() >= self._due:
            return False
        status = await LeaseCalls(self._gateway).lease_time_to_live(last.lease)
        claim = _parse(last.value)
        if last.value != self._claim:
            # A key without a lease, or one written by hand, counts as a run that has just started.
            elapsed = 0.0
            if status and claim:
                elapsed = claim["interval_seconds"] - (status.remaining_seconds + 1)
            self._claim, self._due = last.value, _now() + self._interval - elapsed
        if (seconds_left := self._due - _now()) <= 0:
            return False
        is_outdated = status and (
            claim.get("interval_seconds") != self._interval
            or status.ttl_seconds - seconds_left >= _CHECKPOINT_SECONDS
        )
        # Without a lease, as after a mirror, each new leader would wait for a whole interval.
        if is_outdated or not last.lease:
            await self._move(leadership, last, claim, seconds_left)
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(min(seconds_left, _CHECKPOINT_SECONDS)):
                await watch_for_deletion(self._gateway, self._key, revision, is_own=True)
        return True

    async def _move(
        self, leadership: Lock, last: KeyValue, claim: dict[str, Any], seconds_left: float
    ) -> None:
        """Attach the claim to a new lease that expires just after the next run is due."""
        # If it expired during the next claim, that would fail, and the run would be late.
        lease = Lease(self._gateway, math.ceil(seconds_left) + 1)
        value = json.dumps(claim | {"interval_seconds": self._interval}).encode()
        try:
            is_moved = await self._replace(leadership, last, value, lease)
        except Refused:
            self._revoke(lease)
            raise
        if not is_moved:
            self._revoke(lease)
            await asyncio.sleep(_RETRY_SECONDS)
            return
        self._claim = value
        # The lease of a key that was written by hand may have other keys.
        if claim and last.lease:
            await LeaseCalls(self._gateway).lease_revoke(last.lease)

    async def _claim_run(self, leadership: Lock, last: KeyValue | None) -> bool:
        """Return whether the caller must start a run, which it must do without an `await`."""
        lease = Lease(self._gateway, math.ceil(self._interval) + self._slack_seconds)
        claim = {
            "started": datetime.now(UTC).isoformat(timespec="seconds"),
            "worker": f"{socket.gethostname()}:{os.getpid()}",
            "interval_seconds": self._interval,
            "id": f"{lease.id:x}",
        }
        value, asked_at, starts = json.dumps(claim).encode(), _now(), False
        try:
            if await self._replace(leadership, last, value, lease):
                # After a slow claim, the lease would expire within one interval of the start.
                seconds = _now() - asked_at
                starts = seconds <= self._slack_seconds and leadership.is_held
                self._slack_seconds = max(1, math.ceil(2 * seconds))
        finally:
            if starts:
                self._claim, self._due = value, _now() + self._interval
            else:
                # Whether the claim has been applied or is still on its way, this withdraws it, so
                # that the run is not skipped.
                self._revoke(lease)
        if not starts:  # The client may not know yet that it has lost the leadership.
            await asyncio.sleep(_RETRY_SECONDS)
        return starts

    async def _replace(
        self, leadership: Lock, last: KeyValue | None, value: bytes, lease: Lease
    ) -> bool:
        """Grant `lease` and write the key, unless that has changed or another program leads."""
        await lease.grant()
        unchanged = Compare(self._key, "mod_revision", "==", last.mod_revision if last else 0)
        txn = Txn([leadership.condition, unchanged], [Put(self._key, value, lease)])
        return (await execute(self._gateway, txn)).succeeded

    def _revoke(self, lease: Lease) -> None:
        self._gateway.background.cleanups.start(lease._send_revocation, _RETRY_SECONDS)


def _parse(value: bytes) -> dict[str, Any]:
    """Return the fields of a claim, or none if the value is not a claim."""
    with suppress(ValueError, TypeError, KeyError):
        claim: dict[str, Any] = json.loads(value)
        if _is_interval(claim["interval_seconds"]):
            return claim
    return {}


def _is_interval(seconds: float) -> bool:
    return 0 < seconds <= _MAX_INTERVAL_SECONDS


def _now() -> float:
    return asyncio.get_running_loop().time()
