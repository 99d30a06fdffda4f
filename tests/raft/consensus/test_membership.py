"""Membership changes in a running cluster (thesis chapter 4)."""

import logging
from contextlib import suppress
from itertools import product

import pytest

from raft.consensus.leader import MAX_LEARNER_LAG
from raft.errors import ProposalDropped
from raft.membership import ADD_LEARNER, ADD_VOTER, REMOVE, Change, ConfigChange, encode_change
from raft.messages import (
    Append,
    AppendReject,
    AppendResponse,
    Envelope,
    HeartbeatResponse,
    Propose,
    TimeoutNow,
    VoteResponse,
)
from raft.types import CONFIG, NORMAL, Configuration, Entry
from tests.raft.consensus.server import LabServer, make_followed_leader, make_leader, make_server


def make_change(*pairs: tuple[int, int]) -> ConfigChange:
    return ConfigChange(tuple(Change(kind, server_id) for kind, server_id in pairs))


def acknowledge(leader: LabServer, *followers: int) -> None:
    """Let followers acknowledge the whole log."""
    for follower in followers:
        leader.receive(follower, AppendResponse(leader.core.log.last_index))


def propose(leader: LabServer, change: ConfigChange) -> None:
    leader.do(lambda core: core.propose_config(change))


def test_change_takes_effect_when_it_is_applied() -> None:
    """Then the quorum has another size: three of four servers."""
    leader = make_followed_leader()
    propose(leader, make_change((ADD_VOTER, 4)))
    assert leader.core.configuration.voters == (1, 2, 3)
    acknowledge(leader, 2)
    assert leader.core.configuration.voters == (1, 2, 3, 4)
    leader.do(lambda core: core.propose(b"a"))
    acknowledge(leader, 2)
    assert leader.core.log.commit_index == 3
    acknowledge(leader, 3)
    assert leader.core.log.commit_index == 4


def test_smaller_quorum_commits_waiting_entries() -> None:
    leader = make_followed_leader((1, 2, 3, 4))
    propose(leader, make_change((REMOVE, 4)))
    leader.do(lambda core: core.propose(b"a"))
    leader.receive(2, AppendResponse(4))
    assert leader.core.log.commit_index == 2
    leader.receive(3, AppendResponse(3))
    assert leader.core.log.commit_index == 4


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_change_needs_no_other_one_pending_and_only_its_new_voters_caught_up(
    is_forwarded: bool,
) -> None:
    for promoted, behind, needs_snapshot, is_pending in product(
        [{3}, {4}, {3, 4}], (3, 4), (False, True), (False, True)
    ):
        leader = make_leader(configuration=Configuration((1, 2), learners=(3, 4)))
        acknowledge(leader, *{2, 3, 4} - {behind})
        if needs_snapshot:
            leader.receive(behind, AppendReject(1, 0, 0))
        if is_pending:
            propose(leader, make_change((ADD_LEARNER, 5)))
        change = make_change(*((ADD_VOTER, learner) for learner in promoted))
        before = leader.core.log.last_index
        if is_forwarded:
            leader.receive(2, Propose([(CONFIG, encode_change(change))] * 2))
        else:
            with suppress(ProposalDropped):
                propose(leader, change)
        assert leader.core.log.last_index - before == (behind not in promoted and not is_pending)


@pytest.mark.parametrize("position", [2, 3, 4, 5])
def test_server_campaigns_unless_a_committed_change_is_not_applied_yet(position: int) -> None:
    entries = [Entry(index, 1, NORMAL, b"a") for index in range(2, 6)]
    entries[position - 2] = Entry(position, 1, CONFIG, encode_change(make_change((ADD_VOTER, 4))))
    server = make_server()
    server.receive(2, Append(1, 1, 2, entries))
    server.core.step(Envelope(2, 1, 1, Append(5, 1, 4, [])))
    server.core.campaign()
    assert server.core.role == ("follower" if position in (3, 4) else "pre_candidate")


