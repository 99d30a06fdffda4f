"""A takeover loses nothing at any step. `tests/cluster/test_takeover.py` uses real etcd."""

import errno
import os
import shutil
from dataclasses import replace
from itertools import count
from pathlib import Path

import bcrypt
import pytest

from pyetcd.backup import takeover
from pyetcd.backup.reading import read_member
from pyetcd.backup.takeover import take_over
from pyetcd.config import Config, parse
from pyetcd.member.bootstrap import BootstrapError
from pyetcd.member.member import storage_of
from pyetcd.protocol.messages.auth_service import AuthUserAddRequest
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest
from pyetcd.protocol.messages.storage import LogEntry, LoggedRequest, LogMetadata, MemberChange
from pyetcd.server.memory.plan import plan_for
from pyetcd.v3.store import Store
from tests.pyetcd.backup.etcd_files import (
    ENTRY,
    METADATA,
    digests,
    entries,
    write_database,
    write_log,
)

MEMORY = plan_for(1 << 32)
ADD, REMOVE, ADD_LEARNER = 0, 1, 3
LOGGED = LoggedRequest(put=PutRequest(b"logged").encode())


def config_of(directory: Path, *flags: str) -> Config:
    flags = ("--data-dir", str(directory / "data"), "--bcrypt-cost=4", *flags)
    return parse(list(flags), {"ETCD_TAKE_OVER_DATA_DIR": "true"})


def etcd_member(directory: Path, *flags: str, changes=((ADD, 7),), request=LOGGED) -> Config:
    """Write the files of member 7, with one key in its database and a request only in its log."""
    config = config_of(directory, *flags)
    store = Store()
    store.put(PutRequest(b"saved", bytes(2000)))
    write_database(config.data_dir, store, raft_index=1)
    records = [(METADATA, LogMetadata(7).encode())]
    for index, change in enumerate(changes, start=1):
        records.append((ENTRY, LogEntry(1, 1, index, MemberChange(*change).encode()).encode()))
    log = write_log(config.data_dir, records + entries(request, first=len(changes) + 1))
    log.parent.rename(config.wal_dir)
    return config


def assert_converted(config: Config) -> None:
    store = read_member(storage_of(config)).v3.store
    found = store.range(RangeRequest(b"\0", b"\0")).kvs
    assert [(kv.key, kv.mod_revision) for kv in found] == [(b"logged", 3), (b"saved", 2)]
    assert store.revision == 3


def assert_refused(config: Config, reason: str, memory=MEMORY) -> None:
    before = digests(config.data_dir.parent)
    with pytest.raises(BootstrapError, match=reason):
        take_over(config, memory)
    assert digests(config.data_dir.parent) == before


class Killed(BaseException):
    pass


