"""A member without a container limit fits its budgets to its machine."""

import logging
from pathlib import Path

import pytest

from pyetcd.protocol.messages.rpc import DeleteRangeRequest, PutRequest
from pyetcd.protocol.v3_errors import NO_SPACE
from pyetcd.server import memory_guard
from pyetcd.server.memory import initial_size
from pyetcd.server.memory import plan as memory_plan
from pyetcd.v3.services.quota import CHECK_SECONDS
from scripts.sim.member import SimulatedMember
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.pyetcd.server.container import Container
from tests.pyetcd.v3.services.clients import Client

MIB = 1 << 20
# With the `run_on` fixture, this machine has a quota of 137.5 kB and a margin of 6.25 kB.
TINY = 300_000


@pytest.fixture
def run_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that guards a member as a new process would, on the same directory."""
    monkeypatch.setattr(memory_guard, "MEASURED_BYTES", 1000)
    monkeypatch.setattr(memory_plan, "MIN_HEADROOM_BYTES", 0)
    monkeypatch.setattr(memory_plan, "PROCESS_BYTES", 1)
    monkeypatch.setattr(memory_plan, "COUNTED_SHARE", 1)
    monkeypatch.setattr(memory_plan, "MIN_SYSTEM_BYTES", 100_000)
    monkeypatch.setattr("pyetcd.base.system.side_thread._STOP_SECONDS", 30)
    # A real member waits for the file when it stops.
    finish = initial_size.InitialSize.finish
    monkeypatch.setattr(
        initial_size.InitialSize, "finish", lambda size: (finish(size), size.stop())
    )
    (tmp_path / "member").mkdir()

    def start(member: SimulatedMember, *flags: str, factor: float = 1) -> Container:
        flags = (f"--data-dir={tmp_path}", *flags)
        return Container(member, None, *flags, machine=TINY, factor=factor)

    return start


def fill(client: Client, size: int = TINY) -> int:
    """Add keys until the data has `size` bytes or a write is refused; return the data's size."""
    while client.store.size < size:
        request = PutRequest(b"%04d" % client.store.revision, bytes(2800))
        if client.ask("KV.Put", request) == NO_SPACE:
            break
    return client.store.size


def client_with(size: int, members: int = 1) -> Client:
    cluster = SimulatedCluster(members)
    client = Client(cluster, cluster.leader)
    fill(client, size)
    return client


def restart(client: Client) -> Client:
    cluster = client.cluster
    cluster.kill(client.member)
    cluster.restart()
    return Client(cluster, cluster.running()[0])


@pytest.mark.parametrize(
    ("machine", "limit", "flags", "budgets"),
    [
        (200, None, [], (12, 16, 38)),
        (350, None, [], (108, 27, 99)),
        (350, None, ["--backup-dir=s3://backups"], (84, 21, 99)),
        (1024, None, [], (462, 115, 372)),
        (1024, 256, [], (136, 34, 116)),
        (1024, 4096, [], (462, 115, 372)),
        (512, None, ["--quota-backend-bytes=64MiB"], (64, 16, 180)),
        (6144, None, [], (2048, 512, 512)),
    ],
)
def test_budgets_follow_the_lower_of_machine_and_container(machine, limit, flags, budgets, caplog):
    if "--backup-dir=s3://backups" in flags:
        pytest.importorskip("boto3")
    member, limit = SimulatedCluster(1).leader, limit and limit * MIB
    guarded = Container(member, limit, "--data-dir=memory:", *flags, machine=machine * MIB)
    guarded.budget.update()
    assert guarded.mebibytes == budgets
    assert "memory" not in caplog.text


def test_large_machine_changes_nothing(tmp_path, caplog):
    caplog.set_level(logging.INFO, memory_guard.__name__)
    (tmp_path / "member").mkdir()
    client = client_with(0)
    budget = client.member.server.budget
    Container(client.member, None, f"--data-dir={tmp_path}", machine=7 << 30)
    client.ask("KV.Put", PutRequest(b"a"))
    assert (budget.quota, budget.slack, budget.machine_memory) == (2048 * MIB, 512 * MIB, 0)
    assert "memory" not in caplog.text
    assert not any((tmp_path / "member").iterdir())


@pytest.mark.parametrize(
    ("quota", "value", "remedy"),
    [
        ("2GiB", "2048 MiB", "lower or remove the flag, or add memory"),
        ("-1", "-1 (no limit)", "set a quota that fits, or remove the flag"),
    ],
)
def test_log_explains_the_plan_and_warns_of_a_quota_that_does_not_fit(quota, value, remedy, caplog):
    caplog.set_level(logging.INFO, memory_guard.__name__)
    Container(SimulatedCluster(1).leader, None, f"--quota-backend-bytes={quota}", machine=350 * MIB)
    assert "plan for a machine with 350 MiB, less 128 MiB for the system" in caplog.text
    problem = f"--quota-backend-bytes is {value}, but this machine (350 MiB) fits at most 108 MiB"
    assert f"{problem}; {remedy}" in caplog.messages


