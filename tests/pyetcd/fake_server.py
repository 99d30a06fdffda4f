"""A server for HTTP handlers that records calls, and answers when the test says so."""

from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace

from pyetcd.base.parsers.urls import Urls
from pyetcd.base.scheduler import Scheduler
from pyetcd.server import serving
from pyetcd.server.cluster.membership import Member, Membership
from pyetcd.server.memory.budget import StateBudget
from pyetcd.server.requests.waiters import Client, Done
from pyetcd.server.server import ReadDone
from pyetcd.server.traffic import Traffic
from pyetcd.v2.store import Store
from pyetcd.v2.users import V2Auth
from raft import Status
from raft.transport import PeerStats

FIRST = Member(0xA, "first", ("http://127.0.0.1:7001",), ("http://127.0.0.1:4001",))
SECOND = Member(0xB, "second", ("http://127.0.0.1:7002",), ("http://127.0.0.1:4002",))
# Added but not started.
THIRD = Member(0xC, "", ("http://127.0.0.1:7003",))


class FakeTransport:
    """Has counters for each peer."""

    def __init__(self) -> None:
        self.peers: dict[int, PeerStats] = {}
        self.relays: dict[int, int] = {}

    @property
    def peer_ids(self) -> list[int]:
        return sorted(self.peers)

    def is_connected(self, peer_id: int) -> bool:
        return peer_id in self.peers

    def introduction(self, peer_id: int) -> str:
        return ""

    def relay_to(self, peer_id: int) -> int:
        return self.relays.get(peer_id, 0)

    def copy_of(self, peer_id: int) -> None:
        return None

    def stats(self, peer_id: int) -> PeerStats | None:
        return self.peers.get(peer_id)


@dataclass
class FakeCore:
    """Has the status that the test sets."""

    answer: Status
    disk_full: bool = False
    disk_stalled: bool = False
    awaits_disk: bool = False

    def status(self) -> Status:
        return self.answer


@dataclass
class FakeNode:
    """Has a core."""

    core: FakeCore
    # The `everywhere` argument of each request for probes
    probes: list[bool] = field(default_factory=list)

    def probe_disks(self, *, everywhere: bool = True) -> None:
        self.probes.append(everywhere)


@dataclass
class FakeServer:
    """The leader of a cluster of two members."""

    budget: StateBudget = field(default_factory=lambda: StateBudget(-1, [], float), kw_only=True)
    name: str = "first"
    member_id: int = FIRST.id
    cluster_id: int = 0xC1
    leader: int = FIRST.id
    is_leader: bool = True
    is_ready: bool = True
    # The reasons why it cannot serve
    unable: tuple[str, ...] = ()
    # Tests call handlers five seconds later.
    leader_since: float = 100.0
    started_at: int = 1_453_748_462_000_000_000
    wall_time: int = 1_453_748_472_500_000_000
    term: int = 3
    raft_index: int = 12
    members: tuple[Member, ...] = (SECOND, FIRST)
    store: Store = field(default_factory=Store)
    auth: V2Auth = field(default_factory=V2Auth)
    transport: FakeTransport = field(default_factory=FakeTransport)
    traffic: Traffic = field(default_factory=Traffic)
    # The calls so far, and the functions that wait for results.
    changes: list[tuple[str, int, Urls]] = field(default_factory=list)
    waiting: list[Done] = field(default_factory=list)
    readers: list[ReadDone] = field(default_factory=list)
    timers: list[tuple[float, Callable[[], object]]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.cluster = Membership(self.cluster_id, {member.id: member for member in self.members})
        status = Status(self.member_id, 3, self.leader, "leader", self.leader, 13, 12, 12, 0)
        self.node = FakeNode(FakeCore(status))
        self.applier = SimpleNamespace(states=[])
        self.scheduler = Scheduler(self.call_later, float)

    def reasons(self, selection: tuple[str, ...]) -> list[str]:
        return [reason for reason in selection if reason in self.unable]

    def explain(self, reason: str) -> str:
        return serving.TEXTS.get(reason, f"it is {reason}")

    def wall_clock(self) -> int:
        return self.wall_time

    def loop_time(self) -> float:
        return 105.0

    def timed(self, done, last_sweep=0):
        return lambda result: done(result, 0)

    def latest_cluster_time(self) -> int:
        return self.wall_time

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        self.timers.append((seconds, callback))

    def read_index(
        self, done: ReadDone, client: Client | None = None, request: object = None
    ) -> None:
        self.readers.append(done)

    def catch_up(self) -> None:
        """Confirm the reads so far."""
        readers, self.readers = self.readers, []
        for done in readers:
            done(None)

    @property
    def hooks(self) -> FakeServer:
        return self

    def check_full_disks(self, done: Callable[[bool], None]) -> None:
        done(serving.DISK_FULL in self.unable)

    def propose(
        self, command: object, done: Done, last_sweep: int = 0, client: object = None
    ) -> None:
        self.waiting.append(done)

    @property
    def member_changes(self) -> FakeServer:
        """This object also stands in for `MemberChanges`."""
        return self

    def add(self, peer_urls: Urls, done: Done, client: object = None) -> Member:
        assert client is not None, "the change could outlive its client"
        self.changes.append(("add", THIRD.id, peer_urls))
        self.waiting.append(done)
        return Member(THIRD.id, "", peer_urls)

    def remove(self, member: int, done: Done, client: object = None) -> None:
        assert client is not None, "the change could outlive its client"
        self.changes.append(("remove", member, ()))
        self.waiting.append(done)

    def update(self, member: int, peer_urls: Urls, done: Done, client: object = None) -> None:
        assert client is not None, "the change could outlive its client"
        self.changes.append(("update", member, peer_urls))
        self.waiting.append(done)
