"""The rules for pending requests, with a scripted Raft node. `test_proposals` has real clusters."""

import asyncio
import gc
import weakref
from collections import defaultdict
from dataclasses import dataclass
from itertools import product
from types import SimpleNamespace

import pytest

from pyetcd.base.scheduler import Scheduler
from pyetcd.protocol.messages.rpc import PutRequest, PutResponse
from pyetcd.protocol.v2_errors import NotSent, RaftInternal
from pyetcd.server.commands import RemoveMember, decode
from pyetcd.server.memory.budget import StateBudget
from pyetcd.server.requests import proposals
from pyetcd.server.requests.proposals import RETRY_SECONDS, SWEEP_SECONDS, Pending
from pyetcd.server.serving import BEHIND, NO_LEADER
from raft import CONFIG, NO_ROOM, NORMAL, Durations, Rejected, encode_change
from tests.pyetcd.v3.services.clients import RecordedCall
from tests.support.virtual_time import virtual

pytestmark = pytest.mark.sources_only("replaces the Raft node of a member")

LEADER = 2
TIMEOUT_SECONDS = 15
QUOTA = 100_000
AUTH_REVISION = 7


class Raft:
    """The node and the transport of a follower. It records requests, and completes none."""

    def __init__(self):
        self.core = SimpleNamespace(term=1, leader=LEADER, disk_full=False, silent_timeouts=0)
        self.core.configuration = SimpleNamespace(voters=(1, 2, 3))
        self.core.log = SimpleNamespace(stable_index=0, last_index=0)
        self.disk_durations = SimpleNamespace(writes=Durations())
        self.is_connected = True
        # The kind and data of each attempt, by the number of its write
        self.attempts = defaultdict(list)
        self.reads = []
        self.read_index = self.reads.append

    def propose(self, data):
        request = decode(data)
        assert (request.auth_revision, request.user) == (AUTH_REVISION, "ann")
        self.attempts[int(request.command.key)].append((NORMAL, data))

    def propose_config(self, change):
        self.attempts[change.changes[0].server_id].append((CONFIG, encode_change(change)))

    def hears(self, _):
        return True

    def active_since(self, _):
        return -1 if self.is_connected else None


class Member:
    def __init__(self, election_seconds=1):
        loop = asyncio.get_running_loop()
        self.raft = Raft()
        # Why the member cannot serve
        self.reason = ""
        self.state = SimpleNamespace(size=0, history_size=0, pinned_size=0)
        self.budget = StateBudget(QUOTA, [self.state], loop.time)
        self.pending = Pending(
            {},
            self.raft,
            self.raft,
            member_id=1,
            first_request=0,
            timeout_seconds=TIMEOUT_SECONDS,
            election_seconds=election_seconds,
            wall_clock=int,
            slow_seconds=1,
            scheduler=Scheduler(loop.call_later, loop.time),
            budget=self.budget,
            reasons=lambda selection: [reason for reason in selection if reason == self.reason],
        )
        self.pending.start()

    def write(self, number=1, client=None, *, kind=NORMAL, last_sweep=0, space=0):
        results = []
        if kind == CONFIG:
            self.pending.propose_change(RemoveMember(number), results.append, client)
        else:
            put = PutRequest(b"%d" % number)
            self.pending.propose(
                put, results.append, AUTH_REVISION, last_sweep, client, "ann", space
            )
        return results

    def read(self, client=None, *, last_sweep=0):
        results = []
        self.pending.read_index(results.append, client, last_sweep=last_sweep)
        return results

    def set_leader(self, leader):
        self.raft.core.leader, self.reason = leader, "" if leader else NO_LEADER
        self.pending.on_leader_changed(leader)


def new_client(**attributes):
    client = RecordedCall(PutResponse, {})
    vars(client).update(attributes)
    return client


async def errors_after(seconds, requests):
    """Return the one result of each request, which must come in the sweep after `seconds`."""
    await asyncio.sleep(seconds - SWEEP_SECONDS / 2)
    assert not any(requests)
    await asyncio.sleep(SWEEP_SECONDS)
    return [error for (error,) in requests]


@dataclass
class Model:
    """A write is sent again only if it is certainly in no log, and its client is still there."""

    state: str = "unsent"
    attempts: int = 0
    is_of_this_term: bool = False
    has_leader: bool = True
    has_client: bool = True

    def happen(self, event):
        match event, self.state:
            case "outage", _:
                self.has_leader = False
            case "election", _:
                self.has_leader, self.is_of_this_term = True, False
            case "disconnection", _:
                self.has_client = False
            case "snapshot", "sent":
                self.state = "unknown"
            case "rejection", "sent" | "unknown":
                self.state = "unsent"
            case "first entry", "sent" if not self.is_of_this_term:
                self.state = "unsent" if self.has_client else "failed"
        if self.state == "unsent" and self.has_leader:
            self.state = "sent" if self.has_client else "failed"
            self.attempts += self.has_client
            self.is_of_this_term = True


EVENTS = ("outage", "election", "first entry", "snapshot", "rejection", "disconnection", "write")


