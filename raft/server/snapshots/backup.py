"""Backs up a running `Server`'s snapshot, and bootstraps new clusters from such a backup."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import BinaryIO, Final
from zlib import crc32

from raft.codec import DecodeError, pack
from raft.errors import InvalidRequest
from raft.server.state.replicated_state import SnapshotHeader, decode_urls, encode_urls
from raft.storage.disk import DiskStorage
from raft.storage.filesystem import DiskFiles, Files
from raft.storage.snapshots import Snapshots, read_snapshot
from raft.types import Configuration, StepSize

_PIECE_BYTES: Final[StepSize] = 1024 * 1024


def copy_newest_snapshot(files: Files, directory: Path, target: Path) -> None:
    """Atomically copy the newest snapshot to `target`.

    Raises InvalidRequest if there is no snapshot, and OSError if the copy fails.
    """
    paths = Snapshots(files, directory).list_files()
    if not paths:
        raise InvalidRequest(
            "this server has no state yet: add it to a cluster first, or copy from another server"
        )
    incomplete = target.with_name(f"{target.name}.tmp")
    try:
        with files.open_for_reading(paths[0]) as source, _create(incomplete) as copy:
            while piece := source.read(_PIECE_BYTES):
                copy.write(piece)
            copy.flush()
            DiskFiles().flush(copy.fileno())
        DiskFiles().rename(incomplete, target)
    except OSError:
        incomplete.unlink(missing_ok=True)  # Free the space, in case the disk is full.
        raise
    DiskFiles().flush_directory(target.absolute().parent)


def _create(path: Path) -> BinaryIO:
    """Create a file that only its owner can read, like the server's own files."""
    return open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb")


def find_checksum(backup: Path) -> str:
    """Read a whole backup, and return a checksum that identifies it.

    Raises InvalidRequest if the file was not written by a `Server`, and CorruptRecord or OSError if
    the file is unreadable.
    """
    _, chunks = read_snapshot(backup)
    try:
        first = next(chunks, b"")
        decode_urls(SnapshotHeader.decode(first).urls)
    except DecodeError, ValueError, TypeError, IndexError, AttributeError:
        raise InvalidRequest(f"{backup} is not a raft.Server snapshot") from None
    checksum = crc32(first)
    for chunk in chunks:
        checksum = crc32(chunk, checksum)
    return f"{checksum:08x}"


def write_backup(disk: DiskStorage, backup: Path, founders: Mapping[int, str]) -> None:
    """Initialize a new server's storage from a backup, with `founders` as the membership."""
    meta, chunks = read_snapshot(backup)
    header = SnapshotHeader.decode(next(chunks))
    _, version = decode_urls(header.urls)
    urls = encode_urls(founders, version)
    configuration = Configuration(voters=tuple(sorted(founders)))
    writer = disk.begin_snapshot(meta._replace(configuration=configuration))
    try:
        writer.write(pack(header._replace(urls=urls, removed=(), recovery_index=meta.index)))
        for chunk in chunks:
            writer.write(chunk)
        writer.commit()
    except BaseException:
        writer.abort()
        raise
