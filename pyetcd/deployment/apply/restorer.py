"""Runs `pyetcdctl snapshot restore` on a machine, and fetches each file only when that reads it.

The restore sees the complete listings, so it decides as it would with all files at hand. What the
trial has fetched stays in the working directory for the restore itself.

The data directories must suit the release that will start from them, so the machine runs this file
with that release. Earlier ones have no hooks for this, which is why `main` wraps their functions.
Requests go to `restore.py` as reports on descriptor 3, and responses arrive on standard input.
"""

import base64
import copy
import errno
import hashlib
import json
import os
import shutil
import sys
import threading
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from importlib import import_module
from io import BytesIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import pyetcd

_CHUNK_BYTES: Final = 4 << 20
# Change files are small and many, so one request fetches several.
_BATCH_FILES: Final = 64
_BATCH_BYTES: Final = 1 << 20
# A new data directory's preallocated log files
_LOG_BYTES: Final = 16 << 20
_FETCHED: Final = Path("fetched")
# Lists the full backups that were loaded, with their locations
_LOADED: Final = Path("loaded")
_requesting = threading.Lock()


def _report(name: str, value: object) -> None:
    text = base64.b64encode(json.dumps(value).encode()).decode()
    with open(3, "w", closefd=False) as channel:
        channel.write(f"pyetcd-report {name} {text}\n")


def _request(source: str, *request: object) -> bytes:
    with _requesting:
        try:
            _report("request", [source, *request])
            return zlib.decompress(sys.stdin.buffer.read(int(sys.stdin.buffer.readline())))
        except (OSError, ValueError, zlib.error):
            # The restore could mistake an exception for damage, and settle for older data.
            os._exit(1)


class Disk:
    """The disk of the working directory, on which `reserved` bytes must stay free."""

    def __init__(self, reserved: int) -> None:
        self._reserved = reserved

    def spare_bytes(self) -> int:
        return shutil.disk_usage(".").free - self._reserved

    def require(self, size: int) -> None:
        """Exit unless this many bytes fit beside a new log. `pyetcd apply` explains a shortage."""
        if (missing := size + _LOG_BYTES - self.spare_bytes()) > 0:
            _request("", missing)

    def save(self, path: Path, size: int, chunks: Iterable[bytes]) -> None:
        self.require(size)
        path.parent.mkdir(parents=True, exist_ok=True)
        unfinished = Path(f"unfinished-{threading.get_ident()}")
        with unfinished.open("wb") as file:
            file.writelines(chunks)
        unfinished.replace(path)


class Shared:
    """A file or directory that `share.py` serves. It has the reading methods of a `Location`."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def files(self, folder: str = "", after: str = "") -> dict[str, int]:
        return dict(self._list(folder, after)[0])

    def folders(self, folder: str) -> list[str]:
        return list(self._list(folder, "")[1])

    def read(self, name: str, offset: int, size: int) -> bytes:
        return self._call("read", name, ("", offset, size))[1].read()

    def read_files(self, sizes: dict[str, int]) -> list[bytes]:
        lengths, data = self._call("read", "", *((name, 0, size) for name, size in sizes.items()))
        return [data.read(length) for length in lengths]

    def provide(self, disk: Disk) -> None:
        """Copy a snapshot or a member's data to `path`. A backup location stays an empty folder."""
        if not self._call("stat", "")[0][0]:
            self._copy([""], disk)
            return
        self.path.mkdir(parents=True, exist_ok=True)
        if "member" in self.folders(""):
            folders = [f"member/{name}" for name in self.folders("member")]
            names = [f"{folder}/{file}" for folder in folders for file in self.files(folder)]
            for folder in ("member", *folders):
                (self.path / folder).mkdir(exist_ok=True)
            for deleted in {*self.path.glob("member/*/*")} - {self.path / name for name in names}:
                deleted.unlink()
            self._copy(names, disk)

    def _copy(self, names: list[str], disk: Disk) -> None:
        outdated = {}
        for name in names:
            path, (_, size, modified) = self.path / name, self._call("stat", name)[0]
            if not path.exists() or path.stat().st_mtime_ns != modified:
                outdated[name] = size, modified
        disk.require(sum(size for size, _ in outdated.values()))
        for name, (size, modified) in outdated.items():
            disk.save(self.path / name, size, _chunks(self, name, size))
            os.utime(self.path / name, ns=(modified, modified))

    def _list(self, folder: str, after: str) -> Any:
        try:
            return self._call("list", folder, after)[0]
        except FileNotFoundError:
            self._call("stat", "")  # Subfolders are created on demand, but the root must exist.
            return {}, []

    def _call(self, operation: str, name: str, *arguments: object) -> tuple[Any, BytesIO]:
        response = BytesIO(_request(self.path.name, operation, name, *arguments))
        problem, result = json.loads(response.readline())
        if problem:
            raise OSError(getattr(errno, problem[0], errno.EIO), problem[1], str(self.path / name))
        return result, response