def happen(event, member, clients=()):
    match event:
        case "outage":
            member.set_leader(0)
        case "election":
            member.raft.core.term += 1
            member.set_leader(LEADER)
        case "first entry":
            member.pending.on_term_began(member.raft.core.term)
        case "snapshot":
            member.pending.on_restored()
        case "rejection":
            for attempts in member.raft.attempts.values():
                member.pending.on_rejected(Rejected(*attempts[-1], "busy"))
        case "disconnection":
            for client in clients:
                client.has_left = True


@pytest.mark.sampled
@pytest.mark.parametrize("first", EVENTS)
@virtual
async def test_write_is_retried_exactly_if_no_earlier_attempt_can_be_applied(first):
    for events in product([first], EVENTS, EVENTS, EVENTS):
        member, clients, models, results = Member(), [], [], []
        member.pending.stop()  # Other tests cover the sweeps.
        for event in ("write", *events):
            if event == "write":
                for kind in (NORMAL, CONFIG):
                    clients.append(new_client())
                    models.append(Model(has_leader=not member.reason))
                    results.append(member.write(len(models), clients[-1], kind=kind))
            happen(event, member, clients)
            await asyncio.sleep(1.1 * RETRY_SECONDS)
            for number, (model, errors) in enumerate(zip(models, results, strict=True), 1):
                model.happen(event)
                assert len(member.raft.attempts.get(number, ())) == model.attempts, events
                assert len(errors) == (model.state == "failed"), events
            assert member.pending.count == results.count([]), events
        member.pending.end("stopped")


@pytest.mark.parametrize("kind", [NORMAL, CONFIG])
@virtual
async def test_only_the_first_rejection_of_the_current_attempt_counts(kind):
    member, earlier_process = Member(), Member()
    results = member.write(1, kind=kind)
    attempts = member.raft.attempts[1]
    earlier_process.write(2, kind=kind)
    member.pending.on_rejected(Rejected(*earlier_process.raft.attempts[2][0], NO_ROOM))
    for event in ("election", "first entry"):
        happen(event, member)
    for attempt, reason in ((0, NO_ROOM), (1, "busy"), (1, NO_ROOM)):
        member.pending.on_rejected(Rejected(*attempts[attempt], reason))
    await asyncio.sleep(1)
    assert (len(attempts), results) == (3, [])


@virtual
async def test_queued_writes_are_sent_in_order_as_soon_as_the_leader_is_reachable_again():
    member = Member()
    member.reason = NO_LEADER
    for number in (3, 1, 2):
        member.write(number)
    await asyncio.sleep(1)
    assert not member.raft.attempts
    member.reason = ""
    await asyncio.sleep(1.1 * RETRY_SECONDS)
    assert [*member.raft.attempts] == [3, 1, 2]


@pytest.mark.parametrize("events", [(), ("election", "first entry"), ("rejection",), ("snapshot",)])
@pytest.mark.parametrize("has_leader", [False, True])
@virtual
async def test_sent_write_times_out_at_its_first_deadline_with_an_unknown_outcome(
    events, has_leader
):
    member = Member()
    await asyncio.sleep(1.01)
    deadline = member.pending.last_sweep()
    writes = [member.write(1), member.write(2, new_client(), kind=CONFIG)]
    await asyncio.sleep(1)
    writes += [member.write(3, last_sweep=deadline)]
    for event in events:
        happen(event, member)
    await asyncio.sleep(1)
    member.set_leader(LEADER if has_leader else 0)
    errors = await errors_after(TIMEOUT_SECONDS - 2, writes)
    assert {type(error) for error in errors} == {RaftInternal}
    assert (member.pending.count, member.pending.failed) == (0, 3)


@pytest.mark.parametrize(("leader", "expected"), [(0, NotSent), (LEADER, RaftInternal)])
@virtual
async def test_unsent_write_is_reported_as_such_only_without_a_leader(leader, expected):
    member = Member()
    results = member.write(last_sweep=1)
    await asyncio.sleep(SWEEP_SECONDS - RETRY_SECONDS / 2)
    member.set_leader(leader)
    happen("rejection", member)
    await asyncio.sleep(1)
    member.set_leader(LEADER)
    assert ([*map(type, results)], len(member.raft.attempts[1])) == ([expected], 1)


@pytest.mark.parametrize(
    ("reason", "leader", "is_connected", "election_seconds", "seconds", "text"),
    [
        (NO_LEADER, 0, False, 0.5, 3.25, "no connection to a majority"),
        (NO_LEADER, 0, False, 2, 6.25, "no connection to a majority"),
        (NO_LEADER, 0, True, 1, 5.25, "no leader"),
        (NO_LEADER, LEADER, False, 1, 3.25, "no leader"),
        (BEHIND, LEADER, True, 1, 0.25, "no leader"),
    ],
)
@virtual
async def test_each_outage_rejects_unsent_requests_early_unless_their_clients_are_patient(
    reason, leader, is_connected, election_seconds, seconds, text
):
    member, patient = Member(election_seconds), new_client(is_patient=True)
    await asyncio.sleep(0.01)
    for outages in (1, 2):
        member.reason, member.raft.core.leader = reason, leader
        member.raft.is_connected = is_connected
        early = [member.write(), member.write(1, new_client())]
        early += [member.read(), member.read(new_client())]
        late = [member.write(1, patient), member.write(1, patient, kind=CONFIG)]
        late += [member.read(patient)]
        waits = errors_after(seconds, early), errors_after(TIMEOUT_SECONDS, late)
        for errors in await asyncio.gather(*waits):
            assert all(isinstance(error, NotSent) and text in error.cause for error in errors)
        assert (member.pending.failed, member.pending.failed_reads) == (4 * outages, 3 * outages)
        member.raft.is_connected = True
        member.set_leader(LEADER)
        await asyncio.sleep(1.5 * SWEEP_SECONDS)
        assert not member.raft.attempts


