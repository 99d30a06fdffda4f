"""A member that has lost its data gets a new ID, and its vote when it has the data again."""

from dataclasses import replace
from itertools import product
from unittest.mock import Mock

import pytest

from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.cluster.membership import LearnerNotReady
from pyetcd.server.commands import COMMAND_VERSION, ReplaceMember
from pyetcd.server.startup.replacement import (
    ACCEPTED,
    RETRY_SECONDS,
    VOTE_SECONDS,
    ReplaceRequest,
    hash_token,
    request_promotion,
)
from scripts.sim import Load
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put

NEW_ID = 0xABC


def ask(
    through: SimulatedMember,
    lost: SimulatedMember,
    new_id: int = NEW_ID,
    *,
    is_reached: bool = True,
    token: str = "",
) -> str:
    """Ask for the place of a member, as one with an empty directory does."""
    request = ReplaceRequest(lost.process.server_id, COMMAND_VERSION, is_reached, hash_token(token))
    return through.server.replacements.answer(request.encode(), new_id)


def auto_cluster(servers: int = 3) -> SimulatedCluster:
    """Return members with `-initial-cluster-state auto` that lose no disks by themselves."""
    return SimulatedCluster(servers, load=Load(snapshot_count=1_000, disk_loss_seconds=1e9))


@pytest.mark.slow
def test_lost_member_is_replaced_by_voter_with_its_name_and_urls():
    cluster = auto_cluster()
    leader, lost = cluster.leader, cluster.followers[0]
    old = leader.server.cluster.members[lost.process.server_id]
    assert propose(leader, put("/before")) == []
    cluster.run(0.1)
    cluster.kill(lost)
    assert ask(leader, lost) == ACCEPTED
    cluster.run(0.2)
    configuration = leader.process.core.configuration
    assert old.id not in configuration.servers
    assert configuration.learners == (NEW_ID,)
    assert not configuration.voters_outgoing, "the joint configuration has not ended"
    cluster.run(3)
    new = cluster.member(NEW_ID)
    entry = leader.server.cluster.members[NEW_ID]
    assert entry.peer_urls == old.peer_urls
    assert new.state.store.index == leader.state.store.index
    assert NEW_ID in leader.process.core.configuration.voters


def test_running_member_is_not_replaced():
    cluster = auto_cluster()
    leader, other = cluster.leader, cluster.followers[0]
    cluster.block(leader, leader)  # A real transport does not hear its own member.
    leader.server.transport.active_since = lambda _: None  # One direction of a link is enough.
    members = leader.server.cluster.members
    for running, is_learner, is_reached in product((leader, other), (True, False), (True, False)):
        old_id = running.process.server_id
        members[old_id] = members[old_id]._replace(is_learner=is_learner)
        assert ask(leader, running, is_reached=is_reached).startswith("refused: member")
    cluster.run(1)
    assert NEW_ID not in leader.server.cluster.members


@pytest.mark.slow
@pytest.mark.every_build
def test_unreachable_member_cannot_replace_another():
    cluster = auto_cluster()
    leader, lost = cluster.leader, cluster.followers[0]
    cluster.kill(lost)
    assert ask(leader, lost, is_reached=False).startswith("later: no other member reaches this one")


def test_member_with_a_different_token_cannot_replace_another():
    cluster = auto_cluster()
    leader, lost = cluster.leader, cluster.followers[0]
    cluster.kill(lost)
    config, ours = leader.server.config, "ours" * 20
    leader.server.config = replace(
        config, initial_cluster_token=ours, explicit=frozenset({"initial-cluster-token"})
    )
    for token in ("", "etcd-cluster", ours.upper(), ours[:-1], ours + "2"):
        assert ask(leader, lost, token=token).startswith("refused: --initial-cluster-token differs")
    assert ask(leader, lost, token=ours) == ACCEPTED


def test_failed_replacement_is_retried_after_two_seconds(monkeypatch: pytest.MonkeyPatch):
    cluster = auto_cluster()
    leader, lost = cluster.leader, cluster.followers[0]
    cluster.kill(lost)
    error = RaftInternal("the disk is full")
    monkeypatch.setattr(leader.server.member_changes, "replace", lambda _, done: done(error))
    for _ in range(2):
        assert ask(leader, lost) == ACCEPTED
        cluster.run(1.9)
        assert ask(leader, lost).startswith("later: ")
        cluster.run(0.2)
    monkeypatch.undo()
    assert ask(leader, lost) == ACCEPTED
    cluster.run(0.2)
    assert NEW_ID in leader.server.cluster.members


def test_repeated_request_is_proposed_once():
    cluster = auto_cluster()
    leader, lost = cluster.leader, cluster.followers[0]
    cluster.kill(lost)
    assert [ask(leader, lost), ask(leader, lost)] == [ACCEPTED, ACCEPTED]
    assert leader.server.pending.count == 1


