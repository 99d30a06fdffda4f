"""A node recovers, reports changes, and stops after any failure."""

import asyncio
import shutil
import threading
from itertools import permutations
from pathlib import Path

import pytest

from raft import ADD_VOTER, Change, ConfigChange, Envelope, Leadership, ProposalDropped, Stopped
from raft.errors import HistoryForked, NotLeader
from raft.membership import ADD_LEARNER, REMOVE, encode_change
from raft.messages import (
    Append,
    CommitTo,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    LogSummary,
    PreVote,
    ProbeDisk,
    Propose,
    ReadIndex,
)
from raft.runtime.disk_threads import DiskThread
from raft.storage.disk import DiskStorage, StorageConfig
from raft.storage.filesystem import NoRoom
from raft.storage.recovery import Unrecoverable
from raft.storage.snapshots import read_snapshot
from raft.types import CONFIG, NORMAL, Entry, HardState, Sample, SnapshotMeta
from tests.raft.runtime.node_world import TICK_SECONDS, TIMEOUT_SECONDS, ShiftedLoop, World, in_loop
from tests.support.polling import until
from tests.support.virtual_time import virtual


def pair(directory: Path) -> list[World]:
    """Return two nodes that start no election on their own, even if a disk write is slow."""
    return [
        World(directory, server_id=server_id, voters=(1, 2), election_ticks=100_000)
        for server_id in (1, 2)
    ]


def connect(*worlds: World) -> None:
    """Deliver the messages between these nodes."""
    by_id = {world.id: world for world in worlds}

    def deliver(envelopes: list[Envelope]) -> None:
        for envelope in envelopes:
            if envelope.recipient in by_id:
                by_id[envelope.recipient].node.receive([envelope])

    for world in worlds:
        world.deliver = deliver
    for world, other in permutations(worlds, 2):
        world.loop.call_soon(world.node.report_reachable, other.id)


# ---------------------------------------------------------------------------------- usual life


@in_loop
async def test_single_server_applies_proposals_in_order(tmp_path: Path):
    world = await World(tmp_path).start()
    assert world.leaderships[-1] == Leadership(2, 1, "leader")
    await world.applies(b"a", b"b", b"c")
    assert world.machine.applied == [b"a", b"b", b"c"]
    await world.stop()


