"""`-strict-reconfig-check` refuses the changes that etcd 3.6 refuses."""

import pytest

from pyetcd.server.commands import (
    AddLearner,
    AddMember,
    MemberChange,
    PromoteMember,
    RemoveMember,
)
from pyetcd.server.membership import (
    Member,
    MembershipError,
    NotEnoughStartedMembers,
    UnhealthyCluster,
)
from pyetcd.server.reconfiguration import check_change

URLS = ("http://new:1",)
ADD = AddMember(99, "", URLS)
ADD_LEARNER = AddLearner(99, URLS, 1)
# The learner
PROMOTE = PromoteMember(50)
REMOVE_LEARNER = RemoveMember(50)
# Member 1 is asked, and always runs.
REMOVE_FIRST = RemoveMember(1)


def refusal(
    change: MemberChange, *, running: int, down: int = 0, waiting: int = 0
) -> type[MembershipError] | None:
    """Return the refusal of a change by a cluster with a learner.

    Its voting members run, are down after they have run, or wait for their first start.
    """
    names = ["up"] * running + ["down"] * down + [""] * waiting
    members = [Member(number, name, URLS) for number, name in enumerate(names, 1)]
    members.append(Member(50, "learner", URLS, is_learner=True))
    try:
        check_change(change, members, {*range(1, running + 1), 50})
    except MembershipError as error:
        return type(error)
    return None


@pytest.mark.parametrize(
    ("running", "waiting", "is_allowed"),
    [(1, 0, True), (1, 1, False), (2, 0, True), (2, 1, False), (3, 1, True), (3, 2, False)],
)
def test_adding_a_member_requires_a_quorum_of_started_members(
    running: int, waiting: int, is_allowed: bool
) -> None:
    """The new member does not count as started."""
    expected = None if is_allowed else NotEnoughStartedMembers
    assert refusal(ADD, running=running, waiting=waiting) is expected


def test_promoted_learner_counts_as_started() -> None:
    assert refusal(PROMOTE, running=1, waiting=1) is None
    assert refusal(PROMOTE, running=1, waiting=2) is NotEnoughStartedMembers


@pytest.mark.parametrize("change", [ADD, ADD_LEARNER])
def test_no_member_is_added_while_one_of_three_is_down(change: MemberChange) -> None:
    """Three of four would be a majority, but the new member does not run yet."""
    assert refusal(change, running=2, down=1) is UnhealthyCluster
    assert refusal(change, running=3) is None
    assert refusal(change, running=4, down=1) is None


def test_running_member_is_removed_only_if_the_others_keep_a_quorum() -> None:
    assert refusal(REMOVE_FIRST, running=3) is None
    assert refusal(REMOVE_FIRST, running=2, down=1) is UnhealthyCluster
    assert refusal(REMOVE_FIRST, running=1, waiting=1) is NotEnoughStartedMembers
    assert refusal(REMOVE_FIRST, running=1) is NotEnoughStartedMembers


def test_member_that_is_lost_can_be_removed() -> None:
    assert refusal(RemoveMember(3), running=2, down=1) is None
    assert refusal(RemoveMember(2), running=1, waiting=1) is None


def test_learner_can_always_be_removed() -> None:
    assert refusal(REMOVE_LEARNER, running=1, down=2) is None
