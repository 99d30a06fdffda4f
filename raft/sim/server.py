"""A simulated server: a disk, and the successive processes that run on it."""

from collections.abc import Callable
from pathlib import Path

from raft.consensus.config import CoreConfig
from raft.errors import CorruptRecord, UnknownFormat
from raft.interfaces import Recovered, Write
from raft.messages import Envelope
from raft.sim.clock import SECOND
from raft.sim.disk import PowerLoss, SimulatedDisk
from raft.sim.errors import Unsafe
from raft.sim.process import Machine, Process
from raft.sim.world import World
from raft.storage.disk import DiskStorage, StorageConfig
from raft.storage.filesystem import is_full
from raft.storage.recovery import Unrecoverable
from raft.types import Entry, HardState


class SimulatedServer:
    """One server in the cluster.

    Invariants:
      1. Once a server finds its disk corrupt, it never runs again: it may have forgotten its vote.
    """

    def __init__(
        self,
        world: World,
        server_id: int,
        first_entries: list[Entry],
        machine: Callable[[Process], Machine],
        transmit: Callable[[list[Envelope]], None],
    ) -> None:
        """Create a stopped server. `first_entries` is empty for a server that joins later."""
        root = Path(f"/{server_id:x}")
        self.server_id = server_id
        self.disk = SimulatedDisk(world.stream(f"disk {server_id}"), root)
        self.process: Process | None = None
        # Whether a bit on the disk has been flipped.
        self.is_spoiled = False
        # Whether the server has found corruption on its disk at startup and refused to run.
        self.is_damaged = False
        self._is_retired = False
        self.transmit = transmit
        self._world = world
        self._first_entries = first_entries
        self._machine = machine
        self._random = world.stream(f"server {server_id}")
        self._storage = StorageConfig(
            root, max_wals=2, max_snapshots=2, segment_bytes=world.options.segment_bytes
        )

    @property
    def is_gone(self) -> bool:
        """Whether the server will never run again."""
        return self.is_damaged or self._is_retired

    def start(self) -> None:
        """Start a process, unless one is running or the server is permanently gone."""
        if self.process is not None or self.is_gone:
            return
        world, disk = self._world, self.disk
        if world.clock.now > 0 and not world.is_healed and self._random.random() < 0.1:
            # Sometimes cut the power during recovery, after a few disk operations.
            disk.operations_left = self._random.randrange(8)
        try:
            storage, recovered = self._open()
        except PowerLoss:
            world.count("power lost during a start")
            disk.lose_power()
            return
        except OSError as error:
            world.trace(f"{self.server_id:x} does not start: {error.strerror}")
            disk.kill()
            return
        except (CorruptRecord, UnknownFormat, Unrecoverable) as error:
            if not self.is_spoiled:
                raise Unsafe(f"{self.server_id:x} cannot read its own files: {error}") from error
            world.trace(f"{self.server_id:x} finds damage on its disk")
            world.show(str(error))
            world.count("disks refused")
            self.is_damaged = True
            return
        disk.operations_left = None
        world.facts.started(self.server_id, recovered)
        world.trace(f"{self.server_id:x} starts with {recovered.hard_state}")
        world.count("starts")
        self.process = Process(world, self._config(), storage, recovered, self._machine, self)

    def stop(self, *, power: bool) -> None:
        """Kill the process. If `power` is true, also cut the power.

        If a write is in flight, some or all of it may still reach the disk.
        """
        process, disk = self.process, self.disk
        if process is None:
            return
        self._world.trace(f"{self.server_id:x} {'loses power' if power else 'is killed'}")
        writing = process.storage.writing
        if writing is not None and self._random.random() < 0.7:
            disk.operations_left = self._random.choice((0, 0, 0, 1, 2, 3, 5, 8))
            try:
                process.storage.disk.write_blocking(writing)
            except PowerLoss, OSError:
                pass
        self._end()
        if power:
            disk.lose_power()

    def retire(self) -> None:
        """Stop the process permanently, as a removed member does."""
        self._is_retired = True
        if self.process is not None:
            self._world.trace(f"{self.server_id:x} retires")
            self._end()

    def failed(self, process: Process, error: OSError) -> None:
        if process is self.process:
            if is_full(error):
                raise Unsafe(f"{self.server_id:x} ends because of a full disk: {error}") from error
            self._world.trace(f"{self.server_id:x} ends: {error.strerror}")
            self._world.count("ended by disk errors")
            self._end()

    def _end(self) -> None:
        assert self.process is not None, f"{self.server_id:x} is not running"
        self.process.end()
        self.process = None
        self.disk.kill()

    def _open(self) -> tuple[DiskStorage, Recovered]:
        if not DiskStorage.exists(self._storage, self.disk):
            storage = DiskStorage.create(self._storage, b"", self.disk)
            entries = self._first_entries
            if not entries:
                return storage, Recovered()
            # Mark the bootstrap entries as committed, because every initial server has them.
            hard_state = HardState(term=1, vote=0, commit=len(entries))
            storage.write_blocking(Write(hard_state, entries, None, []))
            storage.close()
        return DiskStorage.open(self._storage, self.disk)

    def _config(self) -> CoreConfig:
        options = self._world.options
        return CoreConfig(
            self.server_id,
            election_ticks=options.election_ticks,
            heartbeat_ticks=options.heartbeat_ticks,
            tick_seconds=options.tick_us / SECOND,
            max_append_bytes=options.max_append_bytes,
            max_inflight_messages=options.max_inflight_messages,
            max_apply_bytes=options.max_apply_bytes,
            max_uncommitted_bytes=max(options.max_uncommitted_bytes, options.max_append_bytes),
            pre_vote=options.pre_vote,
            check_quorum=options.check_quorum,
            probe_disk=options.probe_disk,
            election_pause_seconds=options.election_pause_us / SECOND,
        )
