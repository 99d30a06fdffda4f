"""When a `Server` saves snapshots. `test_server` and `test_requests` have the usual cases."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from raft import ProposalDropped
from raft.runtime.snapshot_policy import RETRY_SECONDS
from raft.server.snapshots.server_snapshots import ServerSnapshots
from raft.testing import Cluster
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual


@virtual
async def test_full_disk_leads_to_a_snapshot_which_frees_the_log() -> None:
    saved: list[float] = []
    log = SimpleNamespace(size_since=bool, has_gap=False)
    core = SimpleNamespace(
        applied_index=5,
        snapshot_index=5,
        unsnapshotted_bytes=5,
        disk_full=True,
        needs_snapshot=False,
        log=log,
    )
    node: Any = SimpleNamespace(core=core, save_snapshot=saved.append)
    state: Any = SimpleNamespace(
        is_behind=False, is_capturing=False, expected_bytes=0, snapshot_bytes=0
    )
    policy = ServerSnapshots(node, state, max_entries=100, max_bytes=100)
    policy.start()
    await asyncio.sleep(6)
    assert saved == []
    core.applied_index = 6
    await asyncio.sleep(6)
    assert len(saved) == 1
    core.disk_full = False
    await asyncio.sleep(6)
    policy.stop()
    core.disk_full = True
    await asyncio.sleep(6)
    assert len(saved) == 1


@virtual
async def test_each_abandoned_snapshot_delays_the_next_attempt() -> None:
    attempts: list[Any] = []
    core = SimpleNamespace(
        applied_index=6,
        snapshot_index=5,
        unsnapshotted_bytes=5,
        disk_full=True,
        log=SimpleNamespace(size_since=bool),
    )
    node: Any = SimpleNamespace(core=core, save_snapshot=attempts.append)
    state: Any = SimpleNamespace(
        is_behind=False,
        is_capturing=False,
        expected_bytes=0,
        capture_problem="",
        snapshot_bytes=0,
        abandon_snapshot=bool,
    )
    policy = ServerSnapshots(node, state, max_entries=100, max_bytes=100)
    for count in range(2):
        policy.on_given_up()
        await asyncio.sleep(RETRY_SECONDS - 1)
        policy.on_applied()
        await asyncio.sleep(0.5)
        assert len(attempts) == count
        await asyncio.sleep(1)
        assert len(attempts) == count + 1
    policy.stop()


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_log_that_has_filled_all_disks_is_replaced_by_a_snapshot() -> None:
    async with Cluster(Counter, snapshot_entries=1_000_000) as cluster:
        for server_id in cluster.servers:
            cluster._find_computer(server_id).disk.size_bytes = 1_500_000
        for number in range(1, 200):
            # The commands need twice the room.
            while True:
                try:
                    assert await cluster.servers[1].propose(b"1" + b" " * 15_000) == number
                    break
                except ProposalDropped:
                    await asyncio.sleep(1)
