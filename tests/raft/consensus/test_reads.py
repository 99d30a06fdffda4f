"""Linearizable reads of a leader (thesis 6.4). test_linearizable_reads.py tests the rounds."""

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
from tests.raft.consensus.server import make_followed_leader, make_leader, make_server


def test_reads_of_one_iteration_share_a_heartbeat_round() -> None:
    leader = make_followed_leader()
    leader.core.read_index(7)
    leader.core.read_index(8)
    assert leader.run() == [Envelope(1, recipient, 2, Heartbeat(2, 1)) for recipient in (2, 3)]
    assert leader.reads == []
    leader.receive(2, HeartbeatResponse(1))
    assert leader.reads == [ReadState(7, 2), ReadState(8, 2)]


def test_follower_read_gets_a_response_message() -> None:
    leader = make_followed_leader()
    leader.receive(2, ReadIndex(7))
    assert leader.receive(3, HeartbeatResponse(1)) == [Envelope(1, 2, 2, ReadIndexResponse(7, 2))]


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
