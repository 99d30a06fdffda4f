"""A fault at each step of a v3 lock, with its own lease and with a shared one, in virtual time."""

import asyncio
from collections import defaultdict
from itertools import permutations, product
from unittest.mock import AsyncMock

import pytest

from pyetcd.client import Delete, LeaseLost, Put, Refused, Unavailable
from pyetcd.client.errors import Closed
from pyetcd.client.v3.watch_connection import Compacted, WatchConnection
from tests.locks.sites import NAME, ExistingLeaseProgram, GatewayProgram, V3Program, etcd_site

# Each step is recognized by a field of its transaction.
JOIN, READ, LEAVE, CHECK = "request_put", "max_create_revision", "request_delete_range", "compare"


class Scene:
    """A program whose requests meet faults, and another one that interferes with it."""

    def __init__(self, site, ttl_seconds=1000):
        self.site, self.program, self.other = site, site.program(ttl_seconds), site.program()
        # What the next requests of each step go through. A fault gets a function that sends them.
        self.faults = defaultdict(list)
        self.sent = defaultdict(list)
        endpoints = self.program.client._endpoints
        self._send, endpoints.send = endpoints.send, self._intercept

    async def _intercept(self, request):
        text = str(request.message)
        assert "serializable" not in text
        step = next((step for step in (JOIN, READ, LEAVE, CHECK) if step in text), "")
        self.sent[step].append(request)
        if self.faults[step]:
            return await self.faults[step].pop(0)(lambda: self._send(request))
        return await self._send(request)

    def call(self, method, *arguments, **options):
        work = getattr(self.other.client, method)(*arguments, **options)
        task = self.other.loop.create_task(work)
        assert self.site.within(1, task.done)
        return task.result()

    def queue(self):
        return self.call("get_prefix", f"{NAME}/").kvs

    def enter(self, method, *arguments, **options):
        """Start a task that stays in a block. Return it, and a list that gets the block's value."""

        async def stay():
            async with getattr(self.program.client, method)(*arguments, **options) as value:
                entered.append(value)
                await asyncio.Event().wait()

        entered, task = [], self.program.loop.create_task(stay())
        self.site.run(0.1)
        return task, entered

    def attempt(self, wait_seconds=None):
        attempt = self.program.attempt(wait_seconds)
        self.site.run(0.1)
        return attempt


@pytest.fixture(params=[V3Program, ExistingLeaseProgram])
def scene(request):
    with etcd_site(request.param) as site:
        yield Scene(site)


async def late(send):
    await asyncio.sleep(1)
    return await send()


async def hung(_send):
    await asyncio.Event().wait()


async def unsent(_send):
    raise Unavailable(())


async def dropped(_send):
    raise Unavailable((), maybe_done=True)


async def unanswered(send):
    await send()
    await late(lambda: dropped(send))


async def denied(_send):
    raise Refused(403)


@pytest.mark.sampled
@pytest.mark.parametrize("fault", [dropped, unanswered])
def test_write_in_doubt_is_repeated_at_any_member_and_keeps_its_token(scene, fault):
    scene.faults.update({JOIN: [fault], LEAVE: [fault]})
    attempt = scene.attempt()
    scene.call("put", "unrelated", "")
    assert scene.site.within(2, lambda: attempt.holds)
    assert [(kv.create_revision, kv.version) for kv in scene.queue()] == [(attempt.held.token, 1)]
    attempt.release()
    scene.site.run(2)
    assert (attempt.error, scene.queue()) == (None, ())
    for step in (JOIN, LEAVE):
        assert [request.repeatable for request in scene.sent[step]] == [False, True]


@pytest.mark.sampled
@pytest.mark.parametrize("faults", [[unsent], [denied], [unanswered, unsent], [unanswered, denied]])
def test_failed_attempt_leaves_neither_key_nor_lease(scene, faults):
    leases, scene.faults[JOIN] = scene.call("lease_list"), [*faults]
    attempt = scene.attempt()
    assert scene.site.within(2, attempt.task.done)
    assert isinstance(attempt.error, Unavailable | Refused)
    assert (scene.queue(), scene.call("lease_list")) == ((), leases)


