"""Lets a member started with `--initial-cluster-state=auto` restore from `--backup-dir`."""

import asyncio

from pyetcd.bootstrap import BootstrapError, Identity, NewestBackup
from pyetcd.config import Config
from pyetcd.config.backups import BackupConfig
from pyetcd.maintenance.archive.catalog import Catalog
from pyetcd.maintenance.archive.location import open_location
from pyetcd.maintenance.creating import Target
from pyetcd.maintenance.errors import BackupError
from pyetcd.maintenance.newest import find_newest, restore_newest


class AutoRestore:
    """Implements `pyetcd.bootstrap.Backups`, running the blocking calls in a thread."""

    def __init__(self, config: Config, backups: BackupConfig) -> None:
        self._config = config
        self._location = backups.directory
        self._catalog: Catalog | None = None

    async def find_newest(self) -> NewestBackup:
        try:
            # The caller polls, and shows the reason for a failure in the meantime.
            self._catalog = self._catalog or Catalog(open_location(self._location, backoff=False))
            return await asyncio.to_thread(find_newest, self._catalog)
        except FileNotFoundError as error:
            if "if-backups-exist" in self._config.explicit:
                raise BootstrapError(f"{self._location} does not exist") from error
            return NewestBackup()  # The first scheduled backup reports the missing directory.
        except (BackupError, OSError) as error:
            raise BootstrapError(str(error)) from error

    async def restore(self, identity: Identity) -> None:
        config = self._config
        if config.is_in_memory:
            raise BootstrapError("a restore needs a --data-dir on a disk")
        target = Target(config.name, config.data_dir, config.dedicated_wal_dir)
        try:
            await asyncio.to_thread(restore_newest, self._location, target, identity)
        except (BackupError, OSError) as error:
            raise BootstrapError(str(error)) from error
