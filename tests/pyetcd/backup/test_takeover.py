"""A takeover loses nothing at any step. `tests/cluster/test_takeover.py` uses real etcd."""

import errno
import fcntl
import os
import shutil
import tracemalloc
from dataclasses import replace
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import bcrypt
import pytest

from pyetcd.backup import takeover
from pyetcd.backup.etcd.files import read_data_dir
from pyetcd.backup.reading import read_member
from pyetcd.backup.takeover import take_over
from pyetcd.config import Config, parse
from pyetcd.config.root_password import RootPassword
from pyetcd.member.bootstrap import BootstrapError
from pyetcd.member.member import storage_of
from pyetcd.protocol.messages.auth_service import (
    AuthEnableRequest,
    AuthUserAddRequest,
    AuthUserGrantRoleRequest,
)
from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest, RequestOp, TxnRequest
from pyetcd.protocol.messages.storage import LogEntry, LoggedRequest, LogMetadata, MemberChange
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.memory.plan import plan_for
from pyetcd.server.startup.data_dir import UNFINISHED
from pyetcd.v3.store import Store
from tests.pyetcd.backup.etcd_files import (
    ENTRY,
    METADATA,
    digests,
    entries,
    node,
    write_database,
    write_log,
    write_v2_snapshot,
)
from tests.pyetcd.member_world import World, in_loop
from tests.support.failing_directory import failing_directory
from tests.support.platforms import needs_linux

MEMORY = plan_for(1 << 32)
ADD, REMOVE, ADD_LEARNER = 0, 1, 3
LOGGED = LoggedRequest(put=PutRequest(b"logged").encode())


def config_of(directory: Path, *flags: str) -> Config:
    flags = ("--data-dir", str(directory / "data"), "--bcrypt-cost=4", *flags)
    return parse(list(flags), {"ETCD_TAKE_OVER_DATA_DIR": "true"})


def etcd_member(directory: Path, *flags: str, changes=((ADD, 7),), requests=(LOGGED,)) -> Config:
    """Write the files of member 7, with one key in its database and requests only in its log."""
    config = config_of(directory, *flags)
    store = Store()
    store.put(PutRequest(b"saved", bytes(2000)))
    write_database(config.data_dir, store, raft_index=1)
    records = [(METADATA, LogMetadata(7).encode())]
    for index, change in enumerate(changes, start=1):
        records.append((ENTRY, LogEntry(1, 1, index, MemberChange(*change).encode()).encode()))
    log = write_log(config.data_dir, records + entries(*requests, first=len(changes) + 1))
    (log.parent / "0.tmp").write_bytes(b"preallocated")
    (config.member_dir / "snap" / "db.tmp").write_bytes(b"left by a defragmentation")
    log.parent.rename(config.wal_dir)
    return config


@pytest.fixture(params=[False, True], ids=["one directory", "wal-dir"])
def config(request: pytest.FixtureRequest, tmp_path: Path) -> Config:
    return etcd_member(tmp_path, *[f"--wal-dir={tmp_path}/wal"] * request.param)


def roots(config: Config) -> list[Path]:
    return sorted(config.data_dir.parent.iterdir())


def is_private(directory: Path) -> bool:
    return directory.stat().st_mode & 0o777 == 0o700


def assert_converted(config: Config) -> None:
    store = read_member(storage_of(config)).v3.store
    found = store.range(RangeRequest(b"\0", b"\0")).kvs
    assert [(kv.key, kv.mod_revision) for kv in found] == [(b"logged", 3), (b"saved", 2)]
    assert store.revision == 3
    # etcd would create the file if it could.
    for mode in ("rb", "ab"):
        with pytest.raises(FileNotFoundError):
            (config.member_dir / "snap" / "db").open(mode)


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
        except Killed, OSError:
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
        config = etcd_member(root, *([f"--wal-dir={root}/wal"] if has_wal_dir else []))
        before = digests(root)
        if not interrupt(config, step, error):
            break
        database = config.member_dir / "snap" / "db"
        is_locked_out = database.is_symlink() or database.read_bytes().startswith(b"pyetcd")
        assert is_locked_out or before.items() <= digests(root).items()
        assert all(map(is_private, root.rglob(".takeover")))
        outcomes.add(is_locked_out)
        take_over(replace(config, takes_over_data_dir=not is_locked_out), MEMORY)
        assert_converted(config)
        kept = {name.replace("/", "/etcd-original/", 1): data for name, data in before.items()}
        assert kept.items() <= digests(root).items()
        assert not any(root.rglob(".takeover"))
        shutil.rmtree(root)
    assert outcomes == {False, True}


