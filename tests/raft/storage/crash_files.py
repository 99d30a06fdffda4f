"""Records file operations, and creates the files that a power loss can leave after each of them.

`Disk` replays the operations and knows the flushed data. `Disk.lay_out` writes a directory with
all flushed data and a part of the rest. Files lose whole sectors, and directories lose their last
changes.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from raft.storage.filesystem import DiskFiles

SECTOR = 512


class RecordingFiles(DiskFiles):
    """Real files. `operations` lists all operations, and the notes of the test."""

    def __init__(self) -> None:
        self.operations: list[tuple[object, ...]] = []

    def note(self, step: int) -> None:
        """Note that a step of the test is confirmed."""
        self.operations.append(("note", step))

    def create(self, path: Path) -> int:
        descriptor = super().create(path)
        self.operations.append(("create", descriptor, path))
        return descriptor

    def open(self, path: Path) -> int:
        descriptor = super().open(path)
        self.operations.append(("open", descriptor, path))
        return descriptor

    def allocate(self, descriptor: int, size: int) -> None:
        super().allocate(descriptor, size)
        self.operations.append(("allocate", descriptor, size))

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        super().write(descriptor, data, offset)
        self.operations.append(("write", descriptor, data, offset))

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        super().write(descriptor, data, offset)
        self.operations.append(("write", descriptor, data, offset))
        self.operations.append(("flush", descriptor))

    def flush(self, descriptor: int) -> None:
        self.operations.append(("flush", descriptor))

    def rename(self, source: Path, target: Path) -> None:
        super().rename(source, target)
        self.operations.append(("rename", source, target))

    def remove(self, path: Path) -> None:
        super().remove(path)
        self.operations.append(("remove", path))

    def make_directory(self, path: Path) -> None:
        super().make_directory(path)
        self.operations.append(("make_directory", path))

    def flush_directory(self, path: Path) -> None:
        self.operations.append(("flush_directory", path))


class UnflushedFiles(DiskFiles):
    """Real files without flushes, for tests without crashes."""

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        self.write(descriptor, data, offset)

    def flush(self, descriptor: int) -> None:
        pass

    def flush_directory(self, path: Path) -> None:
        pass


@dataclass
class _File:
    durable: bytes = b""
    # The data and offset of each unflushed write. An allocation is a write of zeros.
    volatile: list[tuple[bytes, int]] = field(default_factory=list)

    def content(self, keep: Keep) -> bytes:
        content = bytearray(self.durable)
        for data, offset in self.volatile:
            if keep.all:
                _put(content, data, offset)
                continue
            at = offset
            while at < offset + len(data):
                stop = min(at - at % SECTOR + SECTOR, offset + len(data))
                if keep.sector():
                    _put(content, data[at - offset : stop - offset], at)
                at = stop
        return bytes(content)


def _put(content: bytearray, data: bytes, offset: int) -> None:
    content.extend(bytes(max(0, offset + len(data) - len(content))))
    content[offset : offset + len(data)] = data


@dataclass
class _Directory:
    durable: dict[str, _File | _Directory] = field(default_factory=dict)
    # Each change is a list of names with their new files, or None. A rename changes two names.
    volatile: list[list[tuple[str, _File | _Directory | None]]] = field(default_factory=list)

    def names(self, keep: Keep) -> dict[str, _File | _Directory]:
        names = dict(self.durable)
        for change in self.volatile[: keep.names(len(self.volatile))]:
            for name, what in change:
                if what is None:
                    del names[name]
                else:
                    names[name] = what
        return names


class Keep:
    """Decides which unflushed data survives."""

    def __init__(self, seed: int) -> None:
        """Seed 0 keeps nothing, seed 1 everything, and any other seed a random part."""
        self._seed = seed
        self._random = Random(seed)

    @property
    def all(self) -> bool:
        return self._seed == 1

    def sector(self) -> bool:
        """Return whether the next sector survives."""
        return self._seed > 1 and self._random.random() < 0.5

    def names(self, count: int) -> int:
        """Return how many of `count` changes of names survive."""
        return self._seed * count if self._seed < 2 else self._random.randint(0, count)


EVERYTHING = Keep(1)


class Disk:
    """The flushed and unflushed content of `root`."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._top = _Directory()
        self._open: dict[int, _File] = {}

    def do(self, operation: tuple[object, ...]) -> None:
        """Replay an operation."""
        match operation:
            case ("create", int(descriptor), Path() as path):
                self._open[descriptor] = file = _File()
                self._directory(path.parent).volatile.append([(path.name, file)])
            case ("open", int(descriptor), Path() as path):
                found = self._find(path)
                assert isinstance(found, _File)
                self._open[descriptor] = found
            case ("allocate", int(descriptor), int(size)):
                self._open[descriptor].volatile.append((bytes(size), 0))
            case ("write", int(descriptor), bytes(data), int(offset)):
                self._open[descriptor].volatile.append((data, offset))
            case ("flush", int(descriptor)):
                file = self._open[descriptor]
                file.durable = file.content(EVERYTHING)
                file.volatile = []
            case ("rename", Path() as source, Path() as target):
                change = [(source.name, None), (target.name, self._find(source))]
                self._directory(target.parent).volatile.append(change)
            case ("remove", Path() as path):
                self._directory(path.parent).volatile.append([(path.name, None)])
            case ("make_directory", Path() as path):
                self._directory(path.parent).volatile.append([(path.name, _Directory())])
            case ("flush_directory", Path() as path):
                if path != self._root.parent:
                    directory = self._directory(path)
                    directory.durable = directory.names(EVERYTHING)
                    directory.volatile = []
            case _:
                assert operation[0] == "note", operation

    def _find(self, path: Path) -> _File | _Directory:
        found: _File | _Directory = self._top
        for name in path.relative_to(self._root).parts:
            assert isinstance(found, _Directory)
            found = found.names(EVERYTHING)[name]
        return found

    def _directory(self, path: Path) -> _Directory:
        found = self._find(path)
        assert isinstance(found, _Directory)
        return found

    def lay_out(self, into: Path, keep: Keep) -> None:
        """Create the directory that a power loss would leave now."""
        self._lay_out(self._top, into, keep)

    def _lay_out(self, directory: _Directory, into: Path, keep: Keep) -> None:
        into.mkdir()
        for name, what in directory.names(keep).items():
            if isinstance(what, _File):
                (into / name).write_bytes(what.content(keep))
            else:
                self._lay_out(what, into / name, keep)


def cuts(operations: list[tuple[object, ...]], root: Path) -> Iterator[tuple[int, Disk]]:
    """Yield the last confirmed step and the disk, at first and after each operation."""
    disk = Disk(root)
    confirmed = 0
    yield confirmed, disk
    for operation in operations:
        disk.do(operation)
        if operation[0] == "note":
            confirmed = int(str(operation[1]))
        yield confirmed, disk
