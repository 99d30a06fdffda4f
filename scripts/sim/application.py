"""Runs a pyetcd cluster, with its clients and operators, as a `raft.sim` application.

It checks these properties in addition to Raft's:

1. Each response to a write contains exactly the event at its index, and each error is correct for
   the state at its index (`v2/request_checker.py`, `records/v2.py`). In the v3 API, each
   transaction that writes creates one revision, which is the same on all members
   (`records/v3.py`).
2. Writes, quorum reads and errors are linearizable. Local reads from one member never go back in
   time.
3. Each accepted request was permitted by the users and roles at that time, and each denied one
   was not (`records/v2_rights.py`, `records/v3_rights.py`).
4. A watcher receives every matching event exactly once and in order, even if it reads slowly or
   resumes on another member (`v2/watchers.py`, `v3/watchers.py`). That includes a watch which
   resumes from a compacted revision (`v3/idle_watches.py`).
5. No key or lease expires before its TTL has elapsed, and each expires soon afterwards if there is
   a leader (`v2/ttl_checker.py`).
6. A running member responds within the request timeout. It never serves state older than what had
   been committed when it started.
7. Whatever a v3 client decodes is correct, however it stalls, retries or disconnects. A stream is a
   gapless prefix of whole messages, and complete if its status is OK (`v3/protocols.py`,
   `v3/downloads.py`). A watch can resume from the revision in any header (`v3/watchers.py`). A key
   that is written once has version 1, and a write that fails with a retryable error is never
   applied (`v3/writer.py`).
8. A greedy client causes no errors or long waits for well-behaved clients, even those that share
   its connection (`v3/bystanders.py`).
9. At the end, all members have identical snapshots, and no watcher, proposal or reservation is
   left over.
"""

import sys
from collections.abc import Callable
from functools import partial
from itertools import count
from random import Random
from typing import Final

from pyetcd.member.bootstrap import first_entries
from pyetcd.server.cluster.membership import Member
from pyetcd.v2.store import Store
from raft import Entry as LogEntry
from raft.sim import MILLISECOND, SECOND, Outcome, Process, Say, SimulatedCluster, Unsafe, simulate
from raft.sim import World as RaftWorld
from scripts.sim.actor import Actor
from scripts.sim.lost_disks import LostDisks
from scripts.sim.member import SimulatedMember, WallClock, peer_url
from scripts.sim.network.link import do_nothing
from scripts.sim.network.wire import Answer, Call, Credential, json_request
from scripts.sim.node import Directory
from scripts.sim.options import Load, World
from scripts.sim.records.v3 import V3History
from scripts.sim.v2.auth_admin import PASSWORDS, ROOT, USERS, AuthAdmin
from scripts.sim.v2.clients import Client
from scripts.sim.v2.request_checker import Entry, RequestChecker, Session
from scripts.sim.v2.requests import KeyRequest
from scripts.sim.v2.watchers import V2Watcher
from scripts.sim.v3.idle_watches import Compactor
from scripts.sim.v3.load import V3Load
from scripts.sim.verdicts import VerdictCheck

_MAX_MEMBERS: Final = 5
_NANOSECONDS: Final = 1_000_000_000
# The maximum amount by which a wall clock jumps, forward or backward.
_JUMP_SECONDS: Final = 20.0
# How long an outage pauses all followers. It must exceed the request timeout.
_OUTAGE_US: Final = 9 * SECOND