class Cached:
    """A `Location` that fetches nothing twice, which is safe because backups never change."""

    def __init__(self, name: str, origin: Any, disk: Disk, own: Path | None = None) -> None:
        """If the location is a directory on this machine, `own` is its path."""
        self._name, self._origin, self._disk, self._own = name, origin, disk, own
        self._sizes: dict[str, int] = {}
        # The file that follows each one in its folder
        self._next: dict[str, str] = {}
        self._batch_files = 1
        self._batching = threading.Lock()
        self.folders = origin.folders

    def __str__(self) -> str:
        return self._name

    def files(self, folder: str = "", after: str = "") -> dict[str, int]:
        sizes: dict[str, int] = self._origin.files(folder, after)
        paths = {f"{folder}/{name}".lstrip("/"): sizes[name] for name in sorted(sizes)}
        self._sizes |= paths
        self._next |= zip(paths, [*paths][1:], strict=False)
        return sizes

    def read(self, name: str, offset: int, size: int) -> bytes:
        if self._own:
            return bytes(self._origin.read(name, offset, size))
        path = self._path(name, offset, size)
        if isinstance(self._origin, Shared) and name.endswith(".changes"):
            # An error in another file of the batch must not count against this one.
            with self._batching, suppress(OSError):
                self._fetch_batch(name)
        if not path.exists():
            self._disk.save(path, size, [self._origin.read(name, offset, size)])
        return path.read_bytes()

    @contextmanager
    def local_copy(self, name: str) -> Iterator[Path]:
        with _LOADED.open("a") as loaded:
            loaded.write(f"{(self._name, name)!a}\n")
        if self._own:
            yield self._own / name
        elif (size := self._size(name)) is None:
            with self._origin.local_copy(name) as path:
                yield path
        else:
            if not (path := self._path(name, 0, size)).exists():
                self._disk.save(path, size, _chunks(self._origin, name, size))
            yield path

    def _size(self, name: str) -> int | None:
        if name not in self._sizes:
            # A single object can be restored from a bucket that cannot be listed.
            with suppress(PermissionError):
                self.files()
        return self._sizes.get(name)

    def _fetch_batch(self, name: str) -> None:
        """Fetch a file and the next ones. Batches grow slowly, since the restore may stop early."""
        batch: dict[str, int] = {}
        while name in self._sizes and len(batch) < self._batch_files:
            size = self._sizes[name]
            if self._path(name, 0, size).exists() or sum(batch.values()) + size > _BATCH_BYTES:
                break
            batch[name], name = size, self._next.get(name, "")
        if batch:
            self._batch_files = min(len(batch) + 1, _BATCH_FILES)
            for file, data in zip(batch, self._origin.read_files(batch), strict=True):
                self._disk.save(self._path(file, 0, batch[file]), len(data), [data])

    def _path(self, name: str, offset: int, size: int) -> Path:
        part = ascii((self._name, name, self._sizes.get(name), offset, size))
        return _FETCHED / hashlib.sha256(part.encode()).hexdigest()


def _chunks(location: Any, name: str, size: int) -> Iterator[bytes]:
    for offset in range(0, size, _CHUNK_BYTES):
        yield location.read(name, offset, min(_CHUNK_BYTES, size - offset))


