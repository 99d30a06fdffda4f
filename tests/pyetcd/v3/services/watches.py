"""Creates watches in a simulated cluster, and reads their events."""

from typing import Any

from pyetcd.protocol.messages.rpc import PutRequest, WatchCreateRequest, WatchRequest
from pyetcd.v3.transport.call import Receiver
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, RecordedCall


def create(requests: Receiver, key: bytes = b"a", **options: Any) -> None:
    requests.on_message(WatchRequest(create_request=WatchCreateRequest(key, **options)))


def put(cluster: SimulatedCluster, count: int = 1, key: bytes = b"a") -> None:
    client = Client(cluster, cluster.leader)
    calls = [client.begin("KV.Put", PutRequest(key, b"%d" % number)) for number in range(count)]
    cluster.run(0.5)
    assert all(call.ended == "OK" for call in calls)


def revisions(call: RecordedCall) -> list[int]:
    """Return the revisions of the events since the last call of this function."""
    return [event.kv.mod_revision for message in call.take() for event in message.events]
