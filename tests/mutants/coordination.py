"""Bugs in locks, elections, leases and watches, in the services and in the client."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from pyetcd.client.cleanup import Cleanup
from pyetcd.client.renewal import Renewal, Renewals
from pyetcd.client.v3.admission import Admission
from pyetcd.client.v3.candidate import Candidate
from pyetcd.client.v3.leader_job import AsyncLeaderJob
from pyetcd.client.v3.lock import Lock
from pyetcd.client.v3.watch import EventStream
from pyetcd.client.v3.watch_connection import WatchConnection
from pyetcd.client.v3.wire import Compare
from pyetcd.protocol.messages.lock import UnlockResponse
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.v3.services.contention import Contention, _Claim, is_created_at, removal
from pyetcd.v3.services.lock import LockService
from raft.lab.mutants.mutant import mutant, replaces
from tests.mutants.simulations import LEASES, LOCKS, SERVICES, WATCHES

Original = Callable[..., Any]

# ------------------------------------------------------------------------------------ the services


@replaces(SERVICES, Contention, "_claim")
async def win_a_free_lock_without_owning_its_key(
    claim: Original, service: Contention, queue: Any, entry: Any, put: PutRequest, call: Any
) -> _Claim:
    """A call that timed out cannot withdraw the key with which its retry has won a free lock."""
    entered = await service.ask(service.kv.txn, entry, call)
    revision = entered.header.revision
    if entered.succeeded:
        return _Claim(revision, revision, revision, may_withdraw=True)
    (found,) = entered.responses[0].response_range.kvs
    if queue.newest_before(found.create_revision) is None:
        return _Claim(found.create_revision, found.mod_revision, revision, may_withdraw=False)
    return await claim(service, queue, entry, put, call)


@mutant(SERVICES)
def withdraw_a_waiter_that_has_retried_elsewhere(patch: pytest.MonkeyPatch) -> None:
    """A member that resumes cannot withdraw a waiter's key that a retry has taken over."""
    claim, withdraw = Contention._claim, Contention._withdraw
    # The create revisions of the waiters' keys, by the revisions of their claims
    waiters: dict[tuple[Contention, int], int] = {}

    async def note_waiter(service: Contention, queue: Any, *arguments: Any) -> _Claim:
        made = await claim(service, queue, *arguments)
        if queue.newest_before(made.create_revision) is not None:
            waiters[service, made.mod_revision] = made.create_revision
        return made

    def broken(service: Contention, key: bytes, mod_revision: int, user: str) -> None:
        if created := waiters.get((service, mod_revision)):
            service.kv.server.propose(removal(is_created_at(key, created)), lambda _: None)
        withdraw(service, key, mod_revision, user)

    patch.setattr(Contention, "_claim", note_waiter)
    patch.setattr(Contention, "_withdraw", broken)


@replaces(SERVICES, Contention, "_claim")
async def withdraw_only_keys_that_the_call_created(claim: Original, *arguments: Any) -> _Claim:
    """A waiter that gives up after a retry leaves the queue."""
    made = await claim(*arguments)
    has_created = made.create_revision == made.mod_revision
    return made._replace(may_withdraw=made.may_withdraw and has_created)


@mutant(SERVICES)
def unlock_for_a_client_that_has_left(patch: pytest.MonkeyPatch) -> None:
    """An abandoned Unlock call does not release the next lock with the same lease."""

    async def unlock(service: LockService, request: Any, call: Any) -> UnlockResponse:
        deleted = await service.ask(service.kv.delete_range, DeleteRangeRequest(request.key), call)
        return UnlockResponse(deleted.header)

    patch.setattr(LockService, "unlock", unlock)


# ----------------------------------------------------------------------------------------- watches


def restart_after_timeouts(patch: pytest.MonkeyPatch, *, while_connected: bool) -> None:
    """Make a caller's timeout discard the progress of a connected watch, or a disconnected one."""
    wait = EventStream.wait

    async def broken(stream: EventStream, progress: bool = False) -> None:
        try:
            await wait(stream, progress)
        except TimeoutError, asyncio.CancelledError:
            task = stream._feed._task
            if task is not None and (stream._connection._stream is not None) == while_connected:
                task.cancel()
            raise

    patch.setattr(EventStream, "wait", broken)


@mutant(WATCHES)
def measure_silence_from_each_wait(patch: pytest.MonkeyPatch) -> None:
    """A watch leaves a hung member, however briefly its caller waits."""
    restart_after_timeouts(patch, while_connected=True)


@mutant(WATCHES)
def reconnect_within_the_callers_timeout(patch: pytest.MonkeyPatch) -> None:
    """A watch reconnects, however briefly its caller waits."""
    restart_after_timeouts(patch, while_connected=False)


@replaces(WATCHES, WatchConnection, "_connect")
async def skip_a_revision_on_reconnecting(connect: Original, watch: WatchConnection) -> Any:
    """A watch resumes exactly where it stopped."""
    watch._next_revision += bool(watch._reached)
    return await connect(watch)


# ------------------------------------------------------------------------------------------ leases


@mutant(LEASES)
def retry_renewals_rarely(patch: pytest.MonkeyPatch) -> None:
    """A failed renewal is retried within a second, not after a quarter of the default TTL."""
    patch.setattr(Renewals, "_step_seconds", 2.5)


@replaces(LEASES, Renewal, "_interval")
def renew_at_the_usual_pace_after_an_outage(_: Original, renewal: Renewal) -> float:
    """A lease survives repeated outages that leave one good second per TTL."""
    return renewal._ttl_seconds / 4


@replaces(LOCKS, Renewal, "start")
def overestimate_the_ttl(start: Original, renewal: Renewal, asked_at: float, ttl: float) -> None:
    """A holder stops relying on its lease before the server lets it expire."""
    start(renewal, asked_at, 2 * ttl)


# ------------------------------------------------------------------------------------------- locks


@replaces(LOCKS, Cleanup, "wait")
async def cancel_a_cleanup_with_its_caller(wait: Original, cleanup: Cleanup) -> None:
    """A lock is released even if its task is cancelled again while it is leaving the block."""
    try:
        await wait(cleanup)
    except asyncio.CancelledError:
        cleanup.task.cancel()
        raise


@replaces(LOCKS, Candidate, "guard")
async def never_watch_the_own_key(*_: object) -> None:
    """A holder notices within a second that its key was deleted."""


@replaces(LOCKS, AsyncLeaderJob, "_end_turn")
def never_tell_a_job_to_stop(*_: object) -> None:
    """A job's function learns at once that the job is stopped."""


@replaces(LOCKS, Admission, "blockers")
def admit_one_holder_too_many(blockers: Original, admission: Admission, listings: Any) -> Any:
    """A semaphore has at most `limit` holders."""
    is_reachable = sum(len(listing.kvs) for listing in listings) == admission.limit > 1
    return [] if is_reachable else blockers(admission, listings)


@replaces(LOCKS, Admission, "reads")
def let_readers_overlook_writers(reads: Original, admission: Admission, *arguments: Any) -> Any:
    """A reader waits for the writers before it."""
    found = reads(admission, *arguments)
    return found[1:] if len(found) == 2 else found


@mutant(LOCKS)
def accept_writes_of_former_holders(patch: pytest.MonkeyPatch) -> None:
    """A lock's condition is false once its key has been deleted."""
    condition = property(lambda lock: Compare(lock.key, "create_revision", "<", lock.token + 1))
    patch.setattr(Lock, "condition", condition)
