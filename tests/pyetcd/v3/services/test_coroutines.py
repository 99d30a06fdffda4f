"""Methods that wait: how they are resumed, stopped and checked again."""

import asyncio
from itertools import count
from typing import Any

import pytest

from pyetcd.protocol.messages.history import ChangesRequest, RevertRequest
from pyetcd.protocol.messages.rpc import PutRequest, PutResponse
from pyetcd.protocol.v3_errors import CANCELED, COMPACTED, PERMISSION_REFUSED, V3Error
from pyetcd.v3.machine.commands import RevokePermission
from pyetcd.v3.services import history
from pyetcd.v3.services.coroutines import ClientLeft, as_callback, until, until_or_cancel
from tests.pyetcd.server.applied import change_auth
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client, RecordedCall
from tests.pyetcd.v3.services.secured import REVOCATION, secured


def start(method: Any) -> RecordedCall:
    call = RecordedCall(PutResponse, {})
    as_callback(method)(PutRequest(), call)
    return call


def test_each_wait_is_resumed_once_with_its_own_result():
    resumes, results = [], []

    async def method(request, call):
        results.append(await until(resumes.append))
        results.append(await until(resumes.append))
        return PutResponse()

    call = start(method)
    resumes[0]("first")
    resumes[0]("again")
    assert call.ended is None
    resumes[1]("second")
    assert (results, call.ended) == (["first", "second"], "OK")


def test_waits_that_complete_immediately_do_not_grow_the_stack():
    async def method(request, call):
        for number in range(2000):
            assert await until(lambda resume, number=number: resume(number)) == number
        return PutResponse()

    assert start(method).ended == "OK"


def test_method_gets_its_write_result_but_starts_nothing_after_a_disconnect():
    resumes, events = [], []

    async def method(request, call):
        events.append(await until(resumes.append))
        try:
            await until(resumes.append)
        except ClientLeft:
            events.append("cleanup")
            raise

    call = start(method)
    call.cancel()
    resumes[0]("applied")
    assert (events, len(resumes), call.ended[0]) == (["applied", "cleanup"], 1, CANCELED)


def test_cancellable_wait_stops_as_soon_as_the_client_disconnects():
    resumes, events = [], []

    def begin(resume):
        resumes.append(resume)
        return lambda: events.append("stopped")

    async def method(request, call):
        events.append(await until_or_cancel(begin))

    call = start(method)
    call.cancel()
    resumes[0]("late")
    assert (events, call.ended) == (["stopped"], None)


def test_awaiting_asyncio_fails_the_call_with_advice():
    resumes = []

    async def method(request, call):
        await until(resumes.append)
        await asyncio.sleep(0)

    call = start(method)
    with pytest.raises(TypeError, match="`until`"):
        resumes[0]()
    assert call.ended[1] == "etcdserver: internal error"


def test_long_work_stops_and_releases_the_history_when_its_client_disconnects(monkeypatch):
    taken = count()
    monkeypatch.setattr(history.Changes, "steps", lambda _: taken)
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    monkeypatch.setattr(
        client.member.server.scheduler, "call_later", lambda _, callback: due.append(callback)
    )
    due: list[Any] = []
    call = client.begin("History.Changes", ChangesRequest(b"a", serializable=True))
    due.pop()()
    assert client.store.reader_count == 1
    call.cancel()
    steps = next(taken)
    for _ in range(100):
        if due:
            due.pop()()
    assert (steps > 0, next(taken), due) == (True, steps + 1, [])
    assert client.store.reader_count == 0


def test_error_in_a_step_becomes_the_error_of_the_call(monkeypatch):
    def steps(_):
        yield
        raise V3Error(*COMPACTED)

    monkeypatch.setattr(history.Changes, "steps", steps)
    cluster = SimulatedCluster(1)
    assert Client(cluster, cluster.leader).ask("History.Changes", ChangesRequest(b"a")) == COMPACTED


@pytest.mark.parametrize(
    ("name", "request_", "work"),
    [
        ("History.Changes", ChangesRequest(b"a"), history.Changes),
        ("History.Revert", RevertRequest(b"a", revision=1), history.RevertPlan),
    ],
)
def test_permission_that_is_revoked_during_long_work_is_noticed(name, request_, work, monkeypatch):
    world = secured()
    state = world.client.member.v3_state

    def steps(_):
        yield
        change_auth(state.auth, RevokePermission(REVOCATION.role, REVOCATION.key, b""), 0)

    monkeypatch.setattr(work, "steps", steps)
    assert world.client.ask(name, request_, token=world.alice) == PERMISSION_REFUSED