@in_loop
async def test_proposals_of_one_iteration_form_one_batch(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(b"first")
    batches: list[int] = []
    world.machine.on_apply = lambda: batches.append(len(world.machine.applied))
    await world.applies(*(b"%d" % number for number in range(100)))
    assert batches == [101]
    await world.stop()


@in_loop
async def test_restart_recovers_all_entries(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(b"a", b"b")
    term = world.node.core.term
    await world.stop()
    world = World(tmp_path)
    await world.start()
    await until(lambda: world.machine.applied == [b"a", b"b"])
    assert world.node.core.term > term
    await world.stop()


@in_loop
async def test_message_gets_an_immediate_response_unless_a_batch_is_pending(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2), election_ticks=1_000).start()
    world.hear([Envelope(2, 1, 1, Heartbeat(0, 0))])
    await until(lambda: world.node.leadership.leader == 2)
    world.sent.clear()
    world.hear([Envelope(2, 1, 1, Heartbeat(0, 7))])
    assert [envelope.message for envelope in world.sent] == [HeartbeatResponse(7)]
    world.sent.clear()
    world.node.propose(b"x")
    world.hear([Envelope(2, 1, 1, Heartbeat(0, 8))])
    world.node.propose(b"y")
    assert world.sent == []
    await until(lambda: len(world.sent) > 1)
    proposals = [
        envelope.message.proposals
        for envelope in world.sent
        if isinstance(envelope.message, Propose)
    ]
    assert proposals == [[(1, b"x"), (1, b"y")]]
    await world.stop()


@virtual
async def test_waiting_read_is_repeated_once_when_the_leader_becomes_reachable(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=100_000).start()
    node = world.node

    async def requests_after_reaching(server_id: int) -> int:
        node.report_reachable(server_id)
        await asyncio.sleep(10 * TICK_SECONDS)
        return sum(isinstance(envelope.message, ReadIndex) for envelope in world.sent)

    world.hear([Envelope(2, 1, 1, Heartbeat(0, 0))])
    assert await requests_after_reaching(2) == 0
    node.read_index(lambda: None)
    assert await requests_after_reaching(3) == 1
    assert await requests_after_reaching(2) == 2
    assert await requests_after_reaching(3) == 2
    await world.stop()


# ---------------------------------------------------------------------------------- leadership


@in_loop
async def test_each_change_of_leadership_is_reported(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=1_000).start()
    assert world.leaderships == []
    for sender, term in ((2, 1), (2, 1), (3, 2)):
        world.hear([Envelope(sender, 1, term, Heartbeat(0, 0))])
        await until(lambda term=term: world.node.leadership.term == term)
        await until(lambda sender=sender: world.node.leadership.leader == sender)
    assert world.leaderships == [Leadership(1, 2, "follower"), Leadership(2, 3, "follower")]
    await world.stop()


@in_loop
async def test_leadership_is_reported_before_its_first_entry(tmp_path: Path):
    world = World(tmp_path)
    roles: list[str] = []
    world.machine.on_apply = lambda: roles.append(world.node.leadership.role)
    await world.start()
    await world.applies(b"a")
    assert set(roles) == {"leader"}
    await world.stop()


@in_loop
async def test_campaign_requests_votes_at_once(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=100_000).start()
    world.node.campaign()
    await until(lambda: [type(envelope.message) for envelope in world.sent] == [PreVote] * 2)
    assert world.leaderships == [Leadership(1, 0, "pre_candidate")]
    await world.stop()


@in_loop
async def test_election_begins_soon_after_leader_disconnects(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=300).start()
    world.hear([Envelope(2, 1, 1, Heartbeat(0, 0))])
    await until(lambda: world.node.leadership.leader == 2)
    world.node.report_leader_lost()
    await until(lambda: any(isinstance(envelope.message, PreVote) for envelope in world.sent))
    await world.stop()


@in_loop
async def test_transfer_returns_once_the_other_server_is_the_leader(tmp_path: Path):
    worlds = pair(tmp_path)
    connect(*worlds)
    for world in worlds:
        await world.start()
    first, second = worlds
    first.node.campaign()
    await until(lambda: first.node.leadership.role == "leader")
    await first.applies(b"a")
    await first.node.transfer_leadership(2, 5.0)
    assert first.node.core.leader == 2
    await until(lambda: second.node.leadership.role == "leader")
    await second.applies(b"b")
    await until(lambda: first.machine.applied == [b"a", b"b"])
    for world in worlds:
        await world.stop()


@pytest.mark.slow
@pytest.mark.every_build
@in_loop
async def test_leader_counts_late_heartbeats(tmp_path: Path):
    worlds = pair(tmp_path)
    connect(*worlds)
    for world in worlds:
        await world.start()
    leader, follower = worlds[0].node, worlds[1].node
    leader.campaign()
    await until(lambda: leader.leadership.role == "leader")
    before = leader.late_heartbeats
    loop = asyncio.get_running_loop()
    assert isinstance(loop, ShiftedLoop)
    loop.shift += 10 * TICK_SECONDS
    await until(lambda: leader.late_heartbeats > before)
    assert follower.late_heartbeats == 0
    for world in worlds:
        await world.stop()


@in_loop
async def test_transport_without_encoding_or_connections_is_checked_too(tmp_path: Path):
    world = await pair(tmp_path)[0].start()
    append = Envelope(2, 1, 2, Append(1, 1, 2, [Entry(2, 2, NORMAL, b"a")]))
    world.node.receive([append])
    assert world.node.core.log.last_index == 1
    [question] = [envelope.message for envelope in world.sent]
    assert question.wants_reply
    world.node.receive([Envelope(2, 1, 2, LogSummary(1, question.samples, True, False)), append])
    await until(lambda: world.machine.applied == [b"a"])
    await world.stop()


@in_loop
async def test_transfer_to_unsuitable_server_fails(tmp_path: Path):
    worlds = pair(tmp_path)
    connect(*worlds)
    for world in worlds:
        await world.start()
    first = worlds[0]
    first.node.campaign()
    await until(lambda: first.node.leadership.role == "leader")
    with pytest.raises(ProposalDropped, match="99 is not a voter"):
        await first.node.transfer_leadership(99, 1.0)
    with pytest.raises(NotLeader):
        await worlds[1].node.transfer_leadership(1, 1.0)
    first.deliver = None
    with pytest.raises(TimeoutError, match=r"2 did not take over in 0\.02 s"):
        await first.node.transfer_leadership(2, 0.02)
    for world in worlds:
        await world.stop()


@in_loop
async def test_missed_ticks_are_skipped(tmp_path: Path):
    election_ticks = 500
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=election_ticks).start()
    assert isinstance(world.loop, ShiftedLoop)
    world.loop.shift += 10 * election_ticks * TICK_SECONDS
    for _ in range(2 * election_ticks):
        await asyncio.sleep(0)
    assert world.sent == []
    await world.stop()


