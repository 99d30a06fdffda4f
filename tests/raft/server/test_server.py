"""Clusters of real `raft.Server`s in one event loop."""

import asyncio
import shutil
from pathlib import Path

import pytest

from raft import (
    CommandFailed,
    Configuration,
    DiskStorage,
    OutcomeUnknown,
    ProposalDropped,
    RaftError,
    Server,
    SnapshotMeta,
    Stopped,
    StorageConfig,
)
from raft.transport import MemberRemoved
from scripts.harness.processes import free_port
from scripts.harness.releases import ROOT
from tests.raft.server import applications
from tests.raft.server.applications import Counter
from tests.raft.server.server_cluster import Cluster, running
from tests.support.polling import until


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_proposals_on_all_servers_return_their_results(tmp_path: Path) -> None:
    async with running(tmp_path, 1, 2, 3) as cluster:
        totals = await asyncio.gather(
            *(server.propose(b"1") for server in cluster.servers.values() for _ in range(5))
        )
        assert sorted(totals) == list(range(1, 16))
        for server_id, server in cluster.servers.items():
            await server.read_barrier()
            assert cluster.counters[server_id].total == 15


@pytest.mark.asyncio
async def test_change_of_working_directory_loses_no_commands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    async with running(Path("data"), 1) as cluster:
        server = cluster.servers[1]
        monkeypatch.chdir("/")
        assert await server.propose(b"5") == 5
        await server.save_snapshot()
        await server.stop()
        await server.start()
        assert cluster.counters[1].total == 5
    assert Cluster(tmp_path / "data").snapshots(1)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_proposals_during_loss_of_leader_are_applied_once(tmp_path: Path) -> None:
    async with running(tmp_path, 1, 2, 3) as cluster:
        await cluster.servers[1].propose(b"0")
        leader = cluster.servers[1].leader
        follower = next(
            server for server_id, server in cluster.servers.items() if server_id != leader
        )
        proposals = [asyncio.ensure_future(follower.propose(b"1")) for _ in range(50)]
        await asyncio.sleep(0)
        await cluster.stop(leader)
        proposals += [asyncio.ensure_future(follower.propose(b"1")) for _ in range(50)]
        assert sorted(await asyncio.gather(*proposals)) == list(range(1, 101))


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_proposal_without_quorum_fails(tmp_path: Path) -> None:
    async with running(tmp_path, 1, 2, 3) as cluster:
        await cluster.servers[1].propose(b"1")
        leader = cluster.servers[1].leader
        for server_id in set(cluster.servers) - {leader}:
            await cluster.stop(server_id)
        server = cluster.servers[leader]
        with pytest.raises((OutcomeUnknown, ProposalDropped)):
            await server.propose(b"2", timeout=0.5)
        with pytest.raises(TimeoutError):
            await server.read_barrier(timeout=0.5)
        assert cluster.counters[leader].total == 1


@pytest.mark.slow
@pytest.mark.sources_only("replaces a method of a compiled class")
@pytest.mark.asyncio
async def test_proposal_without_response_has_unknown_outcome(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, 1) as cluster:
        server = cluster.servers[1]
        await server.propose(b"1")
        monkeypatch.setattr(server._run.node, "propose", lambda data: None)
        with pytest.raises(OutcomeUnknown, match=r"no result in 0\.\d+ s"):
            await server.propose(b"2", timeout=0.1)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
