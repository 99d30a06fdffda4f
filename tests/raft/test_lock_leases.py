"""When the owner of a `raft.objects.Lock` may believe that it holds it, and with which token."""

import asyncio
import time
from contextlib import nullcontext, suppress
from itertools import count
from unittest.mock import AsyncMock, Mock, patch

import pytest

import raft
from raft.objects import Lock, Objects
from raft.testing import Cluster
from tests.support.virtual_time import virtual


async def hang(*_, **__) -> None:
    await asyncio.Event().wait()


async def owner_and_rival(cluster: Cluster[Objects], owner_leads: bool) -> list[raft.Server]:
    leader = await cluster.leader()
    follower = next(server for server in cluster.servers.values() if server is not leader)
    # Let cluster time move away from 0, so that it differs from every duration.
    await asyncio.sleep(10)
    return [leader, follower] if owner_leads else [follower, leader]


def set_wall_clock(monkeypatch: pytest.MonkeyPatch, readings) -> None:
    clock = Mock(monotonic=time.monotonic, time_ns=readings.__next__)
    monkeypatch.setattr("raft.objects.lock.time", clock)


@pytest.mark.sampled
@pytest.mark.parametrize("owner_leads", [False, True])
@pytest.mark.parametrize("fault", ["partition", "renewals hang", "renewals fail"])
@virtual
async def test_owner_gives_up_before_a_rival_acquires_the_lock(monkeypatch, owner_leads, fault):
    async with Cluster(Objects) as cluster:
        owner, rival = await owner_and_rival(cluster, owner_leads)
        old, new = Lock(owner, "job", seconds=3), Lock(rival, "job", seconds=3)
        token = await old.acquire()
        if fault == "partition":
            cluster.partition([owner.server_id])
        else:
            effect = hang if fault == "renewals hang" else raft.OutcomeUnknown("no response")
            monkeypatch.setattr(owner, "propose", AsyncMock(side_effect=effect))
        assert await new.acquire(timeout=20) > token
        assert not old.is_held
        monkeypatch.undo()
        cluster.heal()
        with pytest.raises(raft.TimedOut, match="expired before its owner released it"):
            await old.release()
        await asyncio.sleep(5)
        assert new.is_held


@pytest.mark.slow
@pytest.mark.parametrize("owner_leads", [False, True])
@pytest.mark.parametrize(("seconds", "stalls"), [(1, 1), (3, 3)])
@virtual
async def test_lease_outlasts_stalled_disks_and_leaves_no_reader_behind(
    owner_leads, seconds, stalls
):
    """Each stalled write uses up half a second of the lease before cluster time pauses."""
    async with Cluster(Objects) as cluster:
        owner, _ = await owner_and_rival(cluster, owner_leads)
        async with (lock := Lock(owner, "job", seconds)):
            for server_id in cluster.servers:
                cluster.slow_down_disk(server_id, 4)
            for _ in range(200 * stalls):
                await asyncio.sleep(0.02)
                assert lock.is_held
            cluster.heal()
        with patch.object(owner, "read_barrier") as read:
            await asyncio.sleep(1)
        read.assert_not_called()


@pytest.mark.slow
@pytest.mark.sources_only("replaces a method of a compiled class")
@virtual
async def test_lease_is_extended_as_soon_as_a_leader_reports_the_cluster_time():
    async with Cluster(Objects, 1) as cluster, Lock(cluster.servers[1], "job", seconds=3):
        cluster.slow_down_disk(1, 8)
        with patch.object(raft.Core, "latest_cluster_time", return_value=None):
            await asyncio.sleep(2)
        await asyncio.sleep(4)
        cluster.heal()


@pytest.mark.sampled
@pytest.mark.parametrize("is_blocking", [False, True])
@pytest.mark.parametrize("has_failed", [False, True])
@virtual
async def test_block_reports_an_expired_lock_unless_it_has_its_own_error(has_failed, is_blocking):
    async def work() -> None:
        cluster.partition([1])
        await asyncio.sleep(8)
        cluster.heal()
        if has_failed:
            raise KeyError

    async def hold(server: raft.Server) -> None:
        async with Lock(server, "job", seconds=2):
            await work()

    def hold_in_thread(server: raft.BlockingServer) -> None:
        with Lock(server, "job", seconds=2):
            server.run(work())

    async with Cluster(Objects) as cluster:
        with pytest.raises(KeyError if has_failed else raft.TimedOut):
            await (
                cluster.call_in_thread(1, hold_in_thread)
                if is_blocking
                else hold(cluster.servers[1])
            )