@in_loop
async def test_disk_probe_request_reaches_the_other_servers(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2), election_ticks=100_000).start()
    world.hear([Envelope(2, 1, 1, Heartbeat(0, 0))])
    await until(lambda: world.sent != [])
    world.node.probe_disks()
    await until(lambda: ProbeDisk() in [envelope.message for envelope in world.sent])
    await world.stop()


# ----------------------------------------------------------------------------------- snapshots


@in_loop
async def test_snapshot_is_saved_during_proposals(tmp_path: Path):
    world = await World(tmp_path).start()
    early = [b"early %d" % number for number in range(50)]
    await world.applies(*early)
    late: list[bytes] = []

    def propose() -> None:
        late.append(b"late %d" % len(late))
        world.node.propose(late[-1])

    world.machine.on_chunk = propose
    assert world.node.save_snapshot()
    assert not world.node.save_snapshot()
    await until(lambda: world.node.core.snapshot_index > 0)
    await until(lambda: len(world.machine.applied) == 100)
    assert sum(world.node.disk_durations.snapshots.counts) == 1
    assert sum(world.node.disk_durations.writes.counts) > 0
    await world.stop()
    world = await World(tmp_path).start()
    assert world.machine.restored == early
    await until(lambda: world.machine.applied == early + late)
    await world.stop()


@in_loop
async def test_snapshot_from_leader_is_restored_and_replaces_the_local_one(tmp_path: Path):
    leader = await World(tmp_path, server_id=2, voters=(2,)).start()
    await leader.applies(b"a", b"b")
    leader.node.save_snapshot()
    await until(lambda: leader.node.core.snapshot_index > 0)
    world = await World(tmp_path, voters=(1, 2), election_ticks=1_000, max_snapshots=1).start()
    world.node.save_snapshot()
    await until(lambda: world.node.core.snapshot_index == 1)
    (name,) = leader.snapshot_files()
    path = leader.directory / "member" / "snap" / name
    meta, chunks = read_snapshot(path)
    assert list(chunks)
    receiver = world.disk.receive_snapshot(meta)
    receiver.write(path.read_bytes())
    receiver.commit()
    term = leader.node.core.term
    world.hear([Envelope(2, 1, term, InstallSnapshot(meta))])
    await until(lambda: world.machine.restored == [b"a", b"b"])
    assert world.machine.configuration.voters == (2,)
    await until(lambda: world.snapshot_files() == [name])
    for server in (leader, world):
        await server.stop()


@pytest.mark.slow
@pytest.mark.every_build
@in_loop
async def test_removal_of_old_files_blocks_neither_writes_nor_loop(tmp_path: Path):
    world = await World(tmp_path, max_snapshots=1).start()
    is_removing, may_remove = threading.Event(), threading.Event()

    def wait() -> None:
        is_removing.set()
        assert may_remove.wait(TIMEOUT_SECONDS), "the test does not let the removal go on"

    world.files.on_remove = wait
    await world.saves_snapshot()
    await world.applies(b"a")
    await world.saves_snapshot()
    await until(is_removing.is_set)
    await world.applies(b"b")
    # The loop must run while `stop` waits for the removal.
    world.loop.call_later(0.1, may_remove.set)
    await world.stop()
    assert len(world.snapshot_files()) == 1


