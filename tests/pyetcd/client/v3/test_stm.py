"""Optimistic transactions."""

import asyncio
import shutil
import threading
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from itertools import count, cycle, product
from random import Random
from unittest.mock import Mock

import pytest
import pytest_asyncio

from pyetcd.client import (
    AsyncClient,
    AsyncStm,
    Client,
    Compare,
    ConditionFailed,
    KeyValue,
    Put,
    Refused,
    Stm,
    Unavailable,
)
from pyetcd.testing import Cluster, Server
from tests.pyetcd.client.v3.relay import Relay
from tests.pyetcd.client.v3.servers import ROUTES, SERVERS
from tests.pyetcd.other_writes import OLD, SEQUENCES, write_all


@pytest.fixture
def client(any_server: Server) -> Client:
    any_server.client.delete_prefix("")
    return any_server.client


@pytest_asyncio.fixture
async def async_client(client: Client, any_server: Server) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(any_server.url) as opened:
        yield opened


@pytest.mark.slow
def test_function_sees_its_own_writes_and_others_see_them_together(client: Client) -> None:
    revision = client.put("old", "1")
    lease = client.lease_grant(60)

    def rename(stm: Stm) -> int:
        stm.delete("new")
        stm.put("new", stm.get_value("old"), lease=lease)
        stm.delete("old")
        assert (stm.get("old"), stm.get("new")) == (None, KeyValue("new", b"1", lease=lease))
        assert client.get("new") is None
        return threading.get_ident()

    assert client.stm(rename) == threading.get_ident()
    assert client.get_prefix("").kvs == (KeyValue("new", b"1", *[revision + 1] * 2, 1, lease),)


@pytest.mark.slow
@pytest.mark.parametrize(("key", "output"), [("a", "a"), ("b", "copy")])
def test_function_runs_again_exactly_if_a_key_that_it_read_has_changed(
    client: Client, key: str, output: str
) -> None:
    def check(writes: tuple[bytes | None, ...]) -> None:
        seen, actual = [], []

        def copy(stm: Stm) -> None:
            seen.append([stm.get("a"), stm.get("b")])
            if len(seen) == 1:
                write_all(client, key, *writes)
                actual.extend(map(client.get, "ab"))
            client.put("unrelated", "")
            stm.put(output, f"attempt {len(seen)}")

        client.stm(copy, wait_seconds=60)
        assert seen[1:] == ([] if seen[0] == actual else [actual]), writes
        assert client.get_value(output) == b"attempt %d" % len(seen)

    for initial, writes in product((OLD, None), SEQUENCES):
        write_all(client, key, None, initial)
        check(writes)


@pytest.mark.slow
@pytest.mark.parametrize("reads_first", [False, True])
def test_commit_has_the_effect_of_the_last_write_whatever_was_read(etcd: Server, reads_first):
    client = etcd.client
    leases = 0, client.lease_grant(600), client.lease_grant(600)
    states = [None, (b"", 0), *((OLD, lease) for lease in leases)]

    def write(target: Client | Stm, state: tuple[bytes, int] | None) -> None:
        if state is None:
            target.delete("k")
        else:
            target.put("k", state[0], lease=state[1] or None)

    def change(writes: list, stm: Stm) -> None:
        if reads_first:
            stm.get("k")
        for state in writes:
            write(stm, state)
            kv = stm.get(b"k")
            assert (kv and (kv.value, kv.lease)) == state

    for initial, *writes in product(states, repeat=3):
        write(client, initial)
        revision = client.get_prefix("k").revision
        client.stm(partial(change, writes))
        kv = client.get("k")
        assert (kv and (kv.value, kv.lease)) == writes[-1], (initial, writes)
        # Watchers and other transactions must notice even a put that changes nothing.
        assert kv is None or kv.mod_revision == revision + 1


