"""A member that is stopped in order remembers which of its writes are committed."""

import asyncio
from functools import partial

import pytest

import raft
from raft.runtime.disk_threads import ThreadedStorage
from raft.testing.virtual_time import virtual_time
from scripts.sim.bootstrap.site import Site

pytestmark = pytest.mark.slow


@virtual_time
async def test_stop_saves_the_commit_index_of_the_last_write(tmp_path):
    """Otherwise, a leader with another history could overwrite that write without an alarm."""
    async with Site(tmp_path, 3) as site:
        await site.settle()
        assert await site.wait(lambda: site.counts["writes acknowledged"] > 5)
        site.is_writing = False
        await asyncio.sleep(1)
        follower = next(machine for machine in site.machines if machine is not site.leader)
        commit_index = follower.server.node.core.log.commit_index
        await follower.stop()
        found = raft.inspect_storage(raft.StorageConfig(follower.directory))
        assert found.recovered.hard_state.commit >= commit_index


@virtual_time
async def test_stop_saves_the_commit_index_while_the_disk_is_busy(tmp_path, monkeypatch):
    write = ThreadedStorage.write

    def finish_late_on_the_follower(storage, pending, done):
        if storage.driver.core is core:
            done = partial(asyncio.get_running_loop().call_later, 2, done)
        write(storage, pending, done)

    async with Site(tmp_path, 3) as site:
        await site.settle()
        follower = next(machine for machine in site.machines if machine is not site.leader)
        core = follower.server.node.core
        monkeypatch.setattr(ThreadedStorage, "write", finish_late_on_the_follower)
        assert await site.wait(lambda: core.log.commit_index > core.log.writing_index)
        await follower.stop()
        found = raft.inspect_storage(raft.StorageConfig(follower.directory))
        assert found.recovered.hard_state.commit == core.log.commit_index


@pytest.mark.parametrize("is_stopping", [False, True])
@virtual_time
async def test_abort_does_not_save_the_commit_index(tmp_path, is_stopping):
    """An abort imitates a crash, even if it interrupts a planned stop."""
    async with Site(tmp_path, 3) as site:
        await site.settle()
        assert await site.wait(lambda: site.counts["writes acknowledged"] > 5)
        site.is_writing = False
        await asyncio.sleep(1)
        follower = next(machine for machine in site.machines if machine is not site.leader)
        member, server = follower.member, follower.server
        server.handover.before_stop = asyncio.Event().wait
        async with asyncio.TaskGroup() as tasks:
            if is_stopping:
                tasks.create_task(member.stop())
                assert await site.wait(lambda: server.is_stopping)
            await member.abort()
        found = raft.inspect_storage(raft.StorageConfig(follower.directory))
        assert found.recovered.hard_state.commit < server.node.core.log.commit_index
