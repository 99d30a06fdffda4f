"""A member that lowers its quota to fit its memory can still overwrite the keys that it has."""

import pytest

from pyetcd.config import parse
from pyetcd.http.budget import ConnectionBudget
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.protocol.v3_errors import NO_SPACE
from pyetcd.server import memory_guard
from pyetcd.server.memory import plan as memory_plan
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client

LIMIT = 200_000
VALUE = bytes(1000)


@pytest.mark.slow
def test_keys_can_be_overwritten_if_the_ceiling_is_reached_without_history(monkeypatch):
    monkeypatch.setattr(memory_guard, "MEASURED_BYTES", 1000)
    monkeypatch.setattr(memory_plan, "MIN_HEADROOM_BYTES", 0)
    monkeypatch.setattr(memory_plan, "PROCESS_BYTES", 1)
    cluster, config, memory = SimulatedCluster(1), parse([], {}), [1]
    member, client = cluster.leader, Client(cluster, cluster.leader)
    memory_guard.MemoryGuard(
        member.server, config, ConnectionBudget(), lambda: LIMIT, lambda: None, lambda: memory[0]
    ).start()
    for number in range(20):
        client.ask("KV.Put", PutRequest(b"%d" % number, VALUE))
    memory[0] = LIMIT
    client.ask("KV.Put", PutRequest(b"last", VALUE))
    for _ in range(30):
        assert client.ask("KV.Put", PutRequest(b"0", VALUE)) != NO_SPACE
    new_keys = [
        client.ask("KV.Put", PutRequest(b"new%d" % position, VALUE)) for position in range(4)
    ]
    assert new_keys[-1] == NO_SPACE
