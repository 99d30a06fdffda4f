"""The past of the keys: their changes, the revision of a moment, and the way back.

etcd has no such service. `pyetcd/v3/messages/history.py` describes the messages.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, TypeAlias, TypeVar

from pyetcd.config import Config
from pyetcd.errors import EtcdError
from pyetcd.server.commands import Sync
from pyetcd.server.server import MemberServer
from pyetcd.v3.errors import (
    CLOCKS_DISAGREE,
    INVALID_ARGUMENT,
    KEY_NOT_PROVIDED,
    V3Error,
    unavailable,
)
from pyetcd.v3.machine.clocks import SECOND
from pyetcd.v3.machine.commands import Revert, Undo
from pyetcd.v3.machine.past import Changes, Comparison, Reversion, count_examined
from pyetcd.v3.machine.revision_times import RevisionTimes, UncertainTime
from pyetcd.v3.messages import Message, Method
from pyetcd.v3.messages.history import (
    MAX_UNDONE_REVISIONS,
    ChangesRequest,
    ChangesResponse,
    CompareRequest,
    CompareResponse,
    MomentRequest,
    MomentResponse,
    RevertRequest,
    RevertResponse,
)
from pyetcd.v3.services.guard import Guard
from pyetcd.v3.services.quota import Quota
from pyetcd.v3.services.service import Service
from pyetcd.v3.store import Store
from pyetcd.v3.transport.call import Call

# Only the JSON gateway offers them.
METHODS: Final = (
    Method(MomentRequest, MomentResponse, ("/v3/history/moment",), name="History.Moment"),
    Method(ChangesRequest, ChangesResponse, ("/v3/history/changes",), name="History.Changes"),
    Method(CompareRequest, CompareResponse, ("/v3/history/compare",), name="History.Compare"),
    Method(RevertRequest, RevertResponse, ("/v3/history/revert",), name="History.Revert"),
)
Request: TypeAlias = MomentRequest | ChangesRequest | CompareRequest | RevertRequest
F = TypeVar("F", Changes, Comparison)

# The keys that one revert changes at most. Nothing else runs meanwhile, for about half a second.
MAX_REVERTED: Final = 100_000
# The changes that it examines at most, unless the range has fewer keys
MAX_EXAMINED: Final = 500_000


class HistoryService(Service):
    """The methods of the service."""

    def __init__(
        self,
        server: MemberServer,
        store: Store,
        config: Config,
        guard: Guard,
        quota: Quota,
    ) -> None:
        super().__init__(server, store, config, guard)
        self._quota = quota
        self._times = guard.state.revision_times

    def moment(self, request: MomentRequest, call: Call) -> None:
        """Return the newest revision at a time."""

        def respond() -> None:
            call.answer(self._moment(request))

        def on_synced(result: object) -> None:
            if isinstance(result, EtcdError):
                call.fail(unavailable(result))
            else:
                self._begin_after_read(request, call, respond)

        if request.serializable or self.server.is_leader:
            self._begin_after_read(request, call, respond)
        else:
            # An idle follower has no recent entry from which to tell the leader's time.
            self.server.propose(Sync(1), on_synced)

    def _now(self, request: MomentRequest) -> int:
        """Return the Unix time by the clock that dates the revisions, which is the leader's."""
        server, offset = self.server, self._times.offset
        if offset is None or server.is_leader or request.serializable:
            return server.wall_clock() // SECOND
        return (server.cluster_time() + offset) // SECOND

    def _moment(self, request: MomentRequest) -> MomentResponse:
        store, now = self.store, self._now(request)
        kept = max(store.compact_revision, 1), store.revision
        first, first_time = self._times.known_since(*kept)
        time = request.time or now - request.seconds_ago
        try:
            revision = self._times.newest_at(time, *kept)
        except UncertainTime:
            if time < now:
                raise V3Error(*CLOCKS_DISAGREE) from None
            revision = store.revision
        return MomentResponse(self.header(), revision, first, first_time, now)

    def changes(self, request: ChangesRequest, call: Call) -> None:
        """Return the newest changes of a key or a range."""
        self._find(
            request, call, Changes, lambda it: ChangesResponse(self.header(), it.found, it.more)
        )

    def compare(self, request: CompareRequest, call: Call) -> None:
        """Return the keys that differ between two revisions."""
        self._find(
            request, call, Comparison, lambda it: CompareResponse(self.header(), it.found, it.count)
        )

    def _find(
        self,
        request: ChangesRequest | CompareRequest,
        call: Call,
        search: Callable[[Store, RevisionTimes, Any], F],
        respond: Callable[[F], Message],
    ) -> None:
        _check_key(request.key)

        def begin() -> None:
            found = search(self.store, self._times, request)
            self._end_after(found.steps(), call, lambda: call.answer(respond(found)))

        self._begin_after_read(request, call, begin)

    def revert(self, request: RevertRequest, call: Call) -> None:
        """Give the keys of a range the content of a revision, or tell what that would change."""
        _check_key(request.key)
        command = _command_for(request)

        def begin() -> None:
            reversion = Reversion(self.store, command, self.guard.writable(call))
            if (
                count_examined(self.store, command.key, command.range_end, command.revision)
                > MAX_EXAMINED
            ):
                raise _too_many("too much has changed since")
            propose = partial(self._propose, request, command, reversion, call)
            self._end_after(reversion.steps(), call, propose)

        self._begin_after_read(request, call, begin)

    def _propose(
        self, request: RevertRequest, command: Revert | Undo, reversion: Reversion, call: Call
    ) -> None:
        if request.dry_run or reversion.size == 0:
            call.answer(self._reverted(reversion.response()))
        elif reversion.size > MAX_REVERTED:
            call.fail(_too_many(f"{reversion.size} keys would change"))
        elif self._quota.admit(max(reversion.growth, 0), call):
            # The permissions can have changed since the beginning.
            propose = partial(self.write, command=command, respond=self._reverted)
            self.guard.admit(request, call, propose, call.fail)

    def _reverted(self, response: RevertResponse) -> Message:
        response.header = self.header()
        return response

    def _begin_after_read(self, request: Request, call: Call, begin: Callable[[], object]) -> None:
        """Call `begin` when all acknowledged writes are applied here.

        A `serializable` request does not wait for that.
        """

        def confirmed(refused: EtcdError | None) -> None:
            if refused is not None:
                call.fail(unavailable(refused))
                return
            try:
                self.guard.check(request, call)
                begin()
            except V3Error as error:
                call.fail(error)

        if isinstance(request, RevertRequest) or not request.serializable:
            self.server.read_index(confirmed, call, request)
        else:
            begin()

    def _end_after(self, steps: Iterator[Any], call: Call, end: Callable[[], object]) -> None:
        """Call `end` after some steps of work that read old versions, unless the client leaves."""
        reader = self.store.keep_history()

        def work() -> Iterator[None]:
            try:
                for _ in steps:
                    if call.is_closed:
                        return
                    yield None
            finally:
                reader.release()
            if not call.is_closed:
                end()

        self.scheduler.add(work(), call)


def _command_for(request: RevertRequest) -> Revert | Undo:
    if not request.only:
        if request.revision < 1:
            raise V3Error(INVALID_ARGUMENT, "etcdserver: a revision is missing")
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
