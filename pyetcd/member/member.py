"""Assembles, starts and stops the components of one member.

Begin with `RunningMember.start`, which checks the configuration, binds the ports, opens the data
directory and starts the components. Nothing is written until the flags are validated.
"""

import asyncio
import logging
import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from socket import socket
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

import raft
from pyetcd.audit.applied import MEMBER_COMMANDS, member_targets, record_applied
from pyetcd.audit.log import AuditLog
from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.parsers.urls import Urls, is_loopback, is_secure
from pyetcd.base.system import real_time as time
from pyetcd.config import AUTO, Config
from pyetcd.http.tls_port import PeerNetwork
from pyetcd.member import bootstrap
from pyetcd.member.bootstrap import (
    Identity,
    Start,
    SuccessionWatch,
    WaitingPorts,
    needs_conversion,
)
from pyetcd.member.bootstrap.branch_start import BranchStart
from pyetcd.member.bootstrap.legacy_ports import without_busy_legacy_ports
from pyetcd.member.bootstrap.without_data import Waiting
from pyetcd.member.initial_root import InitialRoot, has_only_initial_root, locking_commands
from pyetcd.member.known_users import KnownUsers
from pyetcd.member.listeners import BoundPorts, Listeners
from pyetcd.monitoring.certificates import certificate_metrics
from pyetcd.monitoring.full_disks import FullDisks
from pyetcd.monitoring.metric import Metric, counters, gauge
from pyetcd.moved import logger_name
from pyetcd.server.apply import ApiState
from pyetcd.server.cluster.cluster_version import ANNOUNCEMENT
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.interfaces import Peers, RaftNode
from pyetcd.server.leadership.leader_priority import introduce
from pyetcd.server.memory_guard import MemoryGuard
from pyetcd.server.peer_events import PeerEvents
from pyetcd.server.server import MemberServer
from pyetcd.server.traffic import CountedTransport
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.orphaned_alarms import clear_orphaned_alarms
from pyetcd.v3.services.tokens import check_keys
from pyetcd.v3.transport.call import Methods
from raft.transport import Network, Transport, Tuning
from raft.transport.handshake import Hello

if TYPE_CHECKING:
    from pyetcd.backup.archive.schedule import ScheduledBackups

log = logging.getLogger(logger_name(__name__))

# Having several ticks per heartbeat allows more distinct election timeouts, reducing split votes.
TICKS_PER_HEARTBEAT: Final = 4
# How long a stopping member waits for the results of requests in flight.
GRACE_SECONDS: Final = 1.0
# How often to check whether a killed process has released the data directory.
LOCK_SECONDS: Final = 0.05
# Startup logs a message before replaying this many entries or bytes, which can take seconds.
MANY_ENTRIES: Final = 5_000
MANY_BYTES: Final = 4 * 1024**2
# The limit on the total size of old snapshots. Large ones are not worth keeping: falling back to
# one requires all later log entries, which by default have already been deleted.
MAX_OLD_SNAPSHOT_BYTES: Final = 128 * 1024**2

Die = Callable[[BaseException], None]
T = TypeVar("T")


class _Certificates(NamedTuple):
    clients: Certificates
    peers: Certificates


def _unchanged(wrapped: T) -> T:
    return wrapped


def _states(v2: V2State, v3: V3State) -> list[ApiState]:
    return [v2, v3]


class Environment(NamedTuple):
    """The dependencies of a member that callers such as `pyetcd.testing` can replace."""

    # The simulated files of an in-memory member, or None to start with no data
    files: raft.MemoryFiles | None = None
    # A monotonic clock in nanoseconds, which drives cluster time
    clock: Callable[[], int] = time.monotonic_ns
    # Wraps the connections to the other members.
    wrap_transport: Callable[[raft.Transport], raft.Transport] = _unchanged
    # Wraps the methods that clients of the v3 API call.
    wrap_methods: Callable[[Methods], Methods] = _unchanged
    # Builds the list of state machines. Tests override this to add their own.
    states: Callable[[V2State, V3State], list[ApiState]] = _states
    # The container's memory limit, or a function that reads it. None turns off `MemoryGuard`, for a
    # member that shares its process with other code.
    memory_limit: int | Callable[[], int | None] | None = None
    # The networks for peer traffic and for bootstrap requests, or None to use real sockets
    peer_network: Network | None = None
    bootstrap_network: bootstrap.Network | None = None
    # Hooks to adjust the storage configuration and the machine-dependent arguments of `raft.Node`
    wrap_storage: Callable[[raft.StorageConfig], raft.StorageConfig] = _unchanged
    create_node: Callable[..., raft.Node] = raft.Node
    rng: random.Random = random.SystemRandom()
    # Returns Unix time in nanoseconds. None uses the system clock.
    wall_clock: Callable[[], int] | None = None
    # Called when a member in `auto` mode is waiting for the rest of a new cluster to start.
    on_first_start: Callable[[], None] = lambda: None
    # Returns the machine's memory, or None to ignore it. Used only together with `memory_limit`.
    machine_memory: Callable[[], int | None] = lambda: None
    # Returns the seconds by which work is divided into time slices.
    work_clock: Callable[[], float] = time.perf_counter
    # Called at each stage of the start, with a function that says what the member is waiting for.
    on_stage: Callable[[Callable[[], str]], None] = lambda explain: None


