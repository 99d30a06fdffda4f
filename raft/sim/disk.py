"""An in-memory disk that can lose power, fail, fill up and flip bits.

A power loss can drop unflushed sectors and the most recent unflushed directory changes. Killing a
process loses nothing.
"""

import errno
import io
import random
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, Final

SECTOR: Final = 512


class PowerLoss(Exception):
    """The server lost power during an operation."""


@dataclass(slots=True)
class _File:
    # The contents that reads return, including unflushed writes.
    content: bytearray = field(default_factory=bytearray)
    durable: bytearray = field(default_factory=bytearray)
    # The offset and size of each unflushed write.
    dirty: list[tuple[int, int]] = field(default_factory=list)

    def settle(self, offset: int, size: int) -> None:
        _put(self.durable, self.content[offset : offset + size], offset)


@dataclass(slots=True)
class _Directory:
    names: dict[str, _File] = field(default_factory=dict)
    durable: dict[str, _File] = field(default_factory=dict)
    # The unflushed operations, in order. Each is a list of (name, file) updates that take effect
    # atomically, such as the two halves of a rename. If `file` is None, the name is removed.
    dirty: list[list[tuple[str, _File | None]]] = field(default_factory=list)

    def change(self, *names: tuple[str, _File | None]) -> None:
        _rename(self.names, list(names))
        self.dirty.append(list(names))


