"""A sample of the cases in `scripts.sim.links`, and proof that their checks can fail."""

from collections import Counter
from itertools import combinations

import pytest

from pyetcd.server.lag_check import LagCheck
from pyetcd.server.leadership.handover import Handover
from pyetcd.server.server import MemberServer
from raft.transport.peer import Peer
from raft.transport.resend import RESENT, Tallies
from raft.transport.route import Route
from scripts.sim.links import Case, all_cases, check
from scripts.sim.links.cases import FULL, HUNG, SEPARATE, SHARED, SLOW, STALE, THROTTLED
from scripts.sim.links.checks import PROMISED_SECONDS

pytestmark = pytest.mark.slow


def both_ways(*pairs: tuple[int, int]) -> frozenset[tuple[int, int]]:
    return frozenset([*pairs, *(pair[::-1] for pair in pairs)])


CUT_LINK = Case(3, both_ways((0, 2)), leader=0)
RING = Case(3, frozenset([(1, 0), (2, 1), (0, 2)]), leader=1)
CHAIN = both_ways(*(pair for pair in combinations(range(5), 2) if pair[1] - pair[0] > 1))


@pytest.mark.parametrize(
    "case",
    [
        CUT_LINK._replace(condition=HUNG, impaired=0),
        CUT_LINK._replace(condition=HUNG, impaired=1),
        CUT_LINK._replace(condition=FULL, impaired=1),
        Case(3, both_ways((0, 1), (0, 2)), leader=0, condition=SLOW, impaired=1),
        Case(3, frozenset([(2, 0), (2, 1)]), leader=0),
        RING,
        Case(5, CHAIN, leader=0, condition=HUNG, impaired=1),
    ],
    ids=str,
)
def test_clients_are_served_or_get_a_no_leader_error(case: Case) -> None:
    assert 0 < check(case) <= 16


# Member 0 is cut off, and the new leader's only follower has a full disk.
NO_FIRST_COMMIT = Case(3, frozenset([(0, 1), (1, 0), (2, 0)]), 0, FULL, impaired=1)


def test_followers_report_no_leader_if_a_new_one_can_commit_nothing() -> None:
    assert check(NO_FIRST_COMMIT) == 0


def test_checks_fail_if_followers_claim_a_leader_that_serves_nothing(monkeypatch) -> None:
    monkeypatch.setattr(LagCheck, "check", lambda _: None)
    with pytest.raises(AssertionError, match="1: has_leader=True"):
        check(NO_FIRST_COMMIT)


def test_history_is_checked_while_members_relay_resend_and_compact() -> None:
    counts: Counter[str] = Counter()
    assert 0 < check(CUT_LINK, counts=counts) <= PROMISED_SECONDS
    assert counts["proposals relayed"] > 0
    assert counts["proposals resent"] > 0
    assert counts["automatic compactions"] > 0
    assert counts["v3 requests answered"] > 100
    assert counts["v3 events received"] > 100


def test_history_is_checked_through_crashes_and_a_slow_link() -> None:
    counts: Counter[str] = Counter()
    case = CUT_LINK._replace(condition=STALE, impaired=2, chaos_seed=1)
    assert 0 < check(case, counts=counts) <= PROMISED_SECONDS
    assert counts["slow links with a backlog"] == 1


@pytest.mark.extended
@pytest.mark.parametrize("condition", [FULL, HUNG])
def test_cases_in_which_a_disk_breaks_the_quorum(condition: str) -> None:
    """They are so few that the sample of `make sim` rarely includes one."""
    cases = [case for case in all_cases() if case.condition == condition and case.leader == 0]
    assert {check(case) for case in cases if not case.is_writable} == {0}


RELAYED_SNAPSHOT = CUT_LINK._replace(condition=STALE, impaired=2, capacity=SEPARATE)
THROTTLED_LEADER = Case(3, frozenset(), 0, THROTTLED, 0, capacity=SHARED)


@pytest.mark.extended
@pytest.mark.parametrize("case", [RELAYED_SNAPSHOT, THROTTLED_LEADER], ids=str)
def test_writes_continue_if_the_others_can_carry_the_load(case: Case) -> None:
    assert check(case) > 0


@pytest.mark.extended
def test_checks_fail_if_a_relayed_snapshot_overloads_the_quorum(monkeypatch) -> None:
    monkeypatch.setattr(Peer, "spare", lambda peer, member_id: peer.route.spare(member_id))
    with pytest.raises(AssertionError, match="has not served"):
        check(RELAYED_SNAPSHOT)


@pytest.mark.extended
def test_checks_fail_if_a_throttled_leader_stays(monkeypatch) -> None:
    monkeypatch.setattr(Handover, "check_lag", lambda *_, is_overdue: None)
    with pytest.raises(AssertionError, match="has not served"):
        check(THROTTLED_LEADER)


def test_cases_cover_all_patterns() -> None:
    plain = [
        case for case in all_cases() if not (case.condition or case.chaos_seed or case.capacity)
    ]
    # Of the 64 directed graphs on three nodes, 25 are acyclic. There are 90 rooted graphs on five.
    assert Counter((case.size, case.is_writable) for case in plain) == {
        (3, True): 3 * 39,
        (3, False): 3 * 25,
        (5, True): 85,
        (5, False): 5,
    }


def test_checks_fail_without_a_relay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Route, "_find_relay", lambda *_: None)
    with pytest.raises(AssertionError, match="2: has_leader=False"):
        check(CUT_LINK)


def test_checks_fail_if_a_member_that_cannot_send_claims_a_leader(monkeypatch) -> None:
    monkeypatch.setattr(MemberServer, "leader", property(lambda server: server.node.core.leader))
    with pytest.raises(AssertionError, match="2: has_leader=True"):
        check(Case(3, frozenset([(2, 0), (2, 1)]), leader=0))


def test_checks_fail_if_resent_proposals_are_not_recognized(monkeypatch) -> None:
    def accept_everything(_tallies, tally, frame: bytes) -> bytes:
        tally.arrived += 1
        return frame[17:] if frame[0] == RESENT else frame

    monkeypatch.setattr(Tallies, "accept", accept_everything)
    with pytest.raises(AssertionError, match="was applied twice"):
        check(CUT_LINK)
