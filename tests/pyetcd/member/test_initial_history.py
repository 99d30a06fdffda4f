"""Real members that start with more history than they may keep."""

import asyncio
import json

import pytest

from pyetcd.protocol.messages.rpc import PutRequest, RangeRequest, RequestOp, TxnRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.snapshots import MemberSnapshots
from pyetcd.v3.machine.commands import Compact
from scripts.harness.processes import free_port
from tests.pyetcd.member_world import World, in_loop
from tests.support.polling import until

pytestmark = pytest.mark.slow

# Gives a history limit of 16 MiB
SMALL = "--quota-backend-bytes=64MiB"
TRIMMED = "while loading it"
READ_AND_WRITE = TxnRequest(
    success=[
        RequestOp(request_range=RangeRequest(b"key", revision=5)),
        RequestOp(request_put=PutRequest(b"written")),
    ]
)


async def apply(member, command):
    result = asyncio.get_running_loop().create_future()
    member.server.propose(command, result.set_result)
    return await result


def store_of(member):
    return member.server.applier.states[1].store


async def save_snapshot(member):
    index = member.server.raft_index
    member.server.snapshots.request()
    await apply(member, PutRequest(b"last"))
    await until(lambda: member.server.node.core.snapshot_index >= index, 30)


async def with_snapshot(world, mebibytes):
    member = await world.start()
    await member.server.ready.wait()
    for _ in range(mebibytes):
        await apply(member, PutRequest(b"key", bytes(1 << 20)))
    await save_snapshot(member)
    return member


async def restart(world, member, *flags):
    await member.stop()
    member = await world.start(0, *flags)
    await member.server.ready.wait()
    return member


@in_loop
async def test_results_after_a_limited_start_do_not_change_with_more_memory(
    tmp_path, caplog, monkeypatch
):
    world = World(tmp_path)
    member = await restart(world, await with_snapshot(world, 20))
    assert store_of(member).compact_revision == -1
    # As if the member were killed before its next snapshot
    monkeypatch.setattr(MemberSnapshots, "request", lambda _: None)
    member = await restart(world, member, SMALL)
    revision = store_of(member).compact_revision
    assert f"before revision {revision} {TRIMMED}" in caplog.text
    assert isinstance(await apply(member, READ_AND_WRITE), V3Error)
    member = await restart(world, member)
    assert (store_of(member).compact_revision, store_of(member).key_count) == (revision, 2)
    await member.stop()


@in_loop
async def test_acknowledged_write_that_read_an_old_revision_survives(tmp_path, caplog):
    world = World(tmp_path)
    member = await with_snapshot(world, 20)
    await apply(member, READ_AND_WRITE)
    member = await restart(world, member, SMALL)
    assert f"before revision 5 {TRIMMED}" in caplog.text
    assert store_of(member).key_count == 3
    await member.stop()


@pytest.mark.parametrize("is_in_snapshot", [True, False])
@in_loop
async def test_member_with_a_peer_loads_its_whole_history(tmp_path, caplog, is_in_snapshot):
    world = World(tmp_path)
    member = await with_snapshot(world, 20)
    learner = json.dumps({"peerURLs": [f"http://127.0.0.1:{free_port()}"], "isLearner": True})
    assert (await world.ask("POST", "/v3/cluster/member/add", learner))[0] == 200
    if is_in_snapshot:
        await save_snapshot(member)
    member = await restart(world, member, SMALL)
    await member.stop()
    assert TRIMMED not in caplog.text


@in_loop
async def test_snapshot_is_replaced_once_most_of_it_is_compacted(tmp_path):
    member = await with_snapshot(World(tmp_path), 20)
    server = member.server
    await apply(member, Compact(10))
    server.snapshots.replace_if_oversized()
    assert not server.snapshots.is_log_long()
    await apply(member, Compact(22))
    await until(lambda: server.applier.snapshot_bytes < 2 << 20, 30)
    await member.stop()
