"""Quorum calculations: which entries are committed, and whether a server has won an election.

In a joint configuration, a decision needs majorities of both the old and the new voters (thesis
4.3). Only voters count. A configuration without voters commits nothing and elects no leader.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from enum import Enum

from raft.membership import is_majority, majority_of
from raft.types import Configuration


class VoteResult(Enum):
    PENDING = "pending"  # the outcome depends on the outstanding votes
    LOST = "lost"  # the outstanding votes are too few to win
    WON = "won"


def committed_index(voters: Sequence[int], match: Callable[[int], int]) -> int:
    """Return the highest index reached by a majority of `voters`, or 0 if there are no voters."""
    if not voters:
        return 0
    matches = [match(voter) for voter in voters]
    matches.sort()
    return matches[-majority_of(len(voters))]


def joint_committed_index(configuration: Configuration, match: Callable[[int], int]) -> int:
    """Return the highest index that a quorum of `configuration` has reached."""
    index = committed_index(configuration.voters, match)
    if configuration.voters_outgoing:
        return min(index, committed_index(configuration.voters_outgoing, match))
    return index


def vote_result(configuration: Configuration, votes: Mapping[int, bool]) -> VoteResult:
    """Return the state of the election. `votes` maps voters to True if they granted their vote."""
    granted = [voter for voter in votes if votes[voter]]
    if has_quorum(configuration, granted):
        return VoteResult.WON
    outstanding = [server for server in configuration.servers if server not in votes]
    if has_quorum(configuration, granted + outstanding):
        return VoteResult.PENDING
    return VoteResult.LOST


def has_quorum(configuration: Configuration, servers: Collection[int]) -> bool:
    if not _has_majority(configuration.voters, servers):
        return False
    outgoing = configuration.voters_outgoing
    return not outgoing or _has_majority(outgoing, servers)


def _has_majority(voters: Sequence[int], servers: Collection[int]) -> bool:
    return is_majority(sum(voter in servers for voter in voters), len(voters))