@pytest.mark.sampled
@pytest.mark.parametrize(("step", "recreates"), [*product([READ, LEAVE], [False, True])])
def test_key_that_is_deleted_just_before_a_step_is_a_loss(scene, step, recreates):
    scene.faults[step] = [late]
    attempt = scene.program.attempt()
    attempt.release()
    scene.site.run(0.1)
    (kv,) = scene.queue()
    scene.call("delete", kv.key)
    if recreates:
        scene.call("put", kv.key, "", lease=kv.lease if step == READ else None)
    assert scene.site.within(2, attempt.task.done)
    assert (type(attempt.error), scene.queue()) == (LeaseLost, ())
    assert (attempt.held is None) == (step == READ)


@pytest.mark.sampled
@pytest.mark.parametrize("step", [JOIN, READ])
def test_block_never_runs_if_the_lease_is_revoked_just_before_a_step(scene, step):
    scene.faults[step] = [late]
    attempt = scene.attempt()
    for lease in scene.call("lease_list"):
        scene.call("lease_revoke", lease)
    assert scene.site.within(2, attempt.task.done)
    assert (type(attempt.error), attempt.held) == (LeaseLost, None)


@pytest.mark.sampled
@pytest.mark.parametrize("step", [JOIN, READ])
def test_cleanup_of_a_cancelled_attempt_does_not_overtake_a_late_request(scene, step):
    scene.faults[step] = [late]
    scene.attempt().task.cancel()
    scene.site.run(2)
    assert scene.queue() == ()


@pytest.mark.slow
def test_cancelled_attempt_waits_only_briefly_for_a_hung_request(scene):
    leases, scene.faults[JOIN] = scene.call("lease_list"), [hung]
    attempt = scene.attempt()
    attempt.task.cancel()
    assert scene.site.within(2, attempt.task.done)
    assert scene.call("lease_list") == leases


@pytest.mark.slow
def test_attempt_whose_deadline_has_passed_in_an_outage_does_not_wait_for_its_cleanup(scene):
    scene.faults[READ] = [hung]
    attempt = scene.attempt(3)
    scene.program.cut_off()
    assert scene.site.within(3.5, attempt.task.done)
    assert isinstance(attempt.error, TimeoutError)


@pytest.mark.sampled
def test_timeout_names_the_oldest_key_as_the_owner(scene):
    for name in "bac":
        scene.call("put", f"{NAME}/{name}", name)
    assert "last known owner: 'b'" in str(scene.attempt(0).error)


@pytest.mark.slow
def test_key_that_a_former_holder_recreates_on_a_shared_lease_is_deleted():
    with etcd_site(ExistingLeaseProgram) as site:
        scene = Scene(site)
        attempt, (kv,) = scene.attempt(), scene.queue()
        scene.call("delete", kv.key)
        assert site.within(1, attempt.task.done)
        assert not attempt.holds
        scene.call("put", f"{kv.key}0", "of another candidate")
        for faults in ([], [dropped, unsent], []):
            scene.faults.update({CHECK: [*faults], LEAVE: [*faults]})
            scene.call("put", kv.key, "", lease=kv.lease)
            site.run(3)
            assert [other.key for other in scene.queue()] == [f"{kv.key}0"]
        # The checks get rarer, and stop with the lease.
        assert len(scene.sent[CHECK]) < 20
        assert scene.sent[LEAVE][-1].repeatable
        scene.call("lease_revoke", kv.lease)
        site.run(3)
        scene.sent.clear()
        site.run(5)
        assert not scene.sent


@pytest.mark.slow
@pytest.mark.parametrize("faults", [[], [denied] * 99])
def test_holder_checks_its_key_about_once_per_renewal(faults):
    with etcd_site(GatewayProgram) as site:
        scene = Scene(site, ttl_seconds=4)
        scene.faults[CHECK] = [*faults]
        attempt = scene.attempt()
        site.run(4)
        assert (attempt.holds, len(scene.sent[CHECK])) == (True, 4)


@pytest.mark.slow
def test_lease_that_has_ended_or_belongs_to_a_parent_process_creates_no_key(monkeypatch):
    with etcd_site(ExistingLeaseProgram) as site:
        scene = Scene(site, ttl_seconds=4)
        with monkeypatch.context() as patch:
            patch.setattr("pyetcd.client.forks.Origin.is_inherited", True)
            assert isinstance(scene.attempt().error, RuntimeError)
        scene.call("lease_revoke", scene.program.lease.id)
        site.run(3)
        assert (type(scene.attempt().error), scene.sent[JOIN]) == (LeaseLost, [])


