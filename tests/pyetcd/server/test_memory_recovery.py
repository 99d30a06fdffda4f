"""The safeguards on memory work again after they have failed or recovered."""

import pytest

from pyetcd.protocol.messages.maintenance import AlarmType
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server import memory_guard
from pyetcd.server.memory import budget
from pyetcd.server.memory import plan as memory_plan
from pyetcd.server.memory.budget import CHECK_SECONDS
from pyetcd.v3.machine.alarms import Alarm
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.server.container import Container
from tests.pyetcd.v3 import compacting
from tests.pyetcd.v3.services.clients import Client

MIB = 1 << 20


def test_small_excess_lowers_the_quota_after_a_larger_one_has_passed(
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr(memory_guard, "MEASURED_BYTES", 1000)
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, 256 * MIB)
    client = Client(cluster, cluster.leader)
    planned = container.budget.quota
    for used in (240 * MIB, memory_plan.plan_for(256 * MIB).peak):
        container.other_bytes = used
        client.ask("KV.Put", PutRequest(b"a", bytes(2000)))
        assert container.budget.quota < planned / 2
        container.other_bytes = 1
        cluster.run(budget.CHECK_SECONDS)
        assert container.budget.quota == planned


def test_compaction_resumes_after_each_rejected_proposal():
    cluster = SimulatedCluster(1)
    member = cluster.leader
    compacting.configure(member, history_bytes=10_000)
    store, alarms = member.v3_state.store, member.v3_state.alarms
    corrupt = Alarm(1, AlarmType.CORRUPT)
    for _ in range(2):
        for _ in range(20):
            store.put(PutRequest(b"a", bytes(1000)))
        alarms.add(corrupt)
        member.server.budget.update()
        cluster.run(0.5)
        assert store.history_size > 10_000
        alarms.remove(corrupt)
        cluster.run(CHECK_SECONDS + 1)
        assert store.history_size < 10_000
