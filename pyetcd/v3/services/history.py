"""A service that lists past changes, finds the revision at a given time, and reverts keys.

etcd has no such service. `pyetcd/protocol/messages/history.py` describes the messages.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.history import (
    MAX_UNDONE_REVISIONS,
    NO_REVISION,
    ChangesRequest,
    ChangesResponse,
    CompareRequest,
    CompareResponse,
    MomentRequest,
    MomentResponse,
    RevertRequest,
    RevertResponse,
)
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.protocol.v3_errors import (
    CLOCKS_DISAGREE,
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    KEY_NOT_PROVIDED,
    RESTORING,
    V3Error,
    unavailable,
)
from pyetcd.server.commands import Sync, version_of
from pyetcd.v3.machine.clocks import SECOND
from pyetcd.v3.machine.commands import Revert, Undo
from pyetcd.v3.machine.past import MAX_ITEMS, Changes, Comparison, count_examined
from pyetcd.v3.machine.previews import PREVIEW_BYTES
from pyetcd.v3.machine.revert_plan import RevertPlan
from pyetcd.v3.machine.revision_times import UncertainTime
from pyetcd.v3.services.coroutines import until
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.transport.call import Call, charge_work

# The maximum number of keys per revert. A revert of this size blocks the member for about 0.5 s.
MAX_REVERTED: Final = 100_000
# The maximum number of changes or keys that may be examined to plan a revert
MAX_EXAMINED: Final = 500_000
# The bytes charged to the client's budget for each change or key that a request collects
ITEM_BYTES: Final = 150
# The maximum size of a revert that is proposed as a transaction, including its keys and values
MAX_TRANSACTION_BYTES: Final = 4 << 20
# How many times to try a revert's transaction if other clients keep changing the affected keys
_ATTEMPTS: Final = 5
_OUTDATED: Final = FAILED_PRECONDITION, "etcdserver: the keys have changed since the preview"


class HistoryService(WaitingService):
    async def moment(self, request: MomentRequest, call: Call) -> MomentResponse:
        """Return the revision that was current at a given time."""
        if not request.serializable:
            if not self.server.is_leader:
                # A follower learns the leader's time from log entries. Commit an entry now, because
                # an idle cluster has no recent ones.
                result = await until(partial(self.server.propose, Sync(1), client=call))
                if isinstance(result, EtcdError):
                    raise unavailable(result)
            await self.catch_up(request, call)
        store, now = self.store, self._now(request)
        kept = max(store.compact_revision, 1), store.revision
        first, first_time = self.state.revision_times.known_since(*kept)
        time = request.time or now - request.seconds_ago
        try:
            revision = self.state.revision_times.newest_at(time, *kept)
        except UncertainTime:
            if time < now:
                raise V3Error(*CLOCKS_DISAGREE) from None
            revision = store.revision
        return MomentResponse(self.header(), revision, first, first_time, now)

    def _now(self, request: MomentRequest) -> int:
        """Return the current Unix time by the leader's clock, which timestamps the revisions."""
        server, offset = self.server, self.state.revision_times.offset
        if offset is None or server.is_leader or request.serializable:
            return server.wall_clock() // SECOND
        return (server.cluster_time() + offset) // SECOND

    async def changes(self, request: ChangesRequest, call: Call) -> ChangesResponse:
        _check_key(request.key)
        if not request.serializable:
            await self.catch_up(request, call)
        found = min(request.limit or MAX_ITEMS, MAX_ITEMS, self.store.history.count_since(1))
        item_bytes = ITEM_BYTES + (2 * (ITEM_BYTES + PREVIEW_BYTES) if request.previews else 0)
        charge_work(call, item_bytes * max(found, 0))
        changes = Changes(self.store, self.state.revision_times, request)
        await self._read_past(request, call, changes.steps())
        return ChangesResponse(self.header(), changes.found, changes.more)

    async def compare(self, request: CompareRequest, call: Call) -> CompareResponse:
        _check_key(request.key)
        if not request.serializable:
            await self.catch_up(request, call)
        comparison = Comparison(self.store, self.state.revision_times, request)
        first = min(
            revision or self.store.revision
            for revision in (request.from_revision, request.to_revision)
        )
        charge_work(
            call, ITEM_BYTES * count_examined(self.store, request.key, request.range_end, first)
        )
        await self._read_past(request, call, comparison.steps())
        return CompareResponse(self.header(), comparison.found, comparison.count)

    async def revert(self, request: RevertRequest, call: Call) -> RevertResponse:
        """Restore a range to an earlier revision or, in a dry run, report what would change."""
        _check_key(request.key)
        command = _command_for(request)
        await self.catch_up(request, call)
        for _ in range(_ATTEMPTS):
            plan = await self._plan(request, call, command)
            if request.dry_run or plan.size == 0:
                response = plan.response()
            elif plan.size > MAX_REVERTED:
                raise _too_many(f"{plan.size} keys would change")
            elif request.unchanged_since and plan.last_revision > request.unchanged_since:
                raise V3Error(*_OUTDATED)
            elif not self._needs_transaction(plan, command, bool(request.unchanged_since)):
                response = await self.apply(request, call, command, max(plan.growth, 0))
            elif (await self.apply(request, call, plan.transaction())).succeeded:
                response = plan.response()
            else:
                continue
            response.header = self.header()
            return response
        raise V3Error(FAILED_PRECONDITION, "etcdserver: the keys keep changing; try again")

    async def _plan(self, request: RevertRequest, call: Call, command: Revert | Undo) -> RevertPlan:
        plan = RevertPlan(self.store, command, self.guard.writable(call), self.guard.readable(call))
        examined = count_examined(self.store, command.key, command.range_end, command.revision)
        if examined > MAX_EXAMINED:
            raise _too_many("too much has changed since")
        charge_work(call, ITEM_BYTES * examined)

        def steps() -> Iterator[None]:
            charged = examined
            for _ in plan.steps():
                if plan.searched > charged:
                    charge_work(call, ITEM_BYTES * (plan.searched - charged))
                    charged = plan.searched
                yield

        await self._read_past(request, call, steps())
        return plan

    def _needs_transaction(self, plan: RevertPlan, command: Revert | Undo, is_exact: bool) -> bool:
        """Return whether to propose the revert as a transaction instead of as `command`.

        A transaction is required if the plan leaves a renamed key in place, and this raises V3Error
        if it would be too large. Size permitting, it is also used if a member may not understand
        `command`, if the request `is_exact` and so must not revert a concurrent write, and for an
        undo that reverses a rename, because a concurrent write to the old name could otherwise
        lose the value.
        """
        is_understood = version_of(command) <= self.server.cluster.command_version
        if is_understood and not (
            is_exact or plan.kept or (plan.reverses_rename and isinstance(command, Undo))
        ):
            return False
        fits = plan.transaction_bytes <= MAX_TRANSACTION_BYTES
        if plan.kept and not fits:
            name = next(iter(plan.kept)).decode(errors="backslashreplace")
            raise _too_many(
                f'too much would change to keep "{name}", whose old name is not restored'
            )
        return fits

    async def _read_past(self, request: Message, call: Call, steps: Iterator[object]) -> None:
        """Run `steps` while preventing compaction from freeing the old versions they read."""
        pin, installs = self.store.pin_history(), self.store.installs
        try:
            await self.in_steps(request, call, steps)
        finally:
            pin.release()
        if self.store.installs != installs:
            # A snapshot was installed meanwhile, and it may lack revisions that the steps needed.
            raise V3Error(*RESTORING)


def _command_for(request: RevertRequest) -> Revert | Undo:
    if not request.only:
        if request.revision < 1:
            raise V3Error(INVALID_ARGUMENT, NO_REVISION)
        return Revert(request.key, request.range_end, request.revision, request.without_lease)
    if request.revision or min(request.only) < 2 or len(request.only) > MAX_UNDONE_REVISIONS:
        expected = f"up to {MAX_UNDONE_REVISIONS} revisions above 1"
        raise V3Error(INVALID_ARGUMENT, f'etcdserver: "only" takes {expected}, and no "revision"')
    return Undo(request.key, request.range_end, tuple(request.only), request.without_lease)


def _check_key(key: bytes) -> None:
    if not key:
        raise V3Error(*KEY_NOT_PROVIDED)


def _too_many(reason: str) -> V3Error:
    text = f"etcdserver: {reason}: revert its subfolders one after the other"
    return V3Error(INVALID_ARGUMENT, text)
