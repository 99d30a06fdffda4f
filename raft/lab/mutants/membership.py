"""Bugs in membership changes."""

from typing import Any

from raft.consensus import candidate, leader
from raft.consensus.leader import Leader
from raft.consensus.leadership_transfer import LeadershipTransfer
from raft.consensus.state import State
from raft.errors import ProposalDropped
from raft.lab.mutants.mutant import CONTESTED, RAFT, Patch, mutant, replaces
from raft.types import Configuration


@replaces(RAFT, Leader, "propose_config")
def change_configuration_before_first_commit(
    propose_config: Any, role: Leader, data: bytes
) -> None:
    """A leader changes the configuration only after it has committed an entry of its term."""
    noop_index, pending = role.noop_index, role.pending_config_index
    role.noop_index = 0
    if pending == noop_index:
        role.pending_config_index = 0
    try:
        propose_config(role, data)
    except ProposalDropped:
        role.pending_config_index = pending
        raise
    finally:
        role.noop_index = noop_index


@replaces(RAFT, Leader, "propose_config")
def change_configuration_twice_at_a_time(propose_config: Any, role: Leader, data: bytes) -> None:
    """A configuration change begins only when the previous one is applied."""
    pending, role.pending_config_index = role.pending_config_index, 0
    try:
        propose_config(role, data)
    except ProposalDropped:
        role.pending_config_index = pending
        raise


@replaces(RAFT, leader, "joint_committed_index")
def commit_without_the_old_voters(
    joint_committed_index: Any, configuration: Configuration, match: Any
) -> Any:
    """In a joint configuration, a commit needs majorities of the old and of the new voters."""
    return joint_committed_index(configuration._replace(voters_outgoing=()), match)


@replaces(CONTESTED, candidate, "vote_result")
def win_without_the_old_voters(
    vote_result: Any, configuration: Configuration, votes: dict[int, bool]
) -> Any:
    """In a joint configuration, an election needs majorities of the old and of the new voters."""
    return vote_result(configuration._replace(voters_outgoing=()), votes)


@replaces(RAFT, leader, "joint_committed_index")
def count_learners_for_commits(
    joint_committed_index: Any, configuration: Configuration, match: Any
) -> Any:
    """Learners do not count for a majority."""
    voters = configuration.voters + configuration.learners
    return joint_committed_index(configuration._replace(voters=voters), match)


@replaces(RAFT, State, "reason_not_to_campaign")
def campaign_with_an_old_configuration(reason_not_to_campaign: Any, state: State) -> str:
    """A server applies committed configuration changes before it starts an election."""
    may_campaign = state.is_voter and state.restoring is None
    return "" if may_campaign else reason_not_to_campaign(state)


@mutant(RAFT)
def lead_after_removal(patch: Patch) -> None:
    """A removed leader hands over its leadership."""
    patch.setattr(LeadershipTransfer, "find_successor", lambda *_: None)
