"""Applies committed log entries to the replicated state, and hands results to waiting requests.

`Applier` is a member's `raft.StateMachine`. Applying entries is deterministic, so every member
reaches the same state. In particular, commands use the cluster time that the leader stamped on the
entry instead of the local clock. If a command is rejected, the error becomes its result. Any other
exception is a bug and stops the member.

Each version of etcd's API keeps its keys and users in an `ApiState`. The membership is kept here,
because all versions share it.
"""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final, Protocol

from pyetcd.base.scheduler import SLICE_SECONDS, Steps, finish
from pyetcd.server.branches.ancestry import FORCED, Ancestry, capture_ancestry, take_ancestry
from pyetcd.server.branches.first_revision import (
    check_branch,
    check_raise,
    old_branch_revision,
    raised_revisions,
)
from pyetcd.server.branches.revision_floor import (
    Bump,
    Revisions,
)
from pyetcd.server.chunks import join, split
from pyetcd.server.cluster.membership import Member, Membership, MembershipError
from pyetcd.server.commands import (
    AUTOMATIC_USER,
    DECLARED,
    USERS_VERSION,
    AddLearner,
    AddMember,
    BadCommand,
    Command,
    MemberChange,
    PromoteMember,
    ProposedCommand,
    Publish,
    RaiseRevisions,
    RemoveMember,
    ReplaceMember,
    ReportDigest,
    SetVersion,
    StartBranch,
    Sync,
    UpdateMember,
    check_command,
    config_change,
    declare,
    decode,
    version_of,
)
from pyetcd.server.consistency_check import ConsistencyCheck
from pyetcd.server.declarations import NO_ALARM, CommandRow
from pyetcd.server.memory.readers import Pin
from pyetcd.server.memory.sizes import SizedState
from pyetcd.server.requests.request_ids import peek_request_id
from pyetcd.server.requests.waiters import PermissionsChanged, Proposal, Result
from pyetcd.server.snapshot_head import decode_head, encode_head
from pyetcd.server.used_feature import UsedFeature
from raft import (
    NORMAL,
    ConfigChange,
    Configuration,
    CorruptRecord,
    Durations,
    Entry,
    Rejected,
    SnapshotMeta,
    decode_change,
)

log = logging.getLogger(__name__)


class ApiState(SizedState, Protocol):
    """The replicated keys and users of one version of etcd's API."""

    @property
    def commands(self) -> Mapping[type[Command], CommandRow]:
        """The commands that this state executes."""

    @property
    def revision(self) -> int:
        """The number by which clients order changes: the v3 revision, or the v2 index."""

    @property
    def auth_revision(self) -> int:
        """A counter of permission changes; 0 while authentication is disabled."""

    @property
    def command_version(self) -> int:
        """A command version that every release understands if it can load this state."""

    @property
    def copied_size(self) -> int:
        """The size of the users and roles, which a snapshot copies all at once."""

    @property
    def overcounted_size(self) -> int:
        """The part of `size` that occupies no memory; see `overcount`."""

    def execute(self, command: Command, now: int, user: str = "") -> Result:
        """Execute a command at cluster time `now`, and return its result or error.

        `user` is the sender of the command, or "" if unknown.
        """

    def outcome(self, result: Result) -> tuple[int, str]:
        """Summarize a result as a number and a string, for the consistency check to hash."""

    def start_branch(self, revision: int, now: int, clock: int) -> None:
        """Continue at `revision`, and drop the history, so that resumed watches fail.

        `clock` is the Unix time at cluster time `now`.
        """

    def on_membership_changed(self, hidden_keys: int) -> None:
        """Account for the hidden keys that etcd 2 writes for a membership change."""

    def next_expiration(self) -> int | None:
        """Return the cluster time of the next expiration, or None if there is none."""

    def expire(self, now: int, limit: int) -> None:
        """Remove up to `limit` expired keys, earliest first."""

    def pin(self) -> Pin:
        """Return a pin for a client that reads the current state at its own pace."""

    def capture(self) -> Iterator[bytes]:
        """Capture the current state, and return an iterator that encodes it lazily."""

    def restore_in_steps(self, chunks: Iterator[bytes]) -> Steps[Callable[[], None]]:
        """Decode a captured state, and return a function that installs it.

        Consumes only this state's own chunks. Raises ValueError if they are malformed.
        """


