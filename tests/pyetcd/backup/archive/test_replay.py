"""Point-in-time restores return exactly what the cluster had, or say what is missing."""

import errno
import math
from collections.abc import Iterator
from random import Random

import pytest

from pyetcd.backup.archive import schedule
from pyetcd.backup.archive.catalog import Name
from pyetcd.backup.archive.full_backup import summarize
from pyetcd.backup.archive.verification import verify_changes
from pyetcd.backup.errors import BackupError
from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.server.commands import Command
from pyetcd.v3.machine import commands
from tests.pyetcd.backup.archive.simulated import (
    BackedUpCluster,
    Storage,
    flip,
    restored_content,
)
from tests.pyetcd.server.cluster import propose, put


def random_command(random: Random, revision: int) -> Command:
    key, lease, name = b"k%d" % random.randrange(5), random.randint(1, 3), f"u{random.random()}"
    past = random.randint(max(1, revision - 8), revision)
    return random.choice(
        [
            *[PutRequest(key, random.randbytes(5))] * 4,
            PutRequest(key, b"leased", lease),
            DeleteRangeRequest(key),
            commands.GrantLease(lease, 2),
            commands.RenewLeases((lease,)),
            commands.Revert(b"k", b"l", past, False),
            commands.Compact(max(1, past - 5)),
            commands.AddUser(name, "hash"),
            commands.AddRole(name),
            commands.SetAlarm(1, AlarmType.NOSPACE, random.random() < 0.3),
            put(f"/{name}"),
        ]
    )


def finish_second(cluster: BackedUpCluster) -> int:
    """Run until just before the end of the current second, and return it."""
    second = math.floor(cluster.now + 0.02)
    cluster.run(second + 0.99 - cluster.now)
    return second


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_second_is_restored_exactly(seed: int) -> None:
    random = Random(seed)
    with BackedUpCluster(1, interval=4, seed=seed) as cluster:
        expected = {}
        finish_second(cluster)
        for _ in range(12):
            cluster.run(0.1)
            for _ in range(8):
                command = random_command(random, cluster.leader.v3_state.store.revision)
                cluster.leader.server.propose(command, lambda _: None, user=f"writer{seed}")
            second = finish_second(cluster)
            expected[second] = cluster.content()
        cluster.run(2)
    for second, content in expected.items():
        restored = cluster.storage.restore(second)
        assert restored.problems == []
        assert restored_content(restored) == content
        assert restored.data[2].alarms == set()


@pytest.mark.slow
def test_writes_right_after_an_outage_are_not_timestamped_within_it() -> None:
    with BackedUpCluster(1) as cluster:
        cluster.write(2)
        before, during = cluster.content(), cluster.now + 3
        cluster.kill(cluster.leader)
        cluster.run(6)
        cluster.restart()
        # It waits for the election, and so precedes the new leader's clock in the log.
        propose(cluster.running()[0], commands.AddUser("late", "hash"))
        cluster.run(4)
        assert "late" in cluster.storage.restore().data[2].auth.users
        assert restored_content(cluster.storage.restore(during)) == before


def test_write_right_after_a_clock_step_is_not_timestamped_before_it() -> None:
    with BackedUpCluster(1, interval=10**9) as cluster:
        cluster.write(2)
        before, skipped = cluster.content(), cluster.now + 60
        cluster.leader.clock.jump(3600 * 10**9)
        # It precedes the new clock in the log.
        cluster.write(1)
        cluster.run(2)
        restored = cluster.storage.restore(skipped)
        assert (restored_content(restored), restored.problems) == (before, [])


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [0.4, 6], ids=["shipped later", "shipped by the wrong clock"])
def test_restore_says_when_a_wrong_clock_may_have_cut_it_short(seconds: float) -> None:
    with BackedUpCluster(1, interval=10**9, changes=5) as cluster:
        for jump in (3600, -3600):
            cluster.write(seconds)
            cluster.leader.clock.jump(jump * 10**9)
        cluster.write(6)
        assert "earlier changes may be missing" in cluster.storage.restore(cluster.now).problems[0]


