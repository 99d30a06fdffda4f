"""Linearizable reads of a leader (thesis 6.4). test_linearizable_reads.py tests the rounds."""

import pytest

from raft.consensus.linearizable_reads import is_confirmed_by_request
from raft.interfaces import ReadState
from raft.membership import REMOVE, Change, ConfigChange
from raft.messages import (
    AppendResponse,
    Envelope,
    Heartbeat,
    HeartbeatResponse,
    ReadIndex,
    ReadIndexResponse,
)
from raft.types import Configuration
from tests.raft.consensus.server import make_followed_leader, make_leader, make_server


def test_reads_of_one_iteration_share_a_heartbeat_round() -> None:
    leader = make_followed_leader()
    leader.core.read_index(7)
    leader.core.read_index(8)
    assert leader.run() == [Envelope(1, recipient, 2, Heartbeat(2, 1)) for recipient in (2, 3)]
    assert leader.reads == []
    leader.receive(2, HeartbeatResponse(1))
    assert leader.reads == [ReadState(7, 2), ReadState(8, 2)]


def test_follower_of_three_voters_gets_its_read_index_at_once() -> None:
    leader = make_followed_leader()
    leader.core.read_index(6)
    leader.run()
    assert leader.receive(2, ReadIndex(7)) == [Envelope(1, 2, 2, ReadIndexResponse(7, 2))]
    assert leader.reads == [], "the request may be older than the leader's own read"


@pytest.mark.parametrize("voters", [(1, 2, 3, 4), (1, 2, 3, 4, 5)])
def test_follower_of_more_voters_waits_for_a_heartbeat_round(voters: tuple[int, ...]) -> None:
    leader = make_followed_leader(voters)
    assert {type(sent.message) for sent in leader.receive(2, ReadIndex(7))} == {Heartbeat}
    assert leader.receive(3, HeartbeatResponse(1)) == []
    assert leader.receive(4, HeartbeatResponse(1)) == [Envelope(1, 2, 2, ReadIndexResponse(7, 2))]


@pytest.mark.parametrize(
    ("configuration", "is_confirmed"),
    [
        (Configuration(voters=(1, 2)), True),
        (Configuration(voters=(1, 3, 4), learners=(2,)), False),
        (Configuration(voters=(1,), learners=(2,)), True),
        (Configuration(voters=(1, 3, 4)), False),
        (Configuration(voters=(2, 3)), False),
        (Configuration(voters=(1, 2, 3), voters_outgoing=(1, 2, 4)), True),
        (Configuration(voters=(1, 2, 3), voters_outgoing=(1, 3, 4)), False),
        (Configuration(voters=(1, 3, 4), voters_outgoing=(1, 2, 3)), False),
    ],
    ids=str,
)
def test_request_confirms_a_read_only_if_its_sender_completes_a_quorum(
    configuration: Configuration, is_confirmed: bool
) -> None:
    assert is_confirmed_by_request(configuration, own_id=1, requester=2) == is_confirmed


@pytest.mark.parametrize(("term", "role"), [(1, "leader"), (3, "follower")])
def test_request_from_another_term_gets_no_read_index(term: int, role: str) -> None:
    leader = make_followed_leader()
    leader.core.step(Envelope(2, 1, term, ReadIndex(7)))
    assert (leader.run(), leader.core.role) == ([], role)


def test_follower_reads_on_a_new_leader_are_confirmed_by_its_first_commit() -> None:
    leader = make_leader(terms=(1, 1, 1))
    for follower in (2, 3):
        assert leader.receive(follower, ReadIndex(7)) == []
    sent = leader.receive(3, AppendResponse(4))
    for follower in (2, 3):
        assert Envelope(1, follower, 2, ReadIndexResponse(7, 4)) in sent


def test_read_on_a_new_leader_waits_for_its_first_commit() -> None:
    """Until then the leader does not know which entries are committed."""
    leader = make_leader(terms=(1, 1, 1))
    leader.do(lambda core: core.read_index(7))
    leader.receive(2, HeartbeatResponse(0))
    leader.receive(2, AppendResponse(4))
    assert leader.reads == []
    leader.receive(2, HeartbeatResponse(1))
    assert leader.reads == [ReadState(7, 4)]


def test_single_voter_confirms_reads_at_once() -> None:
    server = make_server(voters=(1,))
    server.tick()
    server.do(lambda core: core.read_index(7))
    assert server.reads == [ReadState(7, 2)]


def test_smaller_quorum_confirms_waiting_reads() -> None:
    leader = make_followed_leader((1, 2, 3, 4))
    leader.do(lambda core: core.read_index(7))
    leader.receive(2, HeartbeatResponse(1))
    assert leader.reads == []
    leader.do(lambda core: core.propose_config(ConfigChange((Change(REMOVE, 4),))))
    for follower in (2, 3):
        leader.receive(follower, AppendResponse(3))
    assert leader.reads == [ReadState(7, 2)]


def test_removed_leader_needs_the_last_voter_to_confirm_reads() -> None:
    """That voter may already lead, and have acknowledged later writes."""
    leader = make_followed_leader((1, 2))
    leader.do(lambda core: core.propose_config(ConfigChange((Change(REMOVE, 1),))))
    leader.receive(2, AppendResponse(3))
    assert leader.core.configuration.voters == (2,)
    leader.do(lambda core: core.read_index(7))
    assert leader.reads == []
    leader.receive(2, HeartbeatResponse(1))
    assert leader.reads == [ReadState(7, 3)]
