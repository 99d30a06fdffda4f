"""No member obeys a former administrator, and a cluster without a quorum can still be examined."""

from dataclasses import replace

import pytest

from pyetcd.protocol.messages import auth_service as auth
from pyetcd.protocol.v3_errors import PERMISSION_REFUSED, UNAVAILABLE, USER_NAME_EMPTY
from pyetcd.v3.machine.permissions import root_only
from pyetcd.v3.methods import METHODS
from raft import Core
from tests.pyetcd.v3.filled import filled
from tests.pyetcd.v3.services.clients import Client, RecordedCall
from tests.pyetcd.v3.services.secured import Secured, secured

ADMINISTRATIVE = [name for name, row in METHODS.items() if row.permission is root_only]
LOCAL = ["Maintenance.Hash", "Maintenance.Defragment", "Load.Top"]


def call_all(client: Client, names: list[str], user: str) -> dict[str, RecordedCall]:
    calls = {}
    for name in names:
        request = filled(METHODS[name].method.request, flags=True)
        if hasattr(request, "peerURLs"):
            request.peerURLs = ["http://127.0.0.1:1"]
        # A follower refuses this from anyone.
        if name != "Maintenance.MoveLeader" or client.member.server.is_leader:
            calls[name] = client.begin(name, request, user)
    return calls


def outcomes(calls: dict[str, RecordedCall]) -> dict[str, object]:
    return {name: call.ended for name, call in calls.items()}


def lagging(world: Secured, patch: pytest.MonkeyPatch, *, leads: bool = False) -> Client:
    """Return a client of a member that applies nothing more. The world uses another member."""
    cluster, may_apply = world.cluster, Core.may_apply
    cluster.run(0.5)
    member = cluster.leader if leads else cluster.followers[0]
    own, world.client = member.process.core, Client(cluster, cluster.followers[1])
    patch.setattr(Core, "may_apply", lambda core: core is not own and may_apply(core))
    return Client(cluster, member)


@pytest.mark.sampled
@pytest.mark.parametrize("leads", [False, True])
@pytest.mark.parametrize("user", ["alice", ""])
def test_every_administrative_call_is_checked_against_the_current_users(monkeypatch, user, leads):
    world = secured(3)
    grant = auth.AuthUserGrantRoleRequest(user, "root") if user else auth.AuthDisableRequest()
    withdrawal = auth.AuthUserRevokeRoleRequest(user, "root") if user else auth.AuthEnableRequest()
    assert world.as_root(grant).header
    with monkeypatch.context() as patch:
        client = lagging(world, patch, leads=leads)
        assert world.as_root(withdrawal).header
        calls = call_all(client, ADMINISTRATIVE, user)
        world.cluster.run(0.5)
    world.cluster.run(3)
    assert outcomes(calls) == dict.fromkeys(calls, PERMISSION_REFUSED if user else USER_NAME_EMPTY)


@pytest.mark.slow
@pytest.mark.parametrize("has_auth", [True, False])
def test_member_that_stays_behind_serves_nobody_unless_auth_is_disabled(monkeypatch, has_auth):
    world, names = secured(3), [*LOCAL, "Maintenance.Snapshot"]
    if not has_auth:
        world.as_root(auth.AuthDisableRequest())
    with monkeypatch.context() as patch:
        client = lagging(world, patch)
        assert world.as_root(auth.AuthRoleAddRequest("new")).header
        calls = call_all(client, names, "root")
        world.cluster.run(10)
        for name, ended in outcomes(calls).items():
            assert ended[0] == UNAVAILABLE if has_auth else ended == "OK", name
    world.cluster.run(10)
    calls = call_all(client, names, "root")
    world.cluster.run(0.5)
    assert outcomes(calls) == dict.fromkeys(names, "OK")


@pytest.mark.sampled
@pytest.mark.parametrize("leads", [False, True])
def test_survivor_can_be_examined_and_saved_by_its_known_administrators(leads):
    cluster = secured(3).cluster
    cluster.run(0.5)
    client = Client(cluster, cluster.leader if leads else cluster.followers[0])
    for member in {*cluster.running()} - {client.member}:
        cluster.kill(member)
    for seconds in (2.5, 0.1):
        calls, denied = (call_all(client, LOCAL, user) for user in ("root", "alice"))
        (snapshot,) = call_all(client, ["Maintenance.Snapshot"], "root").values()
        cluster.run(seconds)
        assert outcomes(calls) == dict.fromkeys(LOCAL, "OK")
        cluster.run(8)
        assert snapshot.ended == "OK"
        assert {call.ended[0] for call in denied.values()} == {UNAVAILABLE}
    changes = client.member.server.member_changes
    changes._config = replace(changes._config, strict_reconfig_check=True)
    (addition,) = call_all(client, ["Cluster.MemberAdd"], "root").values()
    assert addition.ended == (UNAVAILABLE, "etcdserver: unhealthy cluster")


def test_known_users_are_not_used_while_an_election_may_still_succeed():
    cluster = secured(3).cluster
    cluster.run(0.5)
    client = Client(cluster, cluster.followers[0])
    for member in {*cluster.running()} - {client.member}:
        cluster.kill(member)
    while client.member.process.core.leader:
        cluster.run(0.05)
    calls = call_all(client, LOCAL, "root")
    cluster.run(0.1)
    assert not any(outcomes(calls).values())
    cluster.run(2.5)
    assert outcomes(calls) == dict.fromkeys(LOCAL, "OK")