@in_loop
async def test_stop_removes_incomplete_snapshot(tmp_path: Path):
    world = await World(tmp_path).start()
    # A snapshot of a single batch could be complete before the stop begins.
    await world.applies(*(b"%32000d" % number for number in range(50)))
    stopping: list[asyncio.Future[None]] = []

    def stop() -> None:
        if not stopping:
            stopping.append(asyncio.ensure_future(world.node.stop()))

    world.machine.on_chunk = stop
    world.node.save_snapshot()
    await until(lambda: bool(stopping) and stopping[0].done())
    assert world.failures == []
    assert world.snapshot_files() == []
    assert world.node.core.snapshot_index == 0


# -------------------------------------------------------------------------------------- the end


@in_loop
async def test_stop_finishes_write_in_flight(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(b"a")
    world.files.may_write.clear()
    world.files.is_writing.clear()
    world.node.propose(b"b")
    await until(world.files.is_writing.is_set)
    stopping = asyncio.ensure_future(world.stop())
    await asyncio.sleep(0)
    world.files.may_write.set()
    await stopping
    for _ in range(3):
        await asyncio.sleep(0)
    assert world.machine.applied == [b"a"]
    world = await World(tmp_path).start()
    await until(lambda: world.machine.applied == [b"a", b"b"])
    await world.stop()


@in_loop
async def test_stopped_node_refuses_requests_and_ignores_events(tmp_path: Path):
    world = await World(tmp_path).start()
    node = world.node
    await world.stop()
    with pytest.raises(Stopped):
        node.propose(b"x")
    with pytest.raises(Stopped):
        node.propose_config(ConfigChange((Change(ADD_VOTER, 2),)))
    with pytest.raises(Stopped):
        node.read_index(lambda: None)
    with pytest.raises(Stopped):
        await node.transfer_leadership(2, 1.0)
    assert not node.save_snapshot()
    world.hear([Envelope(2, 1, 9, Heartbeat(0, 0))])
    node.campaign()
    node.report_unreachable(2)
    node.report_reachable(2)
    node.report_leader_lost()
    node.report_snapshot(2, delivered=True)
    await asyncio.sleep(0)
    assert (node.core.term, world.machine.applied) == (2, [])


@pytest.mark.sources_only("a method of the node is replaced")
@pytest.mark.parametrize("recovery", ["delivery", "new connection"])
@virtual
async def test_delay_after_failed_snapshots_doubles_and_resets_on_recovery(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, recovery: str
):
    world = World(tmp_path, voters=(1, 2))
    node, retries = world.node, asyncio.Queue[bool]()
    monkeypatch.setattr(node, "_end_snapshot", lambda _, delivered: retries.put_nowait(delivered))
    for _ in range(2):
        for seconds in (0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 30, 30):
            failed_at = world.loop.time()
            node.report_snapshot(2, delivered=False)
            assert not await retries.get()
            assert world.loop.time() - failed_at == pytest.approx(seconds)
        if recovery == "delivery":
            node.report_snapshot(2, delivered=True)
        else:
            node.report_snapshot(2, delivered=False)
            node.report_reachable(2)
        assert retries.get_nowait() == (recovery == "delivery")
    await node.stop()


@in_loop
async def test_node_can_be_stopped_before_start(tmp_path: Path):
    await World(tmp_path).stop()
    await (await World(tmp_path).start()).stop()


# ----------------------------------------------------------------------------------- failures


@in_loop
async def test_failed_write_stops_node(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(b"a")
    world.files.fails_writes = True
    world.node.propose(b"b")
    error = await world.fails()
    assert isinstance(error, OSError)
    assert error.errno == 5
    assert error.filename == str(world.disk.wal_path)
    world.files.fails_writes = False
    with pytest.raises(Stopped):
        world.node.propose(b"c")
    await world.node.stop()
    assert (world.machine.applied, len(world.failures)) == ([b"a"], 1)


@in_loop
async def test_failed_snapshot_stops_node(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(b"a")
    world.files.fails_creates = True
    world.node.save_snapshot()
    error = await world.fails()
    assert isinstance(error, OSError)
    assert error.errno == 5
    await world.node.stop()


@in_loop
async def test_failed_removal_of_old_files_stops_node(tmp_path: Path):
    world = await World(tmp_path, max_snapshots=1).start()
    world.files.on_remove = fail
    await world.saves_snapshot()
    await world.applies(b"a")
    await world.saves_snapshot()
    assert str(await world.fails()) == "a bug"
    await world.node.stop()


def fail() -> None:
    raise AssertionError("a bug")


@pytest.mark.sources_only("a compiled method refuses an argument of a wrong type by itself")
@in_loop
async def test_bug_during_proposal_stops_node(tmp_path: Path):
    world = await World(tmp_path).start()
    with pytest.raises(TypeError):
        world.node.propose(None)  # type: ignore[arg-type]
    assert isinstance(await world.fails(), TypeError)
    with pytest.raises(Stopped):
        world.node.propose(b"a")
    await world.node.stop()


@pytest.mark.parametrize("where", ["apply", "capture", "on_leadership"])
@in_loop
async def test_bug_in_callback_stops_node(tmp_path: Path, where: str):
    world = await World(tmp_path).start()
    await world.applies(b"a")
    if where == "apply":
        world.machine.on_apply = fail
        world.node.propose(b"b")
    elif where == "capture":
        world.machine.on_chunk = fail
        world.node.save_snapshot()
    else:
        world.on_led = fail
        world.hear([Envelope(2, 1, 9, Heartbeat(0, 0))])
    assert str(await world.fails()) == "a bug"
    await world.node.stop()


def test_disk_thread_exits_when_loop_is_closed() -> None:
    loop = asyncio.new_event_loop()
    loop.close()
    errors: list[BaseException] = []
    thread = DiskThread(loop, "test", errors.append)
    thread.submit(lambda: None, lambda: None)
    thread.stop()
    assert errors == []


@pytest.mark.parametrize("is_planned", [False, True])
@in_loop
async def test_only_a_planned_stop_saves_the_commit_index_of_the_last_entry(tmp_path, is_planned):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [Entry(2, 2, NORMAL, b"last")]))])
    await until(lambda: world.node.core.log.stable_index == 2)
    world.hear([Envelope(2, 1, 2, CommitTo(2))])
    await world.node.stop(is_planned=is_planned)
    assert await recover_commit_index(tmp_path) == (2 if is_planned else 1)