@pytest.mark.parametrize(("count", "command"), [(25, b"1"), (3, b"1".zfill(500))])
async def test_snapshot_is_saved_by_policy_and_restored(
    tmp_path: Path, count: int, command: bytes
) -> None:
    async with running(tmp_path, 1) as cluster:
        for _ in range(count):
            await cluster.servers[1].propose(command)
        await until(lambda: cluster.snapshots(1))
        await cluster.stop(1)
        await cluster.start(1)
        assert await cluster.servers[1].propose(b"1") == count + 1


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_server_joins_with_snapshot_and_is_removed(tmp_path: Path) -> None:
    async with running(tmp_path, 1, 2) as cluster:
        for _ in range(25):
            await cluster.servers[1].propose(b"1")
        new = await cluster.start(3, founders=())
        await cluster.servers[1].add_server(3, cluster.urls[3])
        assert await new.propose(b"1") == 26
        assert new.urls == cluster.urls
        await cluster.servers[1].remove_server(3)
        with pytest.raises(MemberRemoved):
            await new.wait_closed()
        with pytest.raises(Stopped):
            await new.propose(b"1")
        with pytest.raises(
            RaftError, match="server 3 was removed, and its ID cannot be used again"
        ):
            await cluster.servers[1].add_server(3, cluster.urls[3])
        assert set(cluster.servers[1].urls) == {1, 2}


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_application_exception_fails_only_its_command(tmp_path: Path) -> None:
    async with running(tmp_path, 1, 2, 3) as cluster:
        for server in cluster.servers.values():
            with pytest.raises(CommandFailed, match="AssertionError") as caught:
                await server.propose(b"13")
            assert isinstance(caught.value.__cause__, AssertionError)
        assert await cluster.servers[1].propose(b"1") == 1


@pytest.mark.asyncio
async def test_start_with_port_in_use_unlocks_directory(tmp_path: Path) -> None:
    async with running(tmp_path, 1) as cluster:
        cluster.urls[2] = cluster.urls[1]
        with pytest.raises(OSError, match="in use"):
            await cluster.start(2, founders=())
        del cluster.servers[2]
        cluster.urls[2] = f"http://127.0.0.1:{free_port()}"
        await cluster.start(2, founders=())


@pytest.mark.asyncio
async def test_start_after_crash_during_first_start_creates_cluster(tmp_path: Path) -> None:
    DiskStorage.create(StorageConfig(tmp_path / "1"), b"server 1").close()
    async with running(tmp_path, 1) as cluster:
        assert await cluster.servers[1].propose(b"1") == 1


@pytest.mark.asyncio
async def test_start_with_directory_of_another_server_is_refused(tmp_path: Path) -> None:
    """It would forget the votes of its own ID."""
    url = Cluster(tmp_path).urls[1]
    async with Server(12, Counter(), tmp_path, url):
        pass
    for other in (1, 2, 123):
        with pytest.raises(RaftError, match=f"belongs to server 12, not to server {other}"):
            async with Server(other, Counter(), tmp_path, url):
                pass


@pytest.mark.asyncio
async def test_proposal_during_restore_of_snapshot_has_unknown_outcome(tmp_path: Path) -> None:
    async with running(tmp_path, 1) as cluster:
        state = cluster.servers[1]._run.state
        # Now there is a leader.
        await cluster.servers[1].propose(b"1")
        proposal = asyncio.ensure_future(cluster.servers[1].propose(b"1"))
        await asyncio.sleep(0)
        state.restore(SnapshotMeta(9, 9, Configuration()), state.capture())
        with pytest.raises(OutcomeUnknown, match="a snapshot has replaced the state"):
            await proposal


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_data_of_an_earlier_release_opens_without_loss(tmp_path: Path) -> None:
    """Commit 7fceedb has added 1 to 80, 1 as a large command, and 1 after a removal."""
    shutil.unpack_archive(ROOT / "tests" / "releases" / "raft-server-7fceedb.tar.xz", tmp_path)
    url = f"http://127.0.0.1:{free_port()}"
    async with Server(1, applications.Counter(), tmp_path / "server1", url) as server:
        assert await server.propose(b"1") == 3243


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.asyncio
async def test_data_with_a_recorded_initial_state_opens_without_loss(tmp_path, caplog) -> None:
    """Commit 246b775a, given this digest, has added 1 to 80, and 1 twice after a snapshot."""
    shutil.unpack_archive(ROOT / "tests" / "releases" / "raft-server-246b775a.tar.xz", tmp_path)
    url, counter = f"http://127.0.0.1:{free_port()}", applications.Counter()
    directory = tmp_path / "server1"
    async with Server(1, counter, directory, url, digest=lambda each: str(each.total)) as server:
        assert await server.propose(b"1") == 3243
    assert "ERROR" not in caplog.text
