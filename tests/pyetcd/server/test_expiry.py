"""Keys expire at their time, by cluster time alone."""

import asyncio
import itertools
import json
from unittest.mock import Mock

import pytest

from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.commands import Sync
from pyetcd.server.expiry import CHECK_SECONDS, FIRST_LIMIT, IDLE_SECONDS, SYNC_LIMIT, Expiry
from pyetcd.v2.commands import Set, Ttl
from scripts.sim.member import SimulatedMember
from scripts.sim.network.wire import Call
from tests.pyetcd.server.cluster import SimulatedCluster, propose, put
from tests.support.virtual_time import virtual

SOON = 0.1


def put_ttl(cluster: SimulatedCluster, seconds: int, key: str = "/t") -> None:
    propose(cluster.leader, Set(key, "v", False, Ttl(seconds, 0), False))


def keys(member: SimulatedMember) -> int:
    return sum(node.value is not None for node in member.state.store.nodes())


def test_key_expires_on_all_members_when_its_ttl_has_passed():
    cluster = SimulatedCluster()
    put_ttl(cluster, 3600, "/later")
    put_ttl(cluster, 2)
    # The time that the disks take for these writes also delays the expiration.
    writing = 0.0
    while keys(cluster.leader) < 2 and writing < 1:
        cluster.run(0.01)
        writing += 0.01
    cluster.run(1.99 - writing)
    assert [keys(member) for member in cluster.running()] == [2, 2, 2]
    cluster.run(writing + 0.01 + SOON)
    assert [keys(member) for member in cluster.running()] == [1, 1, 1]


@pytest.mark.slow
@pytest.mark.every_build
def test_many_expired_keys_are_removed_in_steps_without_a_pause():
    cluster = SimulatedCluster(1)
    for number in range(2 * SYNC_LIMIT + 1):
        put_ttl(cluster, 1, f"/{number}")
    cluster.run(1 + CHECK_SECONDS)
    assert keys(cluster.leader) == 0


def test_slow_removal_is_split_into_smaller_steps(monkeypatch):
    cluster = SimulatedCluster(1)
    for number in range(100):
        put_ttl(cluster, 1, f"/{number}")
    member = cluster.leader
    counts = []

    def clock() -> float:
        """Let each removed key take a millisecond, as with thousands of watchers."""
        counts.append(keys(member))
        return -counts[-1] / 1000

    monkeypatch.setattr(member.applier, "clock", clock)
    cluster.run(1 + CHECK_SECONDS)
    steps = [before - after for before, after in itertools.pairwise(counts) if before > after]
    assert steps[:3] == [32, 16, 8]
    assert max(steps[3:]) <= 8
    assert keys(member) == 0


def test_each_wave_of_expirations_starts_with_a_small_step(monkeypatch):
    """The keys of this wave may have far more watchers than those of the last."""
    cluster = SimulatedCluster(1)
    member = cluster.leader
    counts = []
    monkeypatch.setattr(member.applier, "clock", lambda: counts.append(keys(member)) or 0.0)
    for _ in range(2):
        for number in range(3 * FIRST_LIMIT):
            put_ttl(cluster, 1, f"/{number}")
        cluster.run(1 + 2 * CHECK_SECONDS)
    steps = [before - after for before, after in itertools.pairwise(counts) if before > after]
    assert steps == [FIRST_LIMIT, 2 * FIRST_LIMIT] * 2


@pytest.mark.slow
@pytest.mark.every_build
def test_restarted_cluster_resumes_the_ttls_of_its_keys():
    """While a key has a TTL, an entry is written every few seconds. The next leader continues."""
    cluster = SimulatedCluster()
    put_ttl(cluster, 60)
    cluster.run(50)
    for member in cluster.running():
        cluster.kill(member)
    cluster.run(3600)
    cluster.restart()
    cluster.run(9)
    assert keys(cluster.leader) == 1
    cluster.run(2 + IDLE_SECONDS)
    assert keys(cluster.leader) == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_idle_cluster_without_ttls_writes_nothing():
    cluster = SimulatedCluster()
    propose(cluster.leader, put("/a"))
    cluster.run(1)
    index = cluster.leader.server.raft_index
    cluster.run(60)
    assert cluster.leader.server.raft_index == index


def test_next_leader_removes_keys_whose_removal_was_lost():
    cluster = SimulatedCluster()
    put_ttl(cluster, 1)
    cluster.run(1 - SOON)
    cluster.isolate(cluster.leader)
    cluster.run(5)
    assert keys(cluster.leader) == 0


