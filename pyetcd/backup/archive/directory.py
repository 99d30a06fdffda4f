"""Stores backups in a directory."""

import os
import shutil
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path
from typing import Final

from pyetcd.backup.errors import NotEnoughSpace
from pyetcd.base.system import probe
from pyetcd.base.system.files import Replacement, flush_directory, flush_file, remove
from pyetcd.server.startup.data_dir import UNFINISHED

# How many bytes are written between fsyncs. We sync as we go because a single large fsync at the
# end of a backup would delay writes to the Raft log.
_FLUSH_BYTES: Final = 1024 * 1024


class Directory:
    """A `Location` that never creates its root directory, so that a missing mount is an error."""

    def __init__(self, path: Path, writer: str = "") -> None:
        self.path = path
        self._writer = writer

    def __str__(self) -> str:
        return str(self.path)

    def files(self, folder: str = "", after: str = "") -> dict[str, int]:
        sizes = {}
        for entry in self._entries(folder):
            with suppress(FileNotFoundError):  # Another member may have just deleted the file.
                if entry.name > after and entry.is_file():
                    sizes[entry.name] = entry.stat().st_size
        return sizes

    def folders(self, folder: str) -> list[str]:
        return [entry.name for entry in self._entries(folder) if entry.is_dir()]

    def read(self, name: str, offset: int, size: int) -> bytes:
        with (self.path / name).open("rb") as file:
            file.seek(offset)
            return file.read(size)

    def local_copy(self, name: str) -> AbstractContextManager[Path]:
        return nullcontext(self.path / name)

    def upload(self, name: str, size: int, reserve: int) -> _Upload:
        path = self.path / name
        # Use a fixed temporary name, so that the next upload reclaims anything left by a crash.
        unfinished = path.with_name(self._writer + UNFINISHED)
        remove(unfinished)
        free = shutil.disk_usage(self.path).free
        if free < size + reserve:
            needed = f"the file needs {size / 1e6:.1f} MB"
            if megabytes := round(reserve / 1e6, 1):
                needed += f", and {megabytes} MB must stay free for the member's next files"
            raise NotEnoughSpace(
                f"the disk has {free / 1e6:.1f} MB left, but {needed}; backups are paused until you"
                " free some space or use a larger disk"
            )
        for folder in reversed(Path(name).parents[:-1]):
            with suppress(FileExistsError):
                (self.path / folder).mkdir(mode=0o700)
                flush_directory((self.path / folder).parent)
        return _Upload(path, unfinished)

    def delete(self, name: str) -> None:
        remove(self.path / name)

    def delete_folder(self, folder: str) -> None:
        with suppress(FileNotFoundError):
            (self.path / folder).rmdir()

    def delete_abandoned(self, before: float) -> None:
        cluster = self._writer.partition("-")[0]
        for path in probe.visible(self.path, f"{cluster}-*{UNFINISHED}"):
            with suppress(FileNotFoundError):  # Another member may have just finished this upload.
                if path.stat().st_mtime < before:
                    remove(path)

    def _entries(self, folder: str) -> Iterator[os.DirEntry[str]]:
        try:
            with os.scandir(self.path / folder) as entries:
                yield from entries
        except FileNotFoundError:
            self.path.stat()  # Subfolders are created on demand, but the root must exist.


class _Upload(Replacement):
    _unflushed = 0

    def write(self, data: bytes) -> None:
        self.file.write(data)
        self._unflushed += len(data)
        if self._unflushed >= _FLUSH_BYTES:
            flush_file(self.file)
            self._unflushed = 0