@pytest.mark.slow
def test_backup_that_a_follower_timestamped_too_early_is_skipped() -> None:
    with BackedUpCluster(2, interval=10) as cluster:
        cluster.write(1)
        moment = finish_second(cluster)
        expected = cluster.content()
        cluster.run(0.1)
        cluster.write(0.2)
        cluster.run(1.1)  # The leader ships this change.
        cluster.followers[0].clock.jump(-3600 * 10**9)
        cluster.run(2.5)
        assert cluster.storage.backups[-1].name.time < moment - 3000
        restored = cluster.storage.restore(moment)
        assert (restored_content(restored), restored.problems) == (expected, [])


def test_changes_of_a_later_cluster_without_its_full_backup_are_reported() -> None:
    with BackedUpCluster(1) as cluster:
        cluster.write(1)
        cluster.run(2)
        storage, later = cluster.storage, Name.create(int(cluster.now) + 60, 0xB, "m")
        storage.content[f"{later.folder}/{storage.changes[0].rpartition('/')[2]}"] = b""
        assert f"only memory/{later.file} holds" in storage.restore().problems[0]
        assert storage.restore(cluster.now).problems == []


@pytest.mark.slow
def test_full_backup_without_changes_does_not_hide_later_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A member of release 1.1 saves such a backup, while the others continue an earlier one."""
    with BackedUpCluster(1, interval=10) as cluster:
        cluster.write(2)
        monkeypatch.setattr(
            schedule, "summarize", lambda *args, **_: summarize(*args, has_changes=False)
        )
        cluster.write(8)
        cluster.run(2)
        storage, plain = cluster.storage, cluster.storage.backups[-1]
        assert not plain.summary.has_changes
        assert plain.summary.revision < cluster.leader.v3_state.store.revision
        restored = storage.restore()
        assert (restored_content(restored), restored.problems) == (cluster.content(), [])
        storage.delete(storage.changes[1])
        restored = storage.restore()
        assert restored.backup == plain
        assert "stopped before this gap" in restored.problems[0]


@pytest.fixture
def cluster() -> Iterator[BackedUpCluster]:
    """Two full backups, each followed by changes."""
    with BackedUpCluster(1, interval=10) as cluster:
        cluster.write(11)
        cluster.run(2)
        assert len(cluster.storage.backups) == 2
        yield cluster


def truncate(storage: Storage, name: str) -> None:
    storage.content[name] = storage.content[name][:20]


@pytest.mark.slow
@pytest.mark.parametrize("spoil", [flip, truncate, Storage.delete])
def test_restore_stops_before_a_gap_and_says_so(cluster: BackedUpCluster, spoil) -> None:
    storage = cluster.storage
    assert verify_changes(storage)[1] == []
    spoiled = storage.changes[-2]
    spoil(storage, spoiled)
    restored = storage.restore()
    first_index = int(spoiled.rpartition("/")[2].split("-")[0])
    assert restored.data[0].index == first_index - 1
    (problem,) = restored.problems
    assert "stopped before this gap" in problem
    assert spoiled in problem or "are missing" in problem
    assert len(verify_changes(storage)[1]) == 1
    assert storage.restore(restored.time - 1).problems == []


@pytest.mark.slow
@pytest.mark.parametrize("spoil", [flip, truncate, Storage.delete])
def test_changes_bridge_a_damaged_full_backup(
    cluster: BackedUpCluster, caplog: pytest.LogCaptureFixture, spoil
) -> None:
    first, second = cluster.storage.backups
    spoil(cluster.storage, second.name.file)
    restored = cluster.storage.restore()
    assert (restored.backup, restored.problems) == (first, [])
    assert restored_content(restored) == cluster.content()
    if spoil is not Storage.delete:
        assert f"memory/{second.name.file} is damaged" in caplog.text
        assert f"using the backup before it, memory/{first.name.file}" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("spoil", [flip, truncate])
def test_damaged_full_backup_without_changes_counts_as_data_loss(
    cluster: BackedUpCluster, spoil
) -> None:
    storage = cluster.storage
    first, second = storage.backups
    for name in storage.changes:
        storage.delete(name)
    spoil(storage, second.name.file)
    assert f"only memory/{second.name.file} holds" in storage.restore().problems[-1]
    spoil(storage, first.name.file)
    with pytest.raises(BackupError, match="is damaged"):
        storage.restore()


@pytest.mark.slow
def test_failing_storage_is_not_mistaken_for_a_gap(cluster: BackedUpCluster) -> None:
    read = cluster.storage.read

    def failing(name: str, offset: int, size: int) -> bytes:
        cluster.storage.is_down = name == cluster.storage.changes[-1]
        return read(name, offset, size)

    cluster.storage.read = failing
    with pytest.raises(OSError, match="down"):
        cluster.storage.restore()


@pytest.mark.slow
def test_change_file_that_cannot_be_accessed_fails_the_verification(
    cluster: BackedUpCluster,
) -> None:
    storage = cluster.storage
    read, denied = storage.read, storage.changes[-1]

    def denying(name: str, offset: int, size: int) -> bytes:
        if name == denied:
            raise PermissionError(errno.EACCES, "Permission denied")
        return read(name, offset, size)

    storage.read = denying
    assert verify_changes(storage)[1] == [f"memory/{denied}: Permission denied"]


@pytest.fixture(scope="module")
def with_daily_backup() -> Storage:
    """A daily backup whose changes have expired, and three recent backups with theirs."""
    with BackedUpCluster(1, interval=4, max_files=3) as cluster:
        cluster.write(5)
        cluster.leader.clock.jump(86_400 * 10**9)
        cluster.write(18)
        cluster.run(1.5)
    assert verify_changes(cluster.storage)[1] == []
    return cluster.storage


@pytest.mark.slow
def test_backup_whose_changes_have_expired_is_restored_with_a_warning(
    with_daily_backup: Storage,
) -> None:
    storage, daily = with_daily_backup, with_daily_backup.backups[0]
    for restored in (
        storage.restore(daily.name.time),
        storage.restore(daily.name.time + 3600),
        storage.restore(start=daily.name.file),
    ):
        assert (restored.backup, restored.entries, restored.problems) == (daily, 0, [])
        (warning,) = restored.warnings
        assert "have expired" in warning


@pytest.mark.slow
@pytest.mark.parametrize("lost", [slice(1), slice(1, 2), slice(-1, None), slice(None)])
def test_lost_changes_of_an_earlier_backup_do_not_pass_for_expired(
    with_daily_backup: Storage, lost: slice
) -> None:
    daily, *_, earlier, following, _ = with_daily_backup.backups
    names = [name for name in with_daily_backup.changes if name.startswith(earlier.name.folder)]
    storage = with_daily_backup.copy("copy", without=names[lost])
    assert "stopped before this gap" in storage.restore(following.name.time - 1).problems[0]
    assert "stopped before this gap" in storage.restore(start=earlier.name.file).problems[0]
    assert storage.restore(daily.name.time + 3600).problems == []


@pytest.mark.slow
def test_damaged_changes_of_an_earlier_backup_do_not_pass_for_expired(
    with_daily_backup: Storage,
) -> None:
    storage = with_daily_backup.copy("copy")
    *_, earlier, _, _ = storage.backups
    damaged = next(name for name in storage.changes if name.startswith(earlier.name.folder))
    flip(storage, damaged)
    restored = storage.restore(start=earlier.name.file)
    assert damaged in restored.problems[0]
    assert restored.warnings == []


@pytest.mark.slow
def test_falling_back_to_a_daily_backup_counts_as_data_loss(with_daily_backup: Storage) -> None:
    storage = with_daily_backup.copy("copy")
    daily, *recent = storage.backups
    for backup in recent:
        flip(storage, backup.name.file)
    for restored in (storage.restore(), storage.restore(recent[1].name.time)):
        assert restored.backup == daily
        assert restored.problems
