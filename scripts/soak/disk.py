"""A faulty disk for a member; see `start.py`.

A file with a `Plan` controls the faults, and can change while the member runs. All file operations
of the storage use this module. So it can simulate a power loss, which loses unflushed data, keeps
only a part of the current write, and kills the process.
"""

import errno
import json
import os
import pickle
import random
import signal
import threading
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Final, NoReturn

from raft.sim.disk import PowerLoss, SimulatedDisk
from raft.storage import disk as storage
from raft.storage.filesystem import DiskFiles

# The kernel copies pages as a whole.
PAGE: Final = 4096


@dataclass(slots=True)
class Plan:
    """The faults of the disk."""

    seed: int = 0
    # The duration of each flush in seconds.
    slowest: float = 0.0
    fastest: float = 0.0
    # Whether flushes wait until the plan changes.
    hangs: bool = False
    # The operation that fails ("write" or "flush"), after `after` successful ones.
    fails: str = ""
    after: int = 0
    # The number of operations before a power loss; 0 for none.
    power_loss: int = 0
    # Whether files cannot grow.
    full: bool = False

    def write(self, path: Path) -> None:
        """Activate the plan."""
        fresh = path.with_suffix(".new")
        fresh.write_text(json.dumps(asdict(self)))
        fresh.rename(path)


