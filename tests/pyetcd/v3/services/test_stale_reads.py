"""A member that is cut off serves no read from its own data, unless the request allows that."""

import pytest

from pyetcd.protocol.messages import rpc
from pyetcd.protocol.messages.auth_service import AuthenticateRequest
from pyetcd.v3.methods import METHODS
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.filled import filled
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.shapes import placements

SERVICES = ("KV.Range", "Lease.", "Auth.", "Election.", "History.")


@pytest.mark.slow
@pytest.mark.parametrize("is_leader", [False, True])
def test_every_linearizable_read_waits_for_a_quorum(is_leader):
    cluster = SimulatedCluster()
    client = Client(cluster, cluster.leader if is_leader else cluster.followers[0])
    requests = [
        (name, request)
        for name, row in METHODS.items()
        if name.startswith(SERVICES)
        and row.only_reads(request := filled(row.method.request, flags=False))
    ]
    stale = rpc.RangeRequest(b"a", serializable=True)
    requests += [("KV.Txn", txn) for txn in placements(rpc.RangeRequest(b"a"), stale)]
    requests.append(("Auth.Authenticate", AuthenticateRequest("alice", "an old password")))
    cluster.isolate(client.member)
    calls = [client.begin(name, request) for name, request in requests]
    cluster.run(0.2)
    for request, call in zip(requests, calls, strict=True):
        assert (call.ended, call.messages) == (None, []), request
    assert client.ask("KV.Range", stale).header
