"""Keeps an application's initial state, to reset the object if a server starts with it again."""

import os
import weakref
from collections.abc import Iterable, Iterator
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Final

_MAX_MEMORY_BYTES: Final = 1024 * 1024
_LENGTH_BYTES: Final = 8


class InitialState:
    """Chunks in memory or, if they are large, in an unnamed file that no crash leaves behind."""

    def __init__(self, chunks: Iterable[bytes], directory: Path | None) -> None:
        """Store the chunks. Raises OSError if that fails.

        Since /tmp may be in memory, the file is on the disk of `directory`, which need not exist.
        """
        places = () if directory is None else (directory, *directory.parents)
        place = next((str(path) for path in places if os.path.isdir(path)), None)
        self._file = file = SpooledTemporaryFile(_MAX_MEMORY_BYTES, dir=place)  # noqa: SIM115
        weakref.finalize(self, file.close)
        for chunk in chunks:
            if file.tell() + len(chunk) > _MAX_MEMORY_BYTES:
                file.rollover()
            file.write(len(chunk).to_bytes(_LENGTH_BYTES))
            file.write(chunk)
        file.flush()

    def read(self) -> Iterator[bytes]:
        self._file.seek(0)
        while length := self._file.read(_LENGTH_BYTES):
            yield self._file.read(int.from_bytes(length))
