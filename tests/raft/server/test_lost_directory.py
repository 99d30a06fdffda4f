"""A server stops when its directory disappears, and stays down once it is known to be outdated."""

import asyncio
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from raft import (
    DirectoryLost,
    DirectoryOutdated,
    DiskStorage,
    HistoryForked,
    RaftError,
    StorageConfig,
    force_new_cluster,
    inspect_storage,
)
from raft.runtime import disk_threads
from tests.raft.server.server_cluster import running


def move(directory: Path) -> None:
    directory.rename(directory.with_name("moved"))


def replace_by_copy(directory: Path) -> None:
    move(directory)
    shutil.copytree(directory.with_name("moved"), directory)


@pytest.mark.parametrize("fault", [shutil.rmtree, move, replace_by_copy])
@pytest.mark.parametrize("part", ["data", "data/member/snap", "log"])
def test_storage_notices_that_a_directory_is_gone(
    tmp_path: Path, fault: Callable[[Path], None], part: str
) -> None:
    disk = DiskStorage.create(StorageConfig(tmp_path / "data", tmp_path / "log"), b"")
    disk.check_location()
    fault(tmp_path / part)
    with pytest.raises(DirectoryLost, match="was deleted, moved or replaced"):
        disk.check_location()
    disk.close()


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_write_to_deleted_directory_is_not_acknowledged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_threads, "IDLE_CHECK_SECONDS", 1000.0)
    async with running(tmp_path, 1) as cluster:
        server = cluster.servers[1]
        await server.propose(b"1")
        shutil.rmtree(tmp_path / "1")
        await asyncio.sleep(2 * disk_threads.WRITE_CHECK_SECONDS)
        with pytest.raises(RaftError):
            await server.propose(b"1")
        with pytest.raises(DirectoryLost):
            await server.wait_closed()


@pytest.mark.asyncio
@pytest.mark.parametrize("is_deleted", [True, False])
async def test_snapshot_that_finds_no_directory_reports_its_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    def begin_snapshot(*_: object) -> None:
        raise FileNotFoundError("another file is missing")

    monkeypatch.setattr(disk_threads, "IDLE_CHECK_SECONDS", 1000.0)
    monkeypatch.setattr(disk_threads, "WRITE_CHECK_SECONDS", 1000.0)
    async with running(tmp_path, 1) as cluster:
        server = cluster.servers[1]
        await server.propose(b"1")
        if is_deleted:
            shutil.rmtree(tmp_path / "1" / "member" / "snap")
        else:
            monkeypatch.setattr(DiskStorage, "begin_snapshot", begin_snapshot)
        with pytest.raises(RaftError):
            await server.save_snapshot()
        with pytest.raises(DirectoryLost if is_deleted else FileNotFoundError):
            await server.wait_closed()


@pytest.mark.asyncio
@pytest.mark.slow
async def test_idle_server_notices_deleted_directory(tmp_path: Path) -> None:
    async with running(tmp_path, 1) as cluster:
        await cluster.servers[1].propose(b"1")
        await asyncio.sleep(1.1 * disk_threads.IDLE_CHECK_SECONDS)  # past the first check
        shutil.rmtree(tmp_path / "1")
        with pytest.raises(DirectoryLost):
            await asyncio.wait_for(cluster.servers[1].wait_closed(), 30)


@pytest.mark.asyncio
async def test_outdated_directory_stays_down_until_a_cluster_is_forced_from_it(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, 1) as cluster:
        await cluster.servers[1].propose(b"7")
        await cluster.stop(1)
        DiskStorage.mark_outdated(StorageConfig(tmp_path / "1"))
        with pytest.raises(DirectoryOutdated):
            await cluster.start(1, (1,))
        force_new_cluster(tmp_path / "1")
        assert await (await cluster.start(1, (1,))).propose(b"1") == 8


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_server_whose_commands_the_others_have_lost_stops_and_can_be_forced(tmp_path) -> None:
    async with running(tmp_path, 1, 2, 3) as cluster:
        await cluster.servers[3].propose(b"1")
        for server_id in 1, 2:
            await cluster.stop(server_id)
            shutil.copytree(tmp_path / str(server_id), tmp_path / f"copy{server_id}")
        await cluster.start(1)
        await cluster.servers[3].propose(b"100")
        for server_id in 3, 1:
            await cluster.stop(server_id)
        for server_id in 1, 2:
            shutil.rmtree(tmp_path / str(server_id))
            (tmp_path / f"copy{server_id}").rename(tmp_path / str(server_id))
            await cluster.start(server_id)
        await cluster.servers[1].propose(b"2")

        forked = await cluster.start(3)
        with pytest.raises(HistoryForked, match="only copy of acknowledged writes"):
            await asyncio.wait_for(forked.wait_closed(), 30)
        assert await cluster.servers[1].propose(b"2") == 5
        for server_id in 1, 2, 3:
            await cluster.stop(server_id)
        with pytest.raises(HistoryForked, match="an earlier run"):
            await cluster.start(3)
        force_new_cluster(tmp_path / "3")
        assert await (await cluster.start(3)).propose(b"0") == 101


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("write_seconds", [0, 0.3])
async def test_stop_saves_the_commit_index_so_that_a_later_loss_is_noticed(
    tmp_path, monkeypatch, write_seconds
) -> None:
    write_blocking = DiskStorage.write_blocking

    def write_slowly_on_first_server(disk, write):
        if disk.wal_path.is_relative_to(tmp_path / "1"):
            time.sleep(write_seconds)
        write_blocking(disk, write)

    async with running(tmp_path, 1, 2, 3) as cluster:
        await cluster.servers[1].propose(b"1")
        monkeypatch.setattr(DiskStorage, "write_blocking", write_slowly_on_first_server)
        await cluster.servers[1].propose(b"1")
        commit_index = cluster.servers[1].status().commit_index
        await cluster.stop(1)
    found = inspect_storage(StorageConfig(tmp_path / "1"))
    assert found.recovered.hard_state.commit >= commit_index