async def recover_commit_index(directory: Path) -> int:
    restarted = World(directory)
    await restarted.stop()
    return restarted.recovered.hard_state.commit


async def stop_during_a_write(world: World) -> None:
    """Commit entries 2 and 3 and begin a planned stop, all while the write of 2 is held up."""
    world.files.may_write.clear()
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [Entry(2, 2, NORMAL, b"a")]))])
    world.hear([Envelope(2, 1, 2, Append(2, 2, 3, [Entry(3, 2, NORMAL, b"b")]))])
    world.loop.call_soon(world.files.may_write.set)
    await world.node.stop(is_planned=True)


@in_loop
async def test_planned_stop_saves_the_commit_index_after_the_write_in_flight(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    await stop_during_a_write(world)
    assert world.failures == []
    assert await recover_commit_index(tmp_path) == 3


@pytest.mark.parametrize("error", [NoRoom(28, "the disk is full"), OSError(5, "it is broken")])
@in_loop
async def test_planned_stop_writes_nothing_after_a_failed_write(tmp_path, monkeypatch, error):
    def fail(_, write):
        indexes.append([entry.index for entry in write.entries])
        assert world.files.may_write.wait(TIMEOUT_SECONDS)
        raise error

    indexes = []
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    monkeypatch.setattr(DiskStorage, "write_blocking", fail)
    await stop_during_a_write(world)
    assert indexes == [[2]]


@in_loop
async def test_planned_stop_writes_nothing_after_a_bug(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [Entry(2, 2, NORMAL, b"a")]))])
    await until(lambda: world.node.core.log.stable_index == 2)
    world.machine.on_apply = lambda: 1 / 0
    world.hear([Envelope(2, 1, 2, CommitTo(2))])
    await world.fails()
    await world.node.stop(is_planned=True)
    assert await recover_commit_index(tmp_path) == 1


