"""Commands that are divided into several entries of the log."""

import asyncio

import pytest

from raft import CommandFailed, ProposalDropped
from raft.server.state.parts import KEY_BYTES, PART_BYTES, PART_KEY, Parts, divide
from raft.testing import Cluster
from raft.types import NORMAL, Entry
from tests.raft.server.applications import Counter
from tests.support.virtual_time import virtual

ONE = b"1" + b" " * (3 * PART_BYTES)
SECOND = 1_000_000_000


def entries(command: bytes, times: list[int]) -> list[Entry]:
    parts = [part for part, _ in divide(command, b"i" * KEY_BYTES)]
    return [
        Entry(index, 1, NORMAL, PART_KEY + b"k" * KEY_BYTES + part, time)
        for index, (part, time) in enumerate(zip(parts, times, strict=True), start=1)
    ]


def test_parts_survive_a_snapshot_and_duplicate_delivery() -> None:
    first, second, last = entries(ONE[: 2 * PART_BYTES + 1], [0, 1, 2])
    parts = Parts()
    assert parts.add(first) is None
    assert parts.add(first) is None
    assert parts.add(second) is None
    restored = Parts()
    restored.restore(parts.capture())
    for state in (parts, restored):
        assert state.add(last) == ONE[: 2 * PART_BYTES + 1]
        assert not state


@virtual
async def test_command_is_completed_after_a_restart_from_a_snapshot_between_its_parts() -> None:
    first, last = entries(ONE[: PART_BYTES + 1], [0, 0])
    async with Cluster(Counter, 1) as cluster:
        await cluster.servers[1].propose(b"10")
        cluster.servers[1]._find_run().node.propose(first.data)
        await asyncio.sleep(1)
        await cluster.servers[1].save_snapshot()
        await cluster.stop(1)
        server = await cluster.start(1)
        await server.read_barrier()
        server._find_run().node.propose(last.data)
        assert await server.propose(b"0") == 11


def test_parts_from_a_crashed_server_are_discarded() -> None:
    first, last = entries(ONE[: PART_BYTES + 1], [0, 61 * SECOND])
    parts = Parts()
    parts.add(first)
    parts.forget_before(60 * SECOND)
    assert parts
    parts.forget_before(last.time)
    assert not parts
    with pytest.raises(ProposalDropped, match="too slowly"):
        parts.add(last)


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_large_commands_are_applied_once_while_leaders_fail() -> None:
    async with Cluster(Counter, snapshot_bytes=2 * PART_BYTES) as cluster:
        server = cluster.servers[1]
        large = [asyncio.ensure_future(server.propose(ONE)) for _ in range(3)]
        for _ in range(3):
            await asyncio.sleep(0.01)
            leader = await cluster.leader()
            if leader is not server:
                cluster.crash(leader.server_id)
                assert await server.propose(b"0") >= 0
                await cluster.start(leader.server_id)
            else:
                await leader.transfer_leadership(2)
        assert sorted(await asyncio.gather(*large)) == [1, 2, 3]
        assert await cluster.servers[2].propose(b"0") == 3


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_failing_large_command_does_not_affect_later_commands() -> None:
    async with Cluster(Counter) as cluster:
        with pytest.raises(CommandFailed):
            await cluster.servers[1].propose(b"x" * (PART_BYTES + 1))
        assert await cluster.servers[2].propose(ONE) == 1
