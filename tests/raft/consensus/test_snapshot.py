"""Snapshots that a leader sends to a follower (thesis chapter 5)."""

import pytest

from raft.messages import (
    Append,
    AppendReject,
    AppendResponse,
    Envelope,
    HeartbeatResponse,
    InstallSnapshot,
    TimeoutNow,
)
from raft.types import NORMAL, Configuration, Entry, SnapshotMeta
from tests.raft.consensus.server import LabServer, make_leader, make_server

META = SnapshotMeta(5, 2, Configuration((1, 2, 3, 4)))


def make_compacted_leader() -> LabServer:
    """Return a leader whose log begins after entry 4, while follower 3 has only entry 1."""
    leader = make_leader()
    leader.do(lambda core: core.propose(b"a"))
    leader.do(lambda core: core.propose(b"b"))
    leader.receive(2, AppendResponse(4))
    leader.save_snapshot()
    leader.compact(4)
    return leader


def test_follower_replaces_its_state_and_acknowledges_after_the_write() -> None:
    """Conflicting later entries are removed, on disk too."""
    server = make_server(terms=(1, 1, 1, 1, 1, 1, 1))
    server.holds_writes = True
    assert server.receive(2, InstallSnapshot(META), term=2) == []
    assert (server.core.restoring, server.core.applied_index) == (True, 1)
    assert server.finish_write() == [Envelope(1, 2, 2, AppendResponse(5))]
    assert (server.core.restoring, server.core.applied_index) == (False, 5)
    assert (server.restored, server.core.configuration) == ([META], META.configuration)
    assert (server.core.log.last_id, server.disk.recovered().entries) == (META.id, [])


def test_follower_does_not_restore_a_snapshot_of_entries_that_it_has() -> None:
    """It would undo applied entries, or remove later ones."""
    for commit in (1, 6):
        server = make_server(terms=(1, 1, 1, 1, 2, 2))
        server.receive(2, Append(6, 2, commit, []), term=2)
        sent = server.receive(2, InstallSnapshot(META))
        assert sent == [Envelope(1, 2, 2, AppendResponse(max(commit, 5)))]
        assert (server.restored, server.core.log.last_index) == ([], 6)


def test_follower_ignores_a_snapshot_with_a_higher_term_than_its_leader() -> None:
    server = make_server()
    assert server.receive(2, InstallSnapshot(META), term=1) == []
    assert server.core.log.last_index == 1


def test_follower_restores_one_snapshot_at_a_time() -> None:
    server = make_server()
    server.holds_writes = True
    server.receive(2, InstallSnapshot(META), term=2)
    assert server.receive(2, InstallSnapshot(SnapshotMeta(9, 2, META.configuration))) == []
    server.finish_write()
    assert server.restored == [META]


def test_follower_applies_later_entries_after_the_restore() -> None:
    core = make_server().core
    core.step(Envelope(2, 1, 2, InstallSnapshot(META)))
    core.step(Envelope(2, 1, 2, Append(5, 2, 6, [Entry(6, 2, NORMAL, b"b")])))
    write = core.ready().write
    assert write is not None
    core.written(write)
    ready = core.ready()
    assert (ready.restore, ready.committed) == (META, [])
    assert core.ready().committed == []
    core.applied(5)
    assert [entry.index for entry in core.ready().committed] == [6]


def test_server_does_not_campaign_while_it_restores_a_snapshot() -> None:
    server = make_server()
    server.holds_writes = True
    server.receive(2, InstallSnapshot(META), term=2)
    server.tick(40)
    server.receive(2, TimeoutNow())
    assert server.core.role == "follower"


def test_leader_sends_a_snapshot_and_then_only_heartbeats() -> None:
    leader = make_compacted_leader()
    meta = SnapshotMeta(4, 2, Configuration((1, 2, 3)))
    sent = leader.receive(3, AppendReject(1, 0, 0))
    assert sent == [Envelope(1, 3, 2, InstallSnapshot(meta))]
    assert [envelope.recipient for envelope in leader.do(lambda core: core.propose(b"c"))] == [2]
    sent = leader.receive(3, AppendResponse(4))
    assert [envelope.message for envelope in sent] == [Append(4, 2, 4, [Entry(5, 2, NORMAL, b"c")])]


def test_leader_sends_no_snapshot_to_a_silent_follower() -> None:
    leader = make_leader()
    leader.receive(3, AppendResponse(2))
    leader.do(lambda core: core.propose(b"a"))
    leader.receive(2, AppendResponse(3))
    leader.tick(11)
    leader.save_snapshot()
    leader.compact(3)
    assert leader.do(lambda core: core.report_unreachable(3)) == []
    sent = leader.receive(3, HeartbeatResponse(0))
    assert [type(envelope.message) for envelope in sent] == [InstallSnapshot]


@pytest.mark.parametrize("delivered", [True, False])
def test_leader_sends_a_lost_snapshot_again(delivered: bool) -> None:
    """When the follower answers a heartbeat, or rejects the entries after the snapshot."""
    leader = make_compacted_leader()
    leader.receive(3, AppendReject(1, 0, 0))
    leader.do(lambda core: core.report_snapshot(3, delivered=delivered))
    sent = leader.receive(3, HeartbeatResponse(0))
    if delivered:
        assert [envelope.message for envelope in sent] == [Append(4, 2, 4, [])]
        sent = leader.receive(3, AppendReject(4, 1, 1))
    assert [type(envelope.message) for envelope in sent] == [InstallSnapshot]