@in_loop
async def test_planned_stop_of_a_single_server_writes_nothing(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(b"a")
    world.files.is_writing.clear()
    await world.node.stop(is_planned=True)
    assert not world.files.is_writing.is_set()


@in_loop
async def test_planned_stop_saves_the_commit_index_if_the_only_peer_is_a_learner(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(b"a")
    world.node.propose_config(ConfigChange((Change(ADD_LEARNER, 2),)))
    await until(lambda: world.machine.configuration.learners)
    await world.applies(b"b")
    await world.node.stop(is_planned=True)
    assert await recover_commit_index(tmp_path) == world.node.core.log.commit_index


@in_loop
async def test_server_starts_alone_after_a_planned_stop_during_the_removal_of_its_peer(tmp_path):
    world = await World(tmp_path, voters=(1, 2), election_ticks=10_000).start()
    removal = Entry(2, 2, CONFIG, encode_change(ConfigChange((Change(REMOVE, 2),))))
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [removal]))])
    await until(lambda: world.node.core.log.stable_index == 2)
    # The removal commits while another write is in flight.
    world.hear([Envelope(2, 1, 2, Append(2, 2, 1, [Entry(3, 2, NORMAL, b"a")]))])
    world.hear([Envelope(2, 1, 2, CommitTo(2))])
    assert list(world.machine.configuration.servers) == [1]
    await world.node.stop(is_planned=True)
    assert await recover_commit_index(tmp_path) == 2
    restarted = await World(tmp_path).start()
    await restarted.applies(b"b")
    await restarted.stop()


@in_loop
async def test_planned_stop_adds_no_write_if_the_one_in_flight_has_the_commit_index(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.hear([Envelope(2, 1, 2, Append(1, 1, 2, [Entry(2, 2, NORMAL, b"a")]))])
    await world.node.stop(is_planned=True)
    assert sum(world.node.disk_durations.writes.counts) == 1
    assert await recover_commit_index(tmp_path) == 2


@pytest.mark.parametrize("in_flight", ["the snapshot", "an earlier entry"])
@in_loop
async def test_planned_stop_saves_the_leaders_snapshot_and_the_entry_after_it(tmp_path, in_flight):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    meta = SnapshotMeta(9, 3, world.node.core.configuration)
    last = Entry(10, 3, NORMAL, b"last")
    world.disk.begin_snapshot(meta).commit()
    # The node learns that a write has ended only when the loop runs, so the first stays in flight.
    if in_flight == "an earlier entry":
        world.hear([Envelope(2, 1, 3, Append(1, 1, 1, [Entry(2, 2, NORMAL, b"a")]))])
    world.hear([Envelope(2, 1, 3, InstallSnapshot(meta))])
    world.hear([Envelope(2, 1, 3, Append(9, 3, 10, [last]))])
    await world.node.stop(is_planned=True)
    assert world.failures == []
    restarted = World(tmp_path)
    await restarted.stop()
    recovered = restarted.recovered
    assert (recovered.snapshot, recovered.entries) == (meta, [last])
    assert recovered.hard_state.commit == 10


@in_loop
async def test_planned_stop_saves_the_samples_of_a_snapshot_that_awaits_its_write(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    meta = SnapshotMeta(9, 3, world.node.core.configuration)
    world.disk.begin_snapshot(meta).commit()
    samples = [Sample(1, 1, 0), Sample(2, 2, 21), Sample(5, 3, 51), Sample(9, 3, 91)]
    # The new term starts a write, which is still in flight when the snapshot arrives.
    for message in Heartbeat(0, 0), LogSummary(9, samples, True, False), InstallSnapshot(meta):
        world.hear([Envelope(2, 1, 3, message)])
    await world.node.stop(is_planned=True)
    restarted = World(tmp_path)
    await restarted.stop()
    assert restarted.node.core.log.samples(9) == samples


@in_loop
async def test_planned_stop_replaces_the_entry_in_flight_before_committing_it(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    old, new = Entry(2, 2, NORMAL, b"old"), Entry(2, 3, NORMAL, b"new")
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [old]))])
    world.hear([Envelope(3, 1, 3, Append(1, 1, 2, [new]))])
    await world.node.stop(is_planned=True)
    restarted = World(tmp_path)
    await restarted.stop()
    assert restarted.recovered.entries[1:] == [new]
    assert restarted.recovered.hard_state == HardState(term=3, vote=0, commit=2)


