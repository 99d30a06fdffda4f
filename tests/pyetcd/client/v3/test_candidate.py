"""How v3 locks and semaphores watch their keys and cope with slow members, in virtual time."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from pyetcd.client import LeaseLost, Refused, Unavailable
from pyetcd.client.v3 import background
from pyetcd.client.v3.watch_connection import WatchConnection
from tests.locks.sites import (
    LONG_TTL,
    NAME,
    EtcdSite,
    GatewayProgram,
    LeaseProgram,
    SemaphoreProgram,
    V3Program,
    etcd_site,
)


@pytest.fixture(params=[V3Program, SemaphoreProgram])
def site(request: pytest.FixtureRequest) -> Iterator[EtcdSite]:
    with etcd_site(request.param) as opened:
        yield opened


class Watches:
    """Counts the watches that clients open, and delays them or makes them fail."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.count = 0
        self.delay_seconds = 0.0
        self.error: Exception | None = None
        original = WatchConnection.open

        async def open_watch(connection: WatchConnection) -> None:
            self.count += 1
            await asyncio.sleep(self.delay_seconds)
            if self.error is not None:
                raise self.error
            await original(connection)

        monkeypatch.setattr(WatchConnection, "open", open_watch)


@pytest.fixture
def watches(monkeypatch: pytest.MonkeyPatch) -> Watches:
    return Watches(monkeypatch)


def test_waiter_notices_a_release_just_before_its_watch(site: EtcdSite, watches: Watches):
    watches.delay_seconds = 0.1
    program, (_, holder) = site.program(), site.holder()
    waiter = program.attempt()
    assert site.within(0.1, lambda: watches.count)
    holder.release()
    assert site.within(0.3, lambda: waiter.holds)


def test_waiter_pauses_while_watches_fail_and_watches_again_later(site: EtcdSite, watches: Watches):
    watches.error = Unavailable(())
    program, holder = site.holder()
    first = site.program().attempt()
    site.run(4)
    assert watches.count < 20
    holder.release()
    assert site.within(1, lambda: first.holds)

    second = program.attempt()
    site.run(1)
    watches.error = None
    site.run(1)
    watches.count = 0
    site.run(2)
    first.release()
    assert site.within(0.1, lambda: second.holds)
    assert watches.count == 0


def test_waiter_whose_watch_is_refused_raises(site: EtcdSite, watches: Watches):
    watches.error = Refused(403)
    program, _ = site.holder()
    waiters = [program.attempt(), program.attempt()]
    site.run(0.2)
    assert [waiter.error for waiter in waiters] == [watches.error] * 2


def test_waiter_whose_watch_hangs_notices_a_release_at_its_check(site: EtcdSite, watches: Watches):
    watches.delay_seconds = LONG_TTL
    _, holder = site.holder()
    waiter = site.program(8).attempt()
    site.run(0.1)
    holder.release()
    assert site.within(2.1, lambda: waiter.holds)


@pytest.mark.parametrize("watch_error", [None, Unavailable(())])
def test_waiter_raises_if_its_key_is_deleted(site: EtcdSite, watches: Watches, watch_error):
    async def evict_newest() -> None:
        kvs = (await program.client.get_prefix(f"{NAME}/")).kvs
        await program.evict(max(kv.create_revision for kv in kvs))

    watches.error = watch_error
    program, holder = site.holder()
    waiter = site.program(4).attempt()
    site.run(0.1)
    program.machine.start("evicting", evict_newest())
    assert site.within(1.1, waiter.task.done)
    assert isinstance(waiter.error, LeaseLost)
    assert holder.holds


def test_later_waiter_of_a_client_waits_quietly_and_none_leaves_a_task(site: EtcdSite):
    program, (_, holder) = site.program(), site.holder()
    tasks, requests = asyncio.all_tasks(program.loop), []
    first = program.attempt()
    site.run(0.1)
    second = program.attempt()
    site.run(0.1)
    program.client._endpoints._trace = requests.append
    site.run(0.1)
    assert not requests
    for leaving, waiter in ((holder, first), (first, second)):
        leaving.release()
        assert site.within(0.1, lambda: waiter.holds)  # noqa: B023
    # This waiter arrives when the client has no other.
    last = program.attempt()
    site.run(0.1)
    second.release()
    assert site.within(0.1, lambda: last.holds)
    last.release()
    assert site.within(0.1, lambda: asyncio.all_tasks(program.loop) <= tasks)


