import logging

import pytest

from pyetcd.base.scheduler import finish
from pyetcd.base.system.memory import container_limit
from pyetcd.protocol.messages.maintenance import StatusRequest
from pyetcd.protocol.messages.rpc import CompactionRequest, DeleteRangeRequest, PutRequest
from pyetcd.protocol.v3_errors import NO_SPACE
from pyetcd.server import memory_guard
from pyetcd.server.memory import budget
from pyetcd.server.memory import plan as memory_plan
from pyetcd.v2.commands import Delete
from pyetcd.v3.services.quota import CHECK_SECONDS
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.pyetcd.server.container import Container
from tests.pyetcd.v3.services.clients import Client

MIB = 1 << 20
V1 = "memory/%smemory.limit_in_bytes"


@pytest.mark.parametrize(
    ("groups", "files", "limit"),
    [
        ("0::/", {"memory.max": "5000\n"}, 5000),
        ("0::/", {"memory.max": "max\n"}, None),
        ("0::/pod/one", {"pod/memory.max": "5000", "pod/one/memory.max": "max"}, 5000),
        ("0::/pod/one", {"pod/memory.max": "5000", "pod/one/memory.max": "4000"}, 4000),
        ("0::/", {"memory.max": "5000", "memory.high": "4000"}, 4000),
        ("0::/pod/one", {"pod/memory.high": "4000", "pod/one/memory.max": "max"}, 4000),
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


@pytest.mark.parametrize(
    ("limit", "flags", "budgets"),
    [
        (None, [], (2048, 512, 512)),
        (16 << 30, [], (2048, 512, 512)),
        (None, ["--quota-backend-bytes=8589934592"], (8192, 512, 512)),
        (1 << 30, [], (639, 159, 500)),
        (256 * MIB, [], (136, 34, 116)),
        (256 * MIB, ["--quota-backend-bytes=0", "--quota-connection-bytes=0"], (136, 34, 116)),
        (128 * MIB, [], (24, 16, 52)),
        (128 * MIB, ["--backup-dir=/backups"], (24, 16, 52)),
        (128 * MIB, ["--backup-dir=s3://backups"], (9, 16, 52)),
        (256 * MIB, ["--backup-dir=s3://backups"], (111, 27, 116)),
        (None, ["--backup-dir=s3://backups"], (2048, 512, 512)),
        (48 * MIB, [], (3, 6, 24)),
        (512 * MIB, ["--quota-backend-bytes=67108864"], (64, 16, 244)),
        (512 * MIB, ["--quota-connection-bytes=33554432"], (299, 74, 32)),
    ],
)
def test_budgets_are_derived_from_the_limit_unless_flags_set_them(limit, flags, budgets, caplog):
    if "--backup-dir=s3://backups" in flags:
        pytest.importorskip("boto3")
    assert Container(SimulatedCluster(1).leader, limit, *flags).mebibytes == budgets
    assert "fits at most" not in caplog.text


@pytest.mark.parametrize(
    ("flag", "value", "most"),
    [
        ("--quota-backend-bytes=-1", "-1 (no limit)", 136),
        ("--quota-backend-bytes=2147483648", "2048 MiB", 136),
        ("--quota-connection-bytes=536870912", "512 MiB", 32),
    ],
)
def test_flag_that_cannot_fit_is_reported(flag, value, most, caplog):
    Container(SimulatedCluster(1).leader, 256 * MIB, flag)
    limit = f"this container (256 MiB) fits at most {most} MiB"
    assert f"{flag.partition('=')[0]} is {value}, but {limit}" in caplog.text


def test_plan_follows_a_changing_limit_and_is_logged_once_each_time(caplog):
    caplog.set_level(logging.INFO, memory_guard.__name__)
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, None)
    client = Client(cluster, cluster.leader)
    for limit, quota in (256 * MIB, 136), (1 << 30, 639), (None, 2048):
        container.limit = limit
        cluster.run(3 * budget.CHECK_SECONDS)
        assert client.ask("Maintenance.Status", StatusRequest()).dbSizeQuota >> 20 == quota
    assert [line for line in caplog.messages if line.startswith("memory plan")][::2] == [
        "memory plan for a limit of 256 MiB: storage quota 136 MiB, history 34 MiB, connections"
        " 116 MiB (32 MiB when the quota is full)",
        "memory plan for no limit: storage quota 2048 MiB, history 512 MiB, connections 512 MiB",
    ]


def test_allocator_follows_a_changing_limit(monkeypatch):
    cluster, limits = SimulatedCluster(1), []
    monkeypatch.setattr(memory_guard, "keep_large_buffers", limits.append)
    container = Container(cluster.leader, 1 << 30)
    container.limit = 256 * MIB
    cluster.run(2 * budget.CHECK_SECONDS)
    assert limits == [1 << 30, 256 * MIB]


@pytest.mark.parametrize(("letter", "width"), [("e", 4), ("é", 1), ("ж", 2), ("🙂", 4)])
def test_quota_grows_by_the_overcounted_size_of_v2_strings(letter, width):
    cluster = SimulatedCluster(1)
    member = cluster.leader
    limits = Container(member, 256 * MIB).budget

    def assert_added_after(command: object, values: int) -> None:
        propose(member, command)
        cluster.run(0.1)
        member.state.store.check()
        assert limits.quota - 136 * MIB == pytest.approx(values * (4 - width) * 10_000, abs=300)

    for path, values in ("/a", 1), ("/a", 1), ("/folder/sub/b", 2):
        assert_added_after(put(path, letter + "x" * 10_000), values)
    copy = type(member.state)()
    finish(copy.restore_in_steps(member.state.capture()))()
    assert copy.overcounted_size == member.state.overcounted_size
    assert_added_after(Delete("/folder", True, True), 1)
    assert_added_after(put("/a", "plain"), 0)


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize(
    ("limit", "flags", "setting"),
    [
        (128 * MIB, [], "the memory limit"),
        (128 * MIB, [f"--quota-backend-bytes={39 * MIB}"], "the memory limit"),
        (1 << 30, [f"--quota-backend-bytes={39 * MIB}"], "--quota-backend-bytes"),
    ],
)
def test_log_names_the_setting_that_limits_the_v2_events(limit, flags, setting, caplog):
    member = SimulatedCluster(1).leader
    limits = Container(member, limit, *flags).budget
    member.state.store.events.size = 9 * MIB
    limits.update()
    assert f"they take 9 MiB and {setting} allows 8 MiB" in caplog.text


def test_limit_is_unchanged_while_cgroup_files_are_unreadable():
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, 256 * MIB, factor=0)
    container.limit, container.other_bytes = None, 0
    cluster.run(2 * budget.CHECK_SECONDS)
    assert container.mebibytes == (136, 34, 116)