@pytest.mark.sampled
@virtual
async def test_tokens_grow_along_a_chain_of_restores_while_the_clock_goes_back(
    tmp_path, monkeypatch
):
    set_wall_clock(monkeypatch, count(10**18, -(10**15)))
    tokens, backup = [], None
    for generation in range(4):
        async with Cluster(Objects, 1, backup=backup) as cluster:
            backup = tmp_path / str(generation)
            for number in range(8):
                async with Lock(cluster.servers[1], "job") as token:
                    tokens.append(token)
                if number == 0:
                    await cluster.servers[1].save_snapshot(backup)
    assert tokens == sorted(set(tokens))


@pytest.mark.slow
@virtual
async def test_first_owners_after_a_restore_agree_on_the_first_offset(tmp_path, monkeypatch):
    set_wall_clock(monkeypatch, count(10**18, 10**15))
    async with Cluster(Objects, 1) as cluster:
        await cluster.servers[1].read_barrier()
        await cluster.servers[1].save_snapshot(tmp_path / "backup")
    async with Cluster(Objects, 1, backup=tmp_path / "backup") as cluster:
        tokens = await asyncio.gather(*(Lock(cluster.servers[1], name).acquire() for name in "abc"))
    assert all(0 < token - 10**15 < 100 for token in tokens)


@pytest.mark.sampled
@pytest.mark.parametrize("timeout", [None, 1])
@pytest.mark.parametrize("kind", [raft.OutcomeUnknown, raft.ProposalDropped, raft.Stopped])
@virtual
async def test_failed_acquire_keeps_its_kind_of_error_and_frees_the_lock(
    monkeypatch, kind, timeout
):
    async def apply_and_fail(command: bytes, timeout: float) -> None:
        await propose(command)
        await asyncio.sleep(timeout)
        raise kind("no response")

    async with Cluster(Objects, 1) as cluster:
        lock, propose = Lock(cluster.servers[1], "job"), cluster.servers[1].propose
        monkeypatch.setattr(cluster.servers[1], "propose", apply_and_fail)
        with pytest.raises(kind) as raised:
            await lock.acquire(timeout)
        assert isinstance(raised.value, raft.TimedOut) == bool(timeout and kind is not raft.Stopped)
        monkeypatch.undo()
        await lock.acquire(timeout=2)


@pytest.mark.sampled
@pytest.mark.parametrize("delay", [1, 3, 6])
@virtual
async def test_acquire_with_a_late_response_returns_only_with_half_a_lease_left(monkeypatch, delay):
    async def respond_late(command: bytes, timeout: float) -> object:
        monkeypatch.undo()
        result = await server.propose(command)
        await asyncio.sleep(delay)
        with suppress(raft.TimedOut):
            await rival.acquire(timeout=0)
        return result

    async with Cluster(Objects, 1) as cluster:
        server = await cluster.leader()
        lock, rival = Lock(server, "job", seconds=4), Lock(server, "job")
        monkeypatch.setattr(server, "propose", respond_late)
        with pytest.raises(raft.TimedOut) if delay > 4 else nullcontext():
            await lock.acquire(timeout=delay + 0.5)
        await cluster.stop(1)
        await asyncio.sleep(2)
        assert (lock.is_held, rival.is_held) == (delay < 4, delay > 4)


@pytest.mark.slow
@pytest.mark.parametrize("method", ["acquire", "__aenter__"])
@virtual
async def test_waiter_that_gives_up_does_not_unlock_an_owner_on_the_same_server(method):
    async with Cluster(Objects, 1) as cluster:
        owner, *waiters = (getattr(Lock(cluster.servers[1], "job"), method) for _ in range(3))
        await owner()
        for waiter in waiters:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(waiter(), 2)
