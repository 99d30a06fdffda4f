"""Both packages define a majority as a group that outnumbers the rest."""

import pytest

from pyetcd.protocol import majority
from raft import membership


@pytest.mark.parametrize("rule", [majority, membership], ids=["pyetcd", "raft"])
def test_majority_outnumbers_the_other_voters(rule):
    for voters in range(20):
        counts = range(voters + 2)
        majorities = [count for count in counts if count > voters - count]
        assert [count for count in counts if rule.is_majority(count, voters)] == majorities
        assert rule.majority_of(voters) == majorities[0]