@pytest.mark.slow
@pytest.mark.every_build
def test_learner_is_promoted_once_it_has_caught_up() -> None:
    """As a voter, it could delay commits until then."""
    leader = make_followed_leader((1, 2))
    propose(leader, make_change((ADD_LEARNER, 3)))
    acknowledge(leader, 2)
    with pytest.raises(ProposalDropped, match="does not have the leader's log"):
        propose(leader, make_change((ADD_VOTER, 3)))
    acknowledge(leader, 3)
    for _ in range(MAX_LEARNER_LAG + 1):
        leader.do(lambda core: core.propose(b"a"))
    acknowledge(leader, 2)
    with pytest.raises(ProposalDropped, match="does not have the leader's log"):
        propose(leader, make_change((ADD_VOTER, 3)))
    leader.receive(3, AppendResponse(leader.core.log.last_index - MAX_LEARNER_LAG))
    propose(leader, make_change((ADD_VOTER, 3)))
    acknowledge(leader, 2, 3)
    assert leader.core.configuration.voters == (1, 2, 3)


def test_change_is_rejected_while_another_is_pending() -> None:
    """Also before the leader has committed its no-op, because it may not know of another one."""
    leader = make_leader()
    with pytest.raises(ProposalDropped, match="of its own term"):
        propose(leader, make_change((ADD_VOTER, 4)))
    acknowledge(leader, 2)
    propose(leader, make_change((ADD_VOTER, 4)))
    with pytest.raises(ProposalDropped, match="not applied yet"):
        propose(leader, make_change((ADD_VOTER, 5)))
    acknowledge(leader, 2)
    propose(leader, make_change((ADD_VOTER, 5)))


def test_invalid_change_is_rejected_before_it_is_appended() -> None:
    leader = make_followed_leader()
    with pytest.raises(ProposalDropped, match="no voter would be left"):
        propose(leader, make_change((REMOVE, 1), (REMOVE, 2), (REMOVE, 3)))


def test_cancelled_or_invalid_change_in_the_log_has_no_effect() -> None:
    leader = make_followed_leader()
    leader.cancels_changes = True
    propose(leader, make_change((ADD_VOTER, 4)))
    acknowledge(leader, 2)
    assert leader.core.configuration.voters == (1, 2, 3)
    server = make_server()
    leave_joint = Entry(2, 1, CONFIG, encode_change(make_change()))
    server.receive(2, Append(1, 1, 2, [leave_joint]))
    assert server.core.configuration == Configuration((1, 2, 3))
    assert server.core.applied_index == 2


@pytest.mark.parametrize("removed", [(3,), (3, 4)])
def test_removed_servers_learn_that_their_removal_is_committed(removed: tuple[int, ...]) -> None:
    leader = make_followed_leader((1, 2, *removed))
    propose(leader, make_change(*((REMOVE, server_id) for server_id in removed)))
    if len(removed) > 1:
        acknowledge(leader, 2, 3, 3)
    last = leader.core.log.last_index
    sent = leader.receive(2, AppendResponse(last))
    notice = Append(last, 2, last, [])
    assert tuple(envelope.recipient for envelope in sent if envelope.message == notice) == removed


def test_new_voter_is_probed_at_once_and_has_an_election_timeout_to_respond() -> None:
    leader = make_followed_leader((1,))
    leader.tick(15)
    sent = leader.do(lambda core: core.propose_config(make_change((ADD_VOTER, 2))))
    assert [envelope.message for envelope in sent] == [Append(3, 2, 3, [])]
    for role in ("leader", "follower"):
        leader.tick(8)
        assert leader.core.role == role


