"""A node with a full disk refuses proposals until there is room."""

import os
from pathlib import Path

import pytest

from raft import Envelope, ProposalDropped
from raft.messages import Append
from raft.runtime.disk_threads import COMPLAINT_SECONDS, ROOM_SECONDS, describe_full
from raft.types import NORMAL, Entry
from tests.raft.runtime.node_world import World, in_loop
from tests.support.polling import until

# The data fills half of a log file, when the next one is created, or most of it.
HALF, MOST = b"h" * 33_000, b"m" * 50_000


async def look_again(world: World) -> None:
    """Wait until the node has tried again to allocate a file."""
    world.files.looked = False
    world.loop.shift += 2 * ROOM_SECONDS
    await until(lambda: world.files.looked)


@in_loop
async def test_node_with_full_disk_rejects_proposals_until_space_is_freed(tmp_path: Path):
    world = await World(tmp_path).start()
    world.files.is_full = True
    await world.applies(MOST)
    await until(lambda: world.node.core.disk_full)
    with pytest.raises(ProposalDropped, match="no space left"):
        world.node.propose(b"refused")
    read: list[int] = []
    world.node.read_index(lambda: read.append(1))
    await until(lambda: read == [1])
    world.files.is_full = False
    await look_again(world)
    await until(lambda: not world.node.core.disk_full)
    await world.applies(b"a", HALF, HALF + b"2")
    await world.stop()
    world = await World(tmp_path).start()
    await until(lambda: world.machine.applied == [MOST, b"a", HALF, HALF + b"2"])
    await world.stop()


@in_loop
async def test_burst_on_a_full_disk_stops_at_the_space_reserved_for_votes(tmp_path: Path):
    world = await World(tmp_path).start()
    world.files.is_full, world.files.looked = True, False
    await world.applies(HALF)
    await until(lambda: world.files.looked)
    await world.applies(MOST[len(HALF) :])
    await until(lambda: world.node.core.disk_full)
    await world.stop()


@in_loop
async def test_writes_on_a_full_disk_use_the_preallocated_log_file(tmp_path: Path):
    world = await World(tmp_path).start()
    await world.applies(HALF)
    await until(lambda: not world.disk.wants_room)
    world.files.is_full = True
    await world.applies(HALF + b"2")
    assert not world.node.core.disk_full
    await world.stop()


@in_loop
async def test_write_is_retried_after_running_out_of_space(tmp_path: Path):
    world = await World(tmp_path).start()
    world.files.is_full = True
    world.node.propose(HALF)
    world.node.propose(HALF + b"2")
    await until(lambda: world.node.core.disk_full)
    await look_again(world)
    assert world.machine.applied == []
    assert world.node.core.disk_full
    world.files.is_full = False
    await look_again(world)
    await until(lambda: not world.node.core.disk_full)
    await world.applies(b"after")
    assert world.machine.applied == [HALF, HALF + b"2", b"after"]
    await world.stop()


@in_loop
async def test_log_names_the_full_directory_while_it_is_full(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
):
    world = await World(tmp_path).start()
    wal, snapshots = world.disk.wal_path, world.disk.snapshot_path
    await world.applies(b"a")
    world.files.is_full = True
    told: list[int] = []
    world.node.save_snapshot(lambda: told.append(1))
    await until(lambda: told == [1])
    advice = "until space is freed; free some elsewhere on this disk (see df)"
    text = f"no space left for a snapshot in {snapshots}: the log grows {advice}"
    assert caplog.messages[-2] == text
    # Clients notice this one, so it is logged at once.
    await world.applies(MOST)
    await until(lambda: world.node.core.disk_full)
    text = f"no space left for the log in {wal}: new entries stay in memory {advice}"
    for count in (1, 2):
        await until(lambda count=count: caplog.messages.count(text) == count)
        world.loop.shift += COMPLAINT_SECONDS
    await world.stop()


def test_inode_exhaustion_is_not_reported_as_a_full_disk(monkeypatch: pytest.MonkeyPatch):
    # 1000 free blocks, 100 inodes, and none of them is free
    found = os.statvfs_result((4096, 4096, 2000, 1000, 1000, 100, 0, 0, 0, 255))
    monkeypatch.setattr("os.statvfs", lambda _: found)
    assert describe_full(Path("/data")) == (
        "inodes",
        "delete files elsewhere on this disk (see df -i)",
    )


@in_loop
async def test_stop_does_not_wait_for_disk_space(tmp_path: Path):
    world = await World(tmp_path).start()
    world.files.is_full = True
    world.node.propose(HALF + HALF)
    await until(lambda: world.node.core.disk_full)
    await world.stop()
    world = await World(tmp_path).start()
    assert world.machine.applied == []
    await world.stop()


@in_loop
async def test_planned_stop_on_a_full_disk_commits_only_the_entries_that_fit(tmp_path: Path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.files.is_full = True
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [Entry(2, 2, NORMAL, MOST)]))])
    await until(lambda: world.node.core.disk_full)
    world.hear([Envelope(2, 1, 2, Append(2, 2, 3, [Entry(3, 2, NORMAL, b"in memory")]))])
    await world.node.stop(is_planned=True)
    restarted = await World(tmp_path).start()
    await restarted.stop()
    assert restarted.machine.applied == [MOST]


@in_loop
async def test_planned_stop_saves_the_commit_index_after_an_earlier_write_was_refused(tmp_path):
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=100_000).start()
    log = world.node.core.log
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [Entry(2, 2, NORMAL, b"fits")]))])
    await until(lambda: log.stable_index == 2)
    world.files.is_full = True
    world.hear([Envelope(2, 1, 2, Append(2, 2, 2, [Entry(3, 2, NORMAL, HALF + HALF)]))])
    assert log.writing_index == 3
    await until(lambda: log.writing_index == 2)
    await world.node.stop(is_planned=True)
    restarted = World(tmp_path)
    await restarted.stop()
    assert restarted.recovered.hard_state.commit == 2


@in_loop
async def test_planned_stop_commits_no_entry_whose_write_awaits_a_retry(tmp_path, monkeypatch):
    monkeypatch.setattr("raft.runtime.disk_threads.ROOM_SECONDS", 1000.0)
    world = await World(tmp_path, voters=(1, 2, 3), election_ticks=10_000).start()
    world.files.is_full = True
    world.hear([Envelope(2, 1, 2, Append(1, 1, 1, [Entry(2, 2, NORMAL, HALF + HALF)]))])
    await until(lambda: world.node.core.disk_full)
    world.hear([Envelope(2, 1, 2, Append(2, 2, 2, []))])
    await world.node.stop(is_planned=True)
    restarted = World(tmp_path)
    await restarted.stop()
    assert restarted.recovered.hard_state.commit == 1


@pytest.mark.parametrize("at", ["begin", "later"])
@in_loop
async def test_snapshot_that_runs_out_of_space_is_removed_and_can_be_retried(
    tmp_path: Path, at: str
):
    world = await World(tmp_path).start()
    await world.applies(*(b"%d" % number for number in range(5)))
    told: list[int] = []

    def fill() -> None:
        world.files.is_full = True

    if at == "begin":
        fill()
    else:
        world.machine.on_chunk = fill
    assert world.node.save_snapshot(lambda: told.append(1))
    await until(lambda: told == [1])
    assert world.snapshot_files() == []
    assert world.node.core.snapshot_index == 0
    world.machine.on_chunk = lambda: None
    world.files.is_full = False
    assert world.node.save_snapshot()
    await until(lambda: world.node.core.snapshot_index > 0)
    await world.stop()
