"""Alarms: the one of the quota, and those of users."""

from unittest.mock import Mock

import pytest

from pyetcd.protocol.messages.cluster import MemberAddRequest, MemberRemoveRequest
from pyetcd.protocol.messages.history import RevertRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.maintenance import (
    AlarmAction,
    AlarmMember,
    AlarmRequest,
    AlarmType,
    StatusRequest,
)
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    DeleteRangeRequest,
    LeaseKeepAliveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from pyetcd.protocol.v3_errors import CORRUPT, INVALID_ARGUMENT, NO_SPACE, TIMED_OUT
from pyetcd.v3.machine.alarms import Alarm
from pyetcd.v3.methods import METHODS
from pyetcd.v3.orphaned_alarms import clear_orphaned_alarms
from pyetcd.v3.services.quota import CHECK_SECONDS
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.pyetcd.v3.filled import filled
from tests.pyetcd.v3.services.clients import Client, set_quota
from tests.pyetcd.v3.services.secured import authenticate, secured

PUT = RequestOp(request_put=PutRequest(b"b", bytes(1000)))
DELETE = RequestOp(request_delete_range=DeleteRangeRequest(b"b"))


def alarms(client: Client, kind: AlarmType = AlarmType.NONE) -> list[tuple[int, int]]:
    found = client.ask("Maintenance.Alarm", AlarmRequest(alarm=kind)).alarms
    return [(alarm.memberID, alarm.alarm) for alarm in found]


def change(client: Client, action: AlarmAction, kind: AlarmType) -> list[AlarmMember]:
    request = AlarmRequest(action, client.member.server.member_id, kind)
    response = client.ask("Maintenance.Alarm", request)
    found: list[AlarmMember] = response.alarms
    return found


@pytest.mark.slow
@pytest.mark.every_build
def test_write_above_the_quota_blocks_writes_until_keys_are_deleted():
    """etcd's users complain that its alarm stays when there is space again."""
    cluster = SimulatedCluster(3)
    leader = Client(cluster, cluster.leader, quota_bytes=2000)
    client = Client(cluster, cluster.followers[0], quota_bytes=2000)
    assert client.ask("KV.Put", PutRequest(b"a", bytes(1000))).header
    assert client.ask("KV.Put", PutRequest(b"b", bytes(1000))) == NO_SPACE
    active = [(client.member.server.member_id, AlarmType.NOSPACE)]
    assert alarms(client) == alarms(leader) == active
    # Through other members as well, and whatever their size
    assert leader.ask("KV.Put", PutRequest(b"b")) == NO_SPACE
    cluster.run(3 * CHECK_SECONDS)
    assert alarms(client) == active
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"a"))
    assert client.ask("KV.Put", PutRequest(b"b")) == NO_SPACE
    cluster.run(2 * CHECK_SECONDS)
    assert alarms(client) == []
    assert client.ask("KV.Put", PutRequest(b"b")).header


def test_alarm_stays_until_space_has_been_available_for_a_whole_period():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=2000)
    cluster.run(CHECK_SECONDS / 2)
    for _ in range(2):
        client.ask("KV.Put", PutRequest(b"a", bytes(1000)))
        assert client.ask("KV.Put", PutRequest(b"b", bytes(1000))) == NO_SPACE
        cluster.run(CHECK_SECONDS)
        client.ask("KV.DeleteRange", DeleteRangeRequest(b"a"))
        cluster.run(CHECK_SECONDS)
        assert alarms(client) == [(1, AlarmType.NOSPACE)]
        cluster.run(CHECK_SECONDS)
        assert alarms(client) == []


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("is_memory_limit", [True, False])
def test_only_a_member_above_its_memory_limit_keeps_the_alarm_active(is_memory_limit, caplog):
    """The leader has enough space, so it would clear an alarm that nobody renews."""
    cluster = SimulatedCluster(3)
    client, follower = Client(cluster, cluster.leader), cluster.followers[0]
    if is_memory_limit:
        follower.server.budget.limit_to(2000, 1 << 20)
    else:
        set_quota(follower, 2000)
    assert client.ask("KV.Put", PutRequest(b"a", bytes(3000))).header
    cluster.run(3 * CHECK_SECONDS)
    active = [(follower.server.member_id, AlarmType.NOSPACE)]
    assert alarms(client) == (active if is_memory_limit else [])
    assert "deactivated" not in caplog.text
    assert caplog.text.count("needs the NOSPACE alarm") == is_memory_limit


def test_negative_quota_disables_the_limit():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=-1)
    assert client.ask("KV.Put", PutRequest(b"a", bytes(1000))).header


def test_user_can_disarm_the_alarm_immediately():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader, quota_bytes=2000)
    large = RequestOp(request_put=PutRequest(b"b", bytes(2000)))
    nested = RequestOp(request_txn=TxnRequest(failure=[large]))
    assert client.ask("KV.Txn", TxnRequest(success=[nested])) == NO_SPACE
    assert len(change(client, AlarmAction.DEACTIVATE, AlarmType.NOSPACE)) == 1
    assert change(client, AlarmAction.DEACTIVATE, AlarmType.NOSPACE) == []
    assert client.ask("KV.Put", PutRequest(b"b")).header