class FaultyFiles(DiskFiles):
    """Real files, which fail as planned.

    While a plan has a power loss or a full disk, a simulated disk has the same files, and decides
    what is possible and what is lost.
    """

    def __init__(self, plan_path: Path, die: Callable[[], NoReturn]) -> None:
        """`die` must end the process at once."""
        self._plan_path = plan_path
        self._plan = Plan()
        self._stamp = 0
        self._die = die
        self._random = random.Random(0)
        self._lock = threading.RLock()
        # Open files by their descriptors.
        self._paths: dict[int, Path] = {}
        self._simulated: SimulatedDisk | None = None
        # What the simulated disk has: directories, and its own descriptors of open files.
        self._directories: list[Path] = []
        self._descriptors: dict[int, int] = {}
        self._lost_path = plan_path.with_suffix(".lost")
        self._end_power_loss()

    def create(self, path: Path) -> int:
        with self._lock:
            descriptor: int = self._do("write", "create", path)
            self._paths[descriptor] = path
            return descriptor

    def open(self, path: Path) -> int:
        with self._lock:
            descriptor = super().open(path)
            self._paths[descriptor] = path
            return descriptor

    def allocate(self, descriptor: int, size: int) -> None:
        self._do("", "allocate", descriptor, size)

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        self._do("write", "write", descriptor, data, offset)

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        if (plan := self._look()).slowest or plan.hangs:
            # If the process is killed during the wait, only the first page was written.
            super().write(descriptor, data[: PAGE - offset % PAGE], offset)
            self._wait()
        self._do("write, flush", "write_durably", descriptor, data, offset)

    def flush(self, descriptor: int) -> None:
        self._do("flush", "flush", descriptor)
        self._wait()

    def close(self, descriptor: int) -> None:
        with self._lock:
            self._paths.pop(descriptor, None)
            self._descriptors.pop(descriptor, None)
            super().close(descriptor)

    def rename(self, source: Path, target: Path) -> None:
        with self._lock:
            self._do("write", "rename", source, target)
            self._paths = {
                descriptor: target if at == source else at for descriptor, at in self._paths.items()
            }

    def remove(self, path: Path) -> None:
        self._do("write", "remove", path)

    def flush_directory(self, path: Path) -> None:
        self._do("flush", "flush_directory", path)

    def _do(self, kinds: str, name: str, file: Path | int, *rest: Any) -> Any:
        """Carry out an operation, unless the plan says that it fails."""
        with self._lock:
            plan = self._look()
            if plan.fails and plan.fails in kinds:
                plan.after -= 1
                if plan.after < 0:
                    raise OSError(errno.EIO, os.strerror(errno.EIO))
            if plan.full or plan.power_loss:
                self._simulate(plan, name, file, *rest)
            else:
                self._simulated = None
            return getattr(super(), name)(file, *rest)

    # ------------------------------------------------------------------------ the simulated disk

    def _simulate(self, plan: Plan, name: str, file: Path | int, *rest: Any) -> None:
        """Carry out an operation on the simulated disk. Raises OSError."""
        if self._simulated is None:
            self._simulated = SimulatedDisk(self._random, self._plan_path.with_suffix(".none"))
            self._directories, self._descriptors = [], {}
        simulated = self._simulated
        path = file if isinstance(file, Path) else self._paths[file]
        self._copy(simulated, path if name == "flush_directory" else path.parent)
        if isinstance(file, int):
            if file not in self._descriptors:
                self._descriptors[file] = simulated.open(path)
            file = self._descriptors[file]
        if plan.power_loss == 1:
            simulated.operations_left = 0
        elif plan.power_loss:
            plan.power_loss -= 1
        simulated.is_full = plan.full
        try:
            getattr(simulated, name)(file, *rest)
        except PowerLoss:
            self._lose_power(simulated)
        finally:
            simulated.is_full = False

    def _copy(self, simulated: SimulatedDisk, directory: Path) -> None:
        """Copy the files of a directory, unless that was done."""
        if directory not in self._directories:
            self._directories.append(directory)
            simulated.make_directory(directory)
            for path in directory.iterdir():
                if path.is_file():
                    descriptor = simulated.create(path)
                    simulated.write_durably(descriptor, path.read_bytes(), 0)
            simulated.flush_directory(directory)

    def _lose_power(self, simulated: SimulatedDisk) -> NoReturn:
        """Save what a power loss leaves of each file, and end the process."""
        lost: dict[Path, bytes | None] = {}
        for directory in self._directories:
            lost |= dict.fromkeys(simulated.list_directory(directory))
        simulated.lose_power()
        for directory in self._directories:
            lost |= {path: simulated.read(path) for path in simulated.list_directory(directory)}
        fresh = self._lost_path.with_suffix(".new")
        fresh.write_bytes(pickle.dumps(lost))
        fresh.rename(self._lost_path)
        self._die()

    def _end_power_loss(self) -> None:
        """Leave of the files what an earlier process has saved. Only now, as it can be killed."""
        if self._lost_path.exists():
            for path, content in pickle.loads(self._lost_path.read_bytes()).items():
                path.unlink(missing_ok=True)
                if content is not None:
                    path.write_bytes(content)
            self._lost_path.unlink()

    # -------------------------------------------------------------------------------- the plan

    def _look(self) -> Plan:
        """Return the current plan."""
        try:
            stamp = os.stat(self._plan_path).st_mtime_ns
        except FileNotFoundError:
            self._plan, self._stamp = Plan(), 0
            return self._plan
        if stamp != self._stamp:
            self._stamp = stamp
            self._plan = Plan(**json.loads(self._plan_path.read_text()))
            self._random.seed(self._plan.seed)
        return self._plan

    def _wait(self) -> None:
        """Extend a flush."""
        # Not time.sleep: libfaketime breaks the system call that it makes.
        while (plan := self._look()).hangs:
            threading.Event().wait(0.05)
        if plan.slowest:
            threading.Event().wait(self._random.uniform(plan.fastest, plan.slowest))


def _die() -> NoReturn:
    os.kill(os.getpid(), signal.SIGKILL)
    raise AssertionError("unreachable")


def install(plan_path: Path) -> None:
    """Use a faulty disk for all storage of this process."""
    files = FaultyFiles(plan_path, _die)

    class Shared(type):
        """Storage both calls `DiskFiles` for its default files, and tests for instances of it."""

        def __call__(cls) -> FaultyFiles:
            return files

        def __instancecheck__(cls, instance: object) -> bool:
            return isinstance(instance, DiskFiles)

    vars(storage)["DiskFiles"] = Shared("DiskFiles", (), {})