def test_converted_files_that_cannot_be_examined_are_not_discarded(tmp_path, monkeypatch) -> None:
    config, stat = etcd_member(tmp_path), os.stat
    staged = config.data_dir / ".takeover" / "new" / "member" / "snap"

    def fail_at_the_end(path, **options):
        if path == staged and (config.data_dir / "etcd-original").exists():
            raise OSError(errno.EIO, "imitated")
        return stat(path, **options)

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", fail_at_the_end)
        with pytest.raises(OSError, match="imitated"):
            take_over(config, MEMORY)
    take_over(config, MEMORY)
    assert_converted(config)


def test_flag_changes_nothing_without_data_of_etcd(tmp_path: Path, caplog, monkeypatch) -> None:
    monkeypatch.setattr("pyetcd.server.startup.volumes.ROOT", tmp_path)
    monkeypatch.chdir(tmp_path)
    take_over(config_of(Path()), MEMORY)
    assert f"no data of etcd to take over in {tmp_path}/data" in caplog.text
    assert not any(tmp_path.iterdir())
    config = etcd_member(tmp_path)
    take_over(config, MEMORY)
    converted = digests(tmp_path)
    caplog.clear()
    take_over(config, MEMORY)
    assert (digests(tmp_path), caplog.text) == (converted, "")