@virtual
async def test_outage_is_measured_from_the_last_contact_and_reported_to_all_listeners():
    member, seen = Member(election_seconds=2), []
    member.pending.on_leaderless += [lambda: seen.append(member.pending.outage_seconds)] * 2
    member.raft.core.silent_timeouts = 0.5
    await asyncio.sleep(1.01)
    member.set_leader(0)
    await asyncio.sleep(2 * SWEEP_SECONDS)
    assert seen == [1.25, 1.25, 1.5, 1.5]


@virtual
async def test_only_reads_that_timed_out_count_against_the_limit(monkeypatch):
    monkeypatch.setattr(proposals, "MAX_ABANDONED_READS", 2)
    member = Member()
    for _ in range(2):
        reads = [member.read(last_sweep=member.pending.sweeps + 1) for _ in range(3)]
        await asyncio.sleep(0.51)
        reads += [member.read(last_sweep=member.pending.sweeps + 1)]
        assert len(member.raft.reads) == 3
        while member.raft.reads:
            member.raft.reads.pop()()
        await asyncio.sleep(0.51)
        assert [type(error) for (error,) in reads] == [RaftInternal] * 4
    reads = [member.read() for _ in range(5)]
    member.raft.reads[1]()
    await asyncio.sleep(0.01)
    assert reads == [[], [None], [], [], []]


@virtual
async def test_writes_of_half_closed_clients_are_kept_up_to_the_limit(monkeypatch):
    member = Member()
    writes = [member.write(number, new_client(has_left=True)) for number in range(4)]
    ((_, data),) = member.raft.attempts[0]
    monkeypatch.setattr(proposals, "MAX_ABANDONED_BYTES", 2 * len(data))
    await asyncio.sleep(1.1 * SWEEP_SECONDS)
    assert [[*map(type, results)] for results in writes] == [[], [], [RaftInternal], [RaftInternal]]


@pytest.mark.parametrize("space", [0, 1, 5000])
@virtual
async def test_write_reserves_its_space_once_until_it_has_a_result(space):
    member = Member()
    member.write(1, new_client(), space=space, last_sweep=2)
    for event in ("election", "first entry", "rejection"):
        happen(event, member)
    await asyncio.sleep(SWEEP_SECONDS)
    _, data = member.raft.attempts[1][0]
    assert member.budget.in_flight == max(space, len(data) + 600)
    await asyncio.sleep(1)
    assert member.budget.in_flight == 0


@virtual
async def test_only_a_clients_write_that_needs_more_space_than_is_free_waits():
    for free, space, client in product((-1, 0, 1, 2), (0, 1, 2), (None, new_client())):
        member = Member()
        member.write(1, space=QUOTA - free)
        member.write(2, client, space=space)
        waits = client is not None and space > max(free, 0)
        assert (2 not in member.raft.attempts, member.pending.count) == (waits, 2)


@virtual
async def test_held_write_starts_once_a_reader_has_released_its_history():
    member = Member()
    member.state.history_size = 1 << 30
    member.budget.update()
    # Waiting costs a v3 client nothing, even if its budget is overdrawn.
    results = member.write(1, new_client(budget_bytes=-1), space=1)
    await asyncio.sleep(1)
    assert (results, member.raft.attempts) == ([], {})
    member.state.history_size = 0
    await asyncio.sleep(1.1 * SWEEP_SECONDS)
    assert len(member.raft.attempts[1]) == 1


@pytest.mark.sampled
@virtual
async def test_stop_fails_every_request_once_and_leaves_no_timer():
    member, requests = Member(), []
    for leader in (LEADER, 0):
        member.set_leader(leader)
        requests += [member.write(), member.write(kind=CONFIG), member.read()]
        requests += [member.write(1, new_client(), space=QUOTA)]
        await asyncio.sleep(1)
    for event in ("rejection", "election", "rejection"):
        happen(event, member)
    member.pending.stop()
    for cause in ("failed", "stopped"):
        member.pending.end(cause)
    assert member.pending.count == 0
    requests += [member.write(), member.write(kind=CONFIG), member.read()]
    remains = weakref.ref(member.pending.slow)
    del member
    await asyncio.sleep(0.001)
    gc.collect()
    assert ({error.cause for (error,) in requests}, remains()) == ({"failed"}, None)
