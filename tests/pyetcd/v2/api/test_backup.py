"""`/v2/admin/snapshot` streams a snapshot file, as fast as the client reads."""

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

import pytest

from pyetcd.backup.reading import NoObserver
from pyetcd.base.scheduler import SLICE_SECONDS, Scheduler
from pyetcd.http import Route, Router
from pyetcd.http.budget import WINDOW_BYTES
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.apply import Applier
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.requests.proposals import ReadDone
from pyetcd.server.requests.waiters import Client
from pyetcd.v2.api.backup import MAX_BACKUPS, Backups
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from raft import Configuration, SnapshotMeta, read_snapshot
from tests.pyetcd.v2.api.auth_world import AuthWorld
from tests.support.http import Wire, request


@dataclass
class FakeCore:
    applied_index: int = 12
    restoring: bool = False

    def make_snapshot_meta(self) -> SnapshotMeta:
        return SnapshotMeta(self.applied_index, 7, Configuration(voters=(1,)))


@dataclass
class FakeNode:
    core: FakeCore = field(default_factory=FakeCore)


class World:
    """A member with ten keys of 200 kB. Tests run its timers and confirm its reads."""

    def __init__(self) -> None:
        self.node = FakeNode()
        self.state = V2State()
        self.applier = Applier([self.state, V3State()], Membership(0xC1), NoObserver())
        self.applier.raft_index = 12
        for number in range(10):
            self.state.store.set(f"/{number}", "x" * 200_000, 1)
        self.readers: list[ReadDone] = []
        self.timers: list[tuple[float, Callable[[], object]]] = []
        self.scheduler = Scheduler(self.call_later, count(step=SLICE_SECONDS).__next__)
        backups = Backups(self, self.state.store, AuthWorld().guard)
        self.router = Router([Route(b"/", {None: backups.snapshot})])

    def read_index(
        self, done: ReadDone, client: Client | None = None, request: object = None
    ) -> None:
        self.readers.append(done)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        self.timers.append((seconds, callback))

    def begin(self) -> Wire:
        """Request a backup, and confirm the leadership."""
        wire = Wire(self.router).send(request("GET", "/v2/admin/snapshot"))
        self.readers.pop()(None)
        return wire

    def turn(self) -> float:
        """Run the oldest timer; return its delay."""
        seconds, callback = self.timers.pop(0)
        callback()
        return seconds

    def run(self) -> None:
        """Run all timers, including new ones."""
        while self.timers:
            self.turn()


@pytest.fixture
def world() -> World:
    return World()


@pytest.mark.slow
@pytest.mark.every_build
def test_backup_is_a_snapshot_file(world: World, tmp_path: Path) -> None:
    wire = world.begin()
    world.run()
    (response,) = wire.responses("GET")
    assert (response.status, response.framing) == (200, "chunked")
    assert response.header("Content-Type") == "application/octet-stream"
    assert response.header("X-Raft-Index") == "12"
    assert response.header("X-Etcd-Index") == "10"
    (tmp_path / "file").write_bytes(response.body)
    meta, chunks = read_snapshot(tmp_path / "file")
    assert meta == SnapshotMeta(12, 7, Configuration(voters=(1,)))
    restored = Applier([V2State(), V3State()], Membership(1), NoObserver())
    restored.restore(meta, chunks)
    assert restored.states[0].store.get("/9", 0).node == world.state.store.get("/9", 0).node


@pytest.mark.slow
@pytest.mark.every_build
def test_backup_has_no_later_writes(world: World, tmp_path: Path) -> None:
    wire = world.begin()
    world.turn()
    world.turn()
    world.state.store.set("/later", "1", 1)
    world.run()
    (tmp_path / "file").write_bytes(wire.responses("GET")[0].body)
    meta, chunks = read_snapshot(tmp_path / "file")
    restored = Applier([V2State(), V3State()], Membership(1), NoObserver())
    restored.restore(meta, chunks)
    assert restored.states[0].store.index == 10


def test_backup_for_slow_client_pauses(world: World) -> None:
    wire = world.begin()
    wire.transport.blocked = True
    for _ in range(100):
        world.turn()
    ahead = wire.listener.budget.unsent
    assert WINDOW_BYTES < ahead < 3 * WINDOW_BYTES
    assert world.turn() > 0  # only a poll
    wire.transport.blocked = False
    wire.transport.take(ahead)
    world.run()
    assert wire.responses("GET")[0].status == 200


def test_disconnect_frees_the_backup_slot(world: World) -> None:
    for turns in (0, 3):
        for _ in range(MAX_BACKUPS + 1):
            wire = world.begin()
            for _ in range(turns):
                world.turn()
            wire.transport.abort()
            wire.settle()
            world.run()
    wire = world.begin()
    world.run()
    assert wire.responses("GET")[0].status == 200


@pytest.mark.slow
@pytest.mark.every_build
def test_backup_interrupted_by_stop_is_an_error_for_client(world: World) -> None:
    wire = world.begin()
    for _ in range(3):
        world.turn()
    wire.protocol.shut_down()
    # The listener does this when its time is over.
    wire.protocol.abort()
    assert wire.transport.aborted
    wire.settle()
    world.run()
    (response,) = wire.responses("GET")
    assert response.framing == "chunked, not ended"
    for _ in range(MAX_BACKUPS):
        wire = world.begin()
    world.run()
    assert wire.responses("GET")[0].status == 200


@pytest.mark.slow
@pytest.mark.every_build
def test_number_of_simultaneous_backups_is_limited(world: World) -> None:
    wires = [world.begin() for _ in range(MAX_BACKUPS + 1)]
    for _ in wires:
        world.turn()
    assert wires[-1].responses("GET")[0].status == 503
    world.run()
    assert [wire.responses("GET")[0].status for wire in wires[:-1]] == [200] * MAX_BACKUPS


def test_backup_during_restore_is_refused(world: World) -> None:
    world.node.core.restoring = True
    wire = world.begin()
    world.run()
    assert wire.responses("GET")[0].status == 503
    world.node.core = FakeCore(applied_index=13)
    wire = world.begin()
    world.run()
    assert wire.responses("GET")[0].status == 503


def test_backup_without_quorum_is_refused(world: World) -> None:
    wire = Wire(world.router).send(request("GET", "/v2/admin/snapshot"))
    world.readers.pop()(RaftInternal("etcdserver: request timed out"))
    (response,) = wire.responses("GET")
    assert (response.status, b"timed out" in response.body) == (503, True)