def _fetch_on_demand(location: Any, sources: dict[Path, str], disk: Disk) -> None:
    open_location = location.open_location

    def open_cached(where: Any, *arguments: Any, **options: Any) -> Any:
        if own := sources.get(where):
            return Cached(str(where), open_location(Path(own)), disk, Path(own))
        origin = Shared(where) if where in sources else open_location(where, *arguments, **options)
        return Cached(str(where), origin, disk)

    location.open_location = open_cached


def _write_only_what_fits(creating: Any, count: int, disk: Disk) -> None:
    """Guard the creation of `count` data directories, and report the size of each."""
    write_files = creating.write_files

    def checked(chunks: Iterator[bytes], spare: int) -> Iterator[bytes]:
        nonlocal count
        size = _LOG_BYTES
        for chunk in chunks:
            size += len(chunk)
            if count * size > spare:
                _request("", count * (size + sum(map(len, chunks))) - spare)
            yield chunk
        count -= 1
        _report("size", size)

    def write_checked(storage: Any, state: Any, chunks: Iterator[bytes]) -> None:
        if (spare := disk.spare_bytes()) < _LOG_BYTES:
            _request("", count * (_LOG_BYTES + sum(map(len, chunks))) - spare)
        write_files(storage, state, checked(chunks, spare))

    creating.write_files = write_checked


def _prefer_tested_files(pool: Any) -> None:
    """Start from the trial's full backup if that reaches as far, even if there is a newer one."""
    plan_from: Callable[[Any, Sequence[Any]], Any] = pool.Pool.plan
    tested = _LOADED.read_text().splitlines()

    def plan(self: Any, starts: Sequence[Any]) -> Any:
        at_hand = copy.copy(self)
        at_hand.backups = {
            place: [backup for backup in held if ascii((str(place), backup.name.file)) in tested]
            for place, held in self.backups.items()
        }
        best, cheap = plan_from(self, starts), plan_from(at_hand, starts)
        if cheap is None or cheap[0].reach != best[0].reach:
            return best
        whole, location = cheap
        # The other locations need only supply the changes that this one lacks.
        own = pool.plan_restore(self.history, self.changes[location], [whole.backup])
        rest = [file for file in whole.changes if file.last.index > own.reach.index]
        return whole._replace(changes=own.changes + rest), location

    pool.Pool.plan = plan


def _read_later_users_by_page(undone: Any) -> None:
    """List the undone changes to users without fetching the whole of a later backup."""
    from pyetcd.base.bbolt import Database

    last_users = undone._last_users

    def by_page(branches: Any, history: Any) -> Any:
        read, newest = branches.location.read, history[-1]
        database = Database(partial(read, newest.name.file), newest.size)
        location = SimpleNamespace(read=read, local_copy=lambda _: nullcontext(database))
        try:
            return last_users(SimpleNamespace(location=location, chain=branches.chain), history)
        except (TypeError, LookupError) as error:  # No checksum has covered these pages.
            raise ValueError(f"{newest.name.file} is damaged: {error}") from None

    undone._last_users, undone.open_snapshot_file = by_page, nullcontext


def main(job: dict[str, Any], arguments: list[str]) -> None:
    disk = Disk(job["reserved"])
    sources = {Path("backups", name).absolute(): own for name, own in job["sources"].items()}
    _LOADED.touch()
    for path in sources:
        try:
            Shared(path).provide(disk)
        except OSError as error:
            sys.exit(f"{error.filename}: {error.strerror}")
    # Releases up to 1.5 have another layout, and do not plan their restores.
    has_plans = Path(pyetcd.__file__).with_name("backup").is_dir()
    package = "pyetcd.backup" if has_plans else "pyetcd.maintenance"
    _fetch_on_demand(import_module(f"{package}.archive.location"), sources, disk)
    _write_only_what_fits(import_module(f"{package}.creating"), job["members"], disk)
    if has_plans:
        _prefer_tested_files(import_module("pyetcd.backup.archive.pool"))
        _read_later_users_by_page(import_module("pyetcd.backup.archive.undone"))
    sys.argv = ["pyetcdctl", "snapshot", "restore", *arguments, *map(str, sources)]
    import_module("pyetcd.ctl.main").main()


if __name__ == "__main__":
    main(json.loads(sys.argv[1]), sys.argv[2:])