def test_connection_budget_shrinks_when_the_data_needs_the_memory():
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, 256 * MIB)
    for used, connections in (200, 28), (192, 32), (24, 116), (112, 72):
        container.other_bytes = used * MIB
        cluster.run(budget.CHECK_SECONDS)
        assert container.mebibytes == (136, 34, connections)


def test_connection_budget_shrinks_during_a_burst_of_writes_without_waiting_for_the_timer(
    monkeypatch,
):
    monkeypatch.setattr(memory_guard, "MEASURED_BYTES", 1000)
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, 256 * MIB)
    container.other_bytes = 24 * MIB
    cluster.run(budget.CHECK_SECONDS)
    before = container.connections.limit
    container.other_bytes = 112 * MIB
    container.budget.periodic.clear()
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"a", bytes(2000)))
    assert container.connections.limit < before


@pytest.fixture
def tiny(monkeypatch: pytest.MonkeyPatch) -> int:
    """Return a limit with a quota of 137.5 kB, a ceiling of 150 kB and a peak of 162.5 kB."""
    monkeypatch.setattr(memory_guard, "MEASURED_BYTES", 1000)
    monkeypatch.setattr(memory_plan, "MIN_HEADROOM_BYTES", 0)
    monkeypatch.setattr(memory_plan, "PROCESS_BYTES", 1)
    monkeypatch.setattr(memory_plan, "COUNTED_SHARE", 1)
    return 200_000


def fill(client: Client, prefix: bytes = b"") -> int:
    """Add keys until there is no space; return the size of the data."""
    for number in range(200):
        if client.ask("KV.Put", PutRequest(b"%b%03d" % (prefix, number), bytes(2800))) == NO_SPACE:
            return client.store.size
    raise AssertionError("all keys were accepted")


@pytest.mark.slow
@pytest.mark.parametrize("factor", [1.5, 2])
def test_data_may_grow_until_the_process_reaches_the_peak(tiny, factor):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny, factor=factor)
    fill(Client(cluster, cluster.leader))
    assert container.measure() == pytest.approx(162_500, abs=6500)
    assert container.budget.refused_writes["memory_limit"] == 1


@pytest.mark.parametrize("api", [0, 1], ids=["v2", "v3"])
def test_memory_is_reserved_for_the_snapshot_copy_of_users_and_roles(tiny, api):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny)
    cluster.leader.applier.states[api].auth.size = container.other_bytes = 40_000
    fill(Client(cluster, cluster.leader))
    assert container.measure() + 40_000 == pytest.approx(162_500, abs=6500)


@pytest.mark.slow
def test_connection_memory_does_not_lower_the_quota(tiny):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny)
    container.connections.used = tiny
    assert fill(Client(cluster, cluster.leader)) > 132_500


def test_memory_pressure_without_writes_never_changes_the_state(tiny):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny)
    client = Client(cluster, cluster.leader)
    for _ in range(10):
        client.ask("KV.Put", PutRequest(b"a", bytes(2800)))
    container.other_bytes = tiny
    cluster.run(3 * budget.CHECK_SECONDS)
    assert (client.store.compact_revision, client.member.v3_state.alarm_activations) == (-1, 0)


