"""Bugs in elections: terms, votes and candidates."""

from dataclasses import replace
from typing import Any

from raft.consensus import candidate
from raft.consensus.candidate import Candidate
from raft.consensus.core import Core
from raft.consensus.elections import Elections
from raft.consensus.leader import Leader
from raft.consensus.log import Log
from raft.consensus.quorum import VoteResult
from raft.consensus.state import State
from raft.interfaces import Recovered
from raft.lab.mutants.mutant import CONTESTED, RAFT, Patch, mutant, replaces
from raft.messages import (
    Append,
    AppendResponse,
    CommitTo,
    Envelope,
    Heartbeat,
    InstallSnapshot,
    Message,
    Vote,
    VoteResponse,
)
from raft.types import Configuration


@mutant(RAFT)
def send_vote_before_write(patch: Patch) -> None:
    """A vote is on disk before it is sent."""
    send_before_write(patch, VoteResponse)


@replaces(RAFT, Core, "__init__")
def forget_vote_at_restart(
    init: Any, core: Core, config: Any, recovered: Recovered, *others: Any
) -> None:
    """A server knows its term and its vote after a restart."""
    last = recovered.entries[-1] if recovered.entries else recovered.snapshot
    hard_state = recovered.hard_state._replace(term=last.term if last else 0, vote=0)
    init(core, config, replace(recovered, hard_state=hard_state), *others)


@replaces(RAFT, Core, "step")
def vote_twice_in_a_term(step: Any, core: Core, envelope: Envelope) -> None:
    """A server votes at most once in a term."""
    if isinstance(envelope.message, Vote) and core.role == "follower":
        core._state.vote = 0
    step(core, envelope)


@replaces(CONTESTED, Log, "is_up_to_date")
def compare_only_the_length_of_logs(_: Any, log: Log, last_index: int, _last_term: int) -> bool:
    """A server votes only for a candidate whose log is at least as up to date as its own."""
    return last_index >= log.last_index


@replaces(RAFT, candidate, "vote_result")
def win_with_half_of_the_votes(
    vote_result: Any, configuration: Configuration, votes: dict[int, bool]
) -> Any:
    """A candidate needs the votes of a majority."""
    granted = sum(votes.get(voter, False) for voter in configuration.voters)
    if 2 * granted == len(configuration.voters):
        return VoteResult.WON
    return vote_result(configuration, votes)


@replaces(RAFT, Candidate, "step")
def ignore_the_leader_as_candidate(step: Any, role: Candidate, envelope: Envelope) -> Any:
    """A candidate follows the leader of its term."""
    if isinstance(envelope.message, Append | CommitTo | Heartbeat | InstallSnapshot):
        return None
    return step(role, envelope)


@replaces(RAFT, Core, "step")
def ignore_higher_terms_in_responses(step: Any, core: Core, envelope: Envelope) -> None:
    """A server adopts every higher term that it sees."""
    is_response = isinstance(envelope.message, AppendResponse | VoteResponse)
    if not is_response or envelope.term <= core.term:
        step(core, envelope)


@mutant(RAFT)
def replace_a_working_leader(patch: Patch) -> None:
    """A server that hears the leader ignores vote requests, for example of removed servers."""
    patch.setattr(Elections, "_hears_leader", lambda _: False)


@mutant(RAFT)
def lead_without_a_quorum(patch: Patch) -> None:
    """A leader steps down if no quorum responds."""
    patch.setattr(Leader, "_check_quorum", lambda _: True)


@mutant(RAFT)
def use_equal_election_timeouts(patch: Patch) -> None:
    """Election timeouts are random, so that votes rarely split."""
    for name in ("draw_timeout", "draw_retry"):
        patch.setattr(State, name, lambda state: state.config.election_ticks)


def send_before_write(patch: Patch, kind: type[Message]) -> None:
    """Patch the core to send messages of type `kind` without waiting for the disk."""
    send_after_write = State.send_after_write

    def broken(state: State, recipient: int, message: Message) -> None:
        if isinstance(message, kind) and recipient != state.config.server_id:
            state.send(recipient, message)
        else:
            send_after_write(state, recipient, message)

    patch.setattr(State, "send_after_write", broken)