def test_notice_stays_until_a_start_can_replace_it_with_a_link(config: Config, caplog) -> None:
    """Release 1.8 has left the same file."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "symlink", Mock(side_effect=OSError(errno.EPERM, "not permitted")))
        take_over(config, MEMORY)
    notice = "pyetcd has taken over this directory. Keep this file, which locks out etcd.\n"
    assert (config.member_dir / "snap" / "db").read_text() == notice
    assert "make sure that no backup job copies it" in caplog.text
    take_over(replace(config, takes_over_data_dir=False), MEMORY)
    assert_converted(config)


def test_nothing_is_converted_without_the_flag(config: Config, tmp_path: Path) -> None:
    (config.data_dir / ".takeover").mkdir()
    before = digests(tmp_path)
    take_over(replace(config, takes_over_data_dir=False), MEMORY)
    assert digests(tmp_path) == before


@pytest.mark.parametrize(
    "changes", [[(ADD, 7), (ADD, 8)], [(ADD, 7), (ADD_LEARNER, 8)], [(ADD, 8)]]
)
def test_member_of_a_larger_cluster_is_refused(tmp_path: Path, changes) -> None:
    assert_refused(etcd_member(tmp_path, changes=changes), "other members")


def test_open_data_is_not_taken_over_with_a_root_password(tmp_path: Path) -> None:
    config = etcd_member(tmp_path)
    with_password = replace(config, root_password=RootPassword("variable", content=b"secret"))
    assert_refused(with_password, "enable authentication in etcd first; to keep it open, remove")
    take_over(config, MEMORY)
    assert_converted(config)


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


@pytest.mark.sampled
def test_quota_covers_both_apis_and_is_the_one_that_the_member_will_have(tmp_path: Path) -> None:
    trial, config = members = [etcd_member(tmp_path / name) for name in ("trial", "real")]
    cluster, keys = node(members=node(**{"7": node()})), node(key=node("é" * 1000))
    for member in members:
        write_v2_snapshot(member.data_dir, 1, 1, _0=cluster, _1=keys)
    take_over(trial, MEMORY)
    converted = read_member(storage_of(trial))
    size, overcounted = converted.v2.size + converted.v3.size, converted.v2.overcounted_size
    assert overcounted
    small = plan_for(16_000)
    assert_refused(config, f"quota of {small.capacity + overcounted};", small)
    assert_refused(replace(config, quota_bytes=size - 1), f"its {size} bytes")
    take_over(replace(config, quota_bytes=size), MEMORY)
    assert_converted(config)


def test_forgotten_wal_dir_is_refused(tmp_path: Path) -> None:
    etcd_member(tmp_path, f"--wal-dir={tmp_path}/wal")
    assert_refused(config_of(tmp_path), "set --wal-dir")


@pytest.mark.sampled
def test_earlier_original_is_never_overwritten(config: Config) -> None:
    for root in roots(config):
        earlier = write_log(root / "etcd-original", [])
        assert_refused(config, "move it away")
        earlier.unlink()
    take_over(config, MEMORY)
    assert_converted(config)


@pytest.mark.sampled
@pytest.mark.parametrize("step", ["read_etcd_member", "create_members"])
@pytest.mark.parametrize("action", ["locks", "logs", "saves"])
def test_etcd_that_runs_during_the_conversion_keeps_its_data(
    config: Config, tmp_path: Path, step: str, action: str
) -> None:
    before, function = digests(tmp_path), getattr(takeover, step)
    (log,) = config.wal_dir.glob("*.wal")

    def run_and_start_etcd(*args, **options):
        result = function(*args, **options)
        if action == "locks":
            fcntl.flock(file, fcntl.LOCK_EX)
        else:
            os.utime(log if action == "logs" else config.member_dir / "snap" / "db", (1, 1))
        return result

    with log.open() as file, pytest.MonkeyPatch.context() as patch:
        patch.setattr(takeover, step, run_and_start_etcd)
        with pytest.raises(BootstrapError, match=r"has just changed it|a running member"):
            take_over(config, MEMORY)
    assert before.items() <= digests(tmp_path).items()
    assert not any(tmp_path.rglob(".takeover"))
    take_over(config, MEMORY)
    assert_converted(config)


@pytest.mark.slow
def test_slower_of_two_takeovers_leaves_the_result_of_the_other(
    config: Config, tmp_path: Path, monkeypatch
) -> None:
    converted = {}

    def let_the_other_finish(storage, **options):
        monkeypatch.undo()
        take_over(config, MEMORY)
        converted.update(digests(tmp_path))
        return takeover.lock_storage(storage, **options)

    monkeypatch.setattr(takeover, "lock_storage", let_the_other_finish)
    with pytest.raises(BootstrapError, match="has just changed it"):
        take_over(config, MEMORY)
    assert digests(tmp_path) == converted


def test_authentication_that_only_the_log_of_etcd_3_4_has_is_kept(tmp_path: Path, caplog) -> None:
    requests = (
        LoggedRequest(auth_user_add=AuthUserAddRequest("root", "secret")),
        LoggedRequest(auth_user_grant_role=AuthUserGrantRoleRequest("root", "root")),
        LoggedRequest(auth_enable=AuthEnableRequest()),
    )
    config = etcd_member(tmp_path, requests=requests)
    take_over(config, MEMORY)
    member = read_member(storage_of(config))
    stored = member.v3.auth.password_hash("root") or ""
    assert bcrypt.checkpw(b"secret", stored.encode())
    assert stored.split("$")[2] == "04"
    assert (member.v3.auth.enabled, member.v2.auth.enabled) == (True, True)
    assert "the v2 API has no data, so it now admits only root" in caplog.text


def test_committed_takeover_is_not_finished_without_its_wal_dir(tmp_path: Path) -> None:
    config = etcd_member(tmp_path, f"--wal-dir={tmp_path}/wal")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(takeover._Takeover, "_finish", lambda _: None)
        take_over(config, MEMORY)
    assert_refused(config_of(tmp_path), "set --wal-dir")
    take_over(config, MEMORY)
    assert_converted(config)


@pytest.mark.sampled
def test_original_is_complete_and_private_and_the_log_says_where_it_is(
    config: Config, tmp_path: Path, caplog
) -> None:
    before = digests(tmp_path)
    take_over(config, MEMORY)
    after = digests(tmp_path)
    kept = {name.replace("etcd-original/", ""): after[name] for name in after if "original" in name}
    assert kept == before
    assert all(is_private((tmp_path / name).parent) for name in after if "original" in name)
    assert before.items().isdisjoint(after.items())
    for root in roots(config):
        assert is_private(root / "etcd-original")
        assert str(root / "etcd-original") in caplog.text


@pytest.mark.slow
def test_no_file_leaves_a_log_directory_that_is_a_mount_point(config: Config, monkeypatch) -> None:
    monkeypatch.setattr("os.path.ismount", lambda path: path == config.wal_dir)
    take_over(config, MEMORY)
    assert_converted(config)
    assert any(config.wal_dir.glob("etcd-original/*.wal"))


@pytest.mark.parametrize("file", [None, "named"])
def test_failed_write_names_its_file_or_else_the_directories(config: Config, monkeypatch, file):
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.ENOSPC, "full", file)))
    with pytest.raises(OSError, match="full") as caught:
        take_over(config, MEMORY)
    assert caught.value.filename == (file or " or ".join(map(str, roots(config))))


class Flushes:
    """Tracks which files and directories a power failure could revert."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._durable = {path.stat().st_ino: self._state(path) for path in root.rglob("*")}

    def flush(self, descriptor: int) -> None:
        self._durable[os.stat(descriptor).st_ino] = self._state(descriptor)

    def missing(self) -> list[Path]:
        return [
            path
            for path in self._root.rglob("*")
            if path.name != "LOCK" and self._durable.get(path.stat().st_ino) != self._state(path)
        ]

    @staticmethod
    def _state(file: Path | int) -> object:
        if not os.path.isdir(file):
            return os.stat(file).st_size
        # It does no harm if these vanish or come back.
        ignored = ("LOCK", UNFINISHED)
        return {
            entry.name: entry.inode() for entry in os.scandir(file) if entry.name not in ignored
        }


