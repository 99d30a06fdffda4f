"""Reads the facts from which `decision.py` decides how a member starts, and changes nothing.

A path that cannot be examined raises OSError, because it may hold the member's data.
"""

from pathlib import Path
from typing import NamedTuple

import raft
from pyetcd.base.system import probe
from pyetcd.config import Config
from pyetcd.member.bootstrap.decision import Facts, Flags, Log, Refusal
from pyetcd.member.bootstrap.set_aside import has_snapshots
from pyetcd.member.bootstrap.succession import find_conflict
from pyetcd.member.bootstrap.yielding import find_yield
from pyetcd.server.memory.initial_size import NAME as INITIAL_SIZE
from pyetcd.server.startup.data_dir import find_data_elsewhere, find_unfinished_restores
from pyetcd.server.startup.identity import BootstrapError


class Survey(NamedTuple):
    facts: Facts
    # The error to report for each refusal that the facts can lead to
    errors: dict[Refusal, Exception]


def read_flags(config: Config, files: raft.MemoryFiles | None = None) -> Flags:
    return Flags(
        config.initial_cluster_state,
        forces=config.force_new_cluster,
        restores=config.if_backups_exist == "restore" and config.backups is not None,
        is_in_memory=files is not None,
    )


def read_facts(
    config: Config, storage: raft.StorageConfig, files: raft.MemoryFiles | None = None
) -> Survey:
    """Examine the member's directories, without opening its log."""
    log = Log.UNOPENED if raft.DiskStorage.exists(storage, files) else Log.ABSENT
    if files is not None:
        return Survey(Facts(log, has_data_dir=True), {})
    conflict, yielded = find_conflict(config), find_yield(config)
    unfinished, elsewhere = find_unfinished_restores(config), find_data_elsewhere(config)
    facts = Facts(
        log,
        has_data_dir=probe.exists(storage.directory),
        has_run=_has_run(config, storage),
        has_data_elsewhere=bool(elsewhere),
        has_unfinished_restore=bool(unfinished),
        is_forked=raft.DiskStorage.is_forked(storage),
        has_conflict=bool(conflict),
        has_yielded=bool(yielded),
    )
    messages = {
        Refusal.CONFLICT: conflict,
        Refusal.YIELDED: yielded,
        Refusal.DATA_ELSEWHERE: elsewhere,
        Refusal.UNFINISHED_RESTORE: _explain_unfinished(unfinished),
        Refusal.MISSING_DATA_DIR: (
            f"{storage.wal_path} has a log, but the data directory {storage.directory} is missing;"
            " put it back, or to start without data, move that log away too"
        ),
        Refusal.MISSING_LOG: (
            f"a member has run in {storage.directory}, but there is no log in {storage.wal_path};"
            " set its previous --wal-dir, or mount that volume. If the log is lost, restore a"
            " backup or replace the member. To start over without its data, delete"
            f" {config.member_dir}"
        ),
    }
    return Survey(facts, {reason: BootstrapError(text) for reason, text in messages.items()})


def _has_run(config: Config, storage: raft.StorageConfig) -> bool:
    """Return whether the data directory holds more than an interrupted first start leaves.

    A first start creates both locks before the snapshots' directory. If only the log's lock is
    missing, the log was therefore somewhere else, such as on a volume that is not mounted now.
    """
    was_locked = probe.exists(storage.lock_path) and probe.exists(storage.snapshot_path)
    return (
        (was_locked and not probe.exists(storage.wal_lock_path))
        or has_snapshots(storage)
        or any(map(probe.exists, (storage.samples_path, config.member_dir / INITIAL_SIZE)))
    )


def _explain_unfinished(directories: list[Path]) -> str:
    return (
        f"the restore of {' and '.join(map(str, directories))} is incomplete; delete"
        f" {'both directories' if len(directories) > 1 else 'this directory'}, and run pyetcdctl"
        " snapshot restore again"
    )
