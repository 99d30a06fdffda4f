"""A lease from its grant to its revocation, with slow and lost messages, in virtual time."""

import asyncio
import gc
import random
import weakref
from contextlib import nullcontext, suppress
from itertools import product
from types import SimpleNamespace

import pytest

from pyetcd.client import AsyncClient, LeaseLost, Refused, Unavailable
from pyetcd.client.cleanup import MIN_WAIT_SECONDS
from pyetcd.client.endpoints import Ranked
from pyetcd.client.errors import Attempt
from pyetcd.client.request import Answer
from pyetcd.client.transport import NoAnswer
from pyetcd.client.v3.lease import adopt, create, kept_alive, report_expired
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest
from pyetcd.protocol.messages.rpc import LeaseKeepAliveResponse
from tests.support.virtual_time import virtual

TTL = 10
# For how many seconds a fault delays the request, and then the response
DELAYS = {"slow request": (6, 0), "slow": (0, 6), "late": (0, TTL + 1), "hung": (1000, 0)}
FOREVER = 1000


def refusal(reason: str) -> Answer:
    return Answer(400, b"", code=9, reason=f"etcdserver: {reason}")


class Cluster:
    """The transport to two members that only keep leases. Each request meets the next fault."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *faults: str) -> None:
        self.now = asyncio.get_running_loop().time
        for module in ("renewal", "v3.lease"):
            monkeypatch.setattr(f"pyetcd.client.{module}.time", SimpleNamespace(monotonic=self.now))
        monkeypatch.setattr("pyetcd.client.endpoints._connections", lambda *_: self)
        self.client = AsyncClient(Ranked(["http://a:1", "http://b:1"]))
        self.faults = [*faults]
        self.reported_ttl = TTL
        self.expires_at: dict[int, float] = {}
        self.received = []

    def has(self, lease_id: int) -> bool:
        return self.now() < self.expires_at.get(lease_id, 0)

    async def exchange(self, endpoint, url, request, headers, on_header):
        self.received.append((endpoint, request))
        fault = self.faults.pop(0) if self.faults else "none"
        if fault == "down":
            raise NoAnswer(Attempt(endpoint, "refused", unsent=True))
        if fault == "bug":
            raise ZeroDivisionError
        before, after = DELAYS.get(fault, (0, 0))
        await asyncio.sleep(before)
        answer = refusal("permission denied") if fault == "denied" else self.apply(request.message)
        await asyncio.sleep(after)
        if fault == "lost":
            raise NoAnswer(Attempt(endpoint, "reset"))
        return answer, ""

    def apply(self, message) -> Answer:
        exists, body = self.has(message.ID), b""
        if isinstance(message, LeaseGrantRequest):
            if exists:
                return refusal("lease already exists")
            self.expires_at[message.ID] = self.now() + TTL
            body = LeaseGrantResponse(TTL=self.reported_ttl).encode()
        elif isinstance(message, LeaseRevokeRequest):
            if not exists:
                return refusal("requested lease not found")
            del self.expires_at[message.ID]
        elif exists:
            self.expires_at[message.ID] = self.now() + TTL
            body = LeaseKeepAliveResponse(TTL=self.reported_ttl).encode()
        return Answer(200, body, code=0)

    async def close(self) -> None: ...


async def hold_until_lost(client: AsyncClient, leases: list) -> None:
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with client.lease(TTL) as lease:
            leases.append(lease)
            await asyncio.Event().wait()


@pytest.mark.sampled
@pytest.mark.parametrize("is_adopted", [False, True])
@virtual
async def test_lease_is_never_held_for_longer_than_the_server_keeps_it(monkeypatch, is_adopted):
    """The cluster hangs after each short sequence of faults."""
    kinds = ("none", "lost", "slow request", "slow", "late")
    for faults in (faults for count in (1, 2) for faults in product(kinds, repeat=count)):
        cluster = Cluster(monkeypatch, *faults, *["hung"] * FOREVER)
        cluster.expires_at[7] = cluster.now() + TTL
        gateway = cluster.client._gateway
        try:
            async with asyncio.timeout(3 * TTL):
                lease = await (adopt(gateway, 7) if is_adopted else create(gateway, TTL))
        except LeaseLost, Unavailable, TimeoutError:
            assert faults[0] != "none"
            continue
        assert lease.is_held, faults
        with kept_alive(lease):
            while lease.is_held:
                assert cluster.has(lease.id), faults
                await asyncio.sleep(0.3)


@pytest.mark.parametrize("is_adopted", [False, True])
@pytest.mark.parametrize("fault", ["none", "down", "lost", "slow request", "slow"])
@virtual
async def test_lease_starts_with_half_of_its_ttl_despite_a_fault(monkeypatch, fault, is_adopted):
    cluster = Cluster(monkeypatch, fault)
    if is_adopted:
        cluster.expires_at[7] = cluster.now() + TTL
    gateway = cluster.client._gateway
    lease = await (adopt(gateway, 7) if is_adopted else create(gateway, TTL))
    await asyncio.sleep(TTL / 2)
    assert (lease.is_held, [*cluster.expires_at]) == (True, [lease.id])
    with kept_alive(lease):
        await asyncio.sleep(TTL)
        assert lease.is_held
    assert not lease.is_held


@pytest.mark.parametrize(
    ("faults", "error"),
    [
        (["late"], None),
        (["late", "none", "late"], LeaseLost),
        (["slow", *["down"] * FOREVER], Unavailable),
        (["denied"], Refused),
    ],
)
@virtual
async def test_block_is_entered_only_with_a_live_lease(monkeypatch, faults, error):
    cluster = Cluster(monkeypatch, *faults)
    with pytest.raises(error) if error else nullcontext():
        async with cluster.client.lease(TTL) as lease:
            assert (error, cluster.has(lease.id)) == (None, True)


@virtual
async def test_ttl_that_is_passed_as_a_lease_is_explained(monkeypatch):
    with pytest.raises(LeaseLost, match="no lease has the ID 60; to set a TTL"):
        async with Cluster(monkeypatch).client.lock("l", lease=60):
            pass


@pytest.mark.parametrize(("requested", "reported"), [(1, TTL), (TTL, 3)])
@virtual
async def test_server_can_raise_a_ttl_but_not_lower_it(monkeypatch, requested, reported):
    cluster = Cluster(monkeypatch)
    cluster.reported_ttl = reported
    async with cluster.client.lease(requested) as lease:
        assert lease.ttl_seconds == TTL


@virtual
async def test_lease_id_is_never_zero_and_ignores_the_seed_of_the_program(monkeypatch):
    client, state = Cluster(monkeypatch).client, random.getstate()
    async with client.lease() as first:
        random.setstate(state)
    async with client.lease() as second:
        assert second.id != first.id
    monkeypatch.setattr("secrets.randbits", lambda _: 0)
    async with client.lease() as lowest:
        assert lowest.id


@virtual
async def test_hung_renewal_is_retried_at_another_member_which_may_not_delay_it(monkeypatch):
    cluster = Cluster(monkeypatch, "none", "hung")
    async with cluster.client.lease(TTL):
        await asyncio.sleep(2 * TTL)
    assert [
        (endpoint, request.is_background, request.timeout_seconds)
        for endpoint, request in cluster.received[1:3]
    ] == [("http://a:1", True, 7), ("http://b:1", False, 7)]


@pytest.mark.parametrize("fault", ["down", "hung", "denied", "lost"])
@virtual
async def test_block_is_interrupted_when_its_ttl_passes_without_a_renewal(
    monkeypatch, caplog, fault
):
    cluster, leases = Cluster(monkeypatch, "none", *[fault] * FOREVER), []
    started_at = cluster.now()
    await hold_until_lost(cluster.client, leases)
    cleanup_seconds = MIN_WAIT_SECONDS if fault == "hung" else 0
    assert cluster.now() - started_at == pytest.approx(TTL + cleanup_seconds, abs=0.01)
    assert (leases[0].is_held, leases[0].is_left) == (False, False)
    warnings = ["was denied" in message for message in caplog.messages]
    assert warnings == ([True] if fault == "denied" else [])


@virtual
async def test_unexpected_error_in_a_renewal_loses_the_lease(monkeypatch):
    lease = await create(Cluster(monkeypatch, "none", "bug").client._gateway, TTL)
    with pytest.raises(ZeroDivisionError):
        await lease.renew()
    assert not lease.is_held


@pytest.mark.parametrize(
    ("faults", "seconds", "is_left"),
    [
        ([], 0, False),
        (["down"], 0, False),
        (["lost"], 0, False),
        (["lost", "lost"], 0, False),
        (["slow request"], 6, False),
        (["hung"], TTL, True),
        (["down", "down"], 0, True),
        (["denied"], 0, True),
    ],
)
@virtual
async def test_leaving_the_block_revokes_the_lease_or_warns(
    monkeypatch, caplog, faults, seconds, is_left
):
    cluster = Cluster(monkeypatch, "none", *faults)
    async with cluster.client.lease(TTL) as lease:
        left_at = cluster.now()
    assert cluster.now() - left_at == pytest.approx(seconds, abs=0.01)
    assert lease.is_left == ("was not revoked" in caplog.text) == is_left
    assert (lease.is_held, lease.id in cluster.expires_at) == (False, is_left)


@virtual
async def test_lease_is_no_longer_held_while_its_revocation_is_in_flight(monkeypatch):
    cluster, seen = Cluster(monkeypatch, "none", "slow"), []
    async with cluster.client.lease(TTL) as lease:
        asyncio.get_running_loop().call_later(0.1, lambda: seen.append(lease.is_held))
    assert seen == [False]


@virtual
async def test_forked_child_neither_holds_nor_ends_the_lease_of_its_parent(monkeypatch):
    cluster = Cluster(monkeypatch)
    async with cluster.client.lease(TTL) as lease:
        await asyncio.sleep(1)
        with monkeypatch.context() as in_child:
            in_child.setattr("pyetcd.client.forks.Origin.is_inherited", True)
            assert (lease.is_held, await lease.revoke()) == (False, False)
            await cluster.client.close()
        assert (lease.is_held, cluster.has(lease.id)) == (True, True)


@virtual
async def test_leaving_the_block_reports_a_loss_that_the_client_had_not_noticed(monkeypatch):
    cluster = Cluster(monkeypatch)
    with pytest.raises(LeaseLost) as raised:
        async with cluster.client.lease(TTL) as lease:
            cluster.expires_at.clear()
    assert raised.value.lease_id == lease.id


@virtual
async def test_leaving_the_block_reports_a_loss_whose_interruption_was_ignored(monkeypatch):
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with Cluster(monkeypatch, "none", *["down"] * FOREVER).client.lease(TTL):
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()


@pytest.mark.parametrize("cause", ["close", "expiry"])
@virtual
async def test_closing_or_a_reported_expiry_interrupts_only_the_affected_blocks(monkeypatch, cause):
    cluster, other, leases = Cluster(monkeypatch), Cluster(monkeypatch), []
    clients = cluster.client, other.client, cluster.client.namespace("view/")
    tasks = [asyncio.create_task(hold_until_lost(client, leases)) for client in clients]
    await asyncio.sleep(1)
    if cause == "close":
        await cluster.client.close()
        assert not cluster.expires_at
    else:
        cluster.faults = ["hung"] * FOREVER
        report_expired(cluster.expires_at)
    assert [lease.is_held for lease in leases] == [False, True, False]
    await asyncio.sleep(0.1)
    assert [task.done() for task in tasks] == [True, False, True]
    await other.client.close()
    await asyncio.gather(*tasks)


@pytest.mark.slow
@virtual
async def test_finished_block_leaves_neither_a_task_nor_its_lease_behind(monkeypatch):
    tasks = asyncio.all_tasks()
    async with Cluster(monkeypatch).client.lease(TTL) as lease:
        await asyncio.sleep(1)
    reference = weakref.ref(lease)
    del lease
    await asyncio.sleep(0.1)
    gc.collect()
    assert (reference(), asyncio.all_tasks()) == (None, tasks)