@pytest.mark.sampled
@needs_linux("fdatasync")
def test_each_step_is_durable_before_the_next_one_begins(
    config: Config, tmp_path: Path, monkeypatch
) -> None:
    flushes = Flushes(tmp_path)
    # What was not durable when an operation first changed a directory outside the staging area
    missing: dict[object, list[Path]] = {}

    def observed(function):
        def call(*paths, **options):
            if ".takeover" not in paths[-1].parent.parts:
                # The staging areas may vanish in any order.
                is_cleanup = paths[0].name == ".takeover"
                missing.setdefault((function, is_cleanup or paths[0].parent), flushes.missing())
            return function(*paths, **options)

        return call

    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, flushes.flush)
    for owner, name in ((Path, "replace"), (Path, "unlink"), (Path, "rename"), (shutil, "rmtree")):
        monkeypatch.setattr(owner, name, observed(getattr(owner, name)))
    take_over(config, MEMORY)
    monkeypatch.undo()
    at_commit, *later = missing.values()
    assert at_commit == []
    assert len(later) == 5 + len(roots(config))
    assert [path for paths in later for path in paths if ".takeover" not in path.parts] == []


@pytest.mark.slow
@pytest.mark.parametrize("first_read", [0, 50])
def test_history_is_limited_while_it_is_loaded(tmp_path, caplog, first_read) -> None:
    """etcd has that history twice, in its database and in its log."""
    config, store, put = config_of(tmp_path), Store(), PutRequest(b"key", bytes(200_000))
    for _ in range(200):
        store.put(put)
    write_database(config.data_dir, store, raft_index=201)
    read = RequestOp(request_range=RangeRequest(b"key", revision=first_read))
    unsaved = TxnRequest(success=[read, RequestOp(request_put=PutRequest(b"logged"))])
    requests = [*[LoggedRequest(put=put.encode())] * 200, LoggedRequest(txn=unsaved.encode())]
    added = LogEntry(1, 1, 1, MemberChange(ADD, 7).encode())
    records = [(METADATA, LogMetadata(7).encode()), (ENTRY, added.encode())]
    write_log(config.data_dir, records + entries(*requests, first=2))
    tracemalloc.start()
    try:
        take_over(replace(config, history_bytes=2_000_000), MEMORY)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    store = read_member(storage_of(config)).v3.store
    assert (store.revision, store.key_count) == (202, 2)
    assert f"the revisions before {store.compact_revision} are compacted" in caplog.text
    if first_read:
        assert store.compact_revision == first_read
    else:
        assert 192 <= store.compact_revision <= 195
        assert peak < 25_000_000, "the history has 40 MB"


