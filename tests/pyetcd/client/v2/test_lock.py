"""Locks and elections on a dictionary instead of a cluster, in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import cycle
from typing import Any, cast

import pytest

from pyetcd.client.v2 import Attempt, Client, Election, Event, Lock, LockLost, Node, Unavailable
from pyetcd.errors import EtcdError, EventIndexCleared, KeyExists, KeyNotFound
from tests.virtual_time import virtual


class FakeClient:
    """The calls that a lock makes, on a dictionary; TTLs run on the loop's clock."""

    def __init__(self) -> None:
        self.nodes: dict[str, Node] = {}
        self.index = 0
        self.history: list[Event] = []
        self.changed = asyncio.Event()
        # Called before each request with its name; may raise.
        self.before: Callable[[str], None] = lambda _: None
        # Called after each write is done; may raise, as if the answer were lost.
        self.after: Callable[[str], None] = lambda _: None
        self._expiries: dict[str, asyncio.TimerHandle] = {}

    async def set(self, key: str, value: str, *, ttl_seconds: int, prev_exist: bool) -> Event:
        self.before("set")
        assert prev_exist is False
        if key in self.nodes:
            raise KeyExists(key, self.index)
        self.index += 1
        self.nodes[key] = Node(
            key, value, created_index=self.index, modified_index=self.index, ttl=ttl_seconds
        )
        self._arm(key, ttl_seconds)
        self._tell("create", self.nodes[key])
        self.after("set")
        return Event("create", self.nodes[key], None, self.index)

    async def refresh(self, key: str, ttl_seconds: int) -> Event:
        self.before("refresh")
        if key not in self.nodes:
            raise KeyNotFound(key, self.index)
        self._arm(key, ttl_seconds)
        return Event("update", self.nodes[key], None, self.index)

    async def get(self, key: str, *, quorum: bool) -> Event:
        self.before("get")
        assert quorum
        if key in self.nodes:
            return Event("get", self.nodes[key], None, self.index)
        children = tuple(node for name, node in self.nodes.items() if name.startswith(key + "/"))
        if not children:
            raise KeyNotFound(key, self.index)
        return Event("get", Node(key, is_dir=True, nodes=children), None, self.index)

    async def delete(self, key: str) -> Event:
        self.before("delete")
        return self.remove(key, "delete")

    async def wait(
        self, key: str, *, wait_index: int, recursive: bool, on_header: object
    ) -> Event | None:
        self.before("wait")
        while True:
            for event in self.history:
                name = event.node.key
                if event.node.modified_index >= wait_index:
                    if name == key or (recursive and name.startswith(key + "/")):
                        return event
            await self.changed.wait()

    def remove(self, key: str, action: str) -> Event:
        """Delete or expire a key."""
        if key not in self.nodes:
            raise KeyNotFound(key, self.index)
        self.index += 1
        self._expiries.pop(key).cancel()
        node = replace(self.nodes.pop(key), modified_index=self.index, value="")
        return self._tell(action, node)

    def _arm(self, key: str, seconds: int) -> None:
        if key in self._expiries:
            self._expiries[key].cancel()
        loop = asyncio.get_running_loop()
        self._expiries[key] = loop.call_later(seconds, self.remove, key, "expire")

    def _tell(self, action: str, node: Node) -> Event:
        event = Event(action, node, None, self.index)
        self.history.append(event)
        self.changed.set()
        self.changed = asyncio.Event()
        return event


def fake() -> tuple[FakeClient, Client]:
    """A store, and the same as what a lock takes."""
    store = FakeClient()
    return store, cast(Client, store)


def lost_answer(*_: Any) -> None:
    raise Unavailable((Attempt("http://h:1", "EOF"),), maybe_done=True)


def down(*_: Any) -> None:
    raise Unavailable((Attempt("http://h:1", "refused", unsent=True),))


async def cancel(task: "asyncio.Task[Any]") -> None:
    task.cancel()
    await asyncio.wait([task])


@virtual
async def test_lock_has_one_holder_at_a_time_in_order() -> None:
    store, client = fake()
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

    await asyncio.gather(*(work(number) for number in range(5)))
    assert holders == [0, 1, 2, 3, 4]
    assert store.nodes == {}


@virtual
async def test_lock_of_crashed_program_is_free_after_its_ttl() -> None:
    _, client = fake()
    loop = asyncio.get_running_loop()
    dead, waiting = Lock(client, "l", ttl_seconds=10), Lock(client, "l", ttl_seconds=10)
    await dead.acquire()
    assert dead._keeper is not None
    await cancel(dead._keeper)
    begin = loop.time()
    await waiting.acquire()
    assert loop.time() - begin == pytest.approx(10, abs=0.1)
    assert waiting.token > dead.token
    await waiting.release()


@virtual
async def test_lock_without_refresh_for_a_ttl_is_lost() -> None:
    store, client = fake()
    async with Lock(client, "l", ttl_seconds=9) as lock:
        store.before = lambda call: down() if call == "refresh" else None
        await asyncio.wait_for(lock.lost.wait(), 10)
        assert not lock.held


