"""Calls whose permission changes while they wait for their member to catch up."""

import pytest

from pyetcd.protocol.messages import auth_service as auth
from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.lock import LockRequest, UnlockRequest
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.protocol.v3_errors import INVALID_TOKEN
from pyetcd.server.requests.waiters import PermissionsChanged
from tests.pyetcd.v3.services.locks import lock, start
from tests.pyetcd.v3.services.secured import REVOCATION, authenticate, secured
from tests.pyetcd.v3.services.watches import create

pytestmark = [pytest.mark.slow, pytest.mark.sources_only("replaces methods of the server")]

PROGRESS = rpc.WatchRequest(progress_request=rpc.WatchProgressRequest())


@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize("meanwhile", ["nothing", "grant", "cancel", "disconnect", "timeout"])
def test_revoked_watch_continues_only_if_it_is_permitted_after_all(monkeypatch, is_idle, meanwhile):
    world, reads = secured(), []
    call, stream = world.client.open("Watch.Watch", token=world.alice)
    create(stream, watch_id=7)
    world.as_root(auth.AuthRoleAddRequest("unrelated"))
    stream.on_message(PROGRESS)
    assert len(call.take()) == 2
    world.as_root(REVOCATION)
    with monkeypatch.context() as patch:
        patch.setattr(world.client.member.server, "read_index", reads.append)
        if not is_idle:
            world.as_root(rpc.PutRequest(b"a"))
        stream.on_message(PROGRESS)
        world.cluster.run(0.1)
    assert call.take() == []
    if meanwhile == "grant":
        world.as_root(auth.AuthRoleGrantPermissionRequest("r", Permission(Type.READ, b"a")))
    elif meanwhile == "cancel":
        stream.on_message(rpc.WatchRequest(cancel_request=rpc.WatchCancelRequest(7)))
    elif meanwhile == "disconnect":
        stream.on_cancel()
    (confirm,) = reads
    confirm(RaftInternal("timed out") if meanwhile == "timeout" else None)
    world.as_root(rpc.PutRequest(b"a"))
    events = sum(len(message.events) for message in call.messages)
    cancellations = sum(message.canceled for message in call.messages)
    expected = {"grant": (1 if is_idle else 2, 0), "disconnect": (0, 0)}
    assert (events, cancellations) == expected.get(meanwhile, (0, 1))


def test_waiter_is_asked_to_log_in_if_auth_is_enabled_during_its_wait():
    world = secured()
    world.as_root(auth.AuthDisableRequest())
    held = world.client.ask("Lock.Lock", LockRequest(b"l"))
    waiter = lock(world.cluster, world.client, 0)
    world.client.ask("Auth.AuthEnable", auth.AuthEnableRequest())
    world.root = authenticate(world.client, "root")
    world.as_root(UnlockRequest(held.key))
    world.cluster.run(0.1)
    assert waiter.ended == INVALID_TOKEN


def test_waiter_gets_no_lock_until_its_member_can_confirm_a_read(monkeypatch):
    cluster, client = start()
    _, waiter = (lock(cluster, client, lease) for lease in (1, 2))
    # These run out if the waiter retries without a pause.
    refusals = [RaftInternal("no leader")] * 20
    with monkeypatch.context() as patch:
        patch.setattr(client.member.server, "read_index", lambda done: done(refusals.pop()))
        client.ask("KV.DeleteRange", rpc.DeleteRangeRequest(b"l/1"))
        cluster.run(10)
    assert waiter.ended is None
    cluster.run(2)
    assert waiter.ended == "OK"


@pytest.mark.parametrize("write", [rpc.PutRequest(b"a"), auth.AuthRoleAddRequest("new")])
def test_skipped_write_keeps_its_deadline_and_is_not_repeated_after_a_timeout(monkeypatch, write):
    world, deadlines = secured(), []
    results = [PermissionsChanged(7), PermissionsChanged(7), RaftInternal("timed out")]

    def propose(command, done, last_sweep, *_):
        deadlines.append(last_sweep)
        done(results.pop(0))

    monkeypatch.setattr(world.client.member.server, "propose", propose)
    assert (world.as_root(write)[1], deadlines) == ("timed out", [0, 7, 7])
