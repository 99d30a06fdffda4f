"""Verification tells lost changes from expired ones, and offers only what can be restored."""

import math
from collections.abc import Callable

import pytest

from pyetcd.maintenance.archive import recent_entries, shipper
from pyetcd.maintenance.archive.verification import Period, rehearse_restore, verify_changes
from pyetcd.v3.messages.rpc import DeleteRangeRequest
from tests.pyetcd.maintenance.archive.simulated import BackedUpCluster, Storage
from tests.pyetcd.server.cluster import propose

pytestmark = pytest.mark.slow


def changes_of(storage: Storage, position: int) -> list[str]:
    folder = storage.backups[position].name.folder
    return [it for it in storage.changes if it.startswith(folder)]


def periods_of(storage: Storage) -> list[Period]:
    """Return the periods, each second of which must be restorable."""
    (periods,) = verify_changes(storage)[0].periods.values()
    for first, last in periods:
        assert all(storage.restore(it).problems == [] for it in range(first, last + 1))
    return periods


@pytest.mark.parametrize("lost", [slice(None), slice(-2, None)], ids=["folder", "end of folder"])
@pytest.mark.parametrize("position", [0, -2])
def test_lost_changes_between_two_full_backups_are_reported(position: int, lost: slice) -> None:
    with BackedUpCluster(1, interval=5) as cluster:
        cluster.write(13)
        cluster.run(1)
    storage = cluster.storage
    assert verify_changes(storage)[1] == []
    (whole,) = periods_of(storage)
    assert whole.first == storage.backups[0].name.time
    saved = dict(storage.content)
    for name in changes_of(storage, position)[lost]:
        storage.delete(name)
    (problem,) = verify_changes(storage)[1]
    assert problem.endswith(f"are missing in memory/{storage.backups[position].name.folder}")
    assert periods_of(storage)[-1] == (storage.backups[position + 1].name.time, whole.last)
    storage.content = saved
    assert verify_changes(storage)[1] == []


def test_expired_changes_after_a_protected_backup_are_not_reported() -> None:
    with BackedUpCluster(1, interval=4, max_files=2) as cluster:
        cluster.write(5)
        propose(cluster.leader, DeleteRangeRequest(b"k", b"l"))
        for _ in range(5):
            cluster.run(4)
            cluster.write(0.2)
            assert verify_changes(cluster.storage)[1] == []
    storage = cluster.storage
    assert len(storage.backups) == 3
    for name in changes_of(storage, 0):
        storage.delete(name)
    assert len(verify_changes(storage)[1]) == 1


def test_gap_of_a_storage_outage_only_splits_the_period(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_entries, "MAX_BYTES", 5000)
    with BackedUpCluster(1, interval=20) as cluster:
        cluster.write(4)
        cluster.storage.is_down = True
        cluster.write(4, size=1000)
        cluster.storage.is_down = False
        cluster.run(30)
    assert verify_changes(cluster.storage)[1] == []
    assert len(periods_of(cluster.storage)) == 2


def test_late_shipment_does_not_hide_a_gap_after_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shipper, "_FILE_BYTES", 1000)
    with BackedUpCluster(1, interval=10**9) as cluster:
        cluster.storage.is_down = True
        cluster.write(5)
        moment = math.floor(cluster.now) - 1
        cluster.storage.is_down = False
        cluster.run(2)
    cluster.storage.delete(cluster.storage.changes[-4])
    assert "stopped before this gap" in cluster.storage.restore(moment).problems[0]
    assert all(it.last < moment for it in periods_of(cluster.storage))


def test_restarted_member_completes_the_previous_folder() -> None:
    with BackedUpCluster(1, interval=10, changes=1000) as cluster:
        cluster.write(2)
        cluster.kill(cluster.leader)
        cluster.run(10)
        cluster.restart()
        cluster.workers[cluster.running()[0]][1].seconds = 1
        cluster.run(7)
    assert len(cluster.storage.backups) > 1
    assert verify_changes(cluster.storage)[1] == []


@pytest.mark.parametrize("check", [lambda it: verify_changes(it)[1], rehearse_restore])
def test_files_that_expire_during_a_check_are_not_reported(
    check: Callable[[Storage], list[str]],
) -> None:
    with BackedUpCluster(1, interval=5, max_files=1) as cluster:
        cluster.write(4)
        cluster.run(0.1)
        before = dict(cluster.storage.content)
        cluster.write(6)
    storage, after, read = cluster.storage, cluster.storage.content, cluster.storage.read
    assert before.keys().isdisjoint(after)
    assert any(it.endswith(".changes") for it in before)

    def read_during_retention(name: str, offset: int, size: int) -> bytes:
        if name.endswith(".changes"):
            storage.content = after
        if name not in storage.content:
            raise FileNotFoundError(name)
        return read(name, offset, size)

    storage.content, storage.read = before, read_during_retention
    assert check(storage) == []
    assert storage.content is after