@virtual
async def test_lock_is_lost_in_time_if_the_cluster_is_silent() -> None:
    store, client = fake()
    async with Lock(client, "l", ttl_seconds=9) as lock:
        await asyncio.sleep(1)
        begin = asyncio.get_running_loop().time()
        store.refresh = lambda *_: asyncio.Event().wait()  # type: ignore[method-assign]
        await lock.lost.wait()
        assert asyncio.get_running_loop().time() - begin <= 8.1


@virtual
async def test_lock_survives_one_failed_refresh() -> None:
    store, client = fake()
    failures = [True]

    def fail_once(call: str) -> None:
        if call == "refresh" and failures:
            failures.pop()
            down()

    async with Lock(client, "l", ttl_seconds=9) as lock:
        store.before = fail_once
        await asyncio.sleep(60)
        assert lock.held


@virtual
async def test_lock_survives_refreshes_that_time_out_once_each() -> None:
    store, client = fake()
    refresh, hangs = store.refresh, cycle([True, False])
    store.refresh = lambda *args: asyncio.Event().wait() if next(hangs) else refresh(*args)
    async with Lock(client, "l", ttl_seconds=9) as lock:
        await asyncio.sleep(60)
        assert lock.held


@virtual
async def test_lock_that_was_slow_to_create_is_lost_when_its_ttl_ends() -> None:
    async def set_slowly(*args, **options) -> Event:
        await asyncio.sleep(8)
        return await create(*args, **options)

    store, client = fake()
    create, store.set = store.set, set_slowly
    store.before = lambda call: down() if call == "refresh" else None
    begin = asyncio.get_running_loop().time()
    async with Lock(client, "l", ttl_seconds=9) as lock:
        await lock.lost.wait()
        assert asyncio.get_running_loop().time() - begin == pytest.approx(9)


@virtual
async def test_lock_with_deleted_key_is_lost() -> None:
    store, client = fake()
    async with Lock(client, "l", ttl_seconds=9) as lock:
        store.remove(next(iter(store.nodes)), "delete")
        await asyncio.wait_for(lock.lost.wait(), 4)
        assert not lock.held


@virtual
@pytest.mark.parametrize("comes_back", [False, True])
async def test_waiting_lock_with_deleted_key_raises(comes_back: bool) -> None:
    store, client = fake()
    first, second, third = (Lock(client, "l") for _ in range(3))
    await first.acquire()
    waiting = asyncio.create_task(second.acquire())
    await asyncio.sleep(1)
    last = asyncio.create_task(third.acquire())
    await asyncio.sleep(1)
    await replace_key(store, second, comes_back)
    # The first lock is still held.
    with pytest.raises(LockLost):
        await waiting
    await first.release()
    await last
    assert third.held
    await third.release()


@virtual
async def test_held_lock_whose_key_was_created_again_is_lost() -> None:
    store, client = fake()
    async with Lock(client, "l", ttl_seconds=9) as lock:
        await replace_key(store, lock, comes_back=True)
        await asyncio.wait_for(lock.lost.wait(), 4)


async def replace_key(store: FakeClient, lock: Lock, comes_back: bool) -> None:
    """Delete the key of a lock, and create it again."""
    store.remove(lock._key, "delete")
    if comes_back:
        await store.set(lock._key, "", ttl_seconds=99, prev_exist=False)


@virtual
async def test_lock_is_created_once_if_the_answer_is_lost() -> None:
    store, client = fake()
    answers = [True]

    def lose_first(call: str) -> None:
        if answers:
            answers.pop()
            lost_answer()

    store.after = lose_first
    async with Lock(client, "l", value="me"):
        assert [node.value for node in store.nodes.values()] == ["me"]


@virtual
async def test_cancelled_wait_for_lock_removes_its_key() -> None:
    store, client = fake()
    async with Lock(client, "l"):
        waiting = asyncio.create_task(Lock(client, "l").acquire())
        await asyncio.sleep(1)
        assert len(store.nodes) == 2
        await cancel(waiting)
        assert len(store.nodes) == 1


@virtual
async def test_lock_without_cluster_raises_and_leaves_no_task() -> None:
    store, client = fake()
    store.before = down
    with pytest.raises(Unavailable):
        await Lock(client, "l").acquire()
    assert len(asyncio.all_tasks()) == 1


@virtual
async def test_lock_is_acquired_after_history_was_cleared() -> None:
    store, client = fake()
    failures: list[EtcdError] = [EventIndexCleared("x", 5)]

    def clear_once(call: str) -> None:
        if call == "wait" and failures:
            raise failures.pop()

    store.before = clear_once
    first, second = Lock(client, "l"), Lock(client, "l")
    await first.acquire()
    waiting = asyncio.create_task(second.acquire())
    await asyncio.sleep(1)
    await first.release()
    await waiting
    assert second.held
    await second.release()


@virtual
async def test_election_observer_sees_each_leader() -> None:
    _, client = fake()
    election = Election(client, "e", ttl_seconds=9)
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
