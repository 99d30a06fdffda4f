"""The invariants of a core. The tests and the simulation call `check` after every input.

At every moment:
  1. The log, the configuration, the followers' progress and the pending reads satisfy their own
     invariants.
  2. No entry has a higher term than the server. The term on disk is not higher than the one in
     memory. Timestamps never decrease from one entry to the next.
  3. A follower does not consider itself the leader. A candidate is a voter, knows of no leader, and
     has not yet won or lost its election.
  4. A leader has voted for itself, and is either a voter or marked as `leaving`. Its last entry is
     from its own term.
  5. A leader tracks exactly the servers in the configuration. No server has acknowledged entries
     that the leader does not have, and the leader has acknowledged only what is on its disk.
  6. A leader's count of uncommitted bytes is accurate. It transfers leadership only to another
     voter, and defers reads only until an entry from its term is committed.
  7. Immediate messages are addressed to other servers. Messages waiting for a write belong to
     the current term.
  8. Unless the disk is full, every compacted entry is either covered by a snapshot, or evicted and
     durable. Only committed entries are applied, and none while a snapshot is being restored.

From one moment to the next, with one input between them:
  9. The term, the commit, applied and base indexes, and the snapshot index never decrease.
 10. In one term, a server has at most one vote and one leader (thesis 3.4, Election Safety).
 11. Committed entries never change (thesis 3.6.3). A leader only appends to its log (thesis 3.5),
     and the acknowledgements that it has received stay valid.
 12. Roles change only as `_NEXT_ROLES` allows. Only a candidate starts a new term.
 13. Voters change one at a time, or through a joint configuration (thesis 4.1, 4.3).
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from raft.consensus.candidate import Candidate
from raft.consensus.core import Core
from raft.consensus.leader import Leader
from raft.consensus.quorum import VoteResult, vote_result
from raft.membership import check as check_configuration
from raft.messages import AppendResponse
from raft.types import Configuration, Entry, EntryID, HardState, SnapshotMeta

_NEXT_ROLES: Final = {
    "follower": ("follower", "pre_candidate", "candidate"),
    "pre_candidate": ("follower", "pre_candidate", "candidate", "leader"),
    "candidate": ("follower", "pre_candidate", "candidate", "leader"),
    "leader": ("follower", "leader"),
}


class Moment(NamedTuple):
    """An observation of a core's state, excluding role-specific state and queued messages.

    All fields are immutable, so `check` can compare two moments and skip work if nothing changed.
    """

    is_checked: bool  # False for moments from `observe`, so that they never equal a checked one
    # Fields that change rarely; see _SLOW_FIELDS.
    term: int
    vote: int
    leader: int
    role: str
    configuration: Configuration
    snapshot: SnapshotMeta | None
    snapshot_index: int
    # Fields that change often.
    base: EntryID
    last_index: int
    last_term: int
    last_time: int
    last_entry: Entry | None
    commit_index: int
    commit_term: int
    applied_index: int  # the log's applied index
    restored_index: int  # the core's applied index
    applying_index: int
    stable_index: int
    writing_index: int
    entries: int
    sizes: int
    hard_state: HardState
    restoring: SnapshotMeta | None
    unwritten_snapshot: SnapshotMeta | None
    evicted_index: int
    restore: SnapshotMeta | None
    match_indexes: Mapping[int, int]  # empty except on a leader

    @property
    def last_id(self) -> EntryID:
        return EntryID(self.last_index, self.last_term)

    @property
    def commit_id(self) -> EntryID:
        return EntryID(self.commit_index, self.commit_term)


# The fields that `_check_step` compares.
_SLOW_FIELDS: Final = slice(1, 8)
_NO_INDEXES: Final[Mapping[int, int]] = {}


def observe(core: Core) -> Moment:
    """Return the core's current `Moment` without checking the invariants."""
    return Moment._make(_observe(core, is_checked=False))


def check(before: Moment | None, core: Core) -> Moment:
    """Assert all invariants, and return the `Moment` to pass as `before` on the next call."""
    fields = _observe(core, is_checked=True)
    is_same = fields == before
    if before is None or not is_same:
        after = Moment._make(fields)
        _check_shared(core, after)
    else:
        after = before
    if core._state.messages or core._state.messages_after_write:
        _check_outboxes(core)
    role = core._elections.role
    if isinstance(role, Leader):
        _check_leader(core, role)
        _check_progress(core, role)
    elif isinstance(role, Candidate):
        _check_candidate(core, role)
    elif not is_same:
        assert core.leader != core.server_id, f"follower {core.server_id:x} leads itself"
    if before is None or is_same:
        return after
    if before[_SLOW_FIELDS] != after[_SLOW_FIELDS]:
        _check_step(before, after)
    _check_log_step(before, after, core)
    return after


