"""Elections: votes, candidates, and the protection of a working leader."""

from itertools import product

import pytest

from raft.consensus.elections import MAX_TERM_JUMP
from raft.interfaces import ReadState
from raft.membership import REMOVE, Change, ConfigChange, encode_change
from raft.messages import (
    Append,
    Envelope,
    Heartbeat,
    PreVote,
    PreVoteResponse,
    ReadIndexResponse,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from raft.types import CONFIG, NORMAL, Entry, HardState
from tests.raft.consensus.server import LabServer, make_leader, make_server

FIVE = (1, 2, 3, 4, 5)


def make_candidate(*, pre_vote: bool = False, voters: tuple[int, ...] = FIVE) -> LabServer:
    server = make_server(voters=voters, pre_vote=pre_vote)
    server.do(lambda core: core.campaign())
    return server


# --------------------------------------------------------------------------------- giving a vote


def test_voter_votes_once_per_term_even_across_a_crash() -> None:
    """A repeated request of the same candidate gets the same answer (thesis 3.4)."""
    for server in (make_server(), make_server(hard_state=HardState(5, 2, 1))):
        granted = [Envelope(1, 2, 5, VoteResponse(True, 1, 1))]
        refused = [Envelope(1, 3, 5, VoteResponse(False, 1, 1))]
        assert server.receive(2, Vote(1, 1, False), term=5) == granted
        assert server.receive(3, Vote(9, 4, False), term=5) == refused
        assert server.receive(2, Vote(1, 1, False), term=5) == granted


def test_vote_is_sent_only_after_it_is_persisted() -> None:
    """A refusal promises nothing and is sent at once (thesis 3.8)."""
    server = make_server()
    server.holds_writes = True
    assert server.receive(2, Vote(1, 1, False), term=5) == []
    refused = [Envelope(1, 3, 5, VoteResponse(False, 1, 1))]
    assert server.receive(3, Vote(1, 1, False), term=5) == refused
    assert server.finish_write() == [Envelope(1, 2, 5, VoteResponse(True, 1, 1))]


@pytest.mark.parametrize(
    ("last_index", "last_term", "granted"),
    [(3, 2, True), (4, 2, True), (1, 3, True), (2, 2, False), (9, 1, False)],
)
@pytest.mark.parametrize("transfer", [False, True])
def test_vote_requires_a_log_at_least_as_up_to_date_as_the_voters(
    last_index: int, last_term: int, granted: bool, transfer: bool
) -> None:
    """The last term counts first, then the length (thesis 3.6.1)."""
    server = make_server(terms=(1, 1, 2), hard_state=HardState(2, 0, 1))
    pre_vote_term = 5 if granted else 2
    assert server.receive(2, PreVote(last_index, last_term), term=5) == [
        Envelope(1, 2, pre_vote_term, PreVoteResponse(granted, 1, 1))
    ]
    assert server.receive(2, Vote(last_index, last_term, transfer), term=5) == [
        Envelope(1, 2, 5, VoteResponse(granted, 1, 1))
    ]


def test_only_a_real_vote_restarts_the_election_timeout() -> None:
    server = make_server()
    server.tick(9)
    server.receive(2, Vote(1, 1, False))
    server.tick(9)
    assert server.core.role == "follower"
    for _ in range(5):
        server.receive(2, PreVote(1, 1), term=2)
        server.tick(2)
    assert server.core.role == "pre_candidate"


def test_pre_candidate_stops_campaigning_after_voting_for_another_server() -> None:
    server = make_candidate(pre_vote=True)
    server.receive(2, Vote(1, 1, False))
    assert (server.core.role, server.core.vote) == ("follower", 2)


def test_server_with_an_active_leader_ignores_candidates() -> None:
    """Otherwise a removed server could force elections (thesis 4.2.3)."""
    follower = make_server()
    follower.receive(2, Heartbeat(1, 0))
    follower.tick(9)
    for server, term in ((follower, 1), (make_leader(), 2)):
        assert server.receive(3, Vote(9, 9, False), term=9) == []
        refused = [Envelope(1, 3, term, PreVoteResponse(False, 1, 1))]
        assert server.receive(3, PreVote(9, 9), term=9) == refused


@pytest.mark.parametrize("reason", ["silent leader", "transfer", "no check_quorum"])
def test_server_with_a_leader_votes_after_a_timeout_or_transfer_or_without_check_quorum(
    reason: str,
) -> None:
    server = make_server(check_quorum=reason != "no check_quorum")
    server.receive(2, Heartbeat(1, 0))
    server.tick(10 if reason == "silent leader" else 0)
    sent = server.receive(3, Vote(9, 9, transfer=reason == "transfer"), term=9)
    assert sent == [Envelope(1, 3, 9, VoteResponse(True, 1, 1))]


# ------------------------------------------------------------------------------ winning the votes


def test_candidate_requests_votes_only_after_persisting_its_term() -> None:
    """After a crash it could ask twice in one term, with different logs."""
    server = make_server(pre_vote=False)
    server.holds_writes = True
    assert server.do(lambda core: core.campaign()) == []
    server.receive(2, VoteResponse(True))
    assert server.core.role == "candidate"
    vote = Vote(1, 1, False)
    assert server.finish_write()[:2] == [Envelope(1, 2, 2, vote), Envelope(1, 3, 2, vote)]
    assert server.core.role == "leader"


def test_candidate_counts_each_voter_once_and_only_in_its_term() -> None:
    server = make_candidate()
    for voter, term in ((2, 2), (2, 2), (3, 1), (9, 2)):
        server.receive(voter, VoteResponse(True), term=term)
    assert server.core.role == "candidate"
    server.receive(3, VoteResponse(True))
    assert server.core.role == "leader"


def test_pre_candidate_counts_only_responses_to_its_own_pre_vote() -> None:
    server = make_candidate(pre_vote=True)
    for voter in (2, 3, 4, 5):
        server.receive(voter, PreVoteResponse(True), term=1)
        server.receive(voter, PreVoteResponse(True), term=3)
        server.receive(voter, VoteResponse(True), term=1)
    assert (server.core.role, server.core.term) == ("pre_candidate", 1)


@pytest.mark.parametrize("pre_vote", [True, False])
def test_undecided_election_is_retried_after_a_timeout(pre_vote: bool) -> None:
    server = make_candidate(pre_vote=pre_vote)
    assert len(server.tick(19)) == 4
    assert server.core.role == ("pre_candidate" if pre_vote else "candidate")


@pytest.mark.parametrize("pre_vote", [True, False])
def test_undecided_election_is_retried_sooner_after_a_rejection(pre_vote: bool) -> None:
    """The voters disagree, for example because each has voted for itself.

    The time until the next attempt grows, so that an election can end on a slow disk.
    """
    server = make_server(pre_vote=pre_vote, election_ticks=40, heartbeat_ticks=4)
    server.do(lambda core: core.campaign())
    waits = []
    for _ in range(12):
        role = server.core.role
        server.receive(
            3, PreVoteResponse(False) if role == "pre_candidate" else VoteResponse(False)
        )
        waits.append(1)
        while not server.tick():
            waits[-1] += 1
    assert max(waits[:2]) <= 4
    assert max(waits) >= 20


@pytest.mark.parametrize("granted", [True, False])
@pytest.mark.parametrize("term", [1, 2, 3])
def test_candidate_learns_the_commit_index_from_voters(granted: bool, term: int) -> None:
    """It may need this to win: see `VoteResponse`."""
    server = make_server(voters=FIVE, terms=(1, 1, 1), pre_vote=False)
    server.do(lambda core: core.campaign())
    server.receive(2, VoteResponse(granted, 3, 2), term=term)
    assert server.core.log.commit_index == 1, "another entry"
    server.receive(2, VoteResponse(granted, 2, 1), term=term)
    assert server.core.log.commit_index == 2


def test_candidate_that_learns_of_a_new_configuration_steps_down() -> None:
    """Its votes were counted by the old one."""
    server = make_server(pre_vote=False)
    remove = encode_change(ConfigChange((Change(REMOVE, 3),)))
    server.core.log.append(Entry(2, 1, CONFIG, remove))
    server.do(lambda core: core.campaign())
    server.holds_writes = True
    server.receive(2, VoteResponse(True, 2, 1))
    assert (server.core.role, server.core.term) == ("follower", 2)


def test_candidate_accepts_the_response_to_an_earlier_read() -> None:
    server = make_candidate()
    server.receive(2, ReadIndexResponse(5, 9))
    assert server.reads == [ReadState(5, 9)]


# ---------------------------------------------------------------------------------------- timing


def test_election_timeout_is_random_for_each_attempt() -> None:
    """Two servers that start together once must not do so forever (thesis 3.4)."""
    server = make_server(pre_vote=False)
    lengths = []
    for term in range(2, 22):
        ticks = 0
        while server.core.term < term:
            server.tick()
            ticks += 1
        lengths.append(ticks)
    assert set(lengths) <= set(range(10, 20))
    assert len(set(lengths)) > 5


@pytest.mark.parametrize(("server_id", "ticks"), [(1, 1), (3, 3)])
def test_followers_of_a_failed_leader_campaign_one_after_the_other(
    server_id: int, ticks: int
) -> None:
    server = make_server(server_id=server_id)
    server.receive(2, Heartbeat(1, 0))
    server.core.report_leader_lost()
    server.tick(ticks - 1)
    assert server.core.role == "follower"
    server.tick(1)
    assert server.core.role == "pre_candidate"


def test_voter_with_a_longer_log_replaces_the_candidate() -> None:
    """It need not wait for its own turn, because the candidate cannot win without its vote."""
    server = make_server(voters=FIVE, terms=(1, 1), server_id=5)
    server.receive(2, Heartbeat(1, 0))
    server.receive(1, PreVote(1, 1), term=2)
    server.tick(9)
    assert server.core.role == "follower", "it hears the leader"
    server.core.report_leader_lost()
    server.receive(1, PreVote(1, 1), term=2)
    server.tick(2)
    assert server.core.role == "pre_candidate"


@pytest.mark.parametrize("pre_vote", [True, False])
def test_vote_request_with_short_log_does_not_disrupt_the_next_leader(pre_vote: bool) -> None:
    """It arrives between the vote for another candidate and that candidate's first heartbeat."""
    server = make_server(terms=(1, 1), pre_vote=pre_vote, election_ticks=40, heartbeat_ticks=4)
    server.receive(2, Vote(2, 1, False), term=2)
    server.receive(3, PreVote(1, 1) if pre_vote else Vote(1, 1, False), term=2)
    for _ in range(20):
        server.receive(2, Heartbeat(1, 0), term=2)
        server.tick(4)
        assert (server.core.role, server.core.leader) == ("follower", 2)


def test_vote_request_with_short_log_does_not_disrupt_the_leader_without_check_quorum() -> None:
    server = make_server(terms=(1, 1), check_quorum=False, election_ticks=40, heartbeat_ticks=4)
    for _ in range(20):
        server.receive(2, Heartbeat(1, 0), term=2)
        server.receive(3, PreVote(1, 1), term=3)
        server.tick(4)
        assert (server.core.role, server.core.leader) == ("follower", 2)


def test_failure_of_a_candidate_is_noticed_by_its_voters() -> None:
    """A leader can fail before its first heartbeat arrives."""
    server = make_server()
    server.receive(2, Vote(1, 1, False), term=2)
    assert server.core.expected_leader == 2
    server.core.report_leader_lost()
    server.tick()
    assert server.core.role == "pre_candidate"


def test_follower_keeps_a_leader_that_was_reported_failed_but_still_sends_messages() -> None:
    server = make_server()
    server.receive(2, Heartbeat(1, 0))
    server.core.report_leader_lost()
    server.receive(2, Heartbeat(1, 0))
    server.tick(9)
    assert server.core.role == "follower"


def test_server_that_is_not_a_voter_never_campaigns() -> None:
    server = make_server(voters=(2, 3))
    server.tick(40)
    server.do(lambda core: core.campaign())
    server.receive(2, TimeoutNow())
    assert server.core.role == "follower"


def test_server_applies_a_committed_configuration_before_it_campaigns() -> None:
    """Otherwise it counts its votes by an old one, which could elect a second leader."""
    server = make_server()
    server.holds_writes = True
    remove = encode_change(ConfigChange((Change(REMOVE, 3),)))
    entries = [Entry(2, 1, NORMAL, b""), Entry(3, 1, CONFIG, remove)]
    server.receive(2, Append(1, 1, 3, entries))
    server.receive(2, TimeoutNow())
    assert server.core.role == "follower"
    server.finish_write()
    server.receive(2, TimeoutNow())
    assert server.core.role == "candidate"


def test_vote_needs_a_term_without_a_vote_or_leader_and_pre_vote_a_later_one() -> None:
    for vote, has_leader, term, transfer in product(
        (0, 2, 3), (False, True), (4, 5, 6), (False, True)
    ):
        server = make_server(hard_state=HardState(5, vote, 1))
        if has_leader:
            server.receive(3, Heartbeat(1, 0))
        (response,) = server.receive(2, PreVote(1, 1), term)
        assert response.message.granted == (term == 6 and not has_leader)
        expected = {
            4: False,
            5: vote == 2 or not (vote or has_leader),
            6: transfer or not has_leader,
        }
        responses = server.receive(2, Vote(1, 1, transfer), term)
        assert any(sent.message.granted for sent in responses) == expected[term]


def test_term_may_jump_by_a_limited_amount_at_a_time() -> None:
    server = make_server()
    for jump in (MAX_TERM_JUMP, MAX_TERM_JUMP + 1, MAX_TERM_JUMP):
        server.receive(2, Heartbeat(1, 0), server.core.term + jump)
    assert server.core.term == 1 + 2 * MAX_TERM_JUMP


def test_leader_commits_nothing_because_of_a_late_vote() -> None:
    leader = make_leader(terms=(1, 1))
    leader.receive(3, VoteResponse(True, 2, 1))
    assert leader.core.log.commit_index == 1


def test_votes_and_pre_votes_of_successive_attempts_do_not_add_up() -> None:
    """Each message is followed by a timeout, so only real votes can accumulate."""
    for are_votes in product((False, True), repeat=3):
        server = make_candidate(pre_vote=True)
        for voter in (2, 3):
            server.receive(voter, PreVoteResponse(True), term=2)
        for voter, is_vote in enumerate(are_votes, 2):
            server.receive(
                voter, *((VoteResponse(True), 2) if is_vote else (PreVoteResponse(True), 3))
            )
            server.do(lambda core: core.campaign())
        assert (server.core.term, server.core.role == "leader") == (2, sum(are_votes) > 1)
