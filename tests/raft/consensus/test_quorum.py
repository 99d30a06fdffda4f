"""Majorities, compared with a search through all subsets of servers."""

from collections.abc import Collection, Mapping
from itertools import chain, combinations, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.consensus.quorum import VoteResult, has_quorum, joint_committed_index, vote_result
from raft.types import Configuration

SETTINGS = settings(max_examples=60, deadline=None)
VOTERS = st.sets(st.integers(1, 7), max_size=5).map(lambda voters: tuple(sorted(voters)))
CONFIGURATIONS = st.builds(
    Configuration,
    voters=VOTERS,
    voters_outgoing=VOTERS,
    learners=st.sets(st.integers(8, 9)).map(lambda learners: tuple(sorted(learners))),
).filter(lambda configuration: configuration.voters or not configuration.voters_outgoing)


def subsets(servers: Collection[int]) -> list[set[int]]:
    ordered = sorted(servers)
    sizes = range(len(ordered) + 1)
    return [set(s) for s in chain.from_iterable(combinations(ordered, size) for size in sizes)]


def is_quorum(configuration: Configuration, servers: set[int]) -> bool:
    """Return whether more old and more new voters are in `servers` than are missing."""
    sides = [set(side) for side in configuration[:2] if side]
    return bool(sides) and all(len(side & servers) > len(side - servers) for side in sides)


@pytest.mark.slow
@pytest.mark.every_build
@SETTINGS
@given(CONFIGURATIONS, st.fixed_dictionaries({i: st.integers(0, 6) for i in range(1, 10)}))
def test_committed_index_is_the_highest_that_a_quorum_has(
    configuration: Configuration, match: dict[int, int]
) -> None:
    quorums = [
        subset for subset in subsets(configuration.servers) if is_quorum(configuration, subset)
    ]
    expected = max((min(match[server] for server in quorum) for quorum in quorums), default=0)
    assert joint_committed_index(configuration, match.__getitem__) == expected


def search_result(configuration: Configuration, votes: Mapping[int, bool]) -> VoteResult:
    """Try all possible answers of the servers that have not voted."""
    silent = [server for server in configuration.servers if server not in votes]
    outcomes = set()
    for answers in product([True, False], repeat=len(silent)):
        final = {**votes, **dict(zip(silent, answers, strict=True))}
        granted = {server for server, vote in final.items() if vote}
        outcomes.add(is_quorum(configuration, granted))
    if len(outcomes) == 2:
        return VoteResult.PENDING
    return VoteResult.WON if outcomes == {True} else VoteResult.LOST


@pytest.mark.slow
@pytest.mark.every_build
@SETTINGS
@given(CONFIGURATIONS, st.dictionaries(st.integers(1, 9), st.booleans()))
def test_vote_is_decided_when_the_missing_votes_cannot_change_it(
    configuration: Configuration, votes: dict[int, bool]
) -> None:
    assert vote_result(configuration, votes) is search_result(configuration, votes)


@pytest.mark.slow
@pytest.mark.every_build
@SETTINGS
@given(CONFIGURATIONS, st.lists(st.integers(1, 9)))
def test_quorum_needs_a_majority_of_each_set_of_voters(
    configuration: Configuration, servers: list[int]
) -> None:
    assert has_quorum(configuration, servers) == is_quorum(configuration, set(servers))
