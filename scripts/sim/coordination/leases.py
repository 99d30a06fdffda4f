"""Checks that a program loses a lease or a lock only if it has to, and that it notices the loss."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from pyetcd.client import Lease, Lock
from raft.sim import SECOND, Stuck, Unsafe
from scripts.harness.renewals import retry_seconds
from scripts.sim.coordination.availability import Period
from scripts.sim.coordination.machine import ClientMachine
from scripts.sim.coordination.record import ADMIN, EXPIRY, Record

# How long a member must be usable for a client to renew its lease
_GOOD_SECONDS: Final = 1.0
# The shortest TTL with which a lease survives every stall of the disks
_STALL_PROOF_TTL: Final = 5
# How soon a holder notices that its key was deleted, in the absence of faults
_NOTICE_SECONDS: Final = 1.0
# How long before that the last fault must have ended, so that the holder has had time to reconnect
_RECONNECT_SECONDS: Final = 2.0


@dataclass(frozen=True, slots=True, eq=False)
class _Tenure:
    machine: ClientMachine
    lease: Lease
    lock: Lock | None
    began_at: float


class Leases:
    """Follows `is_held` for the leases and locks whose blocks are running."""

    def __init__(self, record: Record, *, has_only_stalls: bool) -> None:
        self._has_only_stalls = has_only_stalls
        self._record = record
        self._tenures: list[_Tenure] = []

    @contextmanager
    def kept(
        self, machine: ClientMachine, lease: Lease, lock: Lock | None = None
    ) -> Iterator[None]:
        """Require a lease, and the lock that uses it, to be held throughout a `with` block."""
        tenure = _Tenure(machine, lease, lock, machine.time())
        self._tenures.append(tenure)
        try:
            yield
        finally:
            if tenure in self._tenures and self._is_held(tenure):
                self._tenures.remove(tenure)

    def check(self) -> None:
        """Raise Unsafe or Stuck if `is_held` is wrong. A loss is judged a little later."""
        for tenure in self._tenures.copy():
            if self._is_held(tenure) and tenure.lock is not None:
                self._check_belief(tenure.machine, tenure.lock)

    def _is_held(self, tenure: _Tenure) -> bool:
        if (tenure.lock or tenure.lease).is_held:
            return True
        self._tenures.remove(tenure)
        machine = tenure.machine
        machine.trace(f"has lost lease {tenure.lease.id:x} or its lock")
        # Wait, because a loss is also premature if it precedes a good second that was in time.
        judge = partial(self._judge_loss, tenure, machine.time())
        machine.world.clock.after(round((tenure.lease.ttl_seconds + 1) * SECOND), judge)
        return False

    def _check_belief(self, machine: ClientMachine, lock: Lock) -> None:
        key = lock.key.encode()
        if deleter := self._record.deleter(key, lock.token):
            deleted_at = self._record.deleted_at(key, lock.token)
            is_flawless = machine.availability.is_flawless(deleted_at - _RECONNECT_SECONDS)
            problem = f"{machine.name} still holds {lock.key}, which {deleter} deleted"
            if deleter == EXPIRY:
                raise Unsafe(f"{problem} at {deleted_at:.3f}")
            if is_flawless and machine.time() - deleted_at > _NOTICE_SECONDS:
                raise Stuck(f"{problem} at {deleted_at:.3f}")

    def _judge_loss(self, tenure: _Tenure, lost_at: float) -> None:
        machine, lease, lock = tenure.machine, tenure.lease, tenure.lock
        deleter = "" if lock is None else self._record.deleter(lock.key.encode(), lock.token)
        if lease.id in self._record.evicted or deleter == ADMIN:
            machine.world.count("leases and locks lost to the administrator")
            return
        if self._has_only_stalls and lease.ttl_seconds >= _STALL_PROOF_TTL:
            raise Stuck(f"{machine.name} lost lease {lease.id:x} to a stall at {lost_at:.3f}")
        machine.world.count("leases and locks lost in outages")
        if period := _missed_chance(tenure, lost_at):
            raise Stuck(
                f"{machine.name} lost lease {lease.id:x} with a TTL of {lease.ttl_seconds} s at"
                f" {lost_at:.3f}, although a member was usable from {period.start:.3f} to"
                f" {period.end:.3f}"
            )


def _missed_chance(tenure: _Tenure, lost_at: float) -> Period | None:
    """Return a period in which the client should have saved its lease, if there is one."""
    ttl = tenure.lease.ttl_seconds
    periods = tenure.machine.availability.periods
    due_at = max(lost_at - retry_seconds(ttl), tenure.began_at)
    for period in periods:
        if min(period.end, lost_at) - max(period.start, due_at) >= _GOOD_SECONDS:
            return period
    # In a series of outages, one good second per TTL is enough, wherever the renewals fall.
    good = [period for period in periods if period.end - period.start >= _GOOD_SECONDS]
    last = next((period for period in reversed(good) if period.end < lost_at), None)
    if last is None or last.end - last.start > 2 * _GOOD_SECONDS:
        return None
    earlier_ends = [period.end for period in periods if period.start < last.start]
    if last.start - max([tenure.began_at, *earlier_ends]) < ttl / 2:
        return None  # The client need not have noticed the previous outage.
    in_time = (period for period in good if last.end < period.start <= last.start + ttl)
    return next((period for period in in_time if period.end >= lost_at), None)