@pytest.mark.slow
def test_retry_checks_its_own_reads_and_forgets_the_earlier_writes(client: Client) -> None:
    attempts = count()

    def take(stm: Stm) -> None:
        attempt = next(attempts)
        stm.put(f"taken/{attempt}", stm.get_value("k"))
        stm.delete("k")
        if attempt < 2:
            client.put("k", str(attempt))

    client.put("k", "")
    client.stm(take)
    assert [(kv.key, kv.value) for kv in client.get_prefix("").kvs] == [("taken/2", b"1")]


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("conditions", [[], [Compare("missing", "version", "==", 0)]])
async def test_reads_see_one_revision_in_every_attempt(
    async_client: AsyncClient, conditions: list[Compare]
) -> None:
    execute = async_client.txn
    # Whether all keys are written after each of the next requests
    schedule: list[bool] = []
    puts = [Put(key, "") for key in "abc"]
    other_keys = cycle("bc")

    async def interfere(*parts: list[object]) -> object:
        result = await execute(*parts)  # type: ignore[arg-type]
        if schedule and schedule.pop(0):
            await execute([], puts)
        return result

    async def read(stm: AsyncStm) -> None:
        # The previous attempt has read only the first of these.
        first, second = await stm.get("a"), await stm.get(next(other_keys))
        assert first.mod_revision == second.mod_revision
        stm.put("done", "")

    await execute([], puts)
    async_client.txn = interfere  # type: ignore[assignment, method-assign]
    for writes in product((False, True), repeat=5):
        schedule[:] = writes
        await async_client.stm(read, conditions=conditions)


@pytest.mark.sampled
@pytest.mark.parametrize("handling", ["none", "wrapped", "swallowed"])
def test_compaction_between_reads_retries_the_function(client: Client, handling: str) -> None:
    attempts = count()

    def read(stm: Stm) -> bytes | None:
        stm.get("a")
        if next(attempts) == 0:
            client.compact(client.put("b", "1"))
        try:
            return stm.get_value("b")
        except Exception as error:
            with suppress(Refused):
                stm.get("")  # Another refusal must not hide the compaction.
            if handling == "swallowed":
                return None
            raise LookupError if handling == "wrapped" else error from None

    assert client.stm(read) == b"1"


@pytest.mark.slow
def test_exception_discards_the_writes_and_ends_the_transaction(client: Client) -> None:
    kept = []

    def fail(stm: Stm) -> None:
        kept.append(stm)
        stm.put("k", "v")
        stm.get_value("missing")

    with pytest.raises(KeyError, match="missing"):
        client.stm(fail)
    assert client.get("k") is None
    with pytest.raises(RuntimeError, match="this transaction is over"):
        kept[0].put("k", "v")


@pytest.mark.slow
def test_conflict_retries_stop_after_wait_seconds(client: Client) -> None:
    def conflict(stm: Stm) -> None:
        stm.get("k")
        client.put("k", "theirs")
        stm.put("k", "ours")

    with pytest.raises(TimeoutError, match=r"still had conflicts after 0\.02 s"):
        client.stm(conflict, wait_seconds=0.02)
    assert client.get_value("k") == b"theirs"
    client.stm(lambda stm: stm.put("k", "ours"), wait_seconds=0)
    assert client.get_value("k") == b"ours"


@pytest.mark.slow
@pytest.mark.asyncio
async def test_concurrent_first_reads_see_one_revision(async_client: AsyncClient) -> None:
    execute = async_client.txn
    in_turn = asyncio.Lock()

    async def write_before_each_read(*parts: list[object]) -> object:
        async with in_turn:
            await execute([], [Put("a", ""), Put("b", "")])
            return await execute(*parts)  # type: ignore[arg-type]

    async def read(stm: AsyncStm) -> set[int]:
        return {kv.mod_revision for kv in await asyncio.gather(*map(stm.get, "ab")) if kv}

    async_client.txn = write_before_each_read  # type: ignore[assignment, method-assign]
    assert len(await async_client.stm(read)) == 1


@pytest.mark.sampled
@pytest.mark.asyncio
async def test_commit_whose_response_is_lost_is_not_repeated(any_relay: Relay) -> None:
    async with any_relay.client() as client:

        async def increment(stm: AsyncStm) -> None:
            stm.put("n", str(int(await stm.get_value("n")) + 1))
            any_relay.lose_answer()

        await client.put("n", "0")
        with pytest.raises(Unavailable, match="may have been applied"):
            await client.stm(increment)
        assert await client.get_value("n") == b"1"


ACCOUNTS = [f"account/{number}" for number in range(5)]
BALANCE = 100