class Etcd:
    """Runs pyetcd members and their clients in `raft.sim`. Implements its `Application`."""

    def __init__(self, load: Load, world: RaftWorld) -> None:
        self.checker = RequestChecker(world)
        self.history = self.checker.history
        self.v3_history = V3History(world)
        self.members: dict[int, SimulatedMember] = {}
        self.world = world
        self.load = load
        self._random = world.stream("etcd")
        self.directory = Directory()
        self.clocks: dict[int, WallClock] = {}
        self._machines = count(world.options.servers + 1)
        # Every member that has ever been added, by ID.
        self.known: dict[int, Member] = {}
        self._clients: list[Actor | Client | V2Watcher] = []
        self._is_calm = False

    # ------------------------------------------------------------------- raft.sim.Application

    def first_entries(self, voters: tuple[int, ...]) -> list[LogEntry]:
        for voter in voters:
            member = Member(voter, f"m{voter:x}", (peer_url(voter),))
            self.known[voter] = member
        return first_entries(self.known.values())

    def make_machine(self, process: Process) -> SimulatedMember:
        server_id = process.server_id
        if server_id not in self.clocks:
            skew = round(self.load.skew_seconds * _NANOSECONDS)
            self.clocks[server_id] = WallClock(self.world, self._random.randint(-skew, skew))
        member = self.members[server_id] = SimulatedMember(self, process)
        return member

    def start(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self.directory.blocked = cluster.network.blocked
        world, options = self.world, self.world.options
        credentials: tuple[Credential | None, ...] = (None,)
        if self.load.auth_seconds:
            credentials += tuple((user, word) for user in USERS for word in PASSWORDS)
            self._clients.append(
                AuthAdmin(world, self.checker, self._some_member, self.load.auth_seconds)
            )
        self._clients += [
            Client(world, self.checker, number, self._some_member, credentials)
            for number in range(options.clients)
        ]
        self._clients += [
            V2Watcher(world, self.checker, number, self._some_member)
            for number in range(self.load.watchers)
        ]
        self._v3_load = V3Load(world, self.load, self.v3_history, self._some_member)
        if self.load.idle_watches:
            self._clients.append(Compactor(world, self.v3_history, self._some_member))
        if self.load.outage_seconds:
            self._plan_outage()
        if self.load.jump_seconds:
            self._plan_jump()
        if self.load.disk_loss_seconds:
            LostDisks(world, cluster, self.members).plan(self.load.disk_loss_seconds)

    def heal(self) -> None:
        """Stop injecting clock jumps, follower outages and client faults."""
        self._v3_load.heal()
        self._is_calm = True

    def stop(self) -> None:
        for client in self._clients:
            client.stop()
        self._v3_load.stop()

    def unrest(self, leader: Process) -> str:
        server = self.members[leader.server_id].server
        for member in server.cluster.in_order():
            if not member.is_started:
                return f"{member.id:x} has not published itself"
        if server.cluster.version is None:
            return "the version is not known"
        if overdue := self.checker.find_overdue():
            return f"{overdue} has not expired"
        leases = self.members[leader.server_id].v3_state.store.leases
        if overdue := self.v3_history.find_overdue(lease.id for lease in leases):
            return f"{overdue} has not expired"
        for server_id in leader.core.configuration.servers:
            # Wait for proposals with an unknown outcome, which stay pending until they time out.
            server = self.members[server_id].server
            if server.pending.count:
                return f"{server_id:x} still has proposals"
            running = self.members[server_id]
            if running.v3_state.store.reader_count or running.state.store.pins.active:
                return f"{server_id:x} still has pins, but all clients have left"
            if not server.is_published:
                return f"{server_id:x} does not know that it has published itself"
        return self._v3_load.unrest(leader.core.configuration.servers)

    def probe(self, process: Process) -> Probe:
        return Probe(self.world, self.checker, self.members[process.server_id])

    def verify(self, leader: Process) -> None:
        for member in self.members.values():
            # Finish pending compactions; otherwise, equal states could be encoded differently.
            store = member.v3_state.store
            store.discard(sys.maxsize)
            # The summaries of the compacted deletions need not be equal.
            store.deletions.forget_before(store.compact_revision)
        own = self.members[leader.server_id]
        state = list(own.capture())
        for server_id in leader.core.configuration.servers:
            member = self.members[server_id]
            member.state.store.check()
            self.v3_history.verify(member.v3_state.store)
            member.server.cluster.check()
            member.state.auth.check()
            if list(member.capture()) != state:
                raise Unsafe(f"the snapshots of {server_id:x} and {leader.server_id:x} differ")
            # Allow for the one v3 watcher that `V3History` keeps on each member.
            if member.state.store.watcher_count or member.v3_state.store.watcher_count > 1:
                raise Unsafe(f"{server_id:x} still has watchers, but all clients have left")
            if member.server.pending.count:
                raise Unsafe(f"{server_id:x} still has proposals")
            if member.has_reservations:
                raise Unsafe(f"{server_id:x} still has memory reserved for responses")
        self.v3_history.require_complete()
        self._verify_store(own.state.store)
        self.checker.check_registers()
        if self.load.checks_verdict:
            check = VerdictCheck(self.world, self.members, self._cluster)
            check.run_random(self.world.stream("verdicts"))

    def _verify_store(self, store: Store) -> None:
        history = self.checker.history
        if store.index != history.last_index:
            raise Unsafe(f"the store is at {store.index}, history at {history.last_index}")
        values = {node.path: node.value for node in store.nodes() if node.value is not None}
        expected = {key: version.value for key, version in history.present.items()}
        if values != expected:
            raise Unsafe(f"the store holds {values}, by its history {expected}")
        captured = list(store.capture().encode())
        if list(Store.restore(captured).capture().encode()) != captured:
            raise Unsafe("a restored snapshot differs from the original")

    # ------------------------------------------------------------------------------ operators

    def change(self, process: Process, rng: Random) -> None:
        """Make a random membership change: add, promote or remove a member, or change its URL."""
        members = self.members[process.server_id].server.cluster.in_order()
        if not members:
            return  # This member has just joined and has no member list yet.
        if self.load.learners and rng.random() < 0.5:
            self._change_learners(process, members)
            return
        is_small = len(members) < _MAX_MEMBERS
        match rng.randrange(3):
            case 0 if is_small:
                url = peer_url(next(self._machines))
                self._ask(process, "POST", "", f'{{"peerURLs":["{url}"]}}')
            case 1 if len(members) > 1:
                self._remove(process, rng.choice(members).id)
            case _:
                url = peer_url(next(self._machines))
                member = rng.choice(members)
                self._ask(process, "PUT", f"/{member.id:x}", f'{{"peerURLs":["{url}"]}}')

    def _change_learners(self, process: Process, members: list[Member]) -> None:
        server = self.members[process.server_id].server
        learner = next((member.id for member in members if member.is_learner), 0)
        url = peer_url(next(self._machines))

        def change() -> None:
            if learner:
                server.member_changes.promote(learner, done)
            else:
                server.member_changes.add((url,), done, is_learner=True)

        def done(result: object) -> None:
            self.world.count(f"changes of learners: {type(result).__name__}")

        if learner or len(members) < _MAX_MEMBERS:
            self.world.trace(f"operator changes learner {learner:x} through {server.member_id:x}")
            process.later(self._random.randrange(3 * MILLISECOND), change)

    def remove(self, process: Process, server_id: int) -> None:
        self._remove(process, server_id)

    def _remove(self, process: Process, server_id: int) -> None:
        """Remove a member, provided that a quorum of the remaining voters has intact disks."""
        configuration = self.world.facts.configuration
        servers = self._cluster.servers
        stay = [voter for voter in configuration.voters if voter != server_id]
        lost = [
            voter
            for voter in stay
            if voter in servers and (servers[voter].is_gone or servers[voter].is_spoiled)
        ]
        if stay and 2 * len(lost) < len(stay):
            self._ask(process, "DELETE", f"/{server_id:x}", "")

    def _ask(self, process: Process, method: str, page: str, body: str) -> None:
        def answered(answer: Answer) -> None:
            self.world.count(f"changes of members answered {answer.status}")
            if answer.status not in (201, 204, 401, 404, 409, 410, 500):
                raise Unsafe(f"{method} {page} {body} is answered {answer}")

        delay = self._random.randrange(3 * MILLISECOND)
        call = Call(self.world, delay, on_answer=answered, on_lost=do_nothing)
        self.world.trace(f"operator asks {process.server_id:x} {method} {page} {body}")
        target = f"/v2/members{page}"
        self.members[process.server_id].open(call, json_request(method, target, body, ROOT))

    def added(self, member: Member) -> None:
        """Start a newly added member after a random delay. Repeated calls are ignored."""
        if member.id not in self.known:
            self.known[member.id] = member
            delay = self._random.randrange(SECOND)
            self.world.clock.after(delay, partial(self._cluster.join, member.id))

    def retire(self, server_id: int) -> None:
        """Shut down a member that was removed."""
        self.world.count("members retired")
        self._cluster.servers[server_id].retire()

    # --------------------------------------------------------------------------------- helpers

    def _some_member(self) -> SimulatedMember | None:
        running = self._cluster.running()
        return self.members[self._random.choice(running).server_id] if running else None

    def _plan_outage(self) -> None:
        delay = self._random.expovariate(1 / self.load.outage_seconds)
        self.world.clock.after(round(delay * SECOND), self._pause_followers)

    def _pause_followers(self) -> None:
        """Pause all followers, so that writes time out but may still be committed later."""
        if self._is_calm:
            return
        self.world.trace("all followers pause")
        self.world.count("outages")
        leader = self._cluster.leader()
        for process in self._cluster.running():
            if process is not leader:
                process.pause(_OUTAGE_US)
        self.world.clock.after(_OUTAGE_US, self._plan_outage)

    def _plan_jump(self) -> None:
        delay = self._random.expovariate(1 / self.load.jump_seconds)
        self.world.clock.after(round(delay * SECOND), self._jump)

    def _jump(self) -> None:
        if self._is_calm:
            return
        server_id = self._random.choice(sorted(self.clocks))
        seconds = self._random.uniform(-_JUMP_SECONDS, _JUMP_SECONDS)
        self.clocks[server_id].jump(round(seconds * _NANOSECONDS))
        self.world.trace(f"the clock of {server_id:x} jumps by {seconds:.3f} s")
        self.world.count("clock jumps")
        self._plan_jump()


class Probe:
    """Checks that a member responds to a write and a quorum read."""

    def __init__(self, world: RaftWorld, checker: RequestChecker, member: SimulatedMember) -> None:
        self.process = member.process
        self._answered = 0
        self._checker = checker
        session = Session(member)
        key = f"/p/{member.process.server_id:x}"
        for request in (
            KeyRequest("PUT", key, {"value": checker.new_value()}, ROOT),
            KeyRequest("GET", "/p", {"quorum": "true", "recursive": "true"}, ROOT),
        ):
            entry = checker.ask(request, session)
            on_answer: Callable[[Answer], None] = partial(self._check_answer, entry)
            call = Call(world, 0, on_answer=on_answer, on_lost=do_nothing)
            member.open(call, request.encode())

    @property
    def is_answered(self) -> bool:
        return self._answered == 2

    def _check_answer(self, entry: Entry, answer: Answer) -> None:
        if self._checker.answer(entry, answer) != "not answered":
            self._answered += 1


def simulate_world(world: World, say: Say | None = None) -> Outcome:
    return simulate(world.options, say, partial(Etcd, world.load))
