"""What members without data find in their backup locations, and which of them restores."""

import asyncio
from pathlib import Path

import pytest

from pyetcd.backup.archive.catalog import Catalog
from pyetcd.backup.auto_restore import AutoRestore
from pyetcd.backup.evidence import NewestBackup, Survivor
from pyetcd.backup.newest import find_newest
from pyetcd.config import parse
from pyetcd.member.bootstrap import BootstrapError
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage


@pytest.mark.slow
def test_newest_full_backup_can_be_in_a_location_that_lacks_later_changes() -> None:
    assert find_newest(Catalog(Storage())) == NewestBackup()
    with BackedUpCluster(is_shared=False, interval=20) as cluster:
        cluster.write(5)
        stopped = max(cluster.followers, key=lambda follower: follower.server.member_id)
        cluster.kill(stopped)
        cluster.write(2)
        cluster.run(2)
        stale, current = (
            find_newest(Catalog(cluster.storages[member.process.server_id]))
            for member in (stopped, cluster.leader)
        )
        assert stale.path > current.path
        assert stale.history == current.history
        assert stale.last_index < current.last_index == cluster.leader.server.raft_index


def test_missing_directory_is_not_treated_as_empty(tmp_path: Path) -> None:
    flags = ["--initial-cluster-state=auto", "--if-backups-exist=restore"]
    config = parse([*flags, f"--backup-dir={tmp_path / 'unmounted'}"], {})
    with pytest.raises(BootstrapError, match="unmounted"):
        asyncio.run(AutoRestore(config, config.backups).find_newest())


def test_failed_comparison_gives_the_reason(tmp_path: Path) -> None:
    config = parse([f"--backup-dir={tmp_path / 'unmounted'}"], {})
    with pytest.raises(BootstrapError, match="No such file"):
        asyncio.run(AutoRestore(config, config.backups).compare(Survivor(1, None, 1)))


def test_copy_is_empty_only_until_a_key_is_shipped() -> None:
    with BackedUpCluster(1) as cluster:
        for is_empty in (True, False):
            (copy,) = find_newest(Catalog(cluster.storage)).copies
            assert copy.is_empty == is_empty
            cluster.write(1.4)
