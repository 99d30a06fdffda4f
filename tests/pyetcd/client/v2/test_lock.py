"""Locks and elections on a dictionary instead of a cluster, in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from dataclasses import replace
from itertools import permutations

import pytest

from pyetcd.client.renewal import MAX_HOLDER_WATCHES
from pyetcd.client.transport import NoAnswer
from pyetcd.client.v2 import Attempt, Election, Lock, LockLost, NotEtcd, Refused, Unavailable
from pyetcd.protocol.v2_errors import BY_CODE, EventIndexCleared, Unauthorized
from tests.pyetcd.client.v2.fake_cluster import FakeCluster, State, cancel, now
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.usefixtures("loop_clock")

Hook = Callable[[str], Awaitable[None]]


def delay(delayed_call: str, seconds: float) -> Hook:
    async def hook(call: str) -> None:
        if call == delayed_call:
            await asyncio.sleep(seconds)

    return hook


def fail_once(failing_call: str, error: Exception) -> Hook:
    errors = [error]

    async def hook(call: str) -> None:
        if call == failing_call and errors:
            raise errors.pop()

    return hook


def replace_key(cluster: FakeCluster, key: str, comes_back: bool) -> None:
    cluster.remove(key)
    if comes_back:
        cluster.put(key)


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_lock_has_one_holder_at_a_time_in_order() -> None:
    cluster = FakeCluster()
    client = cluster.client()
    holders: list[int] = []
    inside = 0

    async def work(number: int) -> None:
        nonlocal inside
        async with Lock(client, "l", ttl_seconds=3) as lock:
            inside += 1
            assert inside == 1
            await asyncio.sleep(20)
            assert lock.held
            holders.append(number)
            inside -= 1
        assert not lock.lost.is_set()

    await asyncio.gather(*(work(number) for number in range(5)))
    assert holders == [0, 1, 2, 3, 4]
    assert cluster.nodes == {}


@virtual
async def test_lock_is_not_held_before_or_while_it_waits() -> None:
    cluster = FakeCluster()
    cluster.put("/_locks/l/holder")
    lock = Lock(cluster.client(), "l")
    assert not lock.held
    waiting = asyncio.create_task(lock.acquire())
    await asyncio.sleep(1)
    assert not lock.held
    await cancel(waiting)


@virtual
async def test_briefly_held_lock_takes_three_requests() -> None:
    cluster = FakeCluster()
    async with Lock(cluster.client(), "l"):
        await asyncio.sleep(0.1)
    await asyncio.sleep(60)
    assert cluster.calls == ["put", "get", "delete"]


@virtual
async def test_lock_of_a_closed_client_is_lost_and_expires_after_its_ttl() -> None:
    cluster = FakeCluster()
    async with cluster.client() as client:
        abandoned = Lock(client, "l", ttl_seconds=10)
        await abandoned.acquire()
    assert abandoned.lost.is_set()
    began = now()
    async with Lock(cluster.client(), "l") as successor:
        assert now() - began == pytest.approx(10, abs=0.1)
        assert successor.token > abandoned.token


@virtual
async def test_closing_the_client_withdraws_its_waiters_first() -> None:
    cluster = FakeCluster()
    cluster.put("/_locks/l/holder")
    async with cluster.client() as client:
        waiting = asyncio.create_task(Lock(client, "l").acquire())
        await asyncio.sleep(1)
    with pytest.raises(LockLost):
        await waiting
    assert cluster.calls[-2:] == ["delete", "close"]


@virtual
@pytest.mark.parametrize("state", ["down", "hung"])
async def test_lock_is_lost_when_its_ttl_passes_without_a_refresh(state: State) -> None:
    cluster = FakeCluster()
    cluster.before = delay("put", 4)
    began = now()
    lock = Lock(cluster.client(), "l", ttl_seconds=9)
    await lock.acquire()
    cluster.become(state)
    await lock.lost.wait()
    assert now() - began == pytest.approx(9)
    assert not lock.held


@virtual
async def test_held_is_false_after_a_pause_longer_than_the_ttl(monkeypatch) -> None:
    async with Lock(FakeCluster().client(), "l", ttl_seconds=9) as lock:
        assert lock.held
        monkeypatch.setattr("pyetcd.base.system.real_time.monotonic", lambda: now() + 9)
        assert not lock.held


@virtual
async def test_lock_that_expired_during_the_last_read_is_not_acquired() -> None:
    cluster = FakeCluster()
    cluster.before, cluster.after = delay("refresh", 99), delay("get", 4)
    with pytest.raises(LockLost):
        await Lock(cluster.client(), "l", ttl_seconds=3).acquire()


@pytest.mark.sampled
@pytest.mark.every_build
@virtual
@pytest.mark.parametrize("state", ["down", "hung", "leaderless"])
async def test_lock_survives_if_one_member_works_for_one_second_per_ttl(state: State) -> None:
    cluster = FakeCluster(3)
    async with Lock(cluster.client(), "l", ttl_seconds=20) as lock:
        for url in cluster.urls * 2:
            cluster.become(state)
            await asyncio.sleep(18)
            cluster.become("working", url)
            await asyncio.sleep(1)
        cluster.become("working")
        assert lock.held


@virtual
@pytest.mark.parametrize("comes_back", [False, True])
@pytest.mark.parametrize("held_seconds", [0, 5])
async def test_holder_notices_a_deletion_within_a_second(held_seconds, comes_back) -> None:
    cluster = FakeCluster()
    async with Lock(cluster.client(), "l", ttl_seconds=600) as lock:
        await asyncio.sleep(held_seconds)
        replace_key(cluster, *cluster.nodes, comes_back)
        await asyncio.wait_for(lock.lost.wait(), 1)
        assert not lock.held


@pytest.mark.slow
@pytest.mark.every_build
@virtual
async def test_only_a_limited_number_of_locks_watch_their_keys() -> None:
    cluster = FakeCluster()
    async with cluster.client() as client:
        locks = [Lock(client, str(name), ttl_seconds=600) for name in range(MAX_HOLDER_WATCHES + 1)]
        for lock in locks:
            await lock.acquire()
            await asyncio.sleep(0.3)
        assert len(cluster.polls) == MAX_HOLDER_WATCHES
        await locks[0].release()
        cluster.remove([*cluster.nodes][-1])
        await asyncio.wait_for(locks[-1].lost.wait(), 1)


@virtual
async def test_holder_notices_a_deletion_after_an_outage() -> None:
    cluster = FakeCluster()
    async with Lock(cluster.client(), "l", ttl_seconds=600) as lock:
        for state in ("working", "down", "working"):
            cluster.become(state)
            await asyncio.sleep(3)
        assert lock.held
        cluster.remove(*cluster.nodes)
        await asyncio.wait_for(lock.lost.wait(), 1)


@virtual
@pytest.mark.parametrize("comes_back", [False, True])
async def test_refresh_reveals_a_deletion_that_the_watch_missed(comes_back: bool) -> None:
    cluster = FakeCluster()
    cluster.before = delay("wait", 99)
    async with Lock(cluster.client(), "l", ttl_seconds=8) as lock:
        await asyncio.sleep(1)
        replace_key(cluster, *cluster.nodes, comes_back)
        await asyncio.wait_for(lock.lost.wait(), 2)
        assert not lock.held


@virtual
@pytest.mark.parametrize("comes_back", [False, True])
async def test_waiter_raises_if_its_key_is_deleted(comes_back: bool) -> None:
    cluster = FakeCluster()
    first, second, third = (Lock(cluster.client(), "l") for _ in range(3))
    await first.acquire()
    waiting = asyncio.create_task(second.acquire())
    await asyncio.sleep(1)
    last = asyncio.create_task(third.acquire())
    await asyncio.sleep(1)
    replace_key(cluster, [*cluster.nodes][1], comes_back)
    # The first lock is still held.
    with pytest.raises(LockLost):
        await waiting
    await first.release()
    await last
    assert third.held
    await third.release()


@virtual
@pytest.mark.parametrize("comes_back", [False, True])
async def test_lock_is_not_acquired_if_the_queue_no_longer_has_its_key(comes_back: bool) -> None:
    async def delete_before_the_first_read(call: str) -> None:
        if cluster.calls == ["put", "get"]:
            replace_key(cluster, *cluster.nodes, comes_back)
            cluster.put("/_locks/l/successor")

    cluster = FakeCluster()
    cluster.before = delete_before_the_first_read
    with pytest.raises(LockLost):
        await Lock(cluster.client(), "l").acquire()


@virtual
@pytest.mark.parametrize("state", ["hung", "leaderless"])
async def test_waiter_gets_the_lock_although_its_member_failed(state: State) -> None:
    cluster = FakeCluster(3)
    cluster.put("/_locks/l/holder", ttl_seconds=2)
    lock = Lock(cluster.client(), "l")
    waiting = asyncio.create_task(lock.acquire())
    await asyncio.sleep(1)
    cluster.become(state, cluster.urls[0])
    await asyncio.wait_for(waiting, 11)
    assert lock.held


@virtual
async def test_lock_is_created_once_if_the_response_is_lost() -> None:
    cluster = FakeCluster()
    cluster.after = fail_once("put", NoAnswer(Attempt(cluster.urls[0], "EOF")))
    async with Lock(cluster.client(), "l", value="me"):
        assert [node.value for node in cluster.nodes.values()] == ["me"]


@virtual
async def test_key_whose_creation_was_slow_is_refreshed_before_the_lock_is_held() -> None:
    cluster = FakeCluster()
    cluster.before = delay("put", 4)
    async with Lock(cluster.client(), "l", ttl_seconds=3) as lock:
        assert lock.held


@virtual
async def test_key_is_removed_if_it_is_created_after_the_cancellation() -> None:
    async def arrive_late(call: str) -> None:
        if call == "put":
            # As on a network, the request arrives even if its sender no longer waits.
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(2)

    cluster = FakeCluster()
    cluster.before = arrive_late
    waiting = asyncio.create_task(Lock(cluster.client(), "l").acquire())
    await asyncio.sleep(1)
    await cancel(waiting)
    assert waiting.cancelled()
    assert [event.action for event in cluster.history] == ["set", "delete"]


@pytest.mark.parametrize("slow_call", ["put", "refresh", "get", "wait"])
@virtual
async def test_release_ends_a_pending_acquire_without_harming_the_next_one(slow_call: str) -> None:
    async def hook(call: str) -> None:
        if call == slow_call:
            await reached.put(call)
            await asyncio.sleep(2)
        elif call == "put" and slow_call == "refresh":
            await asyncio.sleep(4)  # After such a slow creation, the key is refreshed at once.

    cluster, reached = FakeCluster(), asyncio.Queue[str]()
    cluster.put("/_locks/l/holder")
    usual, cluster.before = cluster.before, hook
    lock = Lock(cluster.client(), "l", ttl_seconds=7)
    pending = asyncio.create_task(lock.acquire())
    await reached.get()
    cluster.before = usual
    await lock.release()
    cluster.remove("/_locks/l/holder")
    async with lock:
        with pytest.raises(LockLost):
            await pending
        (node,) = cluster.nodes.values()
        assert (lock.held, lock.token) == (True, node.created_index)
    assert cluster.nodes == {}


@virtual
async def test_release_survives_repeated_cancellation() -> None:
    async def work() -> None:
        async with cluster.client() as client, Lock(client, "l"):
            await asyncio.sleep(99)

    cluster = FakeCluster()
    cluster.before = delay("delete", 0.5)
    task = asyncio.create_task(work())
    await asyncio.sleep(1)
    for _ in range(50):
        task.cancel()
        await asyncio.sleep(0)
    await asyncio.sleep(1)
    assert cluster.nodes == {}
    assert cluster.calls[-1] == "close"


@virtual
async def test_held_is_false_before_the_deletion_is_sent() -> None:
    async def record(call: str) -> None:
        seen.append((call, lock.held))

    seen: list[tuple[str, bool]] = []
    cluster = FakeCluster()
    async with Lock(cluster.client(), "l") as lock:
        cluster.before = record
    assert seen == [("delete", False)]


@virtual
async def test_failed_release_raises_and_continues_in_the_background() -> None:
    cluster = FakeCluster()
    lock = Lock(cluster.client(), "l")
    await lock.acquire()
    cluster.become("down")
    for _ in range(2):
        with pytest.raises(Unavailable):
            await lock.release()
    await asyncio.sleep(5)
    assert len(asyncio.all_tasks()) == 2
    cluster.become("working")
    await asyncio.sleep(1)
    assert cluster.nodes == {}
    await lock.release()


@virtual
async def test_lost_lock_is_deleted_on_release() -> None:
    cluster = FakeCluster()
    cluster.after = delay("refresh", 99)
    async with Lock(cluster.client(), "l") as lock:
        await lock.lost.wait()
        await asyncio.sleep(1)
        assert cluster.nodes
    assert cluster.nodes == {}


@virtual
async def test_lock_gets_a_new_key_and_token_after_a_failed_release() -> None:
    cluster = FakeCluster()
    lock = Lock(cluster.client(), "l", ttl_seconds=12)
    await lock.acquire()
    old_token = lock.token
    cluster.become("down")
    with pytest.raises(Unavailable):
        await lock.release()
    cluster.become("working")
    async with lock:
        await asyncio.sleep(60)
        assert lock.held
        assert lock.token > old_token


@virtual
async def test_lock_on_unreachable_cluster_raises_and_leaves_no_task() -> None:
    cluster = FakeCluster()
    cluster.become("down")
    with pytest.raises(Unavailable):
        await Lock(cluster.client(), "l").acquire()
    assert (len(asyncio.all_tasks()), cluster.calls) == (1, ["put"])


@virtual
async def test_lock_is_acquired_after_history_was_cleared() -> None:
    cluster = FakeCluster()
    cluster.before = fail_once("wait", EventIndexCleared("x", 5))
    first, second = Lock(cluster.client(), "l"), Lock(cluster.client(), "l")
    await first.acquire()
    waiting = asyncio.create_task(second.acquire())
    await asyncio.sleep(1)
    await first.release()
    await waiting
    assert second.held
    await second.release()


@virtual
async def test_election_observer_sees_each_leader() -> None:
    election = Election(FakeCluster().client(), "e", ttl_seconds=9)
    seen: list[str | None] = []

    async def observe() -> None:
        async for leader in election.observe():
            seen.append(leader)

    observing = asyncio.create_task(observe())
    await asyncio.sleep(1)
    assert await election.leader() is None
    first = await election.campaign("a")
    second: Awaitable[Lock] = asyncio.create_task(election.campaign("b"))
    await asyncio.sleep(30)
    assert await election.leader() == "a"
    await first.release()
    second_lock = await second
    await asyncio.sleep(1)
    await second_lock.release()
    await asyncio.sleep(1)
    await cancel(observing)
    assert seen == [None, "a", "b", None]


@pytest.mark.parametrize("order", [*permutations("abc")])
@virtual
async def test_oldest_candidate_leads_whatever_the_order_of_the_listing(order) -> None:
    cluster = FakeCluster()
    election = Election(client := cluster.client(), "e", ttl_seconds=4, prefix="/p")
    for name in order:
        cluster.put(f"/p/e/{name}", name)
    # A refresh changes the modified index.
    oldest = cluster.nodes[f"/p/e/{order[0]}"]
    cluster.nodes[oldest.key] = replace(oldest, modified_index=99)
    cluster.nodes = dict(sorted(cluster.nodes.items()))
    campaign, queue = asyncio.create_task(election.campaign("own")), [*order]
    for name in "abc":
        await asyncio.sleep(1)
        assert (await election.leader(), campaign.done()) == (queue[0], False)
        cluster.remove(f"/p/e/{name}")
        queue.remove(name)
    assert ((await campaign).held, await election.leader()) == (True, "own")
    await client.close()
    await asyncio.sleep(4.1)
    assert cluster.nodes == {}


@pytest.mark.parametrize("is_cancelled", [False, True])
@virtual
async def test_creation_in_doubt_keeps_its_place_or_is_undone(is_cancelled: bool) -> None:
    async def lose_first_response(_call: str) -> None:
        if len(cluster.calls) == 1:
            cluster.put("/_locks/l/later")
            await asyncio.sleep(1)
            raise NoAnswer(Attempt("", "reset"))

    cluster = FakeCluster()
    cluster.after = lose_first_response
    lock = Lock(cluster.client(), "l")
    with suppress(TimeoutError):
        await asyncio.wait_for(lock.acquire(), 0.5 if is_cancelled else 5)
    assert (lock.held, cluster.calls.count("put")) == ((False, 1) if is_cancelled else (True, 2))
    await lock.release()
    assert [*cluster.nodes] == ["/_locks/l/later"]


@virtual
async def test_lock_is_not_acquired_if_its_directory_is_removed() -> None:
    async def clear(_call: str) -> None:
        for key in [*cluster.nodes]:
            cluster.remove(key)

    cluster = FakeCluster()
    cluster.after = clear
    with pytest.raises(LockLost, match="/_locks/l was removed"):
        await Lock(cluster.client(), "l").acquire()


@virtual
async def test_lost_lock_is_not_held_again_when_the_program_clears_the_event() -> None:
    cluster = FakeCluster()
    async with Lock(cluster.client(), "l") as lock:
        cluster.remove(*cluster.nodes)
        await lock.lost.wait()
        lock.lost.clear()
        assert not lock.held


@virtual
async def test_lost_lock_can_be_acquired_again() -> None:
    cluster = FakeCluster()
    lock = Lock(cluster.client(), "l")
    for _ in range(2):
        async with lock:
            assert lock.held
            cluster.remove(*cluster.nodes)
            await lock.lost.wait()


@pytest.mark.parametrize("first_use", ["held", "release", "acquire"])
@virtual
async def test_forked_child_neither_holds_nor_releases_its_parents_lock(
    monkeypatch, first_use
) -> None:
    cluster = FakeCluster()
    async with Lock(client := cluster.client(), "l") as lock:
        waiter = asyncio.create_task(Lock(client, "l").acquire())
        await asyncio.sleep(1)
        keys, parents_event = [*cluster.nodes], lock.lost
        monkeypatch.setattr("pyetcd.client.forks._this_process", lambda: (-1, -1))
        if first_use != "held":
            with suppress(TimeoutError):
                await asyncio.wait_for(getattr(lock, first_use)(), 1)
        assert (lock.held, lock.lost.is_set()) == (False, first_use != "acquire")
        waiter.cancel()
        with pytest.raises(RuntimeError, match="was forked"):
            await waiter
    assert ([*cluster.nodes], parents_event.is_set()) == (keys, False)


@pytest.mark.parametrize("failing", ["put", "get", "refresh", "delete"])
@pytest.mark.parametrize("error", [BY_CODE[110](""), BY_CODE[300](""), Refused(401), NotEtcd()])
@virtual
async def test_rejected_step_never_counts_as_done(failing: str, error: Exception) -> None:
    async def reject(call: str) -> None:
        if call in (failing, "wait"):
            raise error.with_traceback(None)

    async def block_reads(call: str) -> None:
        await delay("get", 99)(call)
        await reject(call)

    cluster = FakeCluster()
    lock, cluster.before = Lock(cluster.client(), "l", ttl_seconds=4), reject
    with nullcontext() if failing == "refresh" else pytest.raises(type(error)):
        async with lock:
            assert failing in ("refresh", "delete")
            cluster.before = block_reads  # Only the refreshes can reveal an expiry.
            await asyncio.sleep(4.01)
            assert lock.held == bool(cluster.nodes) == (failing == "delete")
    assert (lock.held, bool(cluster.nodes)) == (False, failing == "delete")


@virtual
async def test_programs_with_the_same_seed_exclude_each_other(reseed) -> None:
    cluster = FakeCluster()
    reseed()
    async with Lock(cluster.client(), "l") as lock:
        reseed()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(Lock(cluster.client(), "l").acquire(), 1)
        assert lock.held


@pytest.mark.parametrize("error", [BY_CODE[110](""), Refused(401), Unavailable(())])
@virtual
async def test_failed_read_does_not_mean_that_there_is_no_leader(error: Exception) -> None:
    cluster = FakeCluster()
    cluster.before = fail_once("get", error)
    with pytest.raises(type(error)):
        await Election(cluster.client(), "e").leader()


@pytest.mark.parametrize("ttl_seconds", [1, 100])
@pytest.mark.parametrize("is_refreshed", [False, True])
@virtual
async def test_lock_and_its_key_expire_together(ttl_seconds: int, is_refreshed: bool) -> None:
    cluster = FakeCluster()
    lock = Lock(client := cluster.client(), "l", ttl_seconds=ttl_seconds)
    await lock.acquire()
    await asyncio.sleep(is_refreshed * ttl_seconds / 4 + 0.01)
    cluster.become("hung")
    for seconds, is_held in ((ttl_seconds - 0.02, True), (0.02, False)):
        await asyncio.sleep(seconds)
        assert (lock.held, bool(cluster.nodes)) == (is_held, is_held)
    await client.close()


@virtual
async def test_denied_refreshes_are_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    async def deny(*_: object) -> None:
        raise Unauthorized("Insufficient credentials")

    cluster = FakeCluster()
    client = cluster.client()
    async with Lock(client, "l", ttl_seconds=3) as lock:
        client._refresh_at = deny  # type: ignore[method-assign, assignment]
        await lock.lost.wait()
    assert caplog.text.count("was denied, so it will expire") == 1
    await cluster.close()


@pytest.mark.parametrize("kind", [Lock, Election])
@virtual
async def test_name_of_type_bytes_is_refused(kind) -> None:
    with pytest.raises(TypeError, match="decode it"):
        kind(FakeCluster().client(), b"job")