def test_waiters_of_a_semaphore_share_a_watch_and_read_the_queue_only_twice(watches: Watches):
    async def work(space: str) -> None:
        async with client.namespace(space).semaphore(NAME, 2, lease=leases[0]):
            await asyncio.sleep(0.2 if len(entered) < 4 else 0.01)
            entered.append(space)

    async def count_reads(request: Any, kind: Any, **options: Any) -> Any:
        reads.append("max_create_revision" in str(request))
        return await call(request, kind, **options)

    async def main() -> None:
        async with client.lease(LONG_TTL) as lease:
            leases.append(lease)
            await asyncio.gather(*(work(space) for space in ["a/", "b/"] * 10))

    entered, reads, leases = [], [], []
    with etcd_site(V3Program) as site:
        program = site.program()
        client, call = program.client, program.client._gateway.call
        client._gateway.call = count_reads
        task = program.loop.create_task(main())
        assert site.within(1, task.done)
        task.result()
    assert (len(entered), watches.count, sum(reads)) == (20, 2, 4 + 2 * 16)


def hold(program: V3Program, name: str, ttl_seconds: int) -> asyncio.Task[None]:
    async def work() -> None:
        with suppress(LeaseLost):
            async with program.client.lock(name, ttl_seconds=ttl_seconds):
                await asyncio.Event().wait()

    return program.loop.create_task(work())


def test_holders_on_grpc_all_watch_and_never_poll(watches: Watches, monkeypatch):
    monkeypatch.setattr(background, "MAX_HOLDER_WATCHES", 1)
    with etcd_site(V3Program) as site:
        program, requests = site.program(), []
        holders = [hold(program, name, 4) for name in "ab"]
        site.run(0.5)
        program.client._endpoints._trace = requests.append
        site.run(2)
        assert watches.count == len(holders)
        assert {request.split("/v3/")[1].split()[0] for request in requests} == {"lease/keepalive"}


def test_holders_on_the_gateway_poll_until_a_watch_is_free(watches: Watches, monkeypatch):
    monkeypatch.setattr(background, "MAX_HOLDER_WATCHES", 1)
    with etcd_site(GatewayProgram) as site:
        program = site.program()
        first = hold(program, "first", LONG_TTL)
        site.run(0.1)
        polling, last = hold(program, "polling", 4), hold(program, "last", LONG_TTL)
        site.run(0.5)
        program.loop.create_task(program.client.delete_prefix("polling/"))
        assert site.within(1.3, polling.done)
        assert watches.count == 1
        first.cancel()
        site.run(0.1)
        assert (watches.count, last.done()) == (2, False)


def test_try_lock_does_not_wait_for_an_outage_to_end(monkeypatch: pytest.MonkeyPatch):
    async def fail_reads(request: Any, kind: Any, **options: Any) -> Any:
        if "max_create_revision" in str(request):
            raise Unavailable(())
        return await call(request, kind, **options)

    with etcd_site(V3Program) as site:
        program = site.program()
        call = program.client._gateway.call
        monkeypatch.setattr(program.client._gateway, "call", fail_reads)
        attempt = program.attempt(0)
        assert site.within(0.1, attempt.task.done)
        assert isinstance(attempt.error, Unavailable)


@pytest.mark.parametrize("slow_request", ["LeaseGrantRequest", "LeaseKeepAliveRequest"])
def test_lock_is_acquired_although_the_response_about_its_lease_is_late(slow_request: str):
    """A new lease expires meanwhile, whereas an existing one is kept alive by its owner."""

    async def delay_once(request: Any, kind: Any, **options: Any) -> Any:
        response = await call(request, kind, **options)
        await asyncio.sleep(delays.pop(type(request).__name__, 0))
        return response

    async def work() -> bool:
        async with program.client.lock(NAME, ttl_seconds=3, lease=lease_id) as lock:
            return lock.is_held

    delays = {slow_request: 4}
    with etcd_site(LeaseProgram) as site:
        lease_id = site.program(3).lease.id if slow_request == "LeaseKeepAliveRequest" else None
        program = site.program()
        call, program.client._gateway.call = program.client._gateway.call, delay_once
        task = program.loop.create_task(work())
        assert site.within(4.5, task.done)
        assert task.result()


@pytest.mark.parametrize("recreates", [False, True])
def test_holder_notices_a_deletion_among_the_changes_before_its_watch(
    site: EtcdSite, watches: Watches, recreates: bool
):
    async def interfere() -> None:
        kvs = (await program.client.get_prefix(f"{NAME}/", sort_by="create_revision")).kvs
        await program.client.put(kvs[-1].key, "")
        await program.client.delete(kvs[-1].key)
        if recreates:
            await program.client.put(kvs[-1].key, "")

    watches.delay_seconds = 0.5
    program, holder = site.holder()
    assert site.within(1, lambda: watches.count)
    program.machine.start("interfering", interfere())
    assert site.within(0.6, lambda: not holder.holds)