def _observe(core: Core, *, is_checked: bool) -> tuple[object, ...]:
    """Return the fields of a `Moment` as a plain tuple."""
    state, log, role = core._state, core.log, core._elections.role
    snapshot, entries = state.snapshot, log._entries
    base, commit_index = log.base, log.commit_index
    # Look up the term directly, because `log.term` relies on invariants that are not checked yet.
    position = commit_index - base.index - 1
    if 0 <= position < len(entries):
        commit_term = entries[position].term
    else:
        commit_term = base.term if position == -1 else 0
    name, match_indexes = "follower", _NO_INDEXES
    if isinstance(role, Leader):
        name = "leader"
        match_indexes = {
            server_id: progress.match_index for server_id, progress in role.progress.items()
        }
    elif isinstance(role, Candidate):
        name = "pre_candidate" if role.pre_vote else "candidate"
    return (
        is_checked,
        state.term,
        state.vote,
        state.leader,
        name,
        state.configuration,
        snapshot,
        snapshot.index if snapshot else 0,
        base,
        log.last_index,
        log.last_term,
        log.last_time,
        entries[-1] if entries else None,
        commit_index,
        commit_term,
        log.applied_index,
        core.applied_index,
        core._applying_index,
        log.stable_index,
        log.writing_index,
        len(entries),
        len(log._byte_ends),
        core._hard_state,
        state.restoring,
        state.unwritten_snapshot,
        state.evicted_index,
        core._restore,
        match_indexes,
    )


def _check_shared(core: Core, now: Moment) -> None:
    """Assert invariants 1, 2 and 8."""
    core.log.check()
    last = now.last_entry or now.base
    assert last.index == now.last_index, f"last {now.last_index}, but {last}"
    assert last.term == now.last_term, f"last term {now.last_term}, but {last}"
    last_time = now.last_entry.time if now.last_entry else core.log.base_time
    assert last_time == now.last_time, f"last time {now.last_time}, but {last_time}"
    assert core.log.base_time <= last_time, f"time {last_time} after {core.log.base_time}"
    _check_configuration(now.configuration)
    assert now.last_term <= now.term, f"entry {now.last_id} in term {now.term}"
    assert now.hard_state.term <= now.term, f"{now.hard_state} on disk in term {now.term}"
    assert now.applying_index <= now.commit_index, f"{now.applying_index} > {now.commit_index}"
    restoring, snapshot_index = now.restoring, now.snapshot_index
    covered = max(snapshot_index, restoring.index) if restoring else snapshot_index
    assert now.evicted_index <= now.stable_index, (
        f"evicted {now.evicted_index} before it was durable"
    )
    is_covered = (
        now.base.index <= max(covered, now.evicted_index) or now.writing_index < now.base.index
    )
    assert is_covered, f"log begins after {now.base}, snapshot {covered}"
    assert snapshot_index <= now.applied_index, f"{now.snapshot} > {now.applied_index}"
    restored_index, applied_index = now.restored_index, now.applied_index
    if restoring is None:
        assert now.unwritten_snapshot in (None, now.snapshot), f"odd {now.unwritten_snapshot}"
        assert now.restore is None, f"unexpected {now.restore}"
        assert restored_index == applied_index, f"{restored_index}, log {applied_index}"
    else:
        assert restored_index < restoring.index, f"{restored_index} during {restoring}"
        assert applied_index == restoring.index, f"{applied_index} during {restoring}"
        assert now.role == "follower", f"a {now.role} restores {restoring}"


@lru_cache(maxsize=256)
def _check_configuration(configuration: Configuration) -> None:
    check_configuration(configuration)


@lru_cache(maxsize=256)
def _servers(configuration: Configuration) -> tuple[int, ...]:
    return configuration.servers


def _check_outboxes(core: Core) -> None:
    """Assert invariant 7."""
    state, own = core._state, core.server_id
    for envelope in state.messages:
        assert envelope.sender == own, f"sent for another: {envelope}"
        assert envelope.recipient != own, f"sent to itself: {envelope}"
    for envelope in state.messages_after_write:
        assert envelope.term == state.term, f"waits for a write in term {state.term}: {envelope}"
        message = envelope.message
        if isinstance(message, AppendResponse):
            last_index = core.log.last_index
            assert message.match_index <= last_index, f"{message} of a log up to {last_index}"


def _check_candidate(core: Core, candidate: Candidate) -> None:
    """Assert invariant 3."""
    assert core.leader == 0, f"{core.role} with leader {core.leader:x}"
    assert core._state.is_voter, f"{core.role} is not in {core.configuration}"
    result = vote_result(core.configuration, candidate.votes)
    assert result is VoteResult.PENDING, f"{core.role} goes on with {result}: {candidate.votes}"
    if not candidate.pre_vote:
        assert core.vote == core.server_id, f"candidate has voted for {core.vote:x}"


