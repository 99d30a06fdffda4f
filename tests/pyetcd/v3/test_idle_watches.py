"""A watch of unchanged keys resumes on any member after an automatic compaction."""

import pytest

from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    WatchCreateRequest,
    WatchRequest,
)
from pyetcd.server.memory.budget import CHECK_SECONDS
from scripts.sim.options import Load
from tests.pyetcd.server.cluster import SimulatedCluster, propose
from tests.pyetcd.v3.compacting import start
from tests.pyetcd.v3.services.clients import Client


def resumes(cluster: SimulatedCluster, prefix: bytes, revision: int) -> list[bool]:
    """Return for each member whether it accepts a watch of a folder from `revision`."""
    calls = []
    for member in cluster.running():
        assert revision < member.v3_state.store.compact_revision
        call, stream = Client(cluster, member).open("Watch.Watch")
        stream.on_message(WatchRequest(WatchCreateRequest(prefix + b"/", prefix + b"0", revision)))
        calls.append(call)
    cluster.run(0.1)
    return [not any(response.compact_revision for response in call.take()) for call in calls]


@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"history_bytes": 1000}, {"history_revisions": 5}])
def test_idle_watch_resumes_until_a_client_compacts(limit: dict[str, int]) -> None:
    cluster = SimulatedCluster(load=Load(snapshot_count=20))
    client = start(cluster, **limit)
    client.ask("KV.Put", PutRequest(b"quiet/a"))
    revision = client.ask("KV.Put", PutRequest(b"gone/a")).header.revision
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"gone/a"))
    # Write twice, so that the last snapshot follows a compaction.
    for count in (110, 25):
        for _ in range(count):
            propose(cluster.leader, PutRequest(b"busy"))
        cluster.run(CHECK_SECONDS + 1)
    for _ in range(2):
        assert resumes(cluster, b"quiet", revision) == [True] * 3
        assert resumes(cluster, b"gone", revision) == [False] * 3
        for member in cluster.running():
            cluster.kill(member)
        cluster.restart()
        cluster.run(3)
    client = Client(cluster, cluster.leader)
    client.ask(
        "KV.Compact", CompactionRequest(client.ask("KV.Put", PutRequest(b"a")).header.revision)
    )
    cluster.run(0.5)
    assert resumes(cluster, b"quiet", revision) == [False] * 3
