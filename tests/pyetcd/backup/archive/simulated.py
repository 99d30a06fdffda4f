"""Runs the backups of a simulated cluster in virtual time, against storage that a test controls."""

import asyncio
import errno
import math
import tempfile
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self

from pyetcd.backup.archive.catalog import Backup, Catalog
from pyetcd.backup.archive.choice.best_copy import read_archive
from pyetcd.backup.archive.replay import Restored
from pyetcd.backup.archive.schedule import ScheduledBackups
from pyetcd.backup.errors import BackupError
from pyetcd.base.parsers.backup_location import S3Url
from pyetcd.config.backups import BackupConfig
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from raft import StorageConfig
from scripts.sim import Load
from scripts.sim.loop import ProcessLoop, running
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, propose


class Storage:
    """A `Location` in memory."""

    def __init__(self, name: str = "memory") -> None:
        self._name = name
        self.content: dict[str, bytes] = {}
        self.is_down = False
        self.uploads = 0
        self.announced_sizes: dict[str, int] = {}
        self.room_for_backups = math.inf

    def __str__(self) -> str:
        return self._name

    def copy(self, name: str, without: Container[str] = ()) -> Storage:
        copy = Storage(name)
        copy.content = {file: data for file, data in self.content.items() if file not in without}
        return copy

    def files(self, folder: str = "", after: str = "") -> dict[str, int]:
        self.check()
        paths = {Path(name): len(data) for name, data in self.content.items()}
        return {
            path.name: size
            for path, size in paths.items()
            if path.parent == Path(folder) and path.name > after
        }

    def folders(self, folder: str) -> list[str]:
        return sorted(
            {name.split("/")[1] for name in self.content if name.startswith(f"{folder}/")}
        )

    def read(self, name: str, offset: int, size: int) -> bytes:
        self.check()
        return self.content[name][offset : offset + size]

    @contextmanager
    def local_copy(self, name: str) -> Iterator[Path]:
        if name not in self.content:
            raise FileNotFoundError(name)
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "copy")
            path.write_bytes(self.content[name])
            yield path

    def upload(self, name: str, size: int, reserve: int) -> _Upload:
        if name.endswith(".db") and len(self.files()) >= self.room_for_backups:
            raise BackupError("the disk is full")
        self.uploads += 1
        self.announced_sizes[name] = size
        return _Upload(self, name)

    def delete(self, name: str) -> None:
        self.check()
        self.content.pop(name, None)

    def delete_folder(self, folder: str) -> None: ...

    def delete_abandoned(self, before: float) -> None: ...

    def check(self) -> None:
        if self.is_down:
            raise OSError(errno.EIO, "The storage is down")

    @property
    def backups(self) -> list[Backup]:
        return [backup for history in Catalog(self).read().histories for backup in history]

    @property
    def backup_files(self) -> dict[str, bytes]:
        """The content without the markers, which members replace at every start."""
        return {name: data for name, data in self.content.items() if "markers/" not in name}

    @property
    def changes(self) -> list[str]:
        return sorted(name for name in self.content if name.endswith(".changes"))

    def restore(self, moment: float = math.inf, start: str = "") -> Restored:
        return read_archive(self, moment, start=start)


def flip(storage: Storage, name: str) -> None:
    """Damage a file in a way that only its checksum reveals."""
    data = storage.content[name]
    storage.content[name] = data[:-1] + bytes([data[-1] ^ 1])


class _Upload:
    def __init__(self, storage: Storage, name: str) -> None:
        self._storage, self._name, self._data = storage, name, b""

    def write(self, data: bytes) -> None:
        self._storage.check()
        self._data += data

    def commit(self) -> None:
        self._storage.check()
        self._storage.content[self._name] = self._data

    def abort(self) -> None: ...


class _Worker:
    """A `Worker` whose jobs take virtual time."""

    def __init__(self) -> None:
        self.seconds = 0.01

    async def run(self, job: Callable[[], Any]) -> Any:
        await asyncio.sleep(self.seconds)
        return job()

    def clean_up(self, job: Callable[[], object]) -> None:
        job()


class BackedUpCluster(SimulatedCluster):
    """Members that save backups to `storage`, or with `is_shared=False`, each to its own."""

    def __init__(
        self,
        servers: int = 3,
        *,
        storage: Storage | None = None,
        is_shared: bool = True,
        interval: float = 100,
        max_files: int = 24,
        changes: float = 1,
        snapshot_count: int = 1000,
        data: StorageConfig | None = None,
        is_bucket: bool = False,
        **options: Any,
    ) -> None:
        super().__init__(servers, load=Load(snapshot_count=snapshot_count), **options)
        self.storage = storage or Storage()
        self.storages = {
            server_id: self.storage if is_shared else Storage() for server_id in self.servers
        }
        self.config = BackupConfig(
            S3Url("bucket", "") if is_bucket else Path(), interval, max_files, 7, 4, changes
        )
        # The directories that stand for the members' own files
        self._data = data
        self._backups: dict[SimulatedMember, ScheduledBackups] = {}
        # For full backups, and for changes
        self.workers: dict[SimulatedMember, list[_Worker]] = {}
        self._writes = 0
        self._start_backups()
        self.run(0.5)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        # The loop of a simulated process never runs again, so it cannot cancel its tasks.
        for member, backups in self._backups.items():
            with running(ProcessLoop(self.world, member.process)):
                for task in backups._tasks:
                    task._log_destroy_pending = False
                    with suppress(Exception):
                        task.get_coro().close()

    def restart(self) -> None:
        super().restart()
        self._start_backups()

    @property
    def now(self) -> float:
        """The time on the leader's clock."""
        return self.leader.clock.now() / 1e9

    def metric(self, member: SimulatedMember, name: str) -> float:
        metrics = {metric.name: metric for metric in self._backups[member].metrics()}
        ((_, value),) = metrics[f"pyetcd_backup_{name}"].rows
        return value

    def finish(self, member: SimulatedMember) -> None:
        """Begin to stop a member's backups, as a clean shutdown does."""
        with running(loop := ProcessLoop(self.world, member.process)):
            loop.create_task(self._backups[member].finish())

    def write(self, seconds: float, size: int = 1) -> None:
        """Put five new keys a second."""
        for _ in range(round(seconds * 5)):
            self._writes += 1
            propose(self.leader, PutRequest(b"k%d" % self._writes, b"v" * size))
            self.run(0.2)

    def content(self) -> object:
        return content_of(self.leader.state, self.leader.v3_state)

    def _start_backups(self) -> None:
        for member in self.running():
            if member not in self._backups:
                self.workers[member] = [_Worker(), _Worker()]
                storage = self.storages[member.process.server_id]
                new_worker = iter(self.workers[member]).__next__
                with running(ProcessLoop(self.world, member.process)):
                    backups = ScheduledBackups(
                        self.config,
                        member.server,
                        member.v3_state,
                        storage,
                        new_worker,
                        storage=self._data,
                    )
                    backups.start()
                self._backups[member] = backups


def content_of(v2: V2State, v3: V3State) -> object:
    """Return everything that a client could observe, in a comparable form."""
    store = v3.store
    revisions = range(max(store.compact_revision, 2), store.revision + 1)
    origins = [v3.revision_times.origin_of(revision) for revision in revisions]
    users = dict(v3.auth.users), dict(v3.auth.roles)
    return b"".join(store.capture()), origins, users, b"".join(v2.capture())


def restored_content(restored: Restored) -> object:
    return content_of(*restored.data[1:])
