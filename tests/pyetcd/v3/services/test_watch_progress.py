"""A progress response promises that all watches of the stream have received all events."""

from pyetcd.protocol.messages.rpc import WatchProgressRequest, WatchRequest
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.services.watches import create, put, revisions

PROGRESS = WatchRequest(progress_request=WatchProgressRequest())


def test_new_watch_suspends_progress_until_it_has_caught_up():
    cluster = SimulatedCluster(1)
    put(cluster, 2)
    call, requests = Client(cluster, cluster.leader).open("Watch.Watch")
    for _ in range(2):
        create(requests, start_revision=2)
        requests.on_message(PROGRESS)
        assert [response.created for response in call.take()] == [True]
        cluster.run(0.1)
        assert revisions(call) == [2, 3]
        requests.on_message(PROGRESS)
        assert [response.header.revision for response in call.take()] == [3]
