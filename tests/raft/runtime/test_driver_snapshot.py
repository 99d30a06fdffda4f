"""The driver saves and restores snapshots, and compacts the log."""

import logging
from itertools import pairwise

import pytest

from raft.errors import CorruptRecord
from raft.messages import (
    AppendResponse,
    HeartbeatResponse,
    InstallSnapshot,
    ReadIndexResponse,
)
from raft.runtime.driver import CATCH_UP_BYTES, CATCH_UP_ENTRIES, COMPACTED_ENTRIES
from raft.types import (
    Configuration,
    SnapshotMeta,
)
from tests.raft.runtime.driver_world import FIRST_CONTEXT, World, append, ask, entry


def test_only_one_snapshot_is_saved_at_a_time():
    world = World(1).lead()
    assert world.driver.save_snapshot()
    world.propose()
    world.complete()
    assert not world.driver.save_snapshot()
    world.finish_save()
    assert world.core.snapshot_index == 2
    assert world.driver.save_snapshot()
    world.finish_save()
    assert world.core.snapshot_index == 3
    assert not world.driver.save_snapshot()
    assert world.did("save") == [("save", 2), ("save", 3)]


def test_snapshot_contains_the_state_at_the_time_it_started():
    world = World(1).lead()
    world.driver.save_snapshot()
    world.propose()
    world.complete()
    world.finish_save()
    recovered = world.disk.recover()
    assert recovered.snapshot == SnapshotMeta(2, 2, Configuration(voters=(1,)))
    assert list(world.disk.read_snapshot(recovered.snapshot)) == [b"state at 2"]
    assert [stored.index for stored in recovered.entries] == [3]


def test_snapshot_keeps_recent_entries_for_slow_followers():
    count = CATCH_UP_ENTRIES + 100
    world = World(1, entries=[entry(index) for index in range(2, count + 1)])
    assert world.driver.save_snapshot()
    world.finish_save()
    assert world.core.log.base.index == count - CATCH_UP_ENTRIES


def test_long_log_is_compacted_in_steps():
    superfluous = 2 * COMPACTED_ENTRIES + 100
    count = superfluous + CATCH_UP_ENTRIES
    world = World(1, entries=[entry(index) for index in range(2, count + 1)])
    assert world.driver.save_snapshot()
    world.finish_save()
    bases = [world.core.log.base.index]
    world.lead()
    for _ in range(3):
        world.propose()
        world.complete()
        bases.append(world.core.log.base.index)
    assert bases[0] == COMPACTED_ENTRIES
    assert bases[-1] == superfluous
    assert all(after - before <= 2 * COMPACTED_ENTRIES for before, after in pairwise(bases))


