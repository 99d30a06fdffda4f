"""Keeps a member from `pyetcd apply` that has booted without its disk from starting empty."""

from dataclasses import replace

import raft
from pyetcd.config import Config, served
from pyetcd.member.bootstrap.without_data import Waiting
from pyetcd.server.startup.identity import BootstrapError


class DataAppeared(BootstrapError):
    """The member's log has appeared while it was waiting, so it must start again."""


class DiskGuard:
    """Follows the machine's state for as long as a member waits for its cluster."""

    def __init__(self, config: Config, storage: raft.StorageConfig) -> None:
        self._config = config
        # A relative path would not lead into a volume that is mounted over the current directory.
        self._storage = replace(storage)
        self._storage.make_absolute()
        # Such a log is unusable, or the member would not be waiting.
        self._had_log = not config.is_in_memory and raft.DiskStorage.exists(storage)

    def check(self, waiting: Waiting) -> None:
        """Update what the member tells its peers. Raises DataAppeared."""
        if self._config.is_in_memory:
            return
        token = self._config.initial_cluster_token
        waiting.has_served = served.lists_cluster(served.SERVED_FILE, token)
        waiting.starts_over = served.lists_cluster(served.START_OVER_FILE, token)
        if waiting.has_served and not self._had_log and raft.DiskStorage.exists(self._storage):
            raise DataAppeared(f"found this member's data in {self._storage.directory}")
