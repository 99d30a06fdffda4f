"""Lets a starting member consult `--backup-dir`, and restore from it in `auto` mode."""

import asyncio
import gc
from collections.abc import Callable
from functools import partial
from itertools import takewhile
from pathlib import Path
from threading import Event
from typing import Final

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Catalog
from pyetcd.backup.archive.location import open_location
from pyetcd.backup.archive.survivor import compare_with_log
from pyetcd.backup.archive.worker import ThreadWorker
from pyetcd.backup.creating import Target
from pyetcd.backup.errors import BackupError
from pyetcd.backup.evidence import Comparison, NewestBackup, Survivor
from pyetcd.backup.newest import find_newest, restore_newest
from pyetcd.base.system import probe
from pyetcd.base.system.memory import release_free_memory
from pyetcd.base.system.side_thread import SideThread, run_to_end
from pyetcd.config import Config
from pyetcd.config.backups import BackupConfig
from pyetcd.server.branches.ancestry import Ancestry
from pyetcd.server.branches.revision_floor import Revisions
from pyetcd.server.startup.identity import BootstrapError, Identity

# How long a new branch waits for the backups, which may have been lost with the cluster
_CONSULT_SECONDS: Final = 10.0


class AutoRestore:
    """Implements `pyetcd.member.bootstrap.Backups`, running the blocking calls in a thread."""

    def __init__(self, config: Config, backups: BackupConfig) -> None:
        self._config = config
        self._location = backups.directory
        self._catalog: Catalog | None = None

    async def find_newest(self) -> NewestBackup:
        try:
            # The caller polls, and shows the reason for a failure in the meantime.
            self._catalog = self._catalog or Catalog(open_location(self._location, backoff=False))
            return await SideThread("restore").run(partial(find_newest, self._catalog))
        except FileNotFoundError as error:
            if self._is_yet_to_be_created():
                return NewestBackup()  # The first scheduled backup reports the missing directory.
            raise BootstrapError(f"{error.filename or self._location} does not exist") from error
        except (BackupError, OSError) as error:
            raise BootstrapError(str(error)) from error

    def _is_yet_to_be_created(self) -> bool:
        """Return whether the backup directory is missing, and nothing suggests that it exists.

        Setting `--if-backups-exist` says that it does, and so does a link to a missing volume.
        """
        location = self._location
        if not isinstance(location, Path) or "if-backups-exist" in self._config.explicit:
            return False
        missing = [*takewhile(lambda path: not probe.exists(path), (location, *location.parents))]
        return bool(missing) and not probe.is_symlink(missing[-1])

    async def compare(self, survivor: Survivor) -> Comparison:
        return await self._consult(lambda branches: compare_with_log(branches, survivor))

    async def highest_revisions(self, ancestry: Ancestry | None) -> Revisions:
        cluster_id, raft_index, _, revision = ancestry.fork if ancestry else (0, 0, 0, 0)
        return await self._consult(
            lambda branches: branches.highest_revisions(cluster_id, raft_index, revision)
        )

    async def _consult[T](self, question: Callable[[Branches], T]) -> T:
        def job() -> T:
            location = open_location(self._location)
            return question(Branches(location, Catalog(location).read()))

        try:
            async with asyncio.timeout(_CONSULT_SECONDS):
                return await ThreadWorker().run(job)
        except (BackupError, OSError) as error:
            raise BootstrapError(str(error) or f"{self._location} does not respond") from error

    async def restore(self, identity: Identity) -> None:
        config = self._config
        if config.is_in_memory:
            raise BootstrapError("a restore needs a --data-dir on a disk")
        target = Target(config.name, config.data_dir, config.dedicated_wal_dir)
        stop = Event()
        job = partial(
            restore_newest, self._location, target, identity, stop, expects_auth=config.expects_auth
        )
        try:
            await run_to_end("restore", job, stop.set)  # The job may be retrying a request.
        except (BackupError, OSError) as error:
            raise BootstrapError(str(error)) from error
        # The member is about to load the same data again, and cannot reuse the thread's heap.
        gc.collect()
        release_free_memory()