@pytest.mark.slow
def test_lock_renews_a_lease_of_another_client_itself():
    with etcd_site(ExistingLeaseProgram) as site:
        owner, program = site.program(4), site.program()
        program.lease = owner.lease
        attempt = program.attempt()
        owner.cut_off()
        site.run(6)
        assert attempt.holds


# The arguments of each kind of lock, and whether it is admitted behind some older keys
KINDS = {
    "lock": ({}, lambda older: not older),
    "campaign": ({}, lambda older: not older),
    "read_lock": ({}, lambda older: {*older} <= {"read-1"}),
    "semaphore": ({"limit": 2}, lambda older: older in ([], ["slots2-z"])),
}


@pytest.fixture
def plain_scene():
    with etcd_site(V3Program) as site:
        yield Scene(site)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_waiter_enters_as_soon_as_its_rule_allows_whichever_key_goes_first(plain_scene, kind):
    scene, (options, admits) = plain_scene, KINDS[kind]
    for order in permutations(names := ("slots2-z", "read-1", "a")):
        for name in (older := [*names]):
            scene.call("put", f"{NAME}/{name}", "")
        task, entered = scene.enter(kind, NAME, value="", ttl_seconds=1000, **options)
        for name in order:
            scene.call("put", f"{NAME}/{older[-1]}", "an update is no release")
            scene.faults[READ] = [unsent] if order == names else []
            scene.call("delete", f"{NAME}/{name}")
            older.remove(name)
            scene.site.run(1 if order == names else 0.05)
            assert bool(entered) == admits(older), (order, name)
        scene.faults.clear()
        task.cancel()
        assert scene.site.within(1, task.done)


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS)
def test_each_kind_of_lock_uses_its_ttl_lease_and_deadline(plain_scene, kind):
    scene, options = plain_scene, {"value": "v", "ttl_seconds": 70, **KINDS[kind][0]}
    shared = scene.call("lease_grant", 90)
    for lease, ttl_seconds in ((None, 70), (shared, 90)):
        task, (lock,) = scene.enter(kind, NAME, lease=lease, **options)
        (kv,) = scene.queue()
        assert (kv.key, kv.value, kv.create_revision) == (lock.key, b"v", lock.token)
        assert scene.call("lease_time_to_live", kv.lease).ttl_seconds == ttl_seconds
        scene.site.run(0.3)
        scene.call("put", kv.key, "an update is no loss", lease=kv.lease)
        assert (scene.call("txn", [lock.condition], []).succeeded, lock.is_held) == (True, True)
        scene.call("delete", kv.key)
        assert scene.site.within(0.1, task.done)
        assert (type(task.exception()), lock.is_held) == (LeaseLost, False)
        assert scene.call("lease_list") == (shared,)
    for name in "ab":
        scene.call("put", f"{NAME}/{name}", "")
    for seconds in (0, 0.05):
        task, entered = scene.enter(kind, NAME, wait_seconds=seconds, **options)
        assert (type(task.exception()), entered, len(scene.queue())) == (TimeoutError, [], 2)


@pytest.mark.sampled
def test_leader_is_the_oldest_candidate_whatever_its_name_and_last_update(plain_scene):
    async def observe():
        async with scene.program.client.observe(NAME) as leaders:
            async for leader in leaders:
                seen.append(leader and leader.key)

    scene, seen, keys = plain_scene, [], [f"{NAME}/{name}" for name in "bca"]
    for key in (NAME, f"{NAME}s/a", *keys, keys[0]):
        scene.call("put", key, "")
    scene.program.machine.start("observing", observe())
    for key in keys:
        assert scene.call("leader", NAME).key == key
        scene.call("delete", key)
    assert (scene.call("leader", NAME), seen) == (None, [*keys, None])