@pytest.mark.parametrize("kinds", [["NOSPACE"], ["CORRUPT"], ["NOSPACE", "CORRUPT"]], ids=str)
def test_alarm_rejects_its_writes_but_never_a_renewal_or_a_change_of_users(kinds):
    world = secured()
    world.as_root(PutRequest(b"b"))
    world.as_root(LeaseGrantRequest(60, 7))
    for kind in kinds:
        world.as_root(AlarmRequest(AlarmAction.ACTIVATE, 99, AlarmType[kind]))
    renewals, stream = world.client.open("Lease.LeaseKeepAlive", token=world.alice)
    stream.on_message(LeaseKeepAliveRequest(7))
    growing = [PutRequest(b"a"), TxnRequest(failure=[PUT]), LeaseGrantRequest(60)]
    growing += [RevertRequest(b"b", revision=1), RevertRequest(b"b", only=[2])]
    for request in growing:
        assert world.as_root(request) == (CORRUPT if "CORRUPT" in kinds else NO_SPACE), request
    shrinking = [DeleteRangeRequest(b"a"), TxnRequest(success=[DELETE]), CompactionRequest(2)]
    for request in [*shrinking, LeaseRevokeRequest(7)]:
        response = world.as_root(request)
        assert response == CORRUPT if "CORRUPT" in kinds else response.header, request
    assert renewals.messages[0].TTL == 60
    assert world.as_root(RangeRequest(b"a")).header
    assert isinstance(authenticate(world.client, "alice"), str)
    for name, row in METHODS.items():
        if name.startswith("Auth."):
            assert world.as_root(filled(row.method.request, flags=False)) not in (CORRUPT, NO_SPACE)


def test_corrupt_alarm_is_cleared_only_on_request_or_when_its_member_is_removed():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    addition = MemberAddRequest(["http://m9:2380"], isLearner=True)
    learner = client.ask("Cluster.MemberAdd", addition).member.ID
    members = {0, client.member.server.member_id, learner}
    for member in members:
        client.ask(
            "Maintenance.Alarm", AlarmRequest(AlarmAction.ACTIVATE, member, AlarmType.CORRUPT)
        )
    change(client, AlarmAction.DEACTIVATE, AlarmType.NOSPACE)
    for name, request, cleared in (
        ("Cluster.MemberRemove", MemberRemoveRequest(learner), learner),
        ("Maintenance.Alarm", AlarmRequest(AlarmAction.DEACTIVATE, 0, AlarmType.CORRUPT), 0),
    ):
        cluster.run(1.5)
        assert dict(alarms(client)).keys() == members
        client.ask(name, request)
        members.remove(cleared)
    assert dict(alarms(client)).keys() == members


def test_alarms_are_listed_by_kind_and_in_the_status():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    for kind in (AlarmType.NOSPACE, AlarmType.CORRUPT):
        change(client, AlarmAction.ACTIVATE, kind)
    assert alarms(client, AlarmType.CORRUPT) == [(1, AlarmType.CORRUPT)]
    assert client.ask("Maintenance.Status", StatusRequest()).errors == [
        "memberID:1 alarm:NOSPACE ",
        "memberID:1 alarm:CORRUPT ",
    ]


def test_listing_alarms_on_a_full_disk_fails_like_a_put():
    cluster = SimulatedCluster(1, segment_bytes=4096)
    client = Client(cluster, cluster.leader)
    (server,) = cluster.servers.values()
    server.disk.is_full = True
    while not cluster.leader.server.node.core.disk_full:
        propose(cluster.leader, put("/fill", "x" * 100))
        cluster.run(0.01)
    error = client.ask("Maintenance.Alarm", AlarmRequest())
    assert "no space left on the disk of member" in error[1]
    assert error == client.ask("KV.Put", PutRequest(b"a"))
    server.disk.is_full = False
    cluster.run(5)
    assert alarms(client) == []


def test_listing_alarms_on_a_hung_disk_times_out():
    cluster = SimulatedCluster(1, probe_disk=True)
    client = Client(cluster, cluster.leader)
    cluster.leader.process.storage.hangs = True
    cluster.run(5)
    assert client.ask("Maintenance.Alarm", AlarmRequest()) == TIMED_OUT


def test_listing_alarms_reveals_a_hung_disk_on_an_idle_member():
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    cluster.leader.process.storage.hangs = True
    client.ask("Maintenance.Alarm", AlarmRequest())
    cluster.run(5)
    assert client.ask("Maintenance.Alarm", AlarmRequest()) == TIMED_OUT


@pytest.mark.parametrize("action", [AlarmAction.GET, AlarmAction.ACTIVATE])
def test_unknown_alarm_is_refused(action: AlarmAction):
    cluster = SimulatedCluster(1)
    error = Client(cluster, cluster.leader).ask("Maintenance.Alarm", AlarmRequest(action, 1, 9))
    assert error == (INVALID_ARGUMENT, "there is no alarm 9")


def test_removal_of_a_member_leaves_its_nospace_alarm_to_the_quota():
    server, state = Mock(cluster=Mock(removed={9})), Mock(alarms={Alarm(9, AlarmType.NOSPACE)})
    clear_orphaned_alarms(server, state)
    assert not server.propose.called
