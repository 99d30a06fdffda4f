"""The v3 clients of the simulation and the fault tests notice wrong responses."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth import Type
from pyetcd.protocol.messages.kv import Event, EventType, KeyValue
from pyetcd.protocol.messages.lease import LeaseGrantResponse, LeaseRevokeResponse
from pyetcd.protocol.messages.rpc import (
    CompactionResponse,
    LeaseKeepAliveResponse,
    RangeResponse,
    ResponseHeader,
    TxnResponse,
    WatchCreateRequest,
    WatchResponse,
)
from pyetcd.protocol.v3_errors import COMPACTED, LEASE_EXISTS, V3Error
from pyetcd.v3.machine.users import Permission, User, V3Auth
from pyetcd.v3.store import Store
from raft.sim import MILLISECOND, SECOND, Options, Unsafe, World
from scripts.sim.records.v3 import V3History, V3Lease
from scripts.sim.records.v3_rights import PRIVATE, USER, V3Rights
from scripts.sim.v3.channel import OnAnswer
from scripts.sim.v3.clients import V3Client
from scripts.sim.v3.watchers import EVERYTHING, V3Watcher

Tamper = Callable[[Any], Any]


class FakeChannel:
    """A member without a cluster. `tamper` can change its responses."""

    def __init__(self, world: World, tamper: Tamper = lambda response: response) -> None:
        self.world = world
        self.tamper = tamper
        self.store = Store()
        self.on_response: Callable[[WatchResponse], None] = lambda _: None

    def ask(self, name: str, request: Any, on_answer: OnAnswer) -> None:
        """Answer after a millisecond."""
        now = self.world.clock.now * 1000
        self.store.expire(now, 1000)
        try:
            response = self.execute(name, request, now)
        except V3Error as error:
            response = error
        self.world.clock.after(MILLISECOND, partial(on_answer, self.tamper(response)))

    def execute(self, name: str, request: Any, now: int) -> Message:
        """Return the response of a correct member. Raises V3Error."""
        store = self.store
        match name:
            case "KV.Txn":
                return store.txn(request)
            case "KV.Range":
                return store.range(request)
            case "KV.Compact":
                store.compact(request.revision)
                return CompactionResponse()
            case "Lease.LeaseGrant":
                store.grant_lease(request.ID, request.TTL, now)
                return LeaseGrantResponse(ID=request.ID, TTL=request.TTL)
            case "Lease.LeaseKeepAlive":
                (ttl,) = store.renew_leases([request.ID], now)
                return LeaseKeepAliveResponse(ID=request.ID, TTL=ttl)
            case _:
                store.revoke_lease(request.ID)
                return LeaseRevokeResponse()

    def watch(
        self,
        request: WatchCreateRequest,
        on_response: Callable[[WatchResponse], None],
        on_end: Callable[[], None],
    ) -> Callable[[], None]:
        """Let the test send responses."""
        self.on_response = on_response
        return lambda: None


class CarelessChannel(FakeChannel):
    """A member that ignores the comparisons of transactions."""

    def execute(self, name: str, request: Any, now: int) -> Message:
        if name == "KV.Txn":
            request.compare = []
        return super().execute(name, request, now)


# ------------------------------------------------------------------------------------- clients


@pytest.fixture
def world() -> World:
    return World(Options(1, keys=2, think_us=20 * MILLISECOND))


def run_clients(channel: FakeChannel) -> None:
    """Run some clients for ten seconds."""
    history = V3History(channel.world)
    history.observe(channel.store)
    for number in range(3):
        V3Client(channel.world, history, number, lambda: channel, kept_revisions=30)
    channel.world.clock.run_until(10 * SECOND)


@pytest.mark.slow
def test_correct_responses_are_accepted(world: World) -> None:
    run_clients(FakeChannel(world))
    assert world.counts["v3 requests answered"] > 1000
    assert world.counts["v3 requests not answered"] == 0
    assert world.counts["v3 leases ended"] > 10


def test_ignored_comparison_is_detected(world: World) -> None:
    with pytest.raises(Unsafe, match="compared"):
        run_clients(CarelessChannel(world))


def stale(response: Any) -> Any:
    if isinstance(response, RangeResponse | TxnResponse):
        response.header = ResponseHeader(revision=response.header.revision - 1)
    return response


def incomplete(response: Any) -> Any:
    if isinstance(response, RangeResponse):
        del response.kvs[-1:]
    return response


def never_succeeded(response: Any) -> Any:
    if isinstance(response, TxnResponse):
        response.succeeded = False
    return response


def never_refused(response: Any) -> Any:
    if isinstance(response, V3Error):
        return TxnResponse(ResponseHeader(revision=1), succeeded=True)
    return response


def not_renewed(response: Any) -> Any:
    if isinstance(response, LeaseKeepAliveResponse):
        response.TTL = 0
    return response


def lease_exists(response: Any) -> Any:
    return V3Error(*LEASE_EXISTS) if isinstance(response, LeaseGrantResponse) else response


def compacted(response: Any) -> Any:
    return V3Error(*COMPACTED) if isinstance(response, RangeResponse) else response


@pytest.mark.parametrize(
    ("tamper", "problem"),
    [
        (stale, "must be at least"),
        (incomplete, "returned other keys"),
        (never_succeeded, "applied and refused"),
        (never_refused, "a transaction was answered"),
        (not_renewed, "expires .* early"),
        (lease_exists, "is refused: .*lease already exists"),
        (compacted, "is refused: .*compacted"),
    ],
)
def test_wrong_response_is_detected(world: World, tamper: Tamper, problem: str) -> None:
    with pytest.raises(Unsafe, match=problem):
        run_clients(FakeChannel(world, tamper))


# ------------------------------------------------------------------------------------- history


def put(revision: int, key: bytes = b"a", value: bytes = b"", lease: int = 0) -> Event:
    """Return the event of a new key."""
    value = value or b"%d" % revision
    return Event(EventType.PUT, KeyValue(key, revision, revision, 1, value, lease))


def delete(revision: int, key: bytes = b"a") -> Event:
    """Return the event of a deleted key."""
    return Event(EventType.DELETE, KeyValue(key, mod_revision=revision))


@pytest.fixture
def history(world: World) -> V3History:
    return V3History(world)


@pytest.mark.parametrize(
    ("events", "problem"),
    [
        ([put(2), put(4)], "revision 4 follows 2"),
        ([put(2), put(2, b"b")], "other changes"),
        ([put(2), delete(3), delete(4)], "deletes b'a', which does not exist"),
        ([put(2, value=b"1"), put(3, value=b"1")], "applied twice"),
        ([put(2, value=b"refused")], "refused and applied"),
    ],
)
def test_impossible_change_is_detected(
    history: V3History, events: list[Event], problem: str
) -> None:
    history.refuse(b"a", b"refused")
    *before, last = events
    history.take(before)
    with pytest.raises(Unsafe, match=problem):
        history.take([last])


def test_lease_expires_on_time_with_all_its_keys(world: World, history: V3History) -> None:
    lease = history.leases[7] = V3Lease(2, 0)
    lease.acknowledge(0, 2)
    history.take([put(2, b"a", lease=7), put(2, b"b", lease=7)])
    world.clock.run_until(2 * SECOND - 1)
    with pytest.raises(Unsafe, match=r"lease 7 expires 0\.000 s early"):
        history.take([delete(3, b"a"), delete(3, b"b")])
    world.clock.run_until(2 * SECOND)
    with pytest.raises(Unsafe, match=r"its keys \[b'b'\] exist"):
        history.take([delete(3, b"a")])
    history.take([delete(3, b"a"), delete(3, b"b")])
    assert history.find_overdue([7]) == ""
    world.clock.run_until(20 * SECOND)
    assert history.find_overdue([7]) == "lease 7"


def test_acknowledged_revision_must_exist(history: V3History) -> None:
    checked: list[int] = []
    history.when(2, lambda: checked.append(2))
    with pytest.raises(Unsafe, match="revision 2 was answered"):
        history.require_complete()
    assert not checked
    history.take([put(2)])
    history.require_complete()
    assert checked == [2]


# --------------------------------------------------------------------------------- permissions


def change_rights(rights: V3Rights, *kinds: Type, revisions: int = 10) -> None:
    """Let the user have no permission, and then each of these, with so many revisions between."""
    auth = V3Auth()
    auth.enabled = True
    auth.users[USER] = User(None, ("owner",))
    for raft_index, granted in enumerate(((), *((kind,) for kind in kinds)), start=1):
        auth.roles["owner"] = tuple(Permission(*PRIVATE, kind) for kind in granted)
        rights.learn(raft_index, revisions * raft_index, auth)


def test_write_without_permission_is_detected(history: V3History) -> None:
    history.take([put(2, b"private/1")])
    change_rights(history.rights, Type.READ, revisions=1)
    with pytest.raises(Unsafe, match="a write was permitted"):
        history.take([put(3, b"private/1")])


def test_write_before_the_loss_of_the_permission_is_accepted(history: V3History) -> None:
    change_rights(history.rights)
    history.take([put(2, b"private/1")])


def test_result_must_fit_the_permissions_during_the_request(history: V3History) -> None:
    rights = history.rights
    change_rights(rights, Type.READ, Type.READWRITE)
    assert rights.last_change == 3
    rights.require(0, permitted=True)
    rights.require(1, permitted=False)
    with pytest.raises(Unsafe, match="a read was refused"):
        rights.require(2, permitted=False)
    rights.require(2, write=True, permitted=False)
    with pytest.raises(Unsafe, match="a write was refused"):
        rights.require(3, write=True, permitted=False)


def test_watched_change_must_be_permitted_since_its_revision(history: V3History) -> None:
    change_rights(history.rights, Type.WRITE)
    history.rights.require(history.rights.change_before(10), permitted=True)
    with pytest.raises(Unsafe, match="a read was permitted"):
        history.rights.require(history.rights.change_before(11), permitted=True)


# ------------------------------------------------------------------------------------- watches


def respond(revision: int, *events: Event) -> WatchResponse:
    """Return a response to a watch."""
    return WatchResponse(ResponseHeader(revision=revision), events=list(events))


def with_previous(event: Event, previous: Event) -> Event:
    """Return an event with the content that it replaces."""
    return Event(event.type, event.kv, previous.kv)


RIGHT = [put(2), put(3, b"b"), with_previous(delete(4), put(2))]


def watch(world: World, responses: list[WatchResponse]) -> V3Watcher:
    """Send responses to a watcher. The history has the revisions 2 to 4."""
    history, channel = V3History(world), FakeChannel(world)
    watcher = V3Watcher(world, history, 1, lambda: channel, EVERYTHING)
    history.take([put(2), put(3, b"b"), delete(4)])
    for response in responses:
        channel.on_response(response)
    return watcher


def test_complete_watch_is_accepted(world: World) -> None:
    responses = [respond(3, *RIGHT[:2]), respond(3), respond(4, RIGHT[2]), respond(4)]
    assert watch(world, responses).next_revision == 5


@pytest.mark.parametrize(
    ("responses", "problem"),
    [
        ([respond(4, RIGHT[0], RIGHT[2])], "a watch of"),
        ([respond(2, RIGHT[0]), respond(2, RIGHT[0])], "a watch of"),
        ([respond(3, RIGHT[1]), respond(2, RIGHT[0])], "a watch of"),
        ([respond(2, RIGHT[0]), respond(3), respond(4, *RIGHT[1:])], "a watch of"),
        ([respond(4, RIGHT[0]), respond(4, *RIGHT[1:])], "a watch of"),
        ([respond(4, *RIGHT[:2], delete(4))], "the event .* follows KeyValue"),
        ([WatchResponse(canceled=True, compact_revision=3)], "is canceled"),
        ([WatchResponse(canceled=True, cancel_reason="no permission")], "was refused"),
    ],
    ids=[
        "gap",
        "repetition",
        "order",
        "progress",
        "header ahead",
        "no previous content",
        "canceled",
        "refused",
    ],
)
def test_wrong_watch_is_detected(
    world: World, responses: list[WatchResponse], problem: str
) -> None:
    with pytest.raises(Unsafe, match=problem):
        watch(world, responses)
