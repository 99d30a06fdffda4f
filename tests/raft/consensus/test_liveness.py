"""What counts as a sign of life from a follower or from the leader."""

from raft.messages import STILL_RECEIVING, AppendResponse, Heartbeat, HeartbeatResponse, Propose
from raft.types import NORMAL
from tests.raft.consensus.server import LabServer, make_followed_leader, make_leader, make_server


def active(leader: LabServer) -> set[int]:
    return {
        server_id
        for server_id, follower in leader.core.status().followers.items()
        if follower.recent_active
    }


def test_follower_is_active_for_one_election_timeout_after_each_response() -> None:
    """A quorum check in between makes no difference."""
    leader = make_leader()
    assert active(leader) == set()
    leader.tick(5)
    leader.receive(3, HeartbeatResponse(0))
    for _ in range(10):
        leader.receive(2, HeartbeatResponse(0))
        leader.tick(1)
        assert active(leader) == {2, 3}
    leader.tick(1)
    assert active(leader) == {2}


def test_leader_does_not_step_down_while_only_proposals_or_partial_messages_arrive() -> None:
    leader = make_followed_leader(voters=(1, 2, 3, 4, 5))
    for _ in range(30):
        leader.receive(2, Propose([(NORMAL, b"a")]))
        leader.do(lambda core: core.report_receiving(3))
        leader.tick(1)
    assert (leader.core.role, active(leader)) == ("leader", {2, 3})


def test_follower_receiving_a_long_message_reports_it_instead_of_campaigning() -> None:
    follower = make_server(2)
    follower.receive(1, Heartbeat(0, 0))
    for _ in range(30):
        follower.tick(1)
        sent = follower.do(lambda core: core.report_receiving(1))
        assert [envelope.message for envelope in sent] == [STILL_RECEIVING]
        assert follower.do(lambda core: core.report_receiving(1)) == []
    assert follower.core.leader == 1
    for _ in range(20):
        follower.tick(1)
        follower.do(lambda core: core.report_receiving(3))
    assert follower.core.role == "pre_candidate"


def test_still_receiving_report_causes_no_retransmission() -> None:
    """Neither while it probes, nor while it replicates."""
    leader = make_leader()
    leader.receive(2, AppendResponse(leader.core.log.last_index))
    leader.do(lambda core: core.propose(b"a"))
    leader.tick(5)
    assert leader.receive(2, STILL_RECEIVING) == leader.receive(3, STILL_RECEIVING) == []
    assert active(leader) == {2, 3}
