"""Bugs in replication: appending, acknowledging and committing entries."""

from dataclasses import replace
from typing import Any

from raft.consensus import quorum
from raft.consensus.cluster_time import ClusterTime
from raft.consensus.follower import Follower
from raft.consensus.leader import Leader
from raft.consensus.log import Log
from raft.consensus.progress import Progress
from raft.consensus.state import State
from raft.lab.mutants.elections import send_before_write
from raft.lab.mutants.mutant import CONTESTED, FULL, RAFT, Patch, mutant, replaces
from raft.messages import (
    Append,
    AppendResponse,
    Envelope,
)
from raft.types import Entry


@mutant(RAFT)
def acknowledge_entries_before_write(patch: Patch) -> None:
    """A follower acknowledges entries only when they are on disk."""
    send_before_write(patch, AppendResponse)


@replaces(RAFT, Leader, "_match_index")
def count_the_leader_before_write(match_index: Any, role: Leader, server_id: int) -> Any:
    """A leader counts its own copy of an entry only when it is on disk."""
    if server_id == role.state.config.server_id:
        return role.state.log.last_index
    return match_index(role, server_id)


@replaces(RAFT, quorum, "committed_index")
def commit_with_half_of_the_servers(_: Any, voters: Any, match: Any) -> int:
    """An entry is committed when a majority has it."""
    return sorted(map(match, voters))[len(voters) // 2] if voters else 0


@replaces(CONTESTED, Leader, "_advance_commit")
def commit_entries_of_earlier_terms(advance_commit: Any, role: Leader) -> None:
    """A leader commits entries of earlier terms only together with one of its own term."""
    state = role.state
    index = quorum.joint_committed_index(state.configuration, role._match_index)
    term = state.term
    if index > state.log.commit_index:
        state.term = state.log.term(index)
    advance_commit(role)
    state.term = term


@mutant(RAFT)
def remove_entries_after_a_delayed_append(patch: Patch) -> None:
    """A follower removes entries only if they conflict with the leader's."""
    patch.setattr(Log, "_count_known", lambda _log, _entries: 0)


@replaces(CONTESTED, Follower, "step")
def append_after_a_different_entry(step: Any, role: Follower, envelope: Envelope) -> Any:
    """A follower appends entries only if the entry before them is the same as the leader's."""
    message, log = envelope.message, role.state.log
    if isinstance(message, Append) and log.commit_index <= message.prev_index <= log.last_index:
        message = replace(message, prev_term=log.term(message.prev_index))
        envelope = replace(envelope, message=message)
    return step(role, envelope)


@replaces(RAFT, Follower, "step")
def commit_entries_that_may_differ(step: Any, role: Follower, envelope: Envelope) -> Any:
    """A follower commits only entries that are the same as the leader's."""
    transition = step(role, envelope)
    if isinstance(envelope.message, Append):
        role.state.log.commit_to(min(envelope.message.commit, role.state.log.last_index))
    return transition


@replaces(RAFT, Progress, "acknowledged")
def believe_outdated_acknowledgements(
    acknowledged: Any, progress: Progress, match_index: int
) -> None:
    """A delayed acknowledgement does not lower what a follower is known to have."""
    acknowledged(progress, match_index)
    progress.match_index = match_index


@mutant(RAFT)
def ignore_rejected_appends(patch: Patch) -> None:
    """After a rejection, a leader searches for the last entry that both logs have."""
    patch.setattr(Progress, "rejected", lambda *_: False)


@replaces(FULL, State, "take_messages_after_write")
def acknowledge_entries_without_room(_: Any, state: State) -> list[Envelope]:
    """A follower whose disk is full does not acknowledge the entries that it has in memory."""
    messages, state.messages_after_write = state.messages_after_write, []
    return messages


@replaces(RAFT, Log, "committed_slice")
def apply_entries_before_commit(_: Any, log: Log, max_bytes: int) -> list[Entry]:
    """Only committed entries are applied."""
    return log._slice(log.applied_index + 1, log.stable_index, max_bytes)


@replaces(RAFT, ClusterTime, "__init__")
def begin_cluster_time_anew(
    init: Any, time: ClusterTime, _last_stamp: int, clock: Any, *limits: int
) -> None:
    """A new leader continues from the cluster time of the last entry."""
    init(time, clock(), clock, *limits)