class SimulatedDisk:
    """Implements `raft.storage.filesystem.Files` for one server."""

    def __init__(self, rng: random.Random, root: Path) -> None:
        """Create a disk that contains only the empty directory `root`."""
        self._random = rng
        self._directories: dict[Path, _Directory] = {root: _Directory()}
        self._open: dict[int, _File] = {}
        self._locks: dict[int, Path] = {}
        self._next_descriptor = 3
        # How many more modifying operations succeed before power is lost, or None for no limit.
        self.operations_left: int | None = None
        # Whether the next write or flush fails with EIO.
        self.is_broken = False
        # Whether creating or growing a file fails with ENOSPC.
        self.is_full = False
        # The capacity of the disk, or 0 for unlimited.
        self.size_bytes = 0

    # --------------------------------------------------------------------------------- faults

    def lose_power(self) -> None:
        """Simulate a power loss, which discards a random subset of the unflushed changes."""
        kept = self._random.choice((0.0, 0.5, 0.9, 1.0))
        for directory in self._directories.values():
            changes = directory.dirty
            survivors = sum(self._random.random() < kept for _ in changes)
            for change in changes[:survivors]:
                _rename(directory.durable, change)
            directory.names = dict(directory.durable)
            directory.dirty = []
        for directory in self._directories.values():
            for file in directory.names.values():
                for offset, size in file.dirty:
                    self._keep_sectors(file, offset, size, kept)
                file.dirty = []
                file.content = bytearray(file.durable)
        self.kill()

    def kill(self) -> None:
        """Release a killed process's files and locks, and cancel any pending power loss or EIO."""
        self._open.clear()
        self._locks.clear()
        self.operations_left = None
        self.is_broken = False

    def flip_bit(self) -> str:
        """Flip a random bit and return its location, or "" if there is no data."""
        files = [
            (path / name, file)
            for path, directory in self._directories.items()
            for name, file in directory.names.items()
            if file.durable.strip(b"\0")
        ]
        if not files:
            return ""
        path, file = self._random.choice(files)
        size = len(file.durable.rstrip(b"\0"))
        # Pick a position in the data, near the end of the data, or anywhere in the file.
        begin, end = self._random.choice(
            ((0, size), (max(0, size - 100), size), (0, len(file.durable)))
        )
        offset, bit = self._random.randrange(begin, end), self._random.randrange(8)
        file.durable[offset] ^= 1 << bit
        file.content = bytearray(file.durable)
        return f"{path} bit {offset}.{bit}"

    def _keep_sectors(self, file: _File, offset: int, size: int, kept: float) -> None:
        at, end = offset, offset + size
        while at < end:
            stop = min(at - at % SECTOR + SECTOR, end)
            if kept == 1.0 or self._random.random() < kept:
                file.settle(at, stop - at)
            at = stop

    def _operate(self, *, grows: bool = False, new_bytes: int = 0) -> None:
        """Count an operation that modifies the disk, and raise PowerLoss or ENOSPC if due."""
        if self.operations_left is not None:
            if self.operations_left == 0:
                raise PowerLoss
            self.operations_left -= 1
        grows = grows or new_bytes > 0
        if grows and (self.is_full or self._lacks(new_bytes)):
            raise OSError(errno.ENOSPC, "no space left on device")

    def _lacks(self, new_bytes: int) -> bool:
        if not self.size_bytes:
            return False
        files = [
            file for directory in self._directories.values() for file in directory.names.values()
        ]
        return sum(len(file.content) for file in files) + new_bytes > self.size_bytes

    # ------------------------------------------------------------------------------- reading

    def read(self, path: Path) -> bytes:
        return bytes(self._find(path).content)

    def open_for_reading(self, path: Path) -> BinaryIO:
        return io.BytesIO(self._find(path).content)

    def list_directory(self, path: Path) -> list[Path]:
        directory = self._directories.get(path)
        return [path / name for name in directory.names] if directory else []

    def is_directory(self, path: Path) -> bool:
        return path in self._directories

    def may_be_new(self, path: Path) -> bool:
        return path in self._directories

    def is_same(self, path: Path, other: Path) -> bool:
        return path == other

    def lock(self, path: Path) -> int:
        if path in self._locks.values():
            raise BlockingIOError(errno.EWOULDBLOCK, "locked", str(path))
        names = self._directory(path.parent)
        if path.name not in names.names:
            names.change((path.name, _File()))
        descriptor = self._describe(names.names[path.name])
        self._locks[descriptor] = path
        return descriptor

    def draw_salt(self) -> int:
        return self._random.getrandbits(32)

    # -------------------------------------------------------------------------------- writing

    def create(self, path: Path) -> int:
        self._operate(grows=True)
        directory = self._directory(path.parent)
        if path.name in directory.names:
            raise FileExistsError(errno.EEXIST, "file exists", str(path))
        file = _File()
        directory.change((path.name, file))
        return self._describe(file)

    def open(self, path: Path) -> int:
        return self._describe(self._find(path))

    def allocate(self, descriptor: int, size: int) -> None:
        self._operate(grows=True, new_bytes=size)
        self._write(self._open[descriptor], bytes(size), 0)

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        file = self._open[descriptor]
        self._operate(new_bytes=offset + len(data) - len(file.content))
        self._write(file, data, offset)
        if self.is_broken:
            self._fail(file)

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        file = self._open[descriptor]
        if self.operations_left == 0:
            self._write(file, data, offset)  # Some sectors may survive the coming power loss.
        self._operate(new_bytes=offset + len(data) - len(file.content))
        if self.is_broken:
            self._write(file, data, offset)
            self._fail(file)
        _put(file.content, data, offset)
        file.settle(offset, len(data))

    def flush(self, descriptor: int) -> None:
        self._operate()
        file = self._open[descriptor]
        if self.is_broken:
            self._fail(file)
        for offset, size in file.dirty:
            file.settle(offset, size)
        file.dirty = []

    def close(self, descriptor: int) -> None:
        self._open.pop(descriptor, None)
        self._locks.pop(descriptor, None)

    def rename(self, source: Path, target: Path) -> None:
        self._operate()
        directory = self._directory(source.parent)
        directory.change((target.name, self._find(source)), (source.name, None))

    def remove(self, path: Path) -> None:
        self._operate()
        self._find(path)
        self._directory(path.parent).change((path.name, None))

    def make_directory(self, path: Path) -> None:
        self._operate(grows=True)
        # For simplicity, a new directory is durable immediately. This matters little, because the
        # storage layer syncs each new directory's parent before it writes any data.
        self._directories[path] = _Directory()

    def flush_directory(self, path: Path) -> None:
        if path not in self._directories:
            return
        self._operate()
        directory = self._directories[path]
        directory.durable = dict(directory.names)
        directory.dirty = []

    # -------------------------------------------------------------------------------- helpers

    def _fail(self, file: _File) -> None:
        """Raise EIO and drop some unflushed data, as the kernel does after a failed flush."""
        for offset, size in file.dirty:
            self._keep_sectors(file, offset, size, 0.5)
        file.dirty = []
        file.content = bytearray(file.durable)
        raise OSError(errno.EIO, "input/output error")

    def _write(self, file: _File, data: bytes, offset: int) -> None:
        _put(file.content, data, offset)
        file.dirty.append((offset, len(data)))

    def _describe(self, file: _File) -> int:
        self._next_descriptor += 1
        self._open[self._next_descriptor] = file
        return self._next_descriptor

    def _directory(self, path: Path) -> _Directory:
        found = self._directories.get(path)
        if found is None:
            raise FileNotFoundError(errno.ENOENT, "no such directory", str(path))
        return found

    def _find(self, path: Path) -> _File:
        found = self._directory(path.parent).names.get(path.name)
        if found is None:
            raise FileNotFoundError(errno.ENOENT, "no such file", str(path))
        return found


def _put(content: bytearray, data: bytes | bytearray, offset: int) -> None:
    missing = offset + len(data) - len(content)
    if missing > 0:
        content.extend(bytes(missing))
    content[offset : offset + len(data)] = data


def _rename(names: dict[str, _File], change: list[tuple[str, _File | None]]) -> None:
    for name, file in change:
        if file is None:
            names.pop(name, None)
        else:
            names[name] = file
