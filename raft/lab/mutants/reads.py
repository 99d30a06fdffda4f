"""Bugs in linearizable reads."""

from typing import Any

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
