"""The core: settings, recovery, terms, and the order of writes, messages and applying."""

import logging
import random

import pytest

from raft.consensus.config import CoreConfig
from raft.consensus.core import Core
from raft.consensus.elections import MAX_TERM_JUMP
from raft.errors import NotLeader, ProposalDropped
from raft.interfaces import Recovered, Rejected
from raft.membership import ADD_VOTER, Change, ConfigChange, encode_change
from raft.messages import (
    Append,
    AppendResponse,
    Envelope,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteResponse,
    Propose,
    ProposeReject,
    Vote,
    VoteResponse,
)
from raft.types import CONFIG, NORMAL, Configuration, Entry, HardState, SnapshotMeta
from tests.raft.consensus.server import make_leader, make_server

QUIET = logging.Logger("test", logging.CRITICAL)
META = SnapshotMeta(5, 2, Configuration(voters=(1, 2, 3)))
ADD_4 = encode_change(ConfigChange((Change(ADD_VOTER, 4),)))


def start(recovered: Recovered, logger: logging.Logger = QUIET, **options: int) -> Core:
    config = CoreConfig(1, 10, 1, **options)
    return Core(config, recovered, random.Random(1), lambda: 0, logger)


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"server_id": 0}, "server_id must be at least 1"),
        ({"election_ticks": 1}, "election_ticks 1 must exceed"),
        ({"max_inflight_bytes": 5}, "max_inflight_bytes 5 is below"),
        ({"election_pause_seconds": -1}, "election_pause_seconds must be finite and at least 0"),
    ],
)
def test_config_rejects_impossible_values(settings: dict[str, int], problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        CoreConfig(**{"server_id": 1, "election_ticks": 10, "heartbeat_ticks": 1, **settings})


# ------------------------------------------------------------------------------------ recovery


def test_recovery_commits_all_configuration_changes_except_the_last() -> None:
    """A leader proposes a change only when the previous one is applied."""
    entries = [Entry(6, 2, CONFIG, ADD_4), Entry(7, 2, NORMAL, b""), Entry(8, 2, CONFIG, ADD_4)]
    core = start(Recovered(b"", HardState(2, 0, 5), META, entries))
    assert core.log.commit_index == 6


# --------------------------------------------------------------------------------------- terms


@pytest.mark.parametrize(
    ("message", "answer"),
    [
        (Heartbeat(1, 0), AppendResponse(0)),
        (PreVote(9, 9), PreVoteResponse(False, 1, 1)),
        (Vote(9, 9, False), VoteResponse(False, 1, 1)),
        (Propose([(NORMAL, b"a")]), ProposeReject("not the leader", [(NORMAL, b"a")])),
        (HeartbeatResponse(9), None),
    ],
)
def test_message_with_lower_term_gets_a_response_with_the_current_term(
    message: Message, answer: Message | None
) -> None:
    server = make_server(hard_state=HardState(5, 0, 1))
    expected = [] if answer is None else [Envelope(1, 2, 5, answer)]
    assert server.receive(2, message, term=4) == expected
    assert (server.core.term, server.core.leader) == (5, 0)


@pytest.mark.parametrize(
    ("message", "term", "leader"),
    [
        (Heartbeat(1, 0), 7, 2),
        (AppendResponse(0), 7, 0),
        (PreVoteResponse(False), 7, 0),
        (PreVoteResponse(True), 2, 0),
        (PreVote(9, 9), 2, 0),
    ],
)
def test_candidate_steps_down_on_a_message_with_a_higher_term(
    message: Message, term: int, leader: int
) -> None:
    """Except for the two messages that ask about a possible term (thesis 3.3, 9.6)."""
    server = make_server(pre_vote=False)
    server.do(lambda core: core.campaign())
    server.receive(2, message, term=7)
    assert (server.core.term, server.core.leader) == (term, leader)


def test_message_with_impossible_term_is_ignored() -> None:
    """One forged message must not use up all terms."""
    server = make_server()
    server.receive(3, Heartbeat(0, 0), term=server.core.term + MAX_TERM_JUMP + 1)
    assert server.core.term == 1


@pytest.mark.parametrize(
    "envelope", [Envelope(2, 3, 9, Heartbeat(1, 0)), Envelope(1, 1, 1, Vote(9, 9, False))]
)
def test_message_with_wrong_addresses_is_ignored(envelope: Envelope) -> None:
    server = make_server()
    assert server.step(envelope) == []
    assert (server.core.term, server.core.vote) == (1, 0)


@pytest.mark.parametrize("term", [1, 2, 3])
def test_rejected_proposal_is_returned_in_any_term(term: int) -> None:
    server = make_server(hard_state=HardState(2, 0, 1))
    server.receive(2, ProposeReject("why", [(NORMAL, b"a")]), term=term)
    assert server.rejected == [Rejected(NORMAL, b"a", "why")]


# ------------------------------------------------------------------------- writing and applying


def test_entries_that_arrive_during_a_write_share_the_next_write() -> None:
    """One acknowledgement covers them."""
    server = make_server()
    server.holds_writes = True
    server.receive(2, Append(1, 1, 1, [Entry(2, 1, NORMAL, b"a")]))
    server.receive(2, Append(2, 1, 1, [Entry(3, 1, NORMAL, b"b")]))
    server.receive(2, Append(3, 1, 1, [Entry(4, 1, NORMAL, b"c")]))
    assert server.finish_write() == [Envelope(1, 2, 1, AppendResponse(2))]
    assert server.writing is not None
    assert [entry.index for entry in server.writing.entries] == [3, 4]
    assert server.finish_write() == [Envelope(1, 2, 1, AppendResponse(4))]


def test_acknowledgement_without_new_entries_needs_no_disk_write() -> None:
    server = make_server()
    server.holds_writes = True
    assert server.receive(2, Append(1, 1, 1, [])) == [Envelope(1, 2, 1, AppendResponse(1))]
    assert server.writing is None


def test_acknowledgement_of_an_earlier_term_is_not_sent() -> None:
    """A new leader may have replaced the entries since."""
    server = make_server()
    server.holds_writes = True
    server.receive(2, Append(1, 1, 1, [Entry(2, 1, NORMAL, b"a")]))
    server.receive(2, Append(2, 1, 1, [Entry(3, 1, NORMAL, b"b")]))
    server.receive(3, Append(1, 1, 1, [Entry(2, 4, NORMAL, b"x")]), term=4)
    server.finish_write()
    assert server.finish_write() == [Envelope(1, 3, 4, AppendResponse(2))]


def test_commit_of_a_configuration_change_is_persisted_immediately() -> None:
    """After a crash, the server must not ask for votes of removed servers."""
    server = make_server()
    server.receive(2, Append(1, 1, 1, [Entry(2, 1, CONFIG, ADD_4)]))
    server.receive(2, Append(2, 1, 2, []))
    assert server.disk.hard_state.commit == 2


def test_entries_are_applied_in_batches_of_limited_size() -> None:
    entries = [
        Entry(1, 1, NORMAL, b""),
        *(Entry(index, 1, NORMAL, b"x" * 10) for index in range(2, 6)),
    ]
    found = Recovered(b"", HardState(1, 0, 5), None, entries)
    core = start(found, max_append_bytes=70, max_apply_bytes=70)
    batches = []
    while core.has_ready():
        committed = core.ready().committed
        core.applied(committed[-1].index)
        batches.append([entry.index for entry in committed])
    assert batches == [[1, 2], [3, 4], [5]]


# ------------------------------------------------------------------------------------ requests


def test_request_without_a_leader_is_rejected() -> None:
    for core in (make_server().core, make_server(pre_vote=False).core):
        if core._state.config.pre_vote is False:
            core.campaign()
        with pytest.raises(ProposalDropped, match="no leader"):
            core.propose(b"a")
        with pytest.raises(ProposalDropped, match="no leader"):
            core.propose_config(ConfigChange(()))
        with pytest.raises(ProposalDropped, match="no leader"):
            core.read_index(1)
        with pytest.raises(NotLeader, match="no leader"):
            core.transfer_leadership(2)


def test_non_leader_ignores_reports_about_followers() -> None:
    """The transport may report when the leader has already lost its leadership."""
    core = make_server().core
    core.report_unreachable(2)
    core.report_reachable(2)
    core.report_snapshot(2, delivered=True)
    core.report_leader_lost()
    assert not core.has_ready()


def test_campaign_on_a_leader_has_no_effect() -> None:
    leader = make_leader()
    leader.do(lambda core: core.campaign())
    assert (leader.core.role, leader.core.term) == ("leader", 2)


def test_leadership_log_lines_match_etcd() -> None:
    """Operators search for them."""
    lines: list[str] = []

    class Collector(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            lines.append(record.getMessage())

    logger = logging.Logger("lines", logging.DEBUG)
    logger.addHandler(Collector())
    core = start(Recovered(b"", HardState(2, 0, 5), META), logger)
    core.step(Envelope(0xB, 1, 3, Heartbeat(1, 0)))
    core.step(Envelope(0xC, 1, 4, InstallSnapshot(META)))
    core.step(Envelope(0xC, 1, 5, HeartbeatResponse(0)))
    assert lines[0] == (
        "newRaft 1 [peers: [1,2,3], term: 2, commit: 5, applied: 5, lastindex: 5, lastterm: 2]"
    )
    assert "1 became follower at term 3" in lines
    assert [line for line in lines if line.startswith("raft.node")] == [
        "raft.node: 1 elected leader b at term 3",
        "raft.node: 1 changed leader from b to c at term 4",
        "raft.node: 1 lost leader c at term 5",
    ]