class Bank:
    """Transfers money, with a receipt for each transfer whose version counts its commits."""

    def __init__(self) -> None:
        self.is_open = True
        # By receipt: whether the client reported success, None if it did not know, and the transfer
        self.transfers: dict[str, tuple[bool | None, str, str, int]] = {}
        self._random = Random(1)
        self._numbers = count()

    def count(self, outcome: bool | None) -> int:
        return sum(transfer[0] is outcome for transfer in [*self.transfers.values()])

    def _plan(self) -> tuple[str, str, str, int]:
        source, target = self._random.sample(ACCOUNTS, 2)
        return f"receipt/{next(self._numbers)}", source, target, self._random.randint(1, 20)

    def work(self, client: Client) -> None:
        while self.is_open:
            receipt, source, target, amount = self._plan()

            def transfer(stm: Stm) -> None:
                for key, change in ((source, -amount), (target, amount)):  # noqa: B023
                    stm.put(key, str(int(stm.get_value(key)) + change))
                stm.put(receipt, "")  # noqa: B023

            with self._recorded(receipt, source, target, amount):
                client.stm(transfer)

    async def work_async(self, client: AsyncClient) -> None:
        while self.is_open:
            receipt, source, target, amount = self._plan()

            async def transfer(stm: AsyncStm) -> None:
                for key, change in ((source, -amount), (target, amount)):  # noqa: B023
                    stm.put(key, str(int(await stm.get_value(key)) + change))
                stm.put(receipt, "")  # noqa: B023

            with self._recorded(receipt, source, target, amount):
                await client.stm(transfer)

    async def audit(self, client: AsyncClient) -> None:
        async def total(stm: AsyncStm) -> int:
            return sum([int(await stm.get_value(key)) for key in ACCOUNTS])

        while self.is_open:
            with suppress(Unavailable):
                assert await client.stm(total) == BALANCE * len(ACCOUNTS)
            await asyncio.sleep(0.01)

    @contextmanager
    def _recorded(self, receipt: str, source: str, target: str, amount: int) -> Iterator[None]:
        outcome: bool | None = True
        try:
            yield
        except Unavailable as error:
            outcome = None if error.maybe_done else False
        self.transfers[receipt] = outcome, source, target, amount


@pytest.mark.slow
@pytest.mark.asyncio
@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("server", SERVERS)
async def test_bank_transfers_survive_leader_kills_and_lost_responses(
    server: str, route: str
) -> None:
    # etcd 3.5.1 panics if the client of a read-only transaction disconnects, but 3.4 does not.
    command = "" if server == "pyetcd" else "/usr/bin/etcd --enable-v2"
    if command and not shutil.which("/usr/bin/etcd"):
        pytest.skip("needs the package etcd-server")
    bank = Bank()
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster(3, command=command))
        cluster.leader.client.txn([], [Put(account, str(BALANCE)) for account in ACCOUNTS])
        relays = [await stack.enter_async_context(Relay(url, route)) for url in cluster.endpoints]
        urls = [relay.url for relay in relays]
        blocking = stack.enter_context(Client(urls, timeout_seconds=1))
        client = await stack.enter_async_context(AsyncClient(urls, timeout_seconds=1))

        async def lose_responses() -> None:
            unknown = bank.count(None)
            while bank.count(None) < unknown + 2:
                for relay in relays:
                    # More than "100 Continue", so that the request is executed.
                    relay.lose_answer(after_bytes=30)
                successes = bank.count(True)
                while bank.count(True) < successes + 4:  # noqa: ASYNC110
                    await asyncio.sleep(0.005)

        async with asyncio.timeout(45), asyncio.TaskGroup() as tasks:
            tasks.create_task(bank.audit(client))
            for _ in range(2):
                tasks.create_task(bank.work_async(client))
                tasks.create_task(asyncio.to_thread(bank.work, blocking))
            try:
                for _ in range(2):
                    await lose_responses()
                    leader = await asyncio.to_thread(cluster.wait_leader)
                    await asyncio.to_thread(leader.kill)
                    await lose_responses()
                    await asyncio.to_thread(leader.start)
            finally:
                bank.is_open = False
        kvs = {kv.key: kv for kv in cluster.leader.client.get_prefix("").kvs}

    expected = Counter(dict.fromkeys(ACCOUNTS, BALANCE))
    for receipt, (outcome, source, target, amount) in bank.transfers.items():
        applied = kvs[receipt].version if receipt in kvs else 0
        assert applied in {True: [1], False: [0], None: [0, 1]}[outcome], receipt
        expected.update({source: -amount * applied, target: amount * applied})
    assert {key: int(kvs[key].value) for key in ACCOUNTS} == dict(expected)