@in_loop
async def test_snapshot_that_is_ahead_of_the_log_on_disk_survives_a_crash(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [Entry(2, 2, NORMAL, b"a")]))])
    await until(lambda: world.node.core.log.stable_index == 2)
    world.files.may_write.clear()
    try:
        world.hear([Envelope(2, 1, 2, Append(2, 2, 3, [Entry(3, 2, NORMAL, b"b")]))])
        await until(lambda: world.machine.applied == [b"a", b"b"])
        await world.saves_snapshot()
        shutil.copytree(world.directory, tmp_path / "crashed" / world.directory.name)
    finally:
        world.files.may_write.set()
    await world.stop()
    restarted = World(tmp_path / "crashed")
    assert restarted.machine.restored == [b"a", b"b"]
    await restarted.stop()


@in_loop
async def test_samples_survive_a_restart_after_a_snapshot_from_the_leader(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    meta = SnapshotMeta(9, 3, world.node.core.configuration)
    world.disk.begin_snapshot(meta).commit()
    samples = [Sample(1, 1, 0), Sample(2, 2, 21), Sample(5, 3, 51), Sample(9, 3, 91)]
    messages = LogSummary(9, samples, is_leader=True, wants_reply=False), InstallSnapshot(meta)
    world.hear([Envelope(2, 1, 3, message) for message in messages])
    await until(lambda: world.node.core.applied_index == 9)
    await world.stop()
    restarted = World(tmp_path)
    assert restarted.recovered.samples == samples
    await restarted.stop()


@in_loop
async def test_node_sends_its_summary_on_a_new_connection(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.node.report_reachable(3)
    assert [sent.recipient for sent in world.sent if isinstance(sent.message, LogSummary)] == [3]
    await world.stop()


@pytest.mark.parametrize("can_mark", [True, False])
@in_loop
async def test_fork_is_recorded_or_else_the_log_says_so(tmp_path: Path, caplog, can_mark):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.hear([Envelope(2, 1, 2, Append(1, 1, 2, [Entry(2, 2, NORMAL, b"a")]))])
    await until(lambda: world.node.core.log.stable_index == 2)
    world.node.report_reachable(2)
    world.files.fails_creates = not can_mark
    summary = LogSummary(2, [Sample(1, 1, 0), Sample(2, 3, 31)], is_leader=True, wants_reply=False)
    world.node.receive([Envelope(2, 1, 3, summary)])
    await until(lambda: world.failures)
    assert isinstance(world.failures.pop(), HistoryForked)
    await world.stop()
    assert DiskStorage.is_forked(StorageConfig(world.directory)) == can_mark
    assert ("as forked; do not reuse it" in caplog.text) != can_mark


@in_loop
async def test_samples_survive_a_restart_after_a_snapshot_of_its_own(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.hear([Envelope(2, 1, 2, Append(1, 1, 2, [Entry(2, 2, NORMAL, b"a")]))])
    await until(lambda: world.node.core.log.stable_index == 2)
    await world.saves_snapshot()
    samples = world.node.core.log.samples(2)
    await world.stop()
    restarted = World(tmp_path)
    assert restarted.node.core.log.samples(2) == samples
    assert samples[-1].checksum
    await restarted.stop()


@in_loop
async def test_idle_node_notices_that_its_log_has_lost_the_snapshots_last_entry(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    shutil.copytree(world.disk.wal_path, tmp_path / "old")
    world.hear([Envelope(2, 1, 2, Append(1, 1, 2, [Entry(2, 2, NORMAL, b"a")]))])
    await until(lambda: world.node.core.log.stable_index == 2)
    await world.saves_snapshot()
    await world.stop()
    shutil.copytree(tmp_path / "old", world.disk.wal_path, dirs_exist_ok=True)
    with pytest.raises(Unrecoverable, match="once reached the snapshot"):
        DiskStorage.open(StorageConfig(world.directory))[0].close()


@in_loop
async def test_crash_before_the_log_records_the_leaders_snapshot_is_no_loss(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    meta = SnapshotMeta(9, 3, world.node.core.configuration)
    world.disk.begin_snapshot(meta).commit()
    world.files.may_write.clear()
    try:
        world.hear([Envelope(2, 1, 3, InstallSnapshot(meta))])
        await until(StorageConfig(world.directory).samples_path.exists)
        shutil.copytree(world.directory, tmp_path / "crashed" / world.directory.name)
    finally:
        world.files.may_write.set()
    await world.stop()
    restarted = World(tmp_path / "crashed")
    assert restarted.recovered.snapshot == meta
    await restarted.stop()
