"""A restart is advised exactly if it would help. The process's size is imitated."""

import pytest

from pyetcd.monitoring.quorum import Observed
from pyetcd.monitoring.report import Reporter
from pyetcd.monitoring.verdict import judge
from pyetcd.protocol.messages.rpc import CompactionRequest, DeleteRangeRequest, PutRequest
from pyetcd.protocol.v3_errors import NO_SPACE
from pyetcd.server import memory_guard
from pyetcd.server.memory import plan as memory_plan
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.server.container import Container
from tests.pyetcd.v3.services.clients import Client


@pytest.mark.slow
@pytest.mark.parametrize(
    ("deleted", "other_bytes", "factor", "advises_restart"),
    [(24, 120_000, 1, True), (0, 120_000, 1, False), (24, 1, 1.5, False)],
    ids=["fragmented", "large from the start", "small keys"],
)
def test_restart_is_advised_while_deleted_keys_hold_the_memory(
    monkeypatch, caplog, deleted, other_bytes, factor, advises_restart
):
    monkeypatch.setattr(memory_guard, "MEASURED_BYTES", 1000)
    monkeypatch.setattr(memory_plan, "MIN_HEADROOM_BYTES", 0)
    monkeypatch.setattr(memory_plan, "PROCESS_BYTES", 1)
    cluster = SimulatedCluster(1)
    member, client = cluster.leader, Client(cluster, cluster.leader)
    container = Container(member, 200_000)
    # Below the threshold of the warning, so that only a lowered quota causes one
    monkeypatch.setattr("pyetcd.monitoring.report.anonymous_memory", lambda: 1)

    def fill(count: int) -> list[object]:
        return [client.ask("KV.Put", PutRequest(b"%d" % key, bytes(5000))) for key in range(count)]

    def restart_advice(alarms=member.v3_state.owned_alarms) -> set[str]:
        report = Reporter(member.server, alarms, member.metrics).report()
        issues = judge(report, [Observed(1, "m1", report=report)]).issues
        return {issue.check for issue in issues if issue.remedy.startswith("Restart m1")}

    fill(deleted)
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"\0", b"\0"))
    fill(1)
    client.ask("KV.Compact", CompactionRequest(client.store.revision))
    container.other_bytes, container.factor = other_bytes, factor
    cluster.run(3)
    assert not restart_advice()
    assert NO_SPACE in fill(24)
    assert restart_advice() == ({"alarm", "memory"} if advises_restart else set())
    assert ("quota" in restart_advice(list)) == advises_restart
    assert ("restart this member" in caplog.text) == advises_restart
    assert ("delete keys" in caplog.text) != advises_restart
    container.other_bytes = 1
    cluster.run(3)
    assert not restart_advice()


@pytest.mark.slow
def test_restart_is_advised_instead_of_deleting_keys_that_are_gone(monkeypatch):
    """The quota is still intact in this case."""
    monkeypatch.setattr(memory_guard, "MEASURED_BYTES", 1000)
    monkeypatch.setattr(memory_plan, "MIN_HEADROOM_BYTES", 0)
    monkeypatch.setattr(memory_plan, "PROCESS_BYTES", 1)
    cluster = SimulatedCluster(1)
    member, client = cluster.leader, Client(cluster, cluster.leader)
    container = Container(member, 200_000)
    monkeypatch.setattr("pyetcd.monitoring.report.anonymous_memory", container.measure)

    def remedies() -> list[str]:
        cluster.run(3)
        report = Reporter(member.server, list, member.metrics).report()
        issues = judge(report, [Observed(1, "m1", report=report)]).issues
        return [issue.remedy for issue in issues if issue.check == "memory"]

    for key in range(20):
        client.ask("KV.Put", PutRequest(b"%d" % key, bytes(5000)))
    container.other_bytes += 145_000 - container.measure()
    assert remedies() == ["Raise its memory limit, or delete keys."]
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"\0", b"\0"))
    client.ask("KV.Compact", CompactionRequest(client.store.revision))
    container.other_bytes = 145_000
    assert remedies() == ["Restart m1 to free the memory of deleted data."]
    container.other_bytes = 1
    assert remedies() == []