@pytest.mark.slow
def test_conditions_guard_the_commit_without_preventing_retries(client: Client) -> None:
    client.put("owner", "me")
    is_owner = Compare("owner", "value", "==", "me")
    interference = [Put("counter", "10")]

    def increment(stm: Stm) -> None:
        found = stm.get("counter")
        client.txn([], [interference.pop()] if interference else [])
        stm.put("counter", str(int(found.value if found else 0) + 1))

    client.stm(increment, conditions=iter([is_owner]))
    for conflicts in range(3):
        client.put("owner", "me")
        interference += [Put("owner", "other"), *[Put("counter", "11")] * conflicts]
        with pytest.raises(ConditionFailed, match="nothing was written"):
            client.stm(increment, conditions=[is_owner])
    assert client.get_value("counter") == b"11"


@pytest.mark.slow
@pytest.mark.asyncio
async def test_conditions_also_guard_a_function_that_only_reads(async_client: AsyncClient) -> None:
    async with async_client.lock("l") as lock:
        assert await async_client.stm(lambda stm: stm.get("k"), conditions=[lock.condition]) is None
    with pytest.raises(ConditionFailed):
        await async_client.stm(lambda stm: stm.get("k"), conditions=[lock.condition])


@pytest.mark.slow
def test_every_condition_must_be_a_comparison(client: Client) -> None:
    with pytest.raises(TypeError, match="conditions must be a list of Compare"):
        client.stm(lambda stm: None, conditions=[Compare("k", "version", "==", 0), True])


@pytest.mark.slow
def test_generator_function_is_rejected_because_it_would_never_run(client: Client) -> None:
    with pytest.raises(TypeError, match="stm is a generator function"):
        client.stm(lambda stm: (yield stm))


@pytest.mark.slow
def test_no_caller_starves_under_contention(site) -> None:
    program, attempts, durations = site.program(), count(), []
    clock = program.loop.time

    async def add_one(stm: AsyncStm) -> int:
        next(attempts)
        current = await stm.get("n")
        stm.put("n", str(total := int(current.value) + 1 if current else 1))
        return total

    async def work() -> int:
        for _ in range(10):
            began_at = clock()
            total = await program.client.stm(add_one)
            durations.append(clock() - began_at)
        return total

    began_at, tasks = clock(), [program.loop.create_task(work()) for _ in range(30)]
    assert site.within(30, lambda: all(task.done() for task in tasks))
    assert max(task.result() for task in tasks) == 300
    assert next(attempts) < 300 * 10
    assert max(durations) < (clock() - began_at) / 2


@pytest.mark.slow
def test_blocking_call_reads_again_after_a_pause(etcd: Server) -> None:
    seen = []

    def conflict(stm: Stm) -> None:
        etcd.client.put("n", f"before {len(seen)}")
        seen.append(stm.get_value("n"))
        stm.put("n", "done")
        if len(seen) < 4:
            etcd.client.put("n", "conflict")

    etcd.client.stm(conflict)
    assert seen == [b"before 0", b"conflict", b"conflict", b"before 3"]


@pytest.mark.slow
def test_blocking_call_pauses_but_not_beyond_its_deadline(etcd: Server, monkeypatch) -> None:
    def conflict(stm: Stm) -> None:
        clock.return_value += 0.25
        stm.get("k")
        etcd.client.put("k", "theirs")
        stm.put("k", "ours")

    clock, event = Mock(return_value=100), Mock()
    monkeypatch.setattr("pyetcd.client.v3.stm.time", Mock(monotonic=clock))
    monkeypatch.setattr("pyetcd.client.v3.stm.threading", Mock(Event=lambda: event))
    monkeypatch.setattr("pyetcd.client.v3.stm.secrets", Mock(randbits=lambda bits: 1 << bits))
    with pytest.raises(TimeoutError):
        etcd.client.stm(conflict, wait_seconds=1)
    event.wait.assert_called_once_with(0.25)
