"""One simulated member: the real server and API, without sockets.

`SimulatedMember` is the counterpart of `pyetcd.member.RunningMember`, and has the same components.
It also serves as the state machine for a `raft.sim` process.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import accumulate, count
from typing import Final, NoReturn, Protocol, cast

from pyetcd.base.passwords import Requester
from pyetcd.config import AUTO, Config, parse
from pyetcd.member import Environment, bootstrap
from pyetcd.member.assembly import Host, assemble
from pyetcd.server.cluster.membership import Member
from pyetcd.server.cluster.peer_pages import Unreachable
from pyetcd.server.commands import decode
from pyetcd.server.interfaces import Peers, RaftNode
from pyetcd.server.server import MemberServer
from pyetcd.server.startup.identity import Identity
from raft import NORMAL, ConfigChange, Configuration, Entry, Rejected, SnapshotMeta
from raft.sim import MILLISECOND, SECOND, Process, Unsafe, World
from scripts.sim.fingerprint import Fingerprint
from scripts.sim.loop import ProcessLoop, running
from scripts.sim.network.link import Link
from scripts.sim.network.wire import Call
from scripts.sim.node import Directory, SimulatedNode, SimulatedPeers
from scripts.sim.options import Load
from scripts.sim.records.v2 import History
from scripts.sim.records.v2_rights import Rights, hash_of
from scripts.sim.records.v3 import V3History

CLUSTER_ID: Final = 0xC1
# The wall-clock time at which simulations start, in nanoseconds since 1970
_EPOCH: Final = 1_453_748_462_000_000_000
_NANOSECONDS: Final = 1_000_000_000
_HASHING_US: Final = 3 * MILLISECOND
# The mean simulated duration of a unit of work, such as sending a response
_WORK_SECONDS: Final = 0.001
# Class name suffixes that identify the v2 and v3 commands for changing users and roles
_AUTH_NAMES: Final = ("Auth", "Password", "Permission", "Role", "Token", "User")


async def _unreachable(*_: object) -> NoReturn:
    raise Unreachable("the simulated network carries only Raft's messages")


_NO_NETWORK: Final = bootstrap.Network(_unreachable, _unreachable, _unreachable)


@dataclass(slots=True)
class WallClock:
    """The wall clock of one machine: virtual time plus an offset that models skew and jumps."""

    world: World
    # How far this clock is ahead of the true time, in nanoseconds.
    offset: int = 0

    def now(self) -> int:
        """Return nanoseconds since the epoch."""
        return _EPOCH + self.world.clock.now * (_NANOSECONDS // SECOND) + self.offset

    def jump(self, nanoseconds: int) -> None:
        self.offset += nanoseconds


class Surroundings(Protocol):
    """What the members of a simulation share, and the checkers that they report to."""

    world: World
    load: Load
    directory: Directory
    clocks: dict[int, WallClock]
    # Every member that has ever been added, by ID.
    known: dict[int, Member]
    history: History
    v3_history: V3History

    def added(self, member: Member) -> None:
        """Start a member that was added."""

    def retire(self, server_id: int) -> None:
        """Shut down a member that was removed."""


class SimulatedMember:
    """A running member. Implements `raft.sim.Machine`."""

    def __init__(self, etcd: Surroundings, process: Process) -> None:
        self.process = process
        self.clock = clock = etcd.clocks[process.server_id]
        self._etcd = etcd
        world = etcd.world
        self._crash: BaseException | None = None
        # The commit index when this member started. The member must never serve an older state.
        self._first_answer_index = world.facts.last_committed
        # The open connections, oldest first. The dict serves as an ordered set.
        self._links: dict[Link, None] = {}
        # mypy considers ProcessLoop abstract, since it implements only what the server needs.
        loop = ProcessLoop(world, process)  # type: ignore[abstract]

        def connect(server: MemberServer) -> tuple[Peers, RaftNode]:
            peers = SimulatedPeers(process, etcd.directory, server)
            etcd.directory.running[process.server_id] = (peers, loop.time())
            return peers, SimulatedNode(process, server)

        server_id = process.server_id
        # Time the member's work with a fake clock that advances by seeded random steps. Timings
        # affect the order of responses, so a real clock would make runs irreproducible.
        random = world.stream(f"work {server_id} {world.clock.now}")
        times = accumulate(random.expovariate(1 / _WORK_SECONDS) for _ in count())
        environment = Environment(
            rng=world.stream(f"requests {server_id} {world.clock.now}"),
            wall_clock=clock.now,
            work_clock=partial(next, times),
        )
        members = tuple(etcd.known.values())
        host = Host(
            Identity(server_id, CLUSTER_ID, f"m{server_id:x}", "", False, members),
            process.recovered,
            connect,
            _NO_NETWORK,
            SlowPasswords(process),
            self._crashed,
            partial(etcd.retire, server_id),
            on_crash=self._crashed,
        )
        with running(loop):
            # A simulated process only ever crashes, so nothing unwinds the stack.
            parts = assemble(_config(etcd, server_id), host, environment, AsyncExitStack())
            self._listener = parts.listeners.clients
            # Run the coroutine by hand. Without sockets, it only starts timers and never suspends.
            with suppress(StopIteration):
                self._listener.start().send(None)
        self.server, self.state, self.v3_state = parts.server, parts.v2, parts.v3
        self.applier, self.v3_api = self.server.applier, parts.v3_api
        self.metrics = parts.metrics
        etcd.v3_history.observe(self.v3_state.store)
        if etcd.load.connection_bytes:
            self._listener.budget.limit = etcd.load.connection_bytes
        self._fingerprint = Fingerprint(self.applier, self.state, self.v3_state)
        process.check_proposal = self.applier.check_proposal
        process.on_end = self._ended
        loop.call_soon(parts.start)
        loop.call_soon(parts.start_upkeep)

    @property
    def has_reservations(self) -> bool:
        budget = self._listener.budget
        return bool(budget.queue or budget.collectors)

    @property
    def etcd_index(self) -> int:
        return self.state.store.index

    # ------------------------------------------------------------------------------- clients

    def accept(self, link: Link) -> None:
        """Accept a connection after the network delay, unless this member has exited."""
        protocol = cast(asyncio.Protocol, self._listener.connect())
        self._links[link] = None
        link.connect(self.process, protocol, partial(self._links.pop, link))
        if self.process.ended:
            link.abort()

    def open(self, call: Call, data: bytes) -> None:
        """Accept `call` as a new connection, and send the HTTP/1.1 request `data` over it."""
        call.on_success = self._check_caught_up
        self.accept(call)
        call.send(data)

    def _check_caught_up(self) -> None:
        if self.applier.raft_index < self._first_answer_index:
            raise Unsafe(
                f"{self.process.server_id:x} answers a client at {self.applier.raft_index}, but"
                f" {self._first_answer_index} was committed when it started"
            )

    def _ended(self) -> None:
        self._etcd.directory.running.pop(self.process.server_id, None)
        for link in self._links:
            link.abort()

    def _crashed(self, error: BaseException) -> None:
        self._crash = error
        self.process.later(0, self._die)

    def _die(self) -> None:
        assert self._crash is not None, "nothing has crashed"
        raise self._crash

    # ------------------------------------------------------------------ raft's state machine

    def apply(self, entries: list[Entry]) -> None:
        """Apply entries, splitting them after each auth command so checkers see every change."""
        first = 0
        for position, entry in enumerate(entries, start=1):
            if _changes_auth(entry):
                self._apply(entries[first:position])
                first = position
        if first < len(entries):
            self._apply(entries[first:])

    def _apply(self, entries: list[Entry]) -> None:
        revision = self.state.auth.revision
        while entries:
            entries = entries[self.applier.apply(entries) :]
        has_changed = self.state.auth.revision != revision
        self._learn(Rights.of(self.state.auth) if has_changed else None)
        v3_rights = self._etcd.v3_history.rights
        v3_rights.learn(self.applier.raft_index, self.v3_state.store.revision, self.v3_state.auth)

    def apply_config(self, entry: Entry, change: ConfigChange) -> bool:
        before = set(self.applier.cluster.members)
        is_valid = self.applier.apply_config(entry, change)
        for member in self.applier.cluster.in_order():
            if member.id not in before:
                self._etcd.added(member)
        self._learn(None)
        return is_valid

    def configured(self, configuration: Configuration) -> None:
        self.applier.configured(configuration)

    def capture(self) -> Iterator[bytes]:
        return self.applier.capture()

    def restore(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> None:
        self.applier.restore(meta, chunks)
        self._fingerprint.restored()

    def reject(self, rejected: Rejected) -> None:
        self.applier.reject(rejected)

    def fingerprint(self) -> int:
        return self._fingerprint.take()

    def _learn(self, rights: Rights | None) -> None:
        self._etcd.history.learn(self.state.store, rights)


class SlowPasswords:
    """Replaces bcrypt with a cheap fake hash that takes a few milliseconds of virtual time."""

    def __init__(self, process: Process) -> None:
        self._process = process

    def hash(self, password: bytes, done: Callable[[str], None]) -> None:
        self._process.later(_HASHING_US, lambda: done(hash_of(password.decode())))

    def check(
        self, password: bytes, stored: str, requester: Requester, done: Callable[[bool], None]
    ) -> Callable[[], None]:
        is_wanted = [True]

        def tell() -> None:
            if is_wanted:
                done(hash_of(password.decode()) == stored)

        self._process.later(_HASHING_US, tell)
        return is_wanted.clear


def peer_url(number: int) -> str:
    return f"http://10.0.0.{number}:2380"


def _changes_auth(entry: Entry) -> bool:
    return entry.kind == NORMAL and type(decode(entry.data).command).__name__.endswith(_AUTH_NAMES)


def _config(etcd: Surroundings, server_id: int) -> Config:
    options = etcd.world.options
    arguments = ["-name", f"m{server_id:x}", "-data-dir", "/nowhere"]
    arguments += ["-advertise-client-urls", f"http://m{server_id:x}:2379"]
    arguments += ["-snapshot-count", str(etcd.load.snapshot_count)]
    tick_milliseconds = options.tick_us // MILLISECOND
    return replace(
        parse(arguments, {}),
        heartbeat_milliseconds=tick_milliseconds * options.heartbeat_ticks,
        election_milliseconds=tick_milliseconds * options.election_ticks,
        strict_reconfig_check=etcd.load.strict_reconfig_check,
        initial_cluster_state=AUTO if etcd.load.disk_loss_seconds else "new",
        watch_progress_seconds=0.5,
    )
