import pytest

from pyetcd.config import parse
from pyetcd.server import memory_guard
from pyetcd.server.budget import Budget
from pyetcd.server.memory_guard import MemoryGuard, quota_warning
from pyetcd.system.memory import container_limit
from pyetcd.v3.errors import NO_SPACE
from pyetcd.v3.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.v3.services.quota import CHECK_SECONDS
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client

V1 = "memory/%smemory.limit_in_bytes"


@pytest.mark.parametrize(
    ("groups", "files", "limit"),
    [
        ("0::/", {"memory.max": "5000\n"}, 5000),
        ("0::/", {"memory.max": "max\n"}, None),
        ("0::/pod/one", {"pod/memory.max": "5000", "pod/one/memory.max": "max"}, 5000),
        ("0::/pod/one", {"pod/memory.max": "5000", "pod/one/memory.max": "4000"}, 4000),
        ("0::/../other", {"memory.max": "5000"}, None),
        ("5:cpu:/a\n4:memory:/b\n0::/", {V1 % "a/": "1", V1 % "b/": "5000"}, 5000),
        ("4:cpu,memory:/docker/1a2b", {V1 % "": "5000"}, 5000),
        ("4:memory:/", {V1 % "": "9223372036854771712"}, None),
        ("nonsense", {"memory.max": ""}, None),
        (None, {}, None),
    ],
)
def test_limit_is_read_from_cgroup_files(tmp_path, groups, files, limit):
    contents = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    if groups is not None:
        contents["proc/self/cgroup"] = groups + "\n"
    for name, text in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert container_limit(tmp_path) == limit


@pytest.mark.parametrize(("quota", "warns"), [(100 << 20, False), (0, True), (-1, True)])
def test_quota_that_cannot_fit_is_reported(quota, warns):
    config = parse([f"--quota-backend-bytes={quota}"], {})
    assert ("limit of this container is 2048 MiB" in quota_warning(config, 2 << 30)) == warns


@pytest.mark.parametrize(("limit", "threshold"), [(1024, 768), (160, 96), (100, 50)])
def test_small_container_keeps_more_than_a_quarter_free(limit, threshold):
    def is_limited_at(megabytes: int) -> bool:
        budget, timers = Budget(2 << 30, [], float), []
        guard = MemoryGuard(
            budget, limit << 20, lambda _, it: timers.append(it), lambda: megabytes << 20
        )
        guard.start()
        timers[0]()
        return budget.quota < budget.configured_quota

    assert (is_limited_at(threshold - 1), is_limited_at(threshold)) == (False, True)


@pytest.mark.slow
def test_follower_near_its_limit_stops_writes_until_keys_are_deleted(monkeypatch, caplog):
    monkeypatch.setattr(memory_guard, "_MEASURED_BYTES", 1000)
    monkeypatch.setattr(memory_guard, "_MIN_BUDGET_BYTES", 1000)
    monkeypatch.setattr(memory_guard, "_MIN_HEADROOM_BYTES", 0)
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.leader)
    server = cluster.followers[0].server
    # Like a real allocator, this one keeps what it has once had.
    peaks = [0]

    def measure() -> int:
        peaks.append(2 * server.budget.size)
        return max(peaks)

    MemoryGuard(server.budget, 200_000, server.call_later, measure).start()
    results = [client.ask("KV.Put", PutRequest(b"%02d" % it, bytes(3000))) for it in range(40)]
    assert results[-1] == NO_SPACE
    assert 140_000 < measure() < 180_000
    cluster.run(3 * CHECK_SECONDS)
    assert "is deactivated" not in caplog.text
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"00", b"15"))
    cluster.run(3 * CHECK_SECONDS)
    assert client.ask("KV.Put", PutRequest(b"a")).header


def test_full_quota_applies_again_after_a_spike(monkeypatch):
    monkeypatch.setattr(memory_guard, "_MIN_HEADROOM_BYTES", 0)
    cluster = SimulatedCluster(1)
    server, used = cluster.leader.server, [80]
    MemoryGuard(server.budget, 100, server.call_later, lambda: used[0]).start()
    cluster.run(memory_guard.CHECK_SECONDS + 1)
    assert server.budget.quota < server.budget.configured_quota
    used[0] = 65
    cluster.run(memory_guard.CHECK_SECONDS)
    assert server.budget.quota == server.budget.configured_quota