@pytest.mark.slow
def test_full_machine_refuses_writes_until_keys_are_deleted(run_on, caplog):
    client = client_with(0)
    run_on(client.member)
    assert 132_500 < fill(client) <= 137_500
    assert "the machine's memory allows only" in caplog.text
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"0", b"1"))
    client.cluster.run(3 * CHECK_SECONDS)
    assert 127_500 < fill(client) <= 137_500


@pytest.mark.slow
def test_explicit_quota_wins_but_the_history_still_gives_way(run_on):
    client = client_with(0)
    guarded = run_on(client.member, "--quota-backend-bytes=250000", factor=1.5)
    assert fill(client, 240_000) >= 240_000
    for _ in range(20):
        assert client.ask("KV.Put", PutRequest(b"a", bytes(2800))).header
    assert guarded.budget.history_size < 15_000


@pytest.mark.slow
@pytest.mark.parametrize(("size", "factor"), [(200_000, 1), (149_000, 1), (120_000, 1.8)])
def test_existing_data_can_grow_a_little_but_not_again_after_a_restart(run_on, size, factor):
    client = client_with(size)
    before = client.store.size
    client = restart(client)
    run_on(client.member, factor=factor)
    client.cluster.run(5)
    for _ in range(20):
        assert client.ask("KV.Put", PutRequest(b"0001", bytes(2800))).header
    assert client.member.v3_state.alarm_activations == 0
    assert before + 9000 < fill(client) <= before + 12_500
    client = restart(client)
    run_on(client.member, factor=factor)
    client.cluster.run(3 * CHECK_SECONDS)
    assert fill(client) <= before + 12_500


@pytest.mark.slow
@pytest.mark.parametrize(("size", "fits"), [(200_000, True), (260_000, False)])
def test_member_that_catches_up_accepts_the_data_if_its_machine_holds_it(
    run_on, size, fits, caplog
):
    client = client_with(0, members=3)
    cluster = client.cluster
    late = cluster.followers[0].process.server_id
    cluster.kill(cluster.member(late))
    fill(client, size)
    cluster.restart()
    run_on(cluster.member(late))
    cluster.run(5)
    assert (client.ask("KV.Put", PutRequest(b"a")) != NO_SPACE) == fits
    assert caplog.text.count("because this member already had") == 1


@pytest.mark.slow
def test_existing_data_stays_writable_if_the_quota_overcounts_its_v2_strings(run_on):
    client = client_with(160_000)
    propose(client.member, put("/a", "é" + "x" * 10_000))
    budget = run_on(client.member).budget
    budget.update()
    assert budget.quota - budget.size == 12_500
    assert client.ask("KV.Put", PutRequest(b"a")) != NO_SPACE


@pytest.mark.slow
@pytest.mark.every_build
def test_unusable_record_is_measured_again(run_on, tmp_path, caplog):
    (tmp_path / "member" / initial_size.NAME).mkdir()
    client = client_with(160_000)
    run_on(client.member).budget.update()
    assert client.ask("KV.Put", PutRequest(b"a")).header
    assert caplog.text.count("cannot write") == 1


@pytest.mark.slow
def test_data_that_grew_during_a_rollback_stays_writable(run_on):
    client = client_with(0)
    run_on(client.member).budget.update()
    client = restart(client)
    before = fill(client, 200_000)
    client = restart(client)
    run_on(client.member)
    client.cluster.run(5)
    assert before + 9000 < fill(client) <= before + 12_500


@pytest.mark.slow
def test_restart_does_not_raise_the_quota_of_a_member_that_peers_have_overfilled(run_on):
    client = client_with(0, members=3)
    cluster = client.cluster
    small = cluster.followers[0].process.server_id
    run_on(cluster.member(small))
    fill(client)
    cluster.kill(cluster.member(small))
    cluster.restart()
    budget = run_on(cluster.member(small)).budget
    cluster.run(3 * CHECK_SECONDS)
    assert budget.size > budget.quota
    assert client.ask("KV.Put", PutRequest(b"a")) == NO_SPACE


@pytest.mark.slow
def test_safe_quota_returns_at_a_restart_after_keys_were_deleted(run_on, caplog):
    client = client_with(200_000)
    run_on(client.member).budget.update()
    client.ask("KV.DeleteRange", DeleteRangeRequest(b"0", b"1"))
    caplog.clear()
    client = restart(client)
    run_on(client.member)
    client.cluster.run(5)
    assert fill(client) <= 137_500
    assert "already had" not in caplog.text


@pytest.mark.slow
def test_record_of_release_1_8_does_not_limit_the_data_that_it_accepted(run_on, tmp_path):
    (tmp_path / "member" / initial_size.NAME).write_text("0\n")
    client = client_with(135_000)
    run_on(client.member).budget.update()
    assert fill(client) > 145_000


@pytest.mark.slow
@pytest.mark.usefixtures("run_on")
@pytest.mark.parametrize(
    ("size", "quota"), [(90_000, 137_499), (115_000, 149_999), (140_000, 149_999)]
)
def test_container_leaves_space_for_the_data_that_it_first_started_with(tmp_path, size, quota):
    client = client_with(size)
    for _ in range(2):
        budget = Container(client.member, 200_000, f"--data-dir={tmp_path}").budget
        budget.update()
        assert budget.quota == quota
        assert fill(client, quota - 5000) >= quota - 5000
        client = restart(client)