def test_takeover_above_the_data_is_refused_until_the_path_is_corrected(tmp_path: Path) -> None:
    config = etcd_member(tmp_path / "etcd")
    assert_refused(replace(config, data_dir=tmp_path / "etcd"), f"--data-dir={config.data_dir},")
    take_over(config, MEMORY)
    assert_converted(config)


@pytest.mark.parametrize(
    ("applied", "saved", "url", "is_alone"),
    [
        (2, [7], "http://8", True),
        (1, [7], "http://7", True),
        (1, [7], "http://8", False),
        (2, [7, 8], "http://8", False),
    ],
)
def test_member_counts_unless_etcd_has_rejected_it(tmp_path, applied, saved, url, is_alone) -> None:
    context = b'{"peerURLs": ["%b"]}' % url.encode()
    config = etcd_member(tmp_path, changes=[(ADD, 7), (ADD, 8, context)])
    shutil.rmtree(config.member_dir / "snap")
    members = {number: Member(number, "", (f"http://{number}",)) for number in saved}
    write_database(config.data_dir, Store(), applied, Membership(1, members))
    if is_alone:
        take_over(config, MEMORY)
        assert read_member(storage_of(config)).v3.store.key_count == 1
    else:
        assert_refused(config, r"other members \(8\)")


@pytest.mark.slow
def test_no_file_leaves_a_member_directory_that_is_a_mount_point(config, monkeypatch, caplog):
    monkeypatch.setattr("os.path.ismount", lambda path: path == config.member_dir)
    take_over(config, MEMORY)
    assert_converted(config)
    original = config.member_dir / "etcd-original" / "member" / "snap"
    assert (original / "db").exists()
    assert f"the files in {config.member_dir / 'snap'} with those in {original}" in caplog.text


def test_member_that_was_removed_again_has_still_advanced_the_v2_index(tmp_path: Path) -> None:
    config = etcd_member(tmp_path, changes=[(ADD, 7), (ADD, 8), (REMOVE, 8)])
    shutil.rmtree(config.member_dir / "snap")
    cluster = Membership(1, {7: Member(7, "", ("http://7",))}, removed={8})
    write_database(config.data_dir, Store(), 3, cluster)
    # etcd writes one key for an addition, and two for a removal.
    assert read_data_dir(config.data_dir)[1].store.index == 4


@pytest.mark.slow
@pytest.mark.parametrize("is_mounted", [False, True])
@in_loop
async def test_member_finishes_a_committed_takeover_without_the_flag(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_mounted: bool
) -> None:
    config, world = etcd_member(tmp_path), World(tmp_path)
    monkeypatch.setattr("os.path.ismount", lambda path: is_mounted and path == config.member_dir)
    flag = f"--data-dir={config.data_dir}"
    with monkeypatch.context() as patch:
        patch.setattr(takeover._Takeover, "_finish", Mock(side_effect=Killed))
        with pytest.raises(Killed):
            await world.start(0, flag, "--take-over-data-dir")
    member = await world.start(0, flag)
    await member.stop()
    assert_converted(config)


def test_link_to_another_file_system_counts_as_a_mount(monkeypatch) -> None:
    monkeypatch.setattr(takeover, "is_mount_point", lambda _: False)
    link = Mock(**{"stat.return_value.st_dev": 1, "parent.stat.return_value.st_dev": 2})
    assert takeover._is_on_another_mount(link)


def test_files_of_an_earlier_takeover_are_kept_even_if_they_cannot_be_listed(tmp_path):
    config = etcd_member(tmp_path)
    earlier = config.data_dir / "etcd-original/member/snap/db"
    earlier.parent.mkdir(parents=True)
    earlier.write_bytes(b"earlier")
    with failing_directory("etcd-original"), pytest.raises(OSError, match="imitated"):
        take_over(config, MEMORY)
    with pytest.raises(BootstrapError, match="an earlier takeover left"):
        take_over(config, MEMORY)
    assert earlier.read_bytes() == b"earlier"
    earlier.unlink()
    take_over(config, MEMORY)
    assert read_member(storage_of(config)) is not None