@pytest.mark.slow
@pytest.mark.parametrize("successors", [[], [f"{NAME}/next"]])
def test_observer_forgets_a_leader_whose_deletion_it_missed(plain_scene, monkeypatch, successors):
    async def miss_events(_connection):
        monkeypatch.setattr(WatchConnection, "next", original)
        await asyncio.sleep(1)
        raise Compacted(1)

    async def follow():
        return [await anext(leaders) for _ in range(2)]

    scene, original = plain_scene, WatchConnection.next
    scene.call("put", f"{NAME}/first", "")
    monkeypatch.setattr(WatchConnection, "next", miss_events)
    _, (leaders,) = scene.enter("observe", NAME)
    scene.call("txn", [], [Delete(f"{NAME}/first"), *(Put(key, "") for key in successors)])
    assert scene.site.within(2, (seen := scene.program.loop.create_task(follow())).done)
    assert [leader.key for leader in seen.result() if leader] == [f"{NAME}/first", *successors]


@pytest.mark.sampled
def test_registration_restores_its_key_but_never_touches_that_of_a_successor(plain_scene):
    scene, key = plain_scene, f"{NAME}/web"
    task, _ = scene.enter("register", key, "v", ttl_seconds=4)
    for method in ("delete", "lease_revoke"):
        (kv,) = scene.queue()
        scene.site.run(5)
        assert (scene.queue(), scene.call("lease_list")) == ((kv,), (kv.lease,))
        assert scene.call("lease_time_to_live", kv.lease).ttl_seconds == 4
        scene.call(method, key if method == "delete" else kv.lease)
        scene.site.run(0.5)
    assert scene.call("get_value", key) == b"v"
    assert len(scene.sent[CHECK]) < 20
    assert all(request.repeatable for request in scene.sent[""] if "put" in request.target)
    scene.call("put", key, "successor")
    scene.site.run(2.1)
    task.cancel()
    assert scene.site.within(0.1, task.done)
    assert (scene.call("get_value", key), scene.call("lease_list")) == (b"successor", ())


@pytest.mark.parametrize("error", [Unavailable(()), Refused(403), Compacted(1)])
def test_registration_polls_slowly_if_it_cannot_watch(plain_scene, monkeypatch, error):
    scene, key = plain_scene, f"{NAME}/web"
    monkeypatch.setattr(WatchConnection, "open", AsyncMock(side_effect=error))
    scene.faults[CHECK] = [unsent, denied]
    scene.enter("register", key, "v", ttl_seconds=4)
    before = scene.queue()
    scene.site.run(3)
    assert (scene.queue(), scene.sent[JOIN]) == (before, [])
    scene.call("delete", key)
    scene.site.run(1.1)
    assert scene.call("get_value", key) == b"v"
    assert len(scene.sent[CHECK]) < 20


BLOCKS = [("lock", NAME), ("register", f"{NAME}/web", "")]


@pytest.mark.sampled
@pytest.mark.parametrize(("block", "fault"), [*product(BLOCKS, [unsent, denied])])
def test_block_does_not_run_without_a_lease(plain_scene, block, fault):
    plain_scene.faults[""] = [fault]
    task, entered = plain_scene.enter(*block)
    assert isinstance(task.exception(), Unavailable | Refused)
    assert (entered, plain_scene.queue()) == ([], ())


@pytest.mark.slow
def test_closing_is_a_loss_only_for_a_block_that_has_begun(plain_scene):
    scene = plain_scene
    tasks = [scene.enter("lock", NAME)[0] for _ in range(2)]
    scene.faults[""] = [hung]
    tasks.append(scene.enter("register", f"{NAME}/web", "")[0])
    scene.program.machine.start("closing", scene.program.client.close())
    scene.site.run(0.1)
    assert [type(task.exception()) for task in tasks] == [LeaseLost, Closed, Closed]
    assert scene.queue() == ()


@pytest.mark.slow
def test_sweep_continues_in_the_last_second_of_a_lease(plain_scene):
    scene, lease = plain_scene, plain_scene.call("lease_grant", 2)
    task, (lock,) = scene.enter("lock", NAME, lease=lease)
    scene.call("delete", lock.key)
    scene.site.run(1.7)
    assert isinstance(task.exception(), LeaseLost)
    scene.call("lease_renew", lease)
    scene.call("put", lock.key, "", lease=lease)
    scene.site.run(1)
    assert scene.queue() == ()


