"""Bugs in linearizable reads."""

from typing import Any

from raft.consensus import leader
from raft.consensus.leader import Leader
from raft.consensus.linearizable_reads import ConfirmedRead, ReadQueue
from raft.lab.mutants.mutant import RAFT, replaces
from raft.runtime.driver import Driver
from raft.types import Configuration


@replaces(RAFT, ReadQueue, "take_confirmed")
def read_without_a_quorum(
    take_confirmed: Any, reads: ReadQueue, _configuration: Configuration, own_id: int
) -> Any:
    """A leader confirms a read only when a quorum has confirmed its leadership."""
    return take_confirmed(reads, Configuration(voters=(own_id,)), own_id)


@replaces(RAFT, ReadQueue, "add")
def confirm_reads_by_earlier_heartbeats(
    _: Any, reads: ReadQueue, requester: int, context: int, commit_index: int
) -> None:
    """Only responses to heartbeats that were sent after a read began can confirm it."""
    reads._reads.append((reads.round, ConfirmedRead(requester, context, commit_index)))


@replaces(RAFT, leader, "is_confirmed_by_request")
def let_a_learner_confirm_its_read(
    is_confirmed: Any, configuration: Configuration, own_id: int, requester: int
) -> Any:
    """The request of a learner does not count towards the quorum that confirms its read."""
    is_learner = requester != own_id and requester in configuration.learners
    return is_learner or is_confirmed(configuration, own_id, requester)


@replaces(RAFT, leader, "is_confirmed_by_request")
def let_any_voter_confirm_its_read(
    _is_confirmed: Any, configuration: Configuration, own_id: int, requester: int
) -> bool:
    """A follower's request confirms its read only if the follower and the leader are a quorum."""
    return requester != own_id and requester in configuration.voters


@replaces(RAFT, leader, "is_confirmed_by_request")
def confirm_a_read_without_the_old_voters(
    is_confirmed: Any, configuration: Configuration, own_id: int, requester: int
) -> Any:
    """In a joint configuration, a read also needs a majority of the old voters."""
    return is_confirmed(Configuration(voters=configuration.voters), own_id, requester)


@replaces(RAFT, Driver, "_ask_reads")
def reuse_the_context_of_a_read(ask_reads: Any, driver: Driver) -> None:
    """A response to an earlier request for a read index does not confirm later reads."""
    ask_reads(driver)
    driver._next_context -= 1


@replaces(RAFT, Leader, "_add_read")
def read_before_first_commit(add_read: Any, role: Leader, requester: int, context: int) -> None:
    """A new leader serves reads only after it has committed an entry of its term."""
    noop_index, role.noop_index = role.noop_index, 0
    add_read(role, requester, context)
    role.noop_index = noop_index


@replaces(RAFT, Driver, "_serve_reads")
def read_before_entries_are_applied(serve_reads: Any, driver: Driver) -> None:
    """A read waits until the entries that it must see are applied."""
    driver._confirmed_reads = [(0, reads) for _, reads in driver._confirmed_reads]
    serve_reads(driver)
