"""`-strict-reconfig-check` refuses the changes that etcd 3.6 refuses."""

from unittest.mock import Mock

import pytest

from pyetcd.server.cluster.membership import (
    Member,
    MembershipError,
    NotEnoughStartedMembers,
    RelayNeeded,
    UnhealthyCluster,
)
from pyetcd.server.cluster.reconfiguration import check_change, check_relay
from pyetcd.server.commands import (
    AddLearner,
    AddMember,
    MemberChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
)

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


def test_learner_can_be_removed_while_voters_are_down() -> None:
    assert refusal(REMOVE_LEARNER, running=1, down=2) is None


@pytest.mark.parametrize("is_learner", [False, True])
@pytest.mark.parametrize("change", [RemoveMember(3), ReplaceMember(99, 3, 1)])
def test_relay_of_the_quorum_is_neither_removed_nor_replaced(
    change: MemberChange, is_learner: bool
) -> None:
    members = {number: Member(number, f"m{number}", URLS) for number in (1, 2)}
    members[3] = Member(3, "m3", URLS, is_learner=is_learner)
    links = Mock(relay_to=lambda peer_id: 3 if peer_id == 2 else 0, relay_from=lambda _: 0)
    with pytest.raises(RelayNeeded, match=r"between m1 and m2 is down, .* without m3,"):
        check_relay(change, members, 1, links)
    for harmless in (RemoveMember(2), ADD, PromoteMember(3)):
        check_relay(harmless, members, 1, links)
