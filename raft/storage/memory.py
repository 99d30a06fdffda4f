"""An in-memory file system, for servers that do not need a disk."""

import errno
import io
import secrets
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import BinaryIO, Final

# Directories that exist from the start.
_ROOTS: Final = (Path(), Path("/"))


@dataclass(slots=True, eq=False, repr=False)
class _File:
    """The contents of a file. Trailing zeros are not stored."""

    content: bytearray = field(default_factory=bytearray)
    size: int = 0
    is_locked: bool = False

    def read(self) -> bytes:
        return bytes(self.content) + bytes(self.size - len(self.content))


class MemoryFiles:
    """An in-memory implementation of `raft.storage.filesystem.Files`.

    The files last as long as this object, so a server can be restarted from them.
    """

    def __init__(self) -> None:
        self._files: dict[Path, _File] = {}
        self._directories: set[Path] = set(_ROOTS)
        self._open: dict[int, _File] = {}
        self._descriptors = count(1)

    def read(self, path: Path) -> bytes:
        return self._find(path).read()

    def open_for_reading(self, path: Path) -> BinaryIO:
        return io.BytesIO(self.read(path))

    def list_directory(self, path: Path) -> list[Path]:
        return [found for found in list(self._files) if found.parent == path]

    def is_directory(self, path: Path) -> bool:
        return path in self._directories

    def may_be_new(self, path: Path) -> bool:
        return False

    def is_same(self, path: Path, other: Path) -> bool:
        return path == other

    def lock(self, path: Path) -> int:
        return self._describe(self._files.setdefault(path, _File()), path)

    def draw_salt(self) -> int:
        return secrets.randbits(32)

    def create(self, path: Path) -> int:
        file = self._files[path] = _File()
        return self._describe(file, path)

    def open(self, path: Path) -> int:
        return self._describe(self._find(path), path)

    def allocate(self, descriptor: int, size: int) -> None:
        self._open[descriptor].size = size

    def write(self, descriptor: int, data: bytes, offset: int) -> None:
        file = self._open[descriptor]
        content = file.content
        if offset > len(content):
            content.extend(bytes(offset - len(content)))
        content[offset : offset + len(data)] = data
        file.size = max(file.size, len(content))

    def write_durably(self, descriptor: int, data: bytes, offset: int) -> None:
        self.write(descriptor, data, offset)

    def flush(self, descriptor: int) -> None:
        pass

    def close(self, descriptor: int) -> None:
        self._open.pop(descriptor).is_locked = False

    def rename(self, source: Path, target: Path) -> None:
        self._files[target] = self._files.pop(source)

    def remove(self, path: Path) -> None:
        del self._files[path]

    def make_directory(self, path: Path) -> None:
        self._directories.add(path)

    def flush_directory(self, path: Path) -> None:
        pass

    def _find(self, path: Path) -> _File:
        file = self._files.get(path)
        if file is None:
            raise FileNotFoundError(errno.ENOENT, "no such file in memory", str(path))
        return file

    def _describe(self, file: _File, path: Path) -> int:
        """Lock a file and return a descriptor. Raises BlockingIOError if it is already locked."""
        if file.is_locked:
            raise BlockingIOError(errno.EWOULDBLOCK, "in use by another server", str(path))
        file.is_locked = True
        descriptor = next(self._descriptors)
        self._open[descriptor] = file
        return descriptor
