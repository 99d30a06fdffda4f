"""What backups cost in an object store, which charges for each request and may refuse some."""

import errno
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

import pytest

from pyetcd.backup.archive.catalog import Catalog, Name
from pyetcd.backup.errors import Archived
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage, restored_content

pytestmark = pytest.mark.slow

COVERED = "changes_last_success_timestamp_seconds"
NEVER = 10**9


@contextmanager
def counting(storage: Storage) -> Iterator[Counter[str]]:
    requests = Counter[str]()
    with ExitStack() as stack:
        spies = {
            name: stack.enter_context(patch.object(storage, name, wraps=getattr(storage, name)))
            for name in ("files", "folders", "read", "upload", "delete")
        }
        yield requests
    requests.update({name: spy.call_count for name, spy in spies.items()})


def write_slowly(cluster: BackedUpCluster, seconds: int) -> None:
    for _ in range(seconds):
        cluster.write(0.2)
        cluster.run(0.8)


@pytest.mark.extended
@pytest.mark.parametrize("has_another_branch", [False, True])
def test_cluster_needs_little_more_than_one_request_per_shipment(has_another_branch: bool) -> None:
    storage = Storage()
    if has_another_branch:
        with BackedUpCluster(1, storage=storage, seed=2) as earlier:
            earlier.write(2)
    with BackedUpCluster(storage=storage, interval=NEVER, changes=3, is_bucket=True) as cluster:
        write_slowly(cluster, 15)
        with counting(storage) as busy:
            write_slowly(cluster, 120)
        assert 39 <= busy["upload"] <= 41
        # Each follower compares the branches once.
        assert busy.total() <= 1.5 * busy["upload"] + 8 * has_another_branch
        assert all(cluster.metric(each, COVERED) > cluster.now - 40 for each in cluster.running())
        cluster.run(35)
        with counting(storage) as idle:
            cluster.run(120)
        assert idle.total() <= 12 + 8 * has_another_branch
        assert all(cluster.metric(each, COVERED) > cluster.now - 4 for each in cluster.running())


def test_follower_takes_over_from_a_leader_that_cannot_reach_the_bucket() -> None:
    with BackedUpCluster(2, interval=NEVER, changes=3, is_bucket=True) as cluster:
        for _ in range(2):
            write_slowly(cluster, 10)
            worker = cluster.workers[cluster.leader][1]
            worker.seconds = 45
            cluster.run(3)
            cluster.write(1)
            cluster.run(33)
            assert restored_content(cluster.storage.restore()) == cluster.content()
            worker.seconds = 0.01
            cluster.run(15)


def test_last_shipment_takes_a_single_request() -> None:
    with BackedUpCluster(1, interval=NEVER, changes=3, is_bucket=True) as cluster:
        cluster.write(1)
        with counting(cluster.storage) as requests:
            cluster.finish(cluster.leader)
            cluster.run(1)
        assert requests.total() == 1
        assert restored_content(cluster.storage.restore()) == cluster.content()


def test_refused_backup_is_requested_again_only_if_it_is_recent() -> None:
    storage = Storage()
    old, recent = (Name.create(time, 1, "m") for time in (0, 86_400))
    storage.content = {name.file: bytes(10_000) for name in (old, recent)}
    catalog = Catalog(storage)
    with patch.object(storage, "read", side_effect=Archived(errno.EACCES, "archived")) as read:
        for _ in range(3):
            assert catalog.read().unreadable == {old: "archived", recent: "archived"}
    assert Counter(call.args[0] for call in read.mock_calls) == {old.file: 1, recent.file: 3}


@pytest.mark.parametrize(("refusal", "requests"), [(PermissionError, 2), (Archived, 1)])
def test_old_backup_is_requested_again_after_the_next_one_unless_it_is_archived(
    refusal: type[OSError], requests: int
) -> None:
    storage, old = Storage(), Name.create(0, 1, "m")
    storage.content[old.file], catalog = bytes(10_000), Catalog(storage)
    with patch.object(storage, "read", side_effect=refusal(errno.EACCES, "refused")) as read:
        for time in (86_400, 86_400, 90_000, 90_000):
            storage.content[Name.create(time, 1, "m").file] = bytes(10_000)
            assert catalog.read().unreadable[old] == "refused"
    assert [call.args[0] for call in read.mock_calls].count(old.file) == requests


def test_backup_that_was_refused_for_a_while_still_expires() -> None:
    with BackedUpCluster(1, interval=5, max_files=2) as cluster:
        storage, read = cluster.storage, cluster.storage.read
        cluster.write(1)
        old = storage.backups[0].name.file
        cluster.leader.clock.jump(3700 * 10**9)
        cluster.run(1.5)
        cluster.kill(cluster.leader)

        def refuse(name: str, offset: int, size: int) -> bytes:
            if name == old:
                raise PermissionError(errno.EACCES, "refused")
            return read(name, offset, size)

        with patch.object(storage, "read", refuse):
            cluster.restart()
            cluster.running()[0].clock.jump(3700 * 10**9)
            cluster.run(4)
        assert old in storage.content
        cluster.run(15)
        assert old not in storage.content


def test_refused_deletions_are_reported_until_they_succeed() -> None:
    with BackedUpCluster(1, interval=5, max_files=1) as cluster:
        cluster.write(6)
        assert not cluster.metric(cluster.leader, "deletion_failing")
        with patch.object(cluster.storage, "delete", side_effect=OSError(errno.EIO, "locked")):
            cluster.write(12)
            assert cluster.metric(cluster.leader, "deletion_failing")
            assert len(cluster.storage.backups) > 2
        cluster.run(6)
        assert not cluster.metric(cluster.leader, "deletion_failing")
        assert len(cluster.storage.backups) == 1


def test_changes_that_the_leader_ships_after_a_followers_backup_are_restored() -> None:
    with BackedUpCluster(2, interval=20, max_files=1, is_bucket=True) as cluster:
        storage, worker = cluster.storage, cluster.workers[cluster.leader][0]
        write_slowly(cluster, 5)
        saved, worker.seconds = storage.backups, 25
        while storage.backups[-1:] == saved[-1:]:
            cluster.run(0.5)
        cluster.run(0.5)
        write_slowly(cluster, 2)
        cluster.run(1)
        assert cluster.metric(cluster.leader, COVERED) > cluster.now - 2
        assert restored_content(storage.restore()) == cluster.content()
        worker.seconds = 0.01
        cluster.run(45)
        assert len(storage.backups) == 1


def test_new_leader_continues_where_the_old_one_stopped() -> None:
    with BackedUpCluster(interval=NEVER, changes=3, is_bucket=True) as cluster:
        write_slowly(cluster, 25)
        cluster.run(3)
        cluster.kill(cluster.leader)
        shipped = cluster.storage.changes
        cluster.run(8)
        # The new leader sets its clock when it is elected, and again when its pause is over.
        assert cluster.storage.changes[:-2] == shipped
        spans = [name.rpartition("/")[2].split("-") for name in cluster.storage.changes[-3:]]
        assert [int(span[0]) for span in spans[1:]] == [int(span[1]) + 1 for span in spans[:-1]]
        assert restored_content(cluster.storage.restore()) == cluster.content()