def test_log_kept_after_a_snapshot_is_limited_in_bytes():
    large = bytes(CATCH_UP_BYTES // 8)
    world = World(1, entries=[entry(index, large) for index in range(2, 40)])
    world.driver.save_snapshot()
    world.finish_save()
    log = world.core.log
    assert 0 < log.size_since(log.base.index) <= CATCH_UP_BYTES


def test_entries_after_a_snapshot_are_kept_regardless_of_size():
    world = World(1).lead()
    world.driver.save_snapshot()
    world.propose(bytes(CATCH_UP_BYTES + 1))
    world.complete()
    world.finish_save()
    assert world.core.log.base.index == 2


def write_and_snapshot(world: World, size_bytes: int = 1) -> int:
    """Commit an entry with server 2 only, save a snapshot, and return where the log begins."""
    world.propose(bytes(size_bytes))
    world.disk.complete_all()
    world.receive(2, AppendResponse(world.core.log.last_index))
    assert world.driver.save_snapshot()
    world.finish_save()
    return world.core.log.base.index


def send_snapshot_to_3() -> World:
    """Return a leader that keeps no entries for lagging followers, and sends snapshot 3."""
    world = World(1, 2, 3).lead()
    world.driver._catch_up_entries = 0
    assert write_and_snapshot(world) == 3
    world.core.report_unreachable(3)
    world.receive(3, HeartbeatResponse(0))
    assert [message.meta.index for message in world.sent(InstallSnapshot)] == [3]
    return world


def test_leader_retains_the_log_after_a_snapshot_until_its_receiver_has_caught_up():
    world = send_snapshot_to_3()
    assert write_and_snapshot(world) == 3
    world.core.report_snapshot(3, delivered=True)
    assert write_and_snapshot(world) == 3
    world.receive(3, AppendResponse(3))
    world.receive(3, AppendResponse(4))
    assert write_and_snapshot(world) == 4
    world.receive(3, AppendResponse(6))
    assert write_and_snapshot(world) == 7
    assert len(world.sent(InstallSnapshot)) == 1


def test_leader_retains_nothing_for_a_snapshot_that_was_not_delivered():
    world = send_snapshot_to_3()
    world.core.report_snapshot(3, delivered=False)
    assert write_and_snapshot(world) == 4


@pytest.mark.parametrize(("state_bytes", "retained"), [(10, 2), (30_000, 5)])
def test_retained_log_is_limited_by_the_size_of_the_snapshot(
    monkeypatch: pytest.MonkeyPatch, state_bytes: int, retained: int
):
    monkeypatch.setattr(World, "capture", lambda _: iter([bytes(state_bytes)]))
    world = send_snapshot_to_3()
    world.driver.extra_retained_bytes = 25_000
    bases = [write_and_snapshot(world, 10_000) for _ in range(retained + 1)]
    assert bases == [3] * retained + [world.core.log.last_index]


def test_abandoned_snapshots_are_logged_once_per_incident(caplog: pytest.LogCaptureFixture):
    world = World(1).lead()
    world.driver._log = logging.getLogger(__name__)
    for count in (1, 2):
        world.propose()
        world.complete()
        for _ in range(2):
            assert world.driver.save_snapshot()
            world.saves.clear()
            world.give_up_save()
        assert caplog.text.count("abandoned the snapshot") == count
        assert world.driver.save_snapshot()
        world.finish_save()


META = SnapshotMeta(9, 1, Configuration(voters=(1, 2, 3)))


def begin_restore(world: World) -> World:
    """Receive a snapshot from leader 2. Its file is durable, and its write is in flight."""
    world.disk.install_snapshot(META, [b"state ", b"at 9"])
    world.receive(2, InstallSnapshot(META))
    return world


def test_snapshot_from_leader_is_restored_after_its_write():
    world = begin_restore(World(1, 2, 3).follow())
    assert world.notes == [("write", [])]
    world.complete()
    assert world.notes == [
        ("write", []),
        ("durable",),
        ("send", ["AppendResponse"]),
        ("restore", 9, b"state at 9"),
        ("configured", (1, 2, 3)),
    ]
    assert world.sent(AppendResponse) == [AppendResponse(9)]
    assert (world.core.applied_index, world.core.restoring) == (9, False)
    world.receive(2, append(world, entry(10), commit=10))
    world.complete()
    assert world.did("apply") == [("apply", [10])]


def test_read_waits_until_snapshot_is_restored():
    world = World(1, 2, 3).follow()
    served = ask(world)
    begin_restore(world)
    world.receive(2, ReadIndexResponse(FIRST_CONTEXT, 9))
    assert served == []
    world.complete()
    assert served == [9]


def test_snapshot_replaces_unapplied_entries():
    world = World(1, 2, 3).follow()
    world.driver.run_soon = (later := []).append
    world.apply = lambda entries: world.notes.append(("apply", len(entries))) or 1
    world.receive(2, append(world, entry(2), entry(3), commit=3))
    world.complete()
    begin_restore(world)
    later.pop()()
    world.complete()
    assert world.did("apply", "restore") == [("apply", 2), ("restore", 9, b"state at 9")]
    while later:
        later.pop()()
    assert len(world.did("apply")) == 1


class LargeWorld(World):
    """Its state machine restores in steps."""

    def restore_in_steps(self, meta, chunks):
        yield
        yield
        self.restore(meta, chunks)


def test_other_work_continues_while_a_large_state_is_restored():
    world = LargeWorld(1, 2, 3).follow()
    later = []
    world.driver.run_soon = later.append
    begin_restore(world).complete()
    served = ask(world)
    world.receive(2, ReadIndexResponse(FIRST_CONTEXT, 10))
    for steps in range(3):
        # The next entry arrives during the restore, and waits for its end.
        if steps == 1:
            world.receive(2, append(world, entry(10), commit=10))
            world.complete()
        assert not world.driver.save_snapshot()
        assert (world.did("restore", "apply"), served) == ([], [])
        [step] = later
        later.clear()
        step()
    assert later == []
    assert world.did("restore", "apply") == [("restore", 9, b"state at 9"), ("apply", [10])]
    assert served == [10]


def test_no_snapshot_is_saved_during_restore():
    world = begin_restore(World(1, 2, 3, entries=[entry(2)]).follow())
    assert not world.driver.save_snapshot()
    world.complete()
    assert not world.driver.save_snapshot()
    assert world.did("save") == []


@pytest.mark.parametrize("saved_while_restoring", [True, False])
def test_local_snapshot_older_than_the_restored_one_is_ignored(saved_while_restoring: bool):
    world = World(1, 2, 3, entries=[entry(2)]).follow()
    assert world.driver.save_snapshot()
    begin_restore(world)
    if saved_while_restoring:
        world.finish_save()
        world.complete()
    else:
        world.complete()
        world.finish_save()
    assert world.core.snapshot_index == 9
    assert world.core.log.base.index == 9
    assert world.disk.recover().snapshot == META


def test_unreadable_snapshot_raises_error():
    world = World(1, 2, 3).follow()
    world.receive(2, InstallSnapshot(META))
    with pytest.raises(CorruptRecord):
        world.disk.complete()
