"""A request whose client has given up changes nothing later."""

import pytest

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth_service import AuthRoleAddRequest, AuthUserAddRequest
from pyetcd.protocol.messages.cluster import (
    MemberAddRequest,
    MemberRemoveRequest,
    MemberUpdateRequest,
)
from pyetcd.protocol.messages.election import CampaignRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.lock import LockRequest
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmRequest, AlarmType
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
)
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client

OTHER = ["http://10.0.0.9:2380"]
WRITES: dict[str, Message] = {
    "KV.Put": PutRequest(b"a", b"late"),
    "KV.Txn": TxnRequest(success=[RequestOp(request_put=PutRequest(b"b", b"late"))]),
    "KV.DeleteRange": DeleteRangeRequest(b"a"),
    "KV.Compact": CompactionRequest(2),
    "Lease.LeaseGrant": LeaseGrantRequest(60, 8),
    "Lease.LeaseRevoke": LeaseRevokeRequest(7),
    "Lock.Lock": LockRequest(b"lock", 7),
    "Election.Campaign": CampaignRequest(b"election", 7),
    "Auth.UserAdd": AuthUserAddRequest("late", "pw"),
    "Auth.RoleAdd": AuthRoleAddRequest("late"),
    "Maintenance.Alarm": AlarmRequest(AlarmAction.ACTIVATE, 1, AlarmType.CORRUPT),
    "Cluster.MemberAdd": MemberAddRequest(OTHER),
    "Cluster.MemberUpdate": MemberUpdateRequest(1, OTHER),
    "Cluster.MemberRemove": MemberRemoveRequest(1),
}


@pytest.mark.slow
@pytest.mark.every_build
def test_requests_of_disconnected_clients_have_no_delayed_effect():
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.followers[0])
    assert client.ask("KV.Put", PutRequest(b"a", b"1")).header
    assert client.ask("Lease.LeaseGrant", LeaseGrantRequest(60, 7)).header
    state = [*client.member.v3_state.capture()]
    members = client.member.server.cluster.in_order()
    cluster.isolate(client.member)
    cluster.run(2)
    calls = [client.begin(name, request) for name, request in WRITES.items()]
    cluster.run(1)
    assert {call.ended for call in calls} == {None}
    for call in calls:
        call.cancel()
    cluster.heal()
    cluster.run(10)
    assert client.member.server.leader
    assert [*client.member.v3_state.capture()] == state
    assert client.member.server.cluster.in_order() == members
