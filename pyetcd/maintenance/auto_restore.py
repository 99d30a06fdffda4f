"""Offers the backups of `--backup-dir` to a member that bootstraps a cluster with `auto`."""

import asyncio

from pyetcd.bootstrap import BootstrapError, Identity
from pyetcd.config import Config
from pyetcd.config.backups import BackupConfig
from pyetcd.maintenance.creating import Target
from pyetcd.maintenance.errors import BackupError


class AutoRestore:
    """Implements `pyetcd.bootstrap.Backups`, with the blocking work in a thread."""

    def __init__(self, config: Config, backups: BackupConfig) -> None:
        self._config = config
        self._location = backups.directory

    async def find_newest(self) -> str:
        # Imported here, because it loads slowly and most starts do not need it.
        from pyetcd.maintenance.newest import find_newest

        try:
            return await asyncio.to_thread(find_newest, self._location) or ""
        except FileNotFoundError:
            return ""  # The first scheduled backup reports the missing directory.
        except (BackupError, OSError) as error:
            raise BootstrapError(str(error)) from error

    async def restore(self, identity: Identity) -> None:
        from pyetcd.maintenance.newest import restore_newest

        config = self._config
        if config.is_in_memory:
            raise BootstrapError("a restore needs a --data-dir on a disk")
        target = Target(config.name, config.data_dir, config.dedicated_wal_dir)
        members = {it.name: it.peer_urls for it in identity.members}
        try:
            await asyncio.to_thread(
                restore_newest, self._location, target, members, identity.token, identity=identity
            )
        except (BackupError, OSError) as error:
            raise BootstrapError(str(error)) from error