def _check_leader(core: Core, leader: Leader) -> None:
    """Assert invariants 4 and 6."""
    log, state, own = core.log, core._state, core.server_id
    commit_index, noop_index = log.commit_index, leader.noop_index
    transfer, configuration = leader.leadership_transfer, state.configuration
    assert state.leader == own, f"leader follows {state.leader:x}"
    assert state.vote == own, f"leader has voted for {state.vote:x}"
    assert transfer.leaving != state.is_voter, f"{own:x} leads {configuration}"
    assert log.last_term == state.term, f"last entry {log.last_id} of the leader of {state.term}"
    uncommitted_bytes = log.size_since(commit_index)
    assert leader.uncommitted_bytes == uncommitted_bytes, (
        f"{leader.uncommitted_bytes} counted, {uncommitted_bytes} uncommitted"
    )
    pending = leader.pending_config_index
    assert noop_index <= pending <= log.last_index, f"pending {pending}, {log.last_id}"
    transferee = transfer.transferee
    if transferee:
        assert transferee != own, f"{own:x} hands over to itself"
        voters = configuration.voters
        assert transferee in voters, f"{transferee:x} is not of {voters}"
    if leader.deferred_reads:
        assert commit_index < noop_index, f"{leader.deferred_reads} deferred too long"
    if leader.reads.pending:
        assert commit_index >= noop_index, "reads wait for an unknown commit index"
    leader.reads.check()


def _check_progress(core: Core, leader: Leader) -> None:
    """Assert invariant 5."""
    log, servers = core.log, _servers(core._state.configuration)
    last_index = log.last_index
    assert tuple(leader.progress) == servers, f"{list(leader.progress)} of {servers}"
    for server_id, progress in leader.progress.items():
        progress.check()
        assert progress.next_index <= last_index + 1, f"{server_id:x}: {progress} {log.last_id}"
    if core.server_id in leader.progress:
        own_match = leader.progress[core.server_id].match_index
        assert own_match <= log.stable_index, f"own match {own_match}, {log.stable_index} stable"


def _check_step(before: Moment, after: Moment) -> None:
    """Assert invariants 10, 12 and 13, and the part of invariant 9 about the term."""
    assert before.term <= after.term, f"term {before.term} -> {after.term}"
    assert after.role in _NEXT_ROLES[before.role], f"{before.role} became {after.role}"
    if after.term == before.term:
        assert before.vote in (0, after.vote), f"votes {before.vote:x}, {after.vote:x}"
        if after.leader:
            assert before.leader in (0, after.leader), (
                f"leaders {before.leader:x} and {after.leader:x} in term {after.term}"
            )
    else:
        assert after.role in ("follower", "candidate"), f"a {after.role} entered {after.term}"
    if before.snapshot_index == after.snapshot_index:
        old, new = before.configuration, after.configuration
        if old is not new:
            _check_change(old, new, is_restored=after.base.index > before.commit_index)


def _check_change(old: Configuration, new: Configuration, *, is_restored: bool) -> None:
    """Assert invariant 13."""
    is_joint = old.voters_outgoing or new.voters_outgoing
    if old.voters and not is_joint and not is_restored:
        changed = set(old.voters) ^ set(new.voters)
        assert len(changed) <= 1, f"voters {old.voters} -> {new.voters}"


def _check_log_step(before: Moment, after: Moment, core: Core) -> None:
    """Assert invariants 9 and 11 for the log."""
    log = core.log
    assert before.commit_index <= after.commit_index, f"{before.commit_id} -> commit"
    assert before.applied_index <= after.applied_index, f"{before.applied_index} -> applied"
    assert before.base.index <= after.base.index, f"base {before.base}, {after.base}"
    assert before.snapshot_index <= after.snapshot_index, f"snapshot {before.snapshot_index} lost"
    if before.commit_index >= after.base.index:
        if before.commit_index == after.commit_index:
            is_kept = before.commit_term == after.commit_term
        else:
            is_kept = log.matches(before.commit_index, before.commit_term)
        assert is_kept, f"committed {before.commit_id} is gone"
    if before.role == after.role == "leader":
        if before.last_index == after.last_index:
            is_kept = before.last_term == after.last_term
        else:
            is_kept = log.matches(before.last_index, before.last_term)
        assert is_kept, f"leader has overwritten {before.last_id}"
        if before.match_indexes != after.match_indexes:
            _check_acknowledged(before.match_indexes, after.match_indexes)


def _check_acknowledged(before: Mapping[int, int], after: Mapping[int, int]) -> None:
    """Assert that no server's match index has decreased (invariant 11)."""
    for server_id, match_index in before.items():
        later = after.get(server_id, match_index)
        assert match_index <= later, f"{server_id:x}: match {match_index} -> {later}"