def interrupt(config: Config, step: int, error: BaseException) -> bool:
    """Make a step fail, and after a kill also all later ones. Return whether it was reached."""
    calls = count()

    def failing(function):
        def call(*args, **options):
            number = next(calls)
            if number == step or (number > step and isinstance(error, Killed)):
                raise error
            return function(*args, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("mkdir", "link", "rename", "replace", "unlink", "rmdir", "fsync"):
            patch.setattr(os, name, failing(getattr(os, name)))
        try:
            take_over(config, MEMORY)
        except (Killed, OSError):
            pass
    return next(calls) > step


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("has_wal_dir", [False, True])
@pytest.mark.parametrize("error", [Killed(), OSError(errno.ENOSPC, "full")], ids=["kill", "full"])
def test_takeover_continues_after_a_failure_at_any_step(
    tmp_path: Path, error: BaseException, has_wal_dir: bool
) -> None:
    outcomes = set()
    for step in count():
        root = tmp_path / str(step)
        config = etcd_member(root, *[f"--wal-dir={root}/wal"] * has_wal_dir)
        before = digests(root)
        if not interrupt(config, step, error):
            break
        is_locked_out = (config.member_dir / "snap" / "db").read_bytes().startswith(b"pyetcd")
        assert is_locked_out or before.items() <= digests(root).items()
        outcomes.add(is_locked_out)
        take_over(replace(config, takes_over_data_dir=not is_locked_out), MEMORY)
        assert_converted(config)
        kept = {name.replace("/", "/etcd-original/", 1): data for name, data in before.items()}
        assert kept.items() <= digests(root).items()
        assert not any(root.rglob(".takeover"))
        shutil.rmtree(root)
    assert outcomes == {False, True}


def test_flag_changes_nothing_without_data_of_etcd(tmp_path: Path, caplog) -> None:
    take_over(config_of(tmp_path), MEMORY)
    assert "no data of etcd" in caplog.text
    assert not any(tmp_path.iterdir())
    config = etcd_member(tmp_path)
    take_over(config, MEMORY)
    converted = digests(tmp_path)
    take_over(config, MEMORY)
    assert digests(tmp_path) == converted


@pytest.mark.parametrize(
    "changes", [[(ADD, 7), (ADD, 8)], [(ADD, 7), (ADD_LEARNER, 8)], [(ADD, 8)]]
)
def test_member_of_a_larger_cluster_is_refused(tmp_path: Path, changes) -> None:
    assert_refused(etcd_member(tmp_path, changes=changes), "other members")


def test_last_member_of_a_cluster_is_converted(tmp_path: Path) -> None:
    config = etcd_member(tmp_path, changes=[(ADD, 8), (ADD, 7), (REMOVE, 8)])
    take_over(config, MEMORY)
    assert_converted(config)


def test_data_above_the_quota_is_refused_until_it_is_raised(tmp_path: Path) -> None:
    config = etcd_member(tmp_path)
    assert_refused(replace(config, quota_bytes=1000), "quota of 1000; raise --quota-backend-bytes")
    assert_refused(config, "raise the memory limit", plan_for(16_000))
    take_over(replace(config, quota_bytes=-1), MEMORY)
    assert_converted(config)


def test_forgotten_wal_dir_is_refused(tmp_path: Path) -> None:
    etcd_member(tmp_path, f"--wal-dir={tmp_path}/wal")
    assert_refused(config_of(tmp_path), "set --wal-dir")


def test_earlier_original_is_never_overwritten(tmp_path: Path) -> None:
    config = etcd_member(tmp_path)
    write_log(config.data_dir / "etcd-original", [])
    assert_refused(config, "move it away")


def test_etcd_that_runs_during_the_conversion_keeps_its_data(tmp_path: Path, monkeypatch) -> None:
    config = etcd_member(tmp_path)
    before, create_members = digests(tmp_path), takeover.create_members

    def create_while_etcd_writes(*args, **options):
        os.utime(next(config.wal_dir.glob("*.wal")), (1, 1))
        return create_members(*args, **options)

    monkeypatch.setattr(takeover, "create_members", create_while_etcd_writes)
    with pytest.raises(BootstrapError, match="has just changed it"):
        take_over(config, MEMORY)
    assert before.items() <= digests(tmp_path).items()


def test_password_that_only_the_log_of_etcd_3_4_has_is_kept(tmp_path: Path) -> None:
    request = LoggedRequest(auth_user_add=AuthUserAddRequest("anna", "secret"))
    config = etcd_member(tmp_path, request=request)
    take_over(config, MEMORY)
    stored = read_member(storage_of(config)).v3.auth.password_hash("anna") or ""
    assert bcrypt.checkpw(b"secret", stored.encode())


def test_committed_takeover_is_not_finished_without_its_wal_dir(tmp_path: Path) -> None:
    config = etcd_member(tmp_path, f"--wal-dir={tmp_path}/wal")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(takeover._Takeover, "_finish", lambda _: None)
        take_over(config, MEMORY)
    assert_refused(config_of(tmp_path), "set --wal-dir")
    take_over(config, MEMORY)
    assert_converted(config)