PRODUCTION: Final = Environment()


class RunningMember:
    """One running member of a cluster."""

    def __init__(
        self,
        config: Config,
        identity: Identity,
        disk: raft.DiskStorage,
        recovered: raft.Recovered,
        certificates: _Certificates,
        die: Die,
        on_removed: Callable[[], None],
        environment: Environment,
        network: bootstrap.Network,
        is_new: bool = False,
    ) -> None:
        """Create the components without starting them. Use `RunningMember.start` instead."""
        own = identity.member_as_of(config)
        self._certificates = certificates
        self._die = die
        self._loop = asyncio.get_running_loop()
        # A future that fails with the first error from the disk or the replicated state.
        self._failure: asyncio.Future[None] = self._loop.create_future()

        def connect(server: MemberServer) -> tuple[Peers, RaftNode]:
            self._transport = Transport(
                identity.member_id,
                identity.cluster_id,
                events=PeerEvents(server),
                files=disk,
                random=random.Random(environment.rng.getrandbits(128)),
                peer_urls=own.peer_urls,
                server_version=introduce(config.leader_priority) + ANNOUNCEMENT,
                tuning=Tuning.for_election_timeout(config.election_milliseconds / 1000),
                server_tls=certificates.peers.server,
                client_tls=certificates.peers.client,
                answer_question=lambda refusal: server.replacements.answer(
                    refusal.text, refusal.sender
                ),
                on_other_cluster=self._on_other_cluster,
                network=environment.peer_network or PeerNetwork(certificates.peers),
            )
            self._node = environment.create_node(
                _core_config(config, identity.member_id),
                recovered,
                disk,
                CountedTransport(environment.wrap_transport(self._transport), server.traffic),
                server.applier,
                rng=random.Random(environment.rng.getrandbits(128)),
                on_failure=self._fail,
                on_leadership=server.on_leadership,
                check_proposal=server.applier.check_proposal,
                clock=environment.clock,
                catch_up_entries=config.catch_up_entries,
            )
            return self._transport, self._node

        v2, v3 = V2State(), V3State()
        self.server = MemberServer(
            config,
            identity.member_id,
            own.name,
            Membership(identity.cluster_id),
            environment.states(v2, v3),
            connect,
            known_members=identity.members,
            wall_clock=environment.wall_clock or time.time_ns,
            first_request=environment.rng.getrandbits(48),
            on_removed=lambda: self._leave(on_removed),
        )
        self.server.scheduler.clock = self.server.applier.clock = environment.work_clock
        self._v3 = v3
        self._succession: SuccessionWatch | None = None
        if config.initial_cluster_state == AUTO:
            self._succession = SuccessionWatch(
                self.server,
                identity,
                disk,
                network,
                has_client_data=lambda: _has_client_data(v2, v3),
                fail=self._fail,
            )
        # Each new leader appends an entry in its own term, so an entry with a term above
        # `first_term` shows that a leader was elected.
        first_term = recovered.snapshot.term if recovered.snapshot is not None else 1
        has_seen_leader = any(entry.term > first_term for entry in recovered.entries)
        self._may_be_founder = not identity.joined and not has_seen_leader
        self._backups = _scheduled_backups(config, self.server, v3)
        self._full_disks = FullDisks(self.server, network.get)
        self.server.check_full_disks = self._full_disks.check
        self._branch = branch = BranchStart(self.server, _auto_restore(config), network.get)
        # The saved commit index can lag behind what was applied, which only repeats some records.
        self._audit = AuditLog(config.audit, own.name, recovered.hard_state.commit)
        record_applied(self.server, self._audit, "Cluster", MEMBER_COMMANDS, member_targets)
        users = KnownUsers(self.server, v3.auth, recovered, may_be_founder=self._may_be_founder)
        self._listeners = Listeners(
            config,
            self.server,
            v2,
            v3,
            self._metrics,
            environment.wrap_methods,
            network.get,
            branch,
            self._audit,
            users.are_usable,
        )
        root = InitialRoot(self.server, v2.auth, v3.auth, self._listeners.passwords, is_new=is_new)
        self.server.before_ready = lambda done: branch.finish(lambda: root.unlock(done))
        if (limit := environment.memory_limit) is not None:
            read_limit = limit if callable(limit) else lambda: limit
            connections, read_machine = self._listeners.budget, environment.machine_memory
            MemoryGuard(self.server, config, connections, read_limit, read_machine).start()
        if recovered.snapshot is not None:
            chunks = disk.read_snapshot(recovered.snapshot)
            self.server.applier.restore(recovered.snapshot, chunks)
            log.info("recovered store from snapshot at index %d", recovered.snapshot.index)
        count = len(recovered.entries)
        size = sum(len(entry.data) for entry in recovered.entries)
        if count >= MANY_ENTRIES or size >= MANY_BYTES:
            log.info("replaying %d log entries (%d MiB)", count, size // 1024**2)

    @classmethod
    async def start(
        cls,
        config: Config,
        *,
        die: Die,
        on_removed: Callable[[], None],
        sockets: Iterable[socket] = (),
        environment: Environment = PRODUCTION,
    ) -> "RunningMember":
        """Start the member that the configuration describes.

        The member also serves clients without TLS on `sockets`, which must already be bound. In a
        single-member cluster, the member is ready when this method returns. Otherwise it may still
        be waiting for a quorum; see `MemberServer.wait_ready`.

        `die` is called, from any thread, if the disk or the replicated state fails. The member then
        fails all requests with that error, so the caller should exit or call `stop`. `on_removed`
        is called when the member is removed from the cluster.

        Raises BootstrapError, TlsError, ListenError, RaftError or OSError with a message for the
        user, or the error that was passed to `die`. A failed start leaves no files or ports open.
        """
        storage = environment.wrap_storage(storage_of(config))
        files = None
        if config.is_in_memory:
            files = environment.files or raft.MemoryFiles()
            # Keep no old files, since they would only waste memory.
            storage.max_wals = storage.max_snapshots = 1
        else:
            environment.on_stage(
                lambda: f"waiting for another process to release {config.data_dir}"
            )
            await _wait_for_last_write(storage)
            if needs_conversion(storage):
                # Import lazily to keep startup fast.
                from pyetcd.backup.upgrade import convert_old_files

                convert_old_files(storage)
        with ExitStack() as opened:
            directory = None if config.is_in_memory else config.member_dir
            certificates = _Certificates(
                clients=Certificates(config.client_tls, directory),
                peers=Certificates(config.peer_tls, directory),
            )
            check_keys(config)
            peer_urls = () if environment.peer_network else config.listen_peer_urls
            config = without_busy_legacy_ports(config, config.listen_client_urls + peer_urls)
            local = replace(config, listen_peer_urls=()) if environment.peer_network else config
            ports = BoundPorts.bind(local, sockets, opened)
            real_network = bootstrap.real_network(certificates.peers.client)

            def open_ports(waiting: Waiting) -> WaitingPorts:
                environment.on_stage(waiting.explain)
                return WaitingPorts(
                    waiting,
                    config,
                    [*ports.clients, *ports.metrics],
                    certificates.clients,
                    certificates.peers,
                    environment.peer_network,
                )

            network = (environment.bootstrap_network or real_network)._replace(
                open_ports=open_ports
            )
            hooks = bootstrap.Hooks(
                environment.rng,
                _auto_restore(config),
                environment.on_first_start,
                locking_commands(),
                environment.wall_clock or time.time_ns,
            )
            environment.on_stage(lambda: f"{config.name} is looking for its cluster; see its log")
            plan, disk, recovered = await bootstrap.open_log(
                config, storage, files, network, opened, hooks
            )
            for line in config.start_lines(initial=plan.start is not Start.RESTART):
                logging.getLogger("pyetcd.server").info("%s", line)
            for warning in (*plan.warnings, *_warnings(config.listen_peer_urls)):
                log.warning("%s", warning)
            identity = plan.identity
            log.info(
                "starting member %x in cluster %x",
                identity.member_id,
                identity.cluster_id,
                extra={"fields": config.limits},
            )
            member = cls(
                config,
                identity,
                disk,
                recovered,
                certificates,
                die,
                on_removed,
                environment,
                network,
                is_new=plan.start is Start.NEW and recovered.snapshot is None,
            )
            del recovered  # Otherwise its entries would stay in memory throughout the replay.
            environment.on_stage(member._explain_wait)
            await member._run(ports)
            opened.pop_all()  # From here on, `stop` closes everything.
            return member

    async def _run(self, ports: BoundPorts) -> None:
        try:
            self._audit.start()
            # Starting the node applies the log entries that are known to be committed.
            self._node.start()
            await self._check()
            await self._listeners.start(ports, self._transport, self._certificates.clients)
            self.server.start()
            if self._node.core.configuration.voters == (self.server.member_id,):
                await self.wait_ready(self._failure)
            await self._check()
        except BaseException:
            # The disk is about to be closed, so stop the node from using it.
            await self._close()
            self.server.stop()
            raise
        self._certificates.clients.start()
        self._certificates.peers.start()
        if self._backups is not None:
            self._backups.start()
        if self._succession is not None:
            self._succession.start()
        clear_orphaned_alarms(self.server, self._v3)

    @property
    def is_in_service(self) -> bool:
        """Whether this member counts towards the quorum, so that another member can be stopped.

        Also true for a learner that serves clients and will not be promoted automatically, and
        during a cluster's first start, when a supervisor that waited for this member to have a
        quorum would never start the remaining members.
        """
        is_first_start = self._may_be_founder and not self.server.cluster.client_urls()
        return is_first_start or not self._explain_wait()

    def _explain_wait(self) -> str:
        """Return why this member has not finished starting, or "" if it has."""
        server = self.server
        if not server.is_ready:
            return server.start_problem
        if server.is_learner and server.config.initial_cluster_state == AUTO:
            return f"member {server.member_id:x} is waiting for the leader to make it a voter"
        return ""

    @property
    def is_superseded(self) -> bool:
        """Whether this member was removed and replaced by another one at the same URLs."""
        return self._succession is not None and self._succession.is_superseded

    def connect_client(self) -> asyncio.Protocol:
        """Return the member's end of a new client connection that has no socket."""
        return self._listeners.connect_client()

    def _leave(self, on_removed: Callable[[], None]) -> None:
        if self._succession is None:
            on_removed()
        else:
            self._succession.on_removed(on_removed)

    def _on_other_cluster(self, hello: Hello) -> None:
        if self._succession is not None:
            self._succession.on_other_cluster(hello)

    def _metrics(self) -> Iterator[Metric]:
        yield from certificate_metrics(self._certificates.clients, self._certificates.peers)
        refusals = Counter(self.server.budget.refused_writes)
        refusals.update(self._listeners.budget.refusals)
        yield counters(
            "pyetcd_server_refusals_total",
            "Requests that were refused or cut off to stay within a quota or the memory limit.",
            ("cause",),
            [((cause,), count) for cause, count in sorted(refusals.items())],
        )
        yield from self._audit.metrics()
        if self._backups is not None:
            yield from self._backups.metrics()
        if self._succession is not None:
            yield gauge(
                "pyetcd_server_unlisted_members",
                "Members of the cluster that are missing from --initial-cluster.",
                self._succession.unlisted,
            )

    async def _check(self) -> None:
        """Raise the member's fatal error, if it has had one."""
        await asyncio.sleep(0)  # Let a pending `_end` call run first.
        if self._failure.done():
            await self._failure

    async def wait_ready(self, end: asyncio.Future[None]) -> None:
        """Wait until the member is ready to serve clients, or until `end` completes."""
        ready = self._loop.create_task(self.server.ready.wait())
        ended: set[asyncio.Future[Any]] = {ready, end}
        try:
            await asyncio.wait(ended, return_when=asyncio.FIRST_COMPLETED)
        finally:
            ready.cancel()

    def _fail(self, error: BaseException) -> None:
        """Report a fatal error. Safe to call from any thread."""
        self._die(error)
        try:
            self._loop.call_soon_threadsafe(self._end, error)
        except RuntimeError:
            pass  # The loop is closed, so there is no one left to notify.

    def _end(self, error: BaseException) -> None:
        """Fail all requests with the error."""
        if not self._failure.done():
            self._failure.set_exception(error)
            # Nothing awaits this future after startup, so keep asyncio from logging the exception.
            self._failure.exception()
            self._node.leadership = raft.Leadership(self._node.core.term, leader=0, role="follower")
            self.server.fail(error)
            # Disconnect all clients. Otherwise, their watches would hang forever.
            self._listeners.disconnect()

    async def wait_for_disk(self) -> None:
        """Wait until the log's disk responds. Never returns if the disk hangs."""
        answer = self._loop.create_future()
        self._node.wait_for_log(lambda: None if answer.done() else answer.set_result(None))
        await answer

    async def stop(self) -> None:
        """Transfer leadership, complete the requests in flight, and release all resources."""
        self._certificates.clients.stop()
        self._certificates.peers.stop()
        await self.server.transfer_leadership()
        # Give the new leader GRACE_SECONDS to commit the requests in flight. Any that remain, for
        # example because there is no quorum, then get an error.
        closing = asyncio.ensure_future(self._listeners.finish(2 * GRACE_SECONDS))
        await asyncio.wait([closing], timeout=GRACE_SECONDS)
        self.server.stop()
        await closing
        if self._backups is not None:
            await self._backups.finish()
        await self._close()
        if self._backups is not None:
            await self._backups.record_stop()
        self.server.close()
        if self.server.was_removed:
            # Log the removal again, because users look at the last line to see why a member exited.
            log.error(
                "the member has shut down, because it has been permanently removed from the cluster"
                "; delete its data directory"
            )

    async def abort(self) -> None:
        """Drop all connections and close the files, as if the process had exited."""
        self._certificates.clients.stop()
        self._certificates.peers.stop()
        await self._close()
        self.server.stop()
        self.server.close()

    async def _close(self) -> None:
        self._branch.stop()
        if self._succession is not None:
            self._succession.stop()
        if self._backups is not None:
            self._backups.stop()
        await self._listeners.close()
        self._full_disks.stop()
        await self._transport.stop()
        await self._node.stop()
        await self._audit.close()


Member: Final = RunningMember


def storage_of(config: Config) -> raft.StorageConfig:
    is_number_given = "max-snapshots" in config.explicit or "max-wals" in config.explicit
    return raft.StorageConfig(
        directory=config.data_dir,
        wal_directory=config.dedicated_wal_dir,
        max_wals=config.max_wals,
        max_snapshots=config.max_snapshots,
        max_old_snapshot_bytes=0 if is_number_given else MAX_OLD_SNAPSHOT_BYTES,
    )


def _has_client_data(v2: V2State, v3: V3State) -> bool:
    """Return whether clients have written anything that discarding the state would lose."""
    has_keys = v3.store.revision > 1 or any(node.path != "/" for node in v2.store.nodes())
    has_users = bool(v3.auth.users or v3.auth.roles or v2.auth.users or v2.auth.roles)
    has_users = has_users and not has_only_initial_root(v2.auth, v3.auth)
    return bool(has_keys or has_users or len(v3.store.leases))


def _auto_restore(config: Config) -> bootstrap.Backups | None:
    if config.backups is None:
        return None
    # Import lazily, so that members without backups start faster.
    from pyetcd.backup.auto_restore import AutoRestore

    return AutoRestore(config, config.backups)


def _scheduled_backups(
    config: Config, server: MemberServer, v3: V3State
) -> "ScheduledBackups | None":
    if config.backups is None:
        return None
    # Import lazily, so that members without backups start faster.
    from pyetcd.backup.archive.schedule import ScheduledBackups

    storage = None if config.is_in_memory else storage_of(config)
    return ScheduledBackups(config.backups, server, v3, storage=storage)


def _warnings(peer_urls: Urls) -> list[str]:
    return [
        f"{url} has no TLS: anyone who can connect to it can read and change everything; use https"
        " in --listen-peer-urls and --peer-client-cert-auth, or block the port in your firewall"
        for url in peer_urls
        if not is_secure(url) and not is_loopback(url)
    ]


async def _wait_for_last_write(storage: raft.StorageConfig) -> None:
    """Wait for a killed process to finish its last disk write and release its ports."""
    is_waiting = False
    while raft.is_locked_by_killed_process(storage):
        if not is_waiting:
            is_waiting = True
            log.warning(
                "%s is locked by a process that was killed during a write, or that runs in another"
                " container; waiting for it to exit",
                storage.directory,
            )
        await asyncio.sleep(LOCK_SECONDS)


def _core_config(config: Config, member_id: int) -> raft.CoreConfig:
    return raft.CoreConfig(
        member_id,
        election_ticks=config.election_ticks * TICKS_PER_HEARTBEAT,
        heartbeat_ticks=TICKS_PER_HEARTBEAT,
        tick_seconds=config.heartbeat_milliseconds / 1000 / TICKS_PER_HEARTBEAT,
    )