def test_removal_is_retried_after_a_pause_while_the_disk_is_full():
    """A retry without a pause would keep the member busy."""
    cluster = SimulatedCluster(1)
    put_ttl(cluster, 1)
    cluster.run(0.5)
    member = cluster.leader
    failed = member.server.pending.failed
    member.process.driver.disk_filled(full=True)
    cluster.run(1.5)
    assert 1 <= member.server.pending.failed - failed <= 1 / CHECK_SECONDS
    member.process.driver.disk_filled(full=False)
    cluster.run(1)
    assert keys(member) == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_cluster_time_stops_without_a_leader():
    """Otherwise a member would show that keys grow older."""
    cluster = SimulatedCluster()
    put_ttl(cluster, 3600)
    cluster.run(1)
    member = cluster.followers[0]
    cluster.isolate(member)
    before = member.server.cluster_time()
    cluster.run(3)
    assert 3e9 <= member.server.cluster_time() - before < 3.1e9
    cluster.run(60)
    assert member.server.cluster_time() - before <= IDLE_SECONDS * 1e9


def request(cluster: SimulatedCluster, member: SimulatedMember, line: str) -> list[int]:
    """Send a v2 request; the list receives the TTL in its response, or 0 if it has none."""
    ttls: list[int] = []
    call = Call(
        cluster.world,
        10,
        on_answer=lambda answer: ttls.append(json.loads(answer.body)["node"].get("ttl", 0)),
        on_lost=lambda: None,
    )
    member.open(call, f"{line} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    return ttls


@pytest.mark.slow
@pytest.mark.parametrize(("ttl", "left"), [(10, [7, 6]), (3, [1])])
def test_follower_that_applies_late_states_the_v2_ttl_that_is_left(ttl, left):
    cluster = SimulatedCluster()
    follower = cluster.followers[0]
    written = request(cluster, follower, f"PUT /v2/keys/t?ttl={ttl}")
    cluster.run(0.001)
    cluster.block(cluster.leader, follower)
    cluster.run(3.2)
    cluster.heal()
    cluster.run(1)
    read = request(cluster, follower, "GET /v2/keys/t") if ttl > 3 else []
    cluster.run(0.01)
    assert written + read == left


@pytest.mark.sampled
def test_member_that_is_cut_off_shows_no_negative_v2_ttl():
    cluster = SimulatedCluster()
    follower = cluster.followers[0]
    request(cluster, follower, "PUT /v2/keys/t?ttl=3")
    cluster.run(0.1)
    for other in (cluster.leader, cluster.followers[1]):
        cluster.block(other, follower)
    cluster.run(20)
    read = request(cluster, follower, "GET /v2/keys/t")
    cluster.run(0.01)
    assert read == [0]


@pytest.mark.sources_only("replaces the parts of a member")
@pytest.mark.parametrize(("seconds", "limit"), [(0, SYNC_LIMIT), (1, 1)])
@virtual
async def test_only_the_leader_syncs_one_at_a_time_and_within_the_limits(seconds, limit):
    applier = Mock(next_expiration=lambda: 0, pending_bump=None, expiry_seconds=seconds)
    pending, node = Mock(), Mock()
    expiry = Expiry(applier, pending, node, Mock(now=lambda: 1))
    expiry.start()
    await asyncio.sleep(1)
    assert not pending.propose.called
    node.leadership.role = "leader"
    for count in range(1, 10):
        await asyncio.sleep(1.01)
        assert pending.propose.call_count == count
        command, done = pending.propose.call_args.args
        done(None if count < 9 else RaftInternal("timed out"))
    expiry.stop()
    await asyncio.sleep(1)
    assert (command, pending.propose.call_count) == (Sync(limit), 9)


@pytest.mark.sources_only("replaces the parts of a member")
@pytest.mark.parametrize("earlier_key", [None, 3600])
@virtual
async def test_removal_is_proposed_at_the_moment_of_the_expiration(earlier_key):
    loop = asyncio.get_running_loop()
    clock = Mock(now=lambda: round(loop.time() * 1e9), idle_seconds=lambda: 0)
    for seconds in (1, 1.05, 1.2):
        applier, pending, node = Mock(pending_bump=None), Mock(), Mock()
        node.leadership.role = "leader"
        applier.next_expiration.return_value = earlier_key and clock.now() + earlier_key * 10**9
        expiry = Expiry(applier, pending, node, clock)
        expiry.start()
        await asyncio.sleep(1)
        applier.next_expiration.return_value = clock.now() + round(seconds * 1e9)
        await asyncio.sleep(seconds - 0.001)
        assert not pending.propose.called
        await asyncio.sleep(0.002)
        assert pending.propose.called
        expiry.stop()
