"""A server whose disk has no room for proposals."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raft.consensus.state import MOVING, NO_ROOM
from raft.errors import ProposalDropped
from raft.membership import ADD_LEARNER, Change, ConfigChange
from raft.messages import (
    DISK_FULL,
    Append,
    AppendReject,
    AppendResponse,
    CommitTo,
    Envelope,
    Heartbeat,
    HeartbeatResponse,
    PreVote,
    PreVoteResponse,
    Propose,
    ProposeReject,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from raft.types import NOOP, NORMAL, Entry
from tests.raft.consensus.disks import SECOND, THIRD, sent
from tests.raft.consensus.server import LabServer, make_followed_leader, make_leader, make_server


def fill(server: LabServer) -> LabServer:
    server.core.report_disk_full(full=True)
    return server


# ---------------------------------------------------------------------------------- followers


def test_full_follower_applies_committed_entries_but_does_not_acknowledge_them() -> None:
    server = fill(make_server())
    answers = sent(server.receive(2, Append(1, 1, 2, [SECOND, THIRD])))
    assert answers == [AppendResponse(DISK_FULL), AppendResponse(1)]
    assert server.core.applied_index == 2
    assert server.disk.entries[-1].index == 1
    assert server.disk.hard_state.commit == 1


def test_entries_that_cannot_be_persisted_do_not_count_in_votes() -> None:
    """Otherwise, a server with a shorter log could not replace the leader that has failed."""
    server = fill(make_server())
    server.receive(2, Append(1, 1, 1, [SECOND]))
    server.tick(20)
    assert PreVoteResponse(True, 1, 1) in sent(server.receive(3, PreVote(1, 1), term=9), 3)
    assert VoteResponse(True, 1, 1) in sent(server.receive(3, Vote(1, 1, False), term=9), 3)


def test_candidate_with_full_disk_advertises_only_entries_it_can_persist() -> None:
    server = fill(make_server())
    server.receive(2, Append(1, 1, 1, [SECOND]))
    server.do(lambda core: core.campaign())
    answers = server.receive(3, PreVoteResponse(True), term=2)
    assert Vote(1, 1, False) in sent(answers)
    assert server.core.log.last_index == 1


def test_follower_that_cannot_persist_committed_entries_does_not_campaign() -> None:
    server = fill(make_server())
    server.receive(2, Append(1, 1, 2, [SECOND]))
    server.tick(40)
    assert server.core.role == "follower"


def test_full_follower_writes_entries_that_raft_needs() -> None:
    """Without them, a cluster of full disks would have no leader."""
    server = fill(make_server())
    noop = Append(1, 1, 1, [Entry(2, 2, NOOP, b"")])
    assert server.receive(3, noop, term=2) == [Envelope(1, 3, 2, AppendResponse(2))]


def test_full_follower_forwards_proposals_but_declines_leadership() -> None:
    server = make_server()
    server.receive(2, Append(1, 1, 1, []))
    fill(server)
    assert sent(server.do(lambda core: core.propose(b"a"))) == [Propose([(NORMAL, b"a")])]
    server.receive(2, TimeoutNow())
    assert server.core.role == "follower"


def test_snapshot_replaces_entries_that_a_full_follower_evicted_from_memory() -> None:
    server = fill(make_server())
    server.receive(2, Append(1, 1, 3, [SECOND, THIRD]))
    core = server.core
    core.forget(3)
    core.report_disk_full(full=False)
    server.receive(2, Append(3, 1, 4, [Entry(4, 1, NORMAL, b"c")]))
    assert core.applied_index == 4
    assert server.disk.entries[-1].index == 1
    meta = core.make_snapshot_meta()
    server.disk.save(meta, ())
    core.snapshot_saved(meta)
    assert sent(server.receive(2, Append(4, 1, 4, [Entry(5, 1, NORMAL, b"d")]))) == [
        AppendResponse(5)
    ]
    assert [entry.index for entry in server.disk.entries] == [5]


def test_follower_reports_its_full_disk_in_every_heartbeat_response() -> None:
    """The leader must know it before it appends the next entry."""
    server = fill(make_server())
    assert sent(server.receive(2, Heartbeat(1, 7))) == [
        HeartbeatResponse(7),
        AppendResponse(DISK_FULL),
    ]


# ------------------------------------------------------------------------------------ leaders


def test_leader_sends_everything_to_a_follower_with_a_full_disk() -> None:
    leader = make_followed_leader(max_inflight_messages=1)
    for number in range(3):
        found = sent(leader.do(lambda core: core.propose(b"a")))
        assert [len(message.entries) for message in found if isinstance(message, Append)] == [1], (
            number
        )
        leader.receive(2, AppendResponse(DISK_FULL))
    last_index = leader.core.log.last_index
    # Its restart may have removed the entries, so the leader asks for them with the commit index.
    answers = leader.receive(3, AppendResponse(last_index))
    assert sent(answers) == [Append(last_index, 2, last_index, [])]
    assert sent(answers, 3) == [CommitTo(last_index)]
    (again,) = sent(leader.receive(2, AppendReject(last_index, 2, 2)))
    assert isinstance(again, Append)
    assert again.prev_index == 2


def test_full_leader_rejects_proposals_but_accepts_new_servers() -> None:
    leader = fill(make_leader())
    leader.receive(2, AppendResponse(2))
    # Another server takes over, so the proposer can retry.
    with pytest.raises(ProposalDropped, match=MOVING):
        leader.core.propose(b"a")
    leader.core.propose_config(ConfigChange((Change(ADD_LEARNER, 4),)))
    assert leader.core.log.last_index == 3


def test_leader_rejects_proposals_while_a_quorum_of_disks_is_full() -> None:
    leader = make_followed_leader()
    proposals = [(NORMAL, b"b")]
    leader.do(lambda core: core.propose(b"a"))
    leader.receive(2, AppendResponse(DISK_FULL))
    leader.do(lambda core: core.propose(b"a"))
    leader.receive(3, AppendResponse(DISK_FULL))
    assert leader.receive(3, Propose(proposals)) == [
        Envelope(1, 3, 2, ProposeReject(NO_ROOM, proposals))
    ]
    leader.receive(3, HeartbeatResponse(0))
    leader.core.propose(b"a")


def test_leader_refuses_proposals_if_one_follower_is_full_and_another_has_stopped() -> None:
    leader = make_followed_leader()
    leader.do(lambda core: core.propose(b"a"))
    for _ in range(20):
        leader.receive(2, HeartbeatResponse(0))
        leader.receive(2, AppendResponse(DISK_FULL))
        leader.tick(1)
    with pytest.raises(ProposalDropped, match=NO_ROOM):
        leader.core.propose(b"a")


def test_disk_that_has_space_again_is_not_blamed_for_a_later_outage() -> None:
    leader = make_followed_leader(check_quorum=False)
    leader.receive(2, AppendResponse(DISK_FULL))
    leader.receive(2, HeartbeatResponse(0))
    leader.do(lambda core: core.propose(b"a"))
    leader.tick(30)
    leader.core.propose(b"b")


# ----------------------------------------------------------------------------- refused writes


def refuse_write(server: LabServer) -> list[Envelope]:
    """Find no room for the write in flight. The next writes succeed."""
    write, server.writing, server.holds_writes = server.writing, None, False
    assert write is not None, "no write is in flight"
    fill(server)
    return server.do(lambda core: core.write_refused(write))


def test_vote_does_not_wait_for_entries_that_cannot_be_persisted() -> None:
    """Otherwise, two full disks would leave three servers without a leader."""
    server = make_server()
    server.holds_writes = True
    server.receive(2, Append(1, 1, 1, [SECOND]))
    server.tick(20)
    server.receive(3, Vote(2, 1, False), term=9)
    assert VoteResponse(True, 1, 1) in sent(refuse_write(server), 3)
    assert (server.disk.hard_state.vote, server.disk.entries[-1].index) == (3, 1)


@pytest.mark.slow
@settings(max_examples=200)
@given(
    st.lists(
        st.sampled_from(["append", "append", "commit", "fill", "free", "finish", "refuse"]),
        min_size=5,
        max_size=25,
    ),
    st.booleans(),
)
def test_follower_acknowledges_only_what_is_on_its_disk_and_stands_by_it(
    steps: list[str], is_freed: bool
) -> None:
    server, log, commit, acknowledged = make_server(), [], 1, 1
    for step in steps:
        server.holds_writes, last = True, len(log) + 1
        if step == "append":
            log.append(Entry(last + 1, 1, NORMAL, b"a"))
            responses = server.receive(2, Append(last, 1, commit, log[-1:]))
        elif step == "commit":
            responses = server.receive(2, Append(last, 1, commit := last, []))
        elif step in ("fill", "free"):
            server.core.report_disk_full(full=step == "fill")
            responses = server.run()
        elif server.writing is None:
            continue
        else:
            responses = server.finish_write() if step == "finish" else refuse_write(server)
        for response in sent(responses):
            if response != AppendResponse(DISK_FULL):
                assert isinstance(response, AppendResponse)
                acknowledged = max(acknowledged, response.match_index)
        assert max(acknowledged, server.disk.hard_state.commit) <= server.disk.entries[-1].index
    server.holds_writes, last = False, len(log) + 1
    if server.writing is not None:
        server.finish_write()
    if is_freed:
        server.core.report_disk_full(full=False)
        assert AppendResponse(last) in sent(server.receive(2, Append(last, 1, last, [])))
        assert (server.disk.entries[1:], server.core.applied_index) == (log, last)
    else:
        assert server.core.applied_index == commit
        server.tick(20)
        for term, index in enumerate((acknowledged - 1, last), 9):
            server.receive(3, Vote(index, 1, False), term=term)
            assert server.disk.hard_state.vote == (3 if index == last else 0)


def test_failed_write_retracts_no_acknowledged_entries() -> None:
    server = make_server()
    server.holds_writes = True
    server.receive(2, Append(1, 1, 1, [SECOND, THIRD, Entry(4, 1, NORMAL, b"old")]))
    # The next leader replaces only the last one of the entries in flight.
    server.receive(3, Append(3, 1, 1, [Entry(4, 2, NORMAL, b"new")]), term=2)
    server.finish_write()
    assert sent(refuse_write(server), 3) == [AppendResponse(3)]
    server.tick(40)
    refusal = server.receive(2, Vote(2, 1, False), term=9)
    assert VoteResponse(False, 1, 1) in sent(refusal)


def test_pending_snapshot_is_written_once_disk_space_is_freed() -> None:
    server = make_server()
    fill(server)
    server.receive(2, Append(1, 1, 3, [SECOND, THIRD]))
    server.holds_writes = True
    meta = server.save_snapshot()
    server.run()
    assert server.writing is not None
    assert server.writing.snapshot == meta
    refuse_write(server)
    assert server.disk.entries == []
    assert sent(server.receive(2, Append(3, 1, 3, []))) == [AppendResponse(3)]


def test_snapshot_replaces_unpersisted_entries_that_were_evicted_from_memory() -> None:
    server = make_server()
    server.holds_writes = True
    server.receive(2, Append(1, 1, 3, [SECOND, THIRD]))
    server.tick(11)
    assert server.core.applied_index == 3
    server.save_snapshot()
    server.compact(3)
    refuse_write(server)
    fourth = Entry(4, 1, NOOP, b"")
    assert sent(server.receive(2, Append(3, 1, 3, [fourth]))) == [AppendResponse(4)]
    assert server.disk.entries == [fourth]


def test_candidate_that_cannot_persist_its_log_requests_no_votes() -> None:
    """As a leader, it could not write its no-op, and no read would be answered."""
    server = make_server(pre_vote=False)
    server.receive(2, Append(1, 1, 1, []))
    server.holds_writes = True
    server.receive(2, Append(1, 1, 1, [SECOND]))
    server.do(lambda core: core.campaign())
    assert server.core.role == "candidate"
    assert refuse_write(server) == []
    assert server.core.role == "follower"
    server.do(lambda core: core.campaign())
    assert server.core.log.last_index == 1


def test_leader_steps_down_if_full_followers_cannot_write_its_no_op() -> None:
    """They can elect one of themselves, whose log has no entries without room."""
    leader = make_leader(terms=(1, 1))
    for _ in range(20):
        for follower in (2, 3):
            leader.receive(follower, HeartbeatResponse(0))
            leader.receive(follower, AppendResponse(DISK_FULL))
        leader.tick(1)
    assert leader.core.role == "follower"


@pytest.mark.parametrize(
    ("match_indexes", "full"),
    [({2: 3, 3: 1, 4: 1, 5: 1}, (2, 4, 5)), ({2: 2, 3: 1, 4: 1}, (2, 3, 4))],
    ids=["a full follower has the no-op", "no successor could win"],
)
def test_leader_with_full_followers_stays_unless_an_election_would_help(
    match_indexes: dict[int, int], full: tuple[int, ...]
) -> None:
    leader = make_leader(voters=(1, 2, 3, 4, 5), terms=(1, 1))
    for _ in range(20):
        for follower, match_index in match_indexes.items():
            leader.receive(follower, AppendResponse(match_index))
        for follower in full:
            leader.receive(follower, AppendResponse(DISK_FULL))
        leader.tick(1)
    assert leader.core.role == "leader"


def test_leader_with_a_full_disk_does_not_count_towards_a_quorum_with_space() -> None:
    leader = make_followed_leader((1, 2))
    leader.do(lambda core: core.report_disk_full(full=True))
    with pytest.raises(ProposalDropped, match=NO_ROOM):
        leader.core.propose(b"a")