@pytest.mark.slow
@pytest.mark.every_build
def test_no_member_is_replaced_while_another_would_not_understand_it():
    cluster = auto_cluster()
    leader, (lost, other) = cluster.leader, cluster.followers
    cluster.kill(lost)
    membership, old_id = leader.server.cluster, other.process.server_id
    membership.members[old_id] = membership.members[old_id]._replace(command_version=1)
    membership.command_version = 1
    assert ask(leader, lost).startswith("later: not all members understand")
    assert leader.server.pending.count == 0


@pytest.mark.slow
def test_only_the_leader_replaces_members():
    cluster = auto_cluster()
    leader, (lost, follower) = cluster.leader, cluster.followers
    cluster.kill(lost)
    assert ask(follower, lost) == f"later: {leader.process.server_id:x} leads"


def test_member_is_not_replaced_without_quorum():
    cluster = auto_cluster()
    rest, lost = cluster.leader, cluster.followers
    for member in lost:
        cluster.kill(member)
    cluster.run(5)
    for member in lost:
        assert ask(rest, member).startswith("later: there is no leader: it is waiting for a quorum")


@pytest.mark.slow
def test_two_of_five_lost_members_are_replaced_at_the_same_time():
    cluster = auto_cluster(5)
    leader, lost = cluster.leader, cluster.followers[:2]
    for member in lost:
        cluster.kill(member)
    for new_id, member in enumerate(lost, start=NEW_ID):
        assert ask(leader, member, new_id) == ACCEPTED
        cluster.run(0.2)
    cluster.run(4)
    voters = leader.process.core.configuration.voters
    assert len(voters) == 5
    assert {NEW_ID, NEW_ID + 1} <= {*voters}


@pytest.mark.slow
def test_lost_leader_is_replaced_by_the_next_one():
    cluster = auto_cluster()
    lost = cluster.leader
    assert propose(lost, put("/a")) == []
    cluster.run(0.1)
    cluster.kill(lost)
    cluster.run(5)
    assert ask(cluster.leader, lost) == ACCEPTED
    cluster.run(3)
    assert cluster.member(NEW_ID).state.store.index == cluster.leader.state.store.index


@pytest.mark.slow
def test_member_whose_old_disk_returns_shuts_down():
    """Its ID was removed, so it has no vote."""
    cluster = auto_cluster()
    leader, lost = cluster.leader, cluster.followers[0]
    cluster.kill(lost)
    assert ask(leader, lost) == ACCEPTED
    cluster.run(3)
    cluster.restart()
    cluster.run(5)
    assert cluster.servers[lost.process.server_id].process is None
    assert len(leader.process.core.configuration.voters) == 3


def test_unrelated_handshake_texts_get_no_response():
    cluster = SimulatedCluster(1)
    for text in ("1.0.0", "", "replace", "replace x 1 1 1"):
        assert cluster.leader.server.replacements.answer(text, NEW_ID) == ""


def test_request_survives_a_round_trip():
    request = ReplaceRequest(0xFEED, 12, True, 0xBEEF)
    assert ReplaceRequest.decode(request.encode()) == request


class Learner:
    """A `LocalMember` whose promotions have the given results."""

    member_id = NEW_ID

    def __init__(self, *results: Exception | None) -> None:
        self.results = [*results]
        self.member_changes = self
        self.is_learner, self.was_removed = True, False
        self.pauses: list[float] = []

    def promote(self, member: int, done) -> None:
        assert member == NEW_ID
        done(self.results.pop(0))

    def call_later(self, seconds: float, callback) -> None:
        self.pauses.append(seconds)
        callback()


def test_learner_requests_promotion_until_it_is_a_voter():
    learner = Learner(LearnerNotReady(NEW_ID), RaftInternal("timed out"), None)
    request_promotion(learner)
    assert (learner.results, learner.pauses) == ([], [VOTE_SECONDS, RETRY_SECONDS])


@pytest.mark.parametrize(("is_learner", "was_removed"), [(False, False), (True, True)])
def test_voter_or_removed_member_does_not_request_promotion(is_learner: bool, was_removed: bool):
    member = Learner(None)
    member.is_learner, member.was_removed = is_learner, was_removed
    request_promotion(member)
    assert member.results == [None]


@pytest.mark.parametrize("version", [COMMAND_VERSION - 1, COMMAND_VERSION + 1])
def test_replacement_carries_the_command_version_of_the_new_member(monkeypatch, version: int):
    cluster = auto_cluster()
    server, lost = cluster.leader.server, cluster.followers[0]
    cluster.kill(lost)
    monkeypatch.setattr(server.member_changes, "replace", proposed := Mock())
    old_id = lost.process.server_id
    server.replacements.answer(ReplaceRequest(old_id, version, True, 0).encode(), NEW_ID)
    assert proposed.call_args.args[0] == ReplaceMember(NEW_ID, old_id, version)