class Observer(Protocol):
    """Callbacks for the events that the rest of the server must react to."""

    def on_member_added(self, member: Member) -> None: ...

    def on_member_removed(self, member_id: int) -> None:
        """Handle the removal of a member, which may be the local member."""

    def on_member_updated(self, member: Member) -> None:
        """Handle a change to a member's peer URLs."""

    def on_cluster_replaced(self) -> None:
        """Handle a snapshot restore, which has replaced both the state and the membership."""

    def on_configured(self, configuration: Configuration) -> None: ...

    def on_term_began(self, term: int) -> None:
        """Handle the start of a leader's term, once its first entry has been applied."""

    def on_applied(self) -> None: ...

    def on_proposal_rejected(self, rejected: Rejected) -> None:
        """Handle a proposal from this member that was rejected before it reached any log."""


def _ignore(*_: object) -> None:
    pass


class Applier:
    """The replicated state of one member.

    Invariants:
      1. `raft_index` is the index of the last applied entry, and never decreases.
      2. Each waiter receives exactly one result, and is then removed.
      3. `time` is the cluster time of the last applied entry, and never decreases.
    """

    def __init__(
        self,
        states: Sequence[ApiState],
        cluster: Membership,
        observer: Observer,
        *,
        clock: Callable[[], float] = float,
        slow_seconds: float = 0.1,
        on_slow_apply: Callable[[Command, Proposal | None, float], None] = _ignore,
        report_digest: Callable[[int, int, int], None] | None = None,
        before_apply: Callable[[], object] = _ignore,
        before_restore: Callable[[], object] = _ignore,
    ) -> None:
        """Only a running member passes the keyword arguments, unlike the tools that replay a log.

        If a command takes over `slow_seconds` by `clock`, `on_slow_apply` receives it, its waiter
        and the duration.
        """
        self.states = states
        self.cluster = cluster
        # Where this cluster branched from its predecessor; None if it was bootstrapped empty
        self.ancestry: Ancestry | None = None
        # The index of the last applied entry that started a branch, or 0
        self.branch_index = 0
        self.raft_index = 0
        self.time = 0
        self.consistency_check = ConsistencyCheck(report_digest)
        # The server's pending proposals, by request ID
        self.waiters: dict[int, Proposal] = {}
        # The size of the latest snapshot written or restored, or 0 if there is none
        self.snapshot_bytes = 0
        self.clock = clock
        self.slow_seconds = slow_seconds
        self.on_slow_apply = on_slow_apply
        self.before_apply = before_apply
        self.before_restore = before_restore
        # Called when a snapshot begins
        self.before_capture: Callable[[], object] = _ignore
        # The callbacks for some classes of commands, which receive a command, its user and result
        self.on_command: dict[type[Command], Callable[[Command, str, Result], None]] = {}
        # How long the last removal of expired keys took
        self.expiry_seconds = 0.0
        # Apply latency by command class and success, sampled from the last command of each batch
        self.durations: dict[tuple[type[Command], bool], Durations] = {}
        self._state_of = {kind: state for state in states for kind in state.commands}
        self._observer = observer
        # Called when a member has started for the first time
        self.on_first_publish: Callable[[], object] = lambda: None
        self._adopt_command_version()

    def _adopt_command_version(self) -> None:
        """Allow the commands that built the state, since every member has to load that state.

        A restored cluster would otherwise lose them until its last member has started.
        """
        versions = (state.command_version for state in self.states)
        self.cluster.command_version = max([self.cluster.command_version, *versions])

    def auth_revision(self, command: Command) -> int:
        state = self._state_of.get(type(command))
        return 0 if state is None else state.auth_revision

    @property
    def pending_bump(self) -> Bump | None:
        """What the restore has requested, while the cluster still has to raise its revisions."""
        ancestry = self.ancestry
        return ancestry.requested_bump if ancestry is not None and self._is_unused() else None

    def _is_unused(self) -> bool:
        """Return whether no member has served clients, and the revisions were never raised."""
        if self.ancestry is not None and self.ancestry.first_revision:
            return False
        return not any(member.command_version for member in self.cluster.members.values())

    def next_expiration(self) -> int | None:
        times = [state.next_expiration() for state in self.states]
        return min((time for time in times if time is not None), default=None)

    # --------------------------------------------------------------------------------- entries

    def apply(self, entries: list[Entry]) -> int:
        """Apply entries other than configuration changes, and return how many were applied.

        Stops after `SLICE_SECONDS` and leaves the rest for a later event-loop iteration. Otherwise,
        hundreds of large deletions that commit together would stall the member.
        """
        self.before_apply()
        waiters, on_command = self.waiters, self.on_command
        # A sole member skips the digest, as it has no peers to compare with. `apply_config` never
        # skips it, because every cluster briefly has a single member during bootstrap, and skipping
        # then would leave the first block of entries unchecked.
        is_alone = len(self.cluster.members) == 1
        check = self.consistency_check
        used_version = self.cluster.used_version
        clock = self.clock
        first = began = clock()
        count = 0
        seconds = 0.0
        timed: type[Command] | None = None
        result: Result = None
        for entry in entries:
            count += 1
            self.raft_index = entry.index
            self.time = entry.time
            number, text = 0, ""
            data = entry.data
            if entry.kind == NORMAL:
                waiter = waiters.get(peek_request_id(data))
                if waiter is not None and waiter.data == data:
                    # This member proposed the entry, so it can skip decoding.
                    del waiters[waiter.request_id]
                    command, auth_revision = waiter.command, waiter.auth_revision
                    user = waiter.user
                else:
                    request = _decode(entry.index, data)
                    waiter = waiters.pop(request.request_id, None)
                    command, auth_revision = request.command, request.auth_revision
                    user = request.user
                if DECLARED[type(command)].version > used_version:
                    self._record_use(command)
                state = self._state_of.get(type(command))
                if state is None:
                    result = self._execute(command)
                elif auth_revision == state.auth_revision:
                    result = state.execute(command, self.time, user)
                else:
                    # Permissions have changed since the proposer authorized the command, so the
                    # user may no longer be allowed to run it.
                    result = PermissionsChanged(waiter.last_sweep if waiter is not None else 0)
                now = clock()
                seconds = now - began
                timed = type(command)
                if seconds > self.slow_seconds:
                    self.on_slow_apply(command, waiter, seconds)
                began = now
                if timed in on_command:
                    on_command[timed](command, user, result)
                if waiter is not None:
                    waiter.answer(result)
                if state is not None and not is_alone:
                    number, text = state.outcome(result)
            else:
                self._observer.on_term_began(entry.term)
            # Update the digest after responding, so that the client does not wait for the hashing.
            if is_alone:
                check.skip(entry.index)
            else:
                check.add(entry.index, data, number, text)
            if began - first > SLICE_SECONDS:
                break
        if timed is not None:
            kind = timed, not isinstance(result, Exception)
            if kind not in self.durations:
                self.durations[kind] = Durations()
            self.durations[kind].add(seconds)
        self._observer.on_applied()
        return count

    def apply_config(self, entry: Entry, change: ConfigChange) -> bool:
        """Apply a membership change. Return False if it is rejected, so that Raft ignores it."""
        self.raft_index, self.time = entry.index, entry.time
        if not change.changes:
            # The leader is leaving the joint configuration that a `ReplaceMember` entered.
            self.consistency_check.add(entry.index, entry.data, 0, "")
            self._observer.on_applied()
            return True
        request = _decode(entry.index, change.context)
        self._record_use(request.command)
        if request.request_id == FORCED:
            self._record_force(entry.term)
        result: Result = None
        try:
            if not isinstance(request.command, MemberChange):
                raise BadCommand(f"expected a membership change, not {request.command!r:.60}")
            _COMMANDS[type(request.command)].apply(self, request.command, self.time, "")
        except MembershipError as refusal:
            log.info("membership change in entry %d rejected: %s", entry.index, refusal)
            result = refusal.with_traceback(None)
        if (callback := self.on_command.get(type(request.command))) is not None:
            callback(request.command, "", result)
        waiter = self.waiters.pop(request.request_id, None)
        if waiter is not None:
            waiter.answer(result)
        self.consistency_check.add(entry.index, entry.data, 0, "")
        self._observer.on_applied()
        return result is None

    def _record_force(self, term: int) -> None:
        """Record a run of --force-new-cluster, once. Its entries all share one new term."""
        if self.ancestry is None or self.ancestry.term != term:
            forced = Ancestry(self.cluster.id, self.raft_index - 1, term, 0)
            self.ancestry = forced.requesting(self.pending_bump)

    def _record_use(self, command: Command) -> None:
        """Record the first use of a command version.

        Rejected commands count too, because they stay in the log.
        """
        version = version_of(command)
        if version > self.cluster.used_version:
            self.cluster.record_use(UsedFeature(version, type(command).__name__, self.raft_index))

    def configured(self, configuration: Configuration) -> None:
        self._observer.on_configured(configuration)

    def reject(self, rejected: Rejected) -> None:
        self._observer.on_proposal_rejected(rejected)

    def check_proposal(self, kind: int, data: bytes) -> None:
        """Raise ValueError unless every member could apply this proposal.

        The leader calls this before appending a forwarded proposal, because an entry that cannot be
        applied would crash every member, and would do so again after every restart.
        """
        user = ""
        if kind == NORMAL:
            request = decode(data)
            command, user = request.command, request.user
            if isinstance(command, MemberChange):
                raise BadCommand("membership change outside of a Raft configuration change")
        else:
            change = decode_change(data)
            command = decode(change.context).command
            if not isinstance(command, MemberChange):
                raise BadCommand("Raft configuration change without a membership change")
            if change.changes != config_change(0, command).changes:
                raise BadCommand(
                    "the Raft configuration change does not match the membership change"
                )
        check_command(command)
        self.check_version(command, user)

    def check_version(self, command: Command, user: str = "") -> None:
        """Raise ValueError unless all members understand this command when `user` sends it."""
        besides = command.replaced_id if isinstance(command, ReplaceMember) else 0
        version = version_of(command, "" if self.can_carry(user) else user)
        self.cluster.check_command_version(version, besides=besides)

    def can_carry(self, user: str) -> bool:
        """Return whether a command may name this user, which requires `USERS_VERSION`.

        A moved cluster may have to compact before all its members have published their versions.
        Without its user, that compaction would cancel idle watches, so it assumes that the unknown
        versions are recent.
        """
        if self.cluster.command_version >= USERS_VERSION:
            return True
        members = self.cluster.members.values()
        return user == AUTOMATIC_USER and not any(
            0 < member.command_version < USERS_VERSION for member in members
        )

    # ------------------------------------------------------------------------ internal commands

    def _execute(self, command: Command) -> MembershipError | None:
        row = _COMMANDS.get(type(command))
        if row is None or isinstance(command, MemberChange):
            raise BadCommand(f"cannot apply {command!r:.60} in a normal entry")
        try:
            row.apply(self, command, self.time, "")
        except MembershipError as refusal:
            return refusal.with_traceback(None)
        return None

    def _sync(self, command: Sync, now: int, user: str) -> None:
        began = self.clock()
        for state in self.states:
            state.expire(now, command.limit)
        self.expiry_seconds = self.clock() - began

    def _raise_revisions(self, command: RaiseRevisions, now: int, user: str) -> None:
        if not self._may_start_branch(command.forced_term):
            return
        current = Revisions(*(state.revision for state in self.states))
        first = raised_revisions(command, current, self.pending_bump, self.ancestry)
        self._continue_at(first, now, command.clock, started_at=command.clock)

    def _start_branch(self, command: StartBranch, now: int, user: str) -> None:
        if not self._may_start_branch(command.forced_term):
            return
        current = max(state.revision for state in self.states)
        revision = old_branch_revision(command, current, self.pending_bump)
        self._continue_at(Revisions(revision, revision), now, command.clock, started_at=0)

    def _may_start_branch(self, forced_term: int) -> bool:
        """Record an entry that starts a branch, and return False if it is a repeated proposal."""
        self.branch_index = self.raft_index
        if forced_term:
            self._record_force(forced_term)
        return bool(forced_term) or self._is_unused()

    def _continue_at(self, first: Revisions, now: int, clock: int, *, started_at: int) -> None:
        for state, revision in zip(self.states, first, strict=False):
            state.start_branch(revision, now, clock)
        if self.ancestry is not None:
            record = self.ancestry.requesting(None)
            self.ancestry = record._replace(first_revision=first.revision, started_at=started_at)
        log.info("continuing at revision %d; earlier revisions are compacted", first.revision)

    def _compare(self, command: ReportDigest, now: int, user: str) -> None:
        self.consistency_check.take(command, self.cluster.members)

    def _publish(self, command: Publish, now: int, user: str) -> None:
        known = self.cluster.members.get(command.member_id)
        if known is not None and not known.client_urls:
            self.on_first_publish()
        if self.cluster.publish(*command):
            self._advance_indexes(1)

    def _update(self, command: UpdateMember, now: int, user: str) -> None:
        self.cluster.update(command.member_id, command.peer_urls)
        self._advance_indexes(1)
        self._observer.on_member_updated(self.cluster.members[command.member_id])

    def _set_version(self, command: SetVersion, now: int, user: str) -> None:
        self.cluster.set_version(command.version)
        self._advance_indexes(1)

    def _add(self, command: AddMember, now: int, user: str) -> None:
        member = Member(command.member_id, command.name, command.peer_urls)
        self.cluster.add(member)
        self._advance_indexes(1)
        self._observer.on_member_added(member)

    def _add_learner(self, command: AddLearner, now: int, user: str) -> None:
        member = self.cluster.add_learner(*command)
        self._advance_indexes(1)
        self._observer.on_member_added(member)

    def _promote(self, command: PromoteMember, now: int, user: str) -> None:
        self.cluster.promote(command.member_id)
        self._advance_indexes(1)

    def _replace(self, command: ReplaceMember, now: int, user: str) -> None:
        member_id, replaced_id, command_version = command
        member = self.cluster.replace(replaced_id, member_id, command_version)
        self._advance_indexes(3)
        self._observer.on_member_removed(replaced_id)
        self._observer.on_member_added(member)

    def _remove(self, command: RemoveMember, now: int, user: str) -> None:
        self.cluster.remove(command.member_id)
        # etcd 2 makes two writes: it deletes the member's key, and it creates a tombstone that
        # prevents the ID from being reused.
        self._advance_indexes(2)
        self._observer.on_member_removed(command.member_id)

    def _advance_indexes(self, hidden_keys: int) -> None:
        for state in self.states:
            state.on_membership_changed(hidden_keys)

    # -------------------------------------------------------------------------------- snapshots

    def capture(self) -> Iterator[bytes]:
        self.before_capture()
        head = encode_head(self.cluster)
        parts: list[Iterable[bytes]] = [state.capture() for state in self.states]
        parts.insert(1, capture_ancestry(self.ancestry))
        return self._counted(chain([head], split(chain.from_iterable(parts))))

    def restore(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        """Replace the state with the contents of a snapshot.

        Raises CorruptRecord or UnknownFormat if the snapshot cannot be decoded. The old state is
        then kept, except for whatever `before_restore` has freed.
        """
        finish(self.restore_in_steps(meta, chunks))

    def restore_in_steps(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> Steps[None]:
        """Restore a snapshot in short steps. Only the last step changes the state."""
        name = f"snapshot {meta.id}"
        counted = self._counted(chunks)
        cluster = decode_head(next(counted, b""), name)
        self.before_restore()
        iterator = join(counted)
        ancestry: Ancestry | None = None
        try:
            installs = []
            for state in self.states:
                installs.append((yield from state.restore_in_steps(iterator)))
                if len(installs) == 1:
                    ancestry, iterator = take_ancestry(iterator)
            if next(iterator, None) is not None:
                raise ValueError("unexpected data after the end of the snapshot")
        except ValueError as error:
            raise CorruptRecord(name, 0, str(error)) from error
        self.cluster, self.ancestry = cluster, ancestry
        self.raft_index, self.time = meta.index, meta.time
        self.consistency_check.restored(meta.index)
        for install in installs:
            install()
        self._adopt_command_version()
        self._observer.on_cluster_replaced()

    def _counted(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        size = 0
        for chunk in chunks:
            size += len(chunk)
            yield chunk
        self.snapshot_bytes = size


def _decode(entry_index: int, data: bytes) -> ProposedCommand:
    """Decode the command in an entry. If it is invalid, raise BadCommand to stop the member.

    Skipping the entry instead would make this member diverge from the others.
    """
    try:
        return decode(data)
    except BadCommand as error:
        raise BadCommand(f"cannot apply entry {entry_index}: {error}") from None


def _check_member(command: Any) -> None:
    if command.member_id < 1 or not command.peer_urls:
        raise BadCommand(f"invalid member ID {command.member_id} or peer URLs {command.peer_urls}")


_COMMANDS: Final = declare(
    # Columns: number, class, command version, handler, check, space, blocking alarms
    CommandRow(8, Sync, 1, Applier._sync, None, None, NO_ALARM),
    CommandRow(9, Publish, 1, Applier._publish, None, None, NO_ALARM),
    CommandRow(10, UpdateMember, 1, Applier._update, _check_member, None, NO_ALARM),
    CommandRow(11, SetVersion, 1, Applier._set_version, None, None, NO_ALARM),
    CommandRow(20, ReportDigest, 1, Applier._compare, None, None, NO_ALARM),
    CommandRow(21, AddMember, 1, Applier._add, _check_member, None, NO_ALARM),
    CommandRow(22, RemoveMember, 1, Applier._remove, None, None, NO_ALARM),
    CommandRow(23, AddLearner, 1, Applier._add_learner, _check_member, None, NO_ALARM),
    CommandRow(24, PromoteMember, 1, Applier._promote, None, None, NO_ALARM),
    CommandRow(25, ReplaceMember, 2, Applier._replace, None, None, NO_ALARM),
    CommandRow(26, StartBranch, 1, Applier._start_branch, check_branch, None, NO_ALARM),
    CommandRow(27, RaiseRevisions, 1, Applier._raise_revisions, check_raise, None, NO_ALARM),
    parts=(ProposedCommand,),
)