@pytest.mark.sampled
@pytest.mark.parametrize("watch_error", [None, Refused(403), Unavailable(())])
@pytest.mark.parametrize("seconds", [0, 0.5])
def test_holder_whose_key_is_recreated_loses_the_lock(monkeypatch, watch_error, seconds):
    if watch_error:
        monkeypatch.setattr(WatchConnection, "open", AsyncMock(side_effect=watch_error))
    with etcd_site(V3Program) as site:
        scene = Scene(site, ttl_seconds=4)
        attempt, (kv,) = scene.attempt(), scene.queue()
        site.run(seconds)
        scene.faults[LEAVE] = [late]
        scene.call("delete", kv.key)
        scene.call("put", kv.key, "", lease=kv.lease)
        assert site.within(1.3, lambda: not attempt.holds)


@pytest.mark.sampled
@pytest.mark.parametrize("is_lost", [False, True])
def test_leaving_deletes_no_key_of_another_candidate(scene, is_lost):
    attempt, (kv,) = scene.attempt(), scene.queue()
    for key in (others := [kv.key[:-1], f"{kv.key}0"]):
        scene.call("put", key, "")
    if is_lost:
        scene.call("delete", kv.key)
    attempt.release()
    scene.site.run(1)
    assert [other.key for other in scene.queue()] == others


@pytest.mark.slow
def test_attempts_with_the_same_seed_exclude_each_other(scene, reseed):
    attempts = []
    for _ in range(2):
        reseed()
        attempts.append(scene.attempt())
    assert [attempt.holds for attempt in attempts] == [True, False]


@pytest.mark.sampled
@pytest.mark.parametrize("waits", [False, True])
def test_block_never_runs_if_a_read_of_the_queue_is_rejected(scene, waits):
    scene.call("put", f"{NAME}/holder", "")
    scene.call("put", f"{NAME}/waiter", "")
    scene.faults[READ] = [lambda send: send()] * waits + [denied]
    attempt = scene.attempt()
    scene.call("delete", f"{NAME}/waiter")
    assert scene.site.within(1, attempt.task.done)
    assert (type(attempt.error), attempt.held) == (Refused, None)


@pytest.mark.sampled
def test_waiters_of_one_client_each_follow_their_own_semaphore_and_limit(plain_scene):
    scene = plain_scene
    for key in ("a/1", "a/2", "a/3", "b/1", "b/2"):
        scene.call("put", key.replace("/", "/slots2-"), "")
    waiters = [scene.enter("semaphore", *slot)[1] for slot in (("a", 2), ("a", 4), ("b", 2))]
    for key, expected in (("a/1", [0, 1, 0]), ("b/2", [0, 1, 1]), ("a/3", [1, 1, 1])):
        scene.call("delete", key.replace("/", "/slots2-"))
        scene.site.run(0.1)
        assert [*map(len, waiters)] == expected


@pytest.mark.sampled
def test_lock_excludes_exactly_those_of_its_own_name_however_that_is_spelled(plain_scene):
    names = "a", "A", "/a", "a ", "ab", "b/", "c//d", "\udcff"
    for is_free in (True, False):
        for name in names:
            assert bool(plain_scene.enter("lock", name)[1]) == is_free, name


@pytest.mark.slow
def test_holder_that_may_no_longer_delete_its_key_still_revokes_its_lease(plain_scene):
    plain_scene.faults[LEAVE] = [denied]
    plain_scene.attempt().release()
    plain_scene.site.run(0.1)
    assert (plain_scene.queue(), plain_scene.call("lease_list")) == ((), ())


def test_holder_keeps_its_lock_if_its_watch_is_compacted(plain_scene, monkeypatch):
    opening = AsyncMock(side_effect=[Compacted(1), *[Unavailable(())] * 99])
    monkeypatch.setattr(WatchConnection, "open", opening)
    attempt = plain_scene.attempt()
    assert plain_scene.site.within(2, lambda: opening.call_count > 1)
    assert attempt.holds


def test_registration_pauses_after_a_failure(plain_scene):
    scene, key = plain_scene, f"{NAME}/web"
    scene.enter("register", key, "v")
    scene.faults[JOIN] = [unsent]
    scene.call("delete", key)
    scene.site.run(0.5)
    assert not scene.queue()
    scene.site.run(0.7)
    assert scene.queue()
    assert [request.repeatable for request in scene.sent[JOIN]] == [True, True]


def test_closing_stops_every_registration(plain_scene):
    for name in "ab":
        plain_scene.enter("register", f"{NAME}/{name}", "")
    closing = plain_scene.program.loop.create_task(plain_scene.program.client.close())
    assert plain_scene.site.within(0.2, closing.done)
    assert not plain_scene.queue()