@pytest.mark.parametrize("is_probed", [True, False])
def test_removed_server_with_an_unknown_or_old_log_is_sent_nothing(is_probed: bool) -> None:
    leader = make_leader(max_inflight_messages=1)
    leader.receive(2, AppendResponse(2))
    if not is_probed:
        leader.receive(3, AppendResponse(2))
    for _ in range(3):
        leader.do(lambda core: core.propose(b"a"))
        acknowledge(leader, 2)
    leader.save_snapshot()
    leader.compact(5)
    propose(leader, make_change((REMOVE, 3)))
    sent = leader.receive(2, AppendResponse(6))
    assert leader.core.configuration.voters == (1, 2)
    assert [envelope for envelope in sent if envelope.recipient == 3] == []


def test_joint_configuration_needs_both_majorities_and_is_left_automatically() -> None:
    """A majority of the old voters and one of the new voters (thesis 4.3)."""
    leader = make_followed_leader()
    propose(leader, make_change((ADD_VOTER, 4), (ADD_VOTER, 5), (REMOVE, 2), (REMOVE, 3)))
    leader.do(lambda core: core.propose(b"a"))
    leader.receive(2, AppendResponse(3))
    assert leader.core.configuration == Configuration((1, 4, 5), (1, 2, 3))
    acknowledge(leader, 2, 3)
    assert leader.core.log.commit_index == 3
    leader.receive(4, AppendResponse(4))
    assert (leader.core.log.commit_index, leader.core.log.last_index) == (4, 5)
    acknowledge(leader, 4)
    assert leader.core.configuration == Configuration((1, 4, 5))


def test_new_leader_leaves_an_inherited_joint_configuration_once() -> None:
    server = make_server(pre_vote=False)
    joint = Entry(2, 1, CONFIG, encode_change(make_change((ADD_VOTER, 4), (REMOVE, 3))))
    server.receive(2, Append(1, 1, 2, [joint]))
    server.do(lambda core: core.campaign())
    server.receive(2, VoteResponse(True))
    assert server.core.log.last_index == 3
    assert server.receive(2, AppendResponse(3))[-1].message.entries[0].index == 4
    acknowledge(server, 2, 4)
    assert server.core.configuration == Configuration((1, 2, 4))
    assert server.core.log.last_index == 4


def test_only_incoming_voter_of_a_joint_configuration_does_not_disrupt_its_leader() -> None:
    server = make_server()
    joint = Entry(2, 1, CONFIG, encode_change(make_change((REMOVE, 2), (REMOVE, 3))))
    server.receive(2, Append(1, 1, 2, [joint]))
    assert server.core.configuration == Configuration((1,), (1, 2, 3))
    assert server.tick(1) == []


def test_removed_leader_stays_until_another_server_is_elected() -> None:
    """It rejects proposals, does not count itself, and asks a successor (thesis 4.2.2)."""
    leader = make_followed_leader()
    propose(leader, make_change((REMOVE, 1)))
    leader.do(lambda core: core.propose(b"a"))
    leader.receive(2, AppendResponse(3))
    assert leader.core.configuration.voters == (2, 3)
    with pytest.raises(ProposalDropped, match="has left the cluster"):
        leader.core.propose(b"a")
    assert TimeoutNow() not in [envelope.message for envelope in leader.tick()], (
        "no one has the whole log"
    )
    leader.receive(3, AppendResponse(4))
    assert leader.core.log.commit_index == 3
    assert [
        envelope.recipient for envelope in leader.tick() if envelope.message == TimeoutNow()
    ] == [3]
    leader.receive(3, HeartbeatResponse(0), term=3)
    assert leader.core.role == "follower"


@pytest.mark.parametrize("count", [1, 2, 3, 4])
def test_restarted_server_applies_all_changes_but_the_last_without_a_commit_index(
    count: int,
) -> None:
    old = make_server()
    for index in range(2, 2 + count):
        change = encode_change(make_change((ADD_VOTER, index + 2)))
        old.disk.entries.append(Entry(index, 1, CONFIG, change))
    server = LabServer(old.config, old.disk, 1, logging.getLogger(), old.fetch)
    server.run()
    assert server.core.configuration.voters == tuple(range(1, 3 + count))