def test_keys_can_still_be_overwritten_when_new_data_has_reached_the_peak(tiny):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny)
    client = Client(cluster, cluster.leader)
    container.other_bytes = 152_500
    assert client.ask("KV.Put", PutRequest(b"a", bytes(10_000))).header
    cluster.run(0.1)
    assert container.budget.quota < 20_000
    assert client.ask("KV.Put", PutRequest(b"a", bytes(1000))).header


@pytest.mark.slow
def test_history_stops_shrinking_once_the_process_has_stopped_growing(tiny):
    """The process reuses what a compaction frees, so it stays at its peak size."""
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny, "--auto-compaction-retention=0")
    client = Client(cluster, cluster.leader)
    for _ in range(30):
        client.ask("KV.Put", PutRequest(b"a", bytes(2800)))
    container.factor, container.other_bytes = 0, 155_000
    for _ in range(30):
        assert client.ask("KV.Put", PutRequest(b"a", bytes(2800))).header
    assert client.store.history_size > 50_000


@pytest.mark.slow
def test_history_shrinks_to_make_space_for_data(tiny):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny, factor=2)
    client = Client(cluster, cluster.leader)
    for _ in range(60):
        assert client.ask("KV.Put", PutRequest(b"a", bytes(2800))).header
        assert container.measure() < tiny
    assert fill(client) > 60_000


@pytest.mark.slow
def test_memory_that_a_compaction_does_not_return_is_not_allocated_twice(tiny):
    """Large values cannot reuse the gaps that deleted small keys leave in the heap."""
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny, "--auto-compaction-retention=0")
    client = Client(cluster, cluster.leader)
    for _ in range(52):
        client.ask("KV.Put", PutRequest(b"a", bytes(2800)))
    before = container.measure()
    container.factor = 0
    container.budget.listeners.insert(
        0, lambda: setattr(container, "other_bytes", before + client.store.size)
    )
    fill(client)
    assert container.measure() < tiny


@pytest.mark.parametrize("is_full", [True, False])
def test_freed_memory_is_returned_before_the_quota_is_evaluated(tiny, monkeypatch, is_full):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny, "--auto-compaction-retention=0")
    client = Client(cluster, cluster.leader)
    container.other_bytes = 100_000
    for number in range(17):
        container.other_bytes += 15_000 * (number == 16)
        client.ask("KV.Put", PutRequest(b"%d" % (number * is_full), bytes(2800)))
    assert container.budget.quota < 60_000
    monkeypatch.setattr(
        memory_guard, "release_free_memory", lambda: setattr(container, "other_bytes", 1)
    )
    client.ask("KV.Compact", CompactionRequest(client.store.revision))
    cluster.run(budget.CHECK_SECONDS)
    assert container.budget.quota > 137_000


def test_quota_recovers_after_a_spike(tiny):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny)
    client = Client(cluster, cluster.leader)
    for _ in range(2):
        container.other_bytes = tiny
        client.ask("KV.Put", PutRequest(b"a", bytes(2800)))
        assert container.budget.quota < 10_000
        container.other_bytes = 1
        cluster.run(budget.CHECK_SECONDS)
        assert container.budget.quota > 137_000


@pytest.mark.slow
def test_full_follower_stops_writes_until_keys_are_deleted_or_its_limit_is_raised(tiny, caplog):
    cluster = SimulatedCluster(3)
    client = Client(cluster, cluster.leader)
    container = Container(cluster.followers[0], tiny, factor=2)
    assert 76_000 < fill(client) < 96_000
    cluster.run(3 * CHECK_SECONDS)
    assert "is deactivated" not in caplog.text
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"0", b"1"))
    cluster.run(3 * CHECK_SECONDS)
    assert 66_000 < fill(client) < 96_000
    container.limit = tiny // 4
    caplog.clear()
    cluster.run(3 * CHECK_SECONDS)
    assert "is deactivated" not in caplog.text
    container.limit = 2 * tiny
    cluster.run(3 * CHECK_SECONDS)
    assert 152_000 < fill(client, b"more") < 182_000


@pytest.mark.slow
def test_quota_holds_while_requests_use_their_part_of_the_headroom(tiny):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny)
    quota, container.other_bytes = container.budget.quota, 25_000
    assert fill(Client(cluster, cluster.leader)) > quota - 3100
    assert container.budget.quota == quota


@pytest.mark.parametrize(("entry_bytes", "is_lowered"), [(25_000, False), (60_000, True)])
def test_backlog_in_the_log_lowers_the_quota_only_if_it_is_large(tiny, entry_bytes, is_lowered):
    cluster = SimulatedCluster(1)
    container = Container(cluster.leader, tiny, factor=0)
    quota, container.other_bytes = container.budget.quota, 145_000 + entry_bytes
    Client(cluster, cluster.leader).ask("KV.Put", PutRequest(b"a", bytes(entry_bytes)))
    assert (container.budget.quota < quota) == is_lowered
