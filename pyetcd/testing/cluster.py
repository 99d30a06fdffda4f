"""A cluster of etcd servers in this process."""

import threading
from collections.abc import Iterable
from contextlib import ExitStack
from random import Random
from typing import Final
from unittest import SkipTest

from pyetcd.base.system import real_time as time
from pyetcd.protocol.majority import is_majority
from pyetcd.testing.certificates import certificates
from pyetcd.testing.executable import Executable
from pyetcd.testing.in_process import InProcess
from pyetcd.testing.lease_holders import LeaseHolders
from pyetcd.testing.link import ClientLink
from pyetcd.testing.network import Clock, Network, Port
from pyetcd.testing.server import Backend, Server
from pyetcd.testing.startable import Startable
from pyetcd.testing.thread import sleep

# Raft timeouts: short enough for quick failover tests, but tolerant of late heartbeats under load
_HEARTBEAT_MILLISECONDS: Final = 50
_ELECTION_MILLISECONDS: Final = 500
_POLL_SECONDS: Final = 0.002
# The minimum and maximum time between two injected leader changes.
_TERM_SECONDS: Final = (0.1, 0.5)


class Cluster(Startable):
    """A cluster of etcd test servers that communicate over real sockets.

        with Cluster(3) as cluster:
            connect(cluster.endpoints)
            cluster.leader.kill()

    `async with` works too.
    """

    def __init__(self, size: int = 3, *flags: str, tls: bool = False, command: str = "") -> None:
        """Create `size` members without starting them; see `Server` for the other arguments."""
        if tls:
            flags += (*certificates().flags,)
        self._network = Network()
        self._clock = Clock()
        self._holders = LeaseHolders()
        self._peer_ports = [Port() for _ in range(size)]
        urls = [f"http://{port.address}" for port in self._peer_ports]
        cluster = ",".join(f"etcd{number}={url}" for number, url in enumerate(urls))
        common = [
            f"--initial-cluster={cluster}",
            f"--heartbeat-interval={_HEARTBEAT_MILLISECONDS}",
            f"--election-timeout={_ELECTION_MILLISECONDS}",
            *flags,
        ]
        self._command = command
        self._leader_changes: threading.Thread | None = None
        self._faults_ended = threading.Event()
        self.members: list[Server] = []
        """All members, including stopped ones, named `etcd0`, `etcd1` and so on."""
        self._backends: list[Backend] = []
        # Each member's view of the membership after the first start
        self._first_memberships: list[object] = []
        for number, url in enumerate(urls):
            own = [f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}"]
            self._backends.append(self._make_member(f"etcd{number}", own + common))
            self.members.append(Server(backend=self._backends[-1]))

    def _make_member(self, name: str, flags: list[str]) -> Backend:
        if self._command:
            return Executable(self._command, name, flags)
        return InProcess(name, flags, self._clock, self._network, self._holders)

    @property
    def endpoints(self) -> list[str]:
        """The client URLs of all members."""
        return [member.url for member in self.members]

    def link(self) -> ClientLink:
        """Return dedicated endpoints for one client, so that a test can crash it or cut it off."""
        return ClientLink(member._link_target() for member in self.members)

    def start(self) -> None:
        """Start all stopped members, and wait until they serve requests."""
        for member in self.members:
            if not member.is_running:
                member.start()
        # The first round waits for each member to publish its URLs, the second for all to see them.
        self._catch_up()
        self._catch_up()
        self._first_memberships = self._first_memberships or self._memberships()

    def close(self) -> None:
        """Stop all members and delete their data.

        If a member has crashed, this raises the exception that caused the crash.
        """
        with ExitStack() as closing:
            for port in self._peer_ports:
                closing.callback(port.close)
            for member in self.members:
                closing.callback(member.close)
            closing.callback(self.end_faults)
            self._warn_of_unused_fault()

    def _warn_of_unused_fault(self) -> None:
        for member in self.members:
            member._warn_of_unused_fault()

    # -------------------------------------------------------------------------------- leadership

    @property
    def leader(self) -> Server:
        """The current leader. Waits for an election if there is none."""
        return self.wait_leader()

    @property
    def followers(self) -> list[Server]:
        """The running members other than the leader."""
        leader = self.leader
        return [member for member in self._answering() if member is not leader]

    def wait_leader(self, seconds: float = 20) -> Server:
        """Wait until a quorum follows one leader, and return that leader. Raises TimeoutError."""
        deadline = time.monotonic() + seconds
        while (leader := self._find_leader()) is None:
            if time.monotonic() > deadline:
                raise TimeoutError(f"the cluster has no leader after {seconds:g} s")
            sleep(_POLL_SECONDS)
        return leader

    def _find_leader(self) -> Server | None:
        answering = self._answering()
        for leader in answering:
            followers = [
                member
                for member in answering
                if member.leader_id == leader.member_id
                and self._network.connects(member.member_id, leader.member_id)
            ]
            if leader in followers and is_majority(len(followers), len(self.members)):
                return leader
        return None

    def _catch_up(self) -> None:
        """Wait until every member that can reach the leader has caught up with it."""
        leader = self.leader
        for member in self._answering():
            if self._network.connects(member.member_id, leader.member_id):
                member.catch_up()

    def _answering(self) -> list[Server]:
        return [member for member in self.members if member.is_running and not member.is_paused]

    # ------------------------------------------------------------------------------ test controls

    def partition(self, *groups: Iterable[int]) -> None:
        """Partition the network into groups of members, as in `partition([0], [1, 2])`.

        The numbers are indexes into `members`. Members that are not listed form one more group.
        """
        self._check_in_process("partitioned")
        self._network.partition(
            [[self.members[number].member_id for number in group] for group in groups]
        )

    def heal(self) -> None:
        """Remove all network partitions."""
        self._network.partition([])

    def inject_faults(self, seed: int) -> None:
        """Randomly delay or drop responses and change the leader, using the given seed.

        Call this method before connecting: responses are only affected on separate URLs, which
        `endpoints` returns until `end_faults` is called.
        """
        for number, member in enumerate(self.members):
            member.inject_faults(seed + number)
        self._faults_ended.clear()
        self._leader_changes = threading.Thread(
            target=self._change_leaders, args=[Random(seed)], name="etcd leader changes"
        )
        self._leader_changes.start()

    def end_faults(self) -> None:
        """Cancel the effects of `inject_faults` and `disturb_next_write`."""
        if self._leader_changes is not None:
            self._faults_ended.set()
            self._leader_changes.join()
            self._leader_changes = None
        for member in self.members:
            member.end_faults()

    def reset(self) -> None:
        """Delete all keys, leases, users and added members, and cancel all watches.

        Afterwards, all members are running and connected, all links are healed, and revisions
        start again from the beginning.
        """
        self.heal()
        for member in self.members:
            member._heal_links()
            if member.is_paused:
                member.resume()
        if self._command or self._memberships() != self._first_memberships:
            for member, backend in zip(self.members, self._backends, strict=True):
                if member.is_running:
                    member.kill()
                backend.erase()
            self.start()
        else:
            self.start()
            self.leader.reset()
            self._catch_up()
        for member in self.members:
            member._set_password("")

    def _memberships(self) -> list[object]:
        return [backend.membership() for backend in self._backends]

    def advance(self, seconds: float, *, keep_alive: bool = False) -> None:
        """Advance the clock for leases and TTLs on all members; see `Server.advance`."""
        self.leader.advance(seconds, keep_alive=keep_alive)
        self._catch_up()

    def _check_in_process(self, action: str) -> None:
        """Skip the test if the cluster runs real etcd, which does not support `action`."""
        if self._command:
            raise SkipTest(f"only in-process clusters can be {action}")

    def _change_leaders(self, random: Random) -> None:
        """Keep transferring leadership to random members until `end_faults` is called."""
        while not self._faults_ended.wait(random.uniform(*_TERM_SECONDS)):
            leader = self._find_leader()
            successors = [member for member in self._answering() if member is not leader]
            if leader is not None and successors:
                try:
                    leader.transfer_leadership(random.choice(successors))
                except RuntimeError:
                    pass  # The test stopped the leader or its successor.
