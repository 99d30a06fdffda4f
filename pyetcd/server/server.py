"""A member's server, which proposes client requests and runs the member's background work.

API handlers call `MemberServer`. `apply.py` produces results, and `requests/` matches them to
requests. This module also publishes the member's name and reacts to membership changes. Other
background work is in `startup/`, `lag_check.py`, `expiry.py`, `snapshots.py` and
`cluster/removal.py`, and `peer_events.py` handles the transport's events. Everything runs on the
event-loop thread.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, TypeAlias

from pyetcd.base.scheduler import Client, Scheduler
from pyetcd.config import AUTO, Config
from pyetcd.protocol.v2_errors import EtcdError, RaftInternal
from pyetcd.server import serving
from pyetcd.server.apply import ApiState, Applier
from pyetcd.server.cluster.membership import (
    Member,
    Membership,
)
from pyetcd.server.cluster.removal import REMOVAL_SECONDS, Removal
from pyetcd.server.cluster_clock import ClusterClock
from pyetcd.server.commands import (
    COMMAND_VERSION,
    DECLARED,
    Command,
    Publish,
    ReportDigest,
    SetVersion,
    encode,
)
from pyetcd.server.declarations import ANY_ALARM, NOSPACE
from pyetcd.server.expiry import Expiry
from pyetcd.server.interfaces import Peers, RaftNode, RaftObserver
from pyetcd.server.lag_check import CHECK_SECONDS, LagCheck
from pyetcd.server.leadership.handover import Handover
from pyetcd.server.leadership.leader_changes import LeaderChanges
from pyetcd.server.member_changes import MemberChanges
from pyetcd.server.memory.budget import StateBudget
from pyetcd.server.requests.proposals import DiskFull, Pending, ReadDone
from pyetcd.server.requests.waiters import Done, Proposal, Result
from pyetcd.server.snapshots import MemberSnapshots
from pyetcd.server.startup.first_election import FirstElection
from pyetcd.server.startup.readiness import Readiness
from pyetcd.server.startup.replacement import Replacements, request_promotion
from pyetcd.server.traffic import Traffic
from pyetcd.version import STORAGE_VERSION
from raft import (
    Configuration,
    Leadership,
    RaftError,
    Rejected,
)

log = logging.getLogger(__name__)

# The delay before retrying a failed Publish, for example while a disk is full
PUBLISH_SECONDS: Final = 5.0


# Creates a server's peer transport and Raft node, without starting either.
Connect: TypeAlias = Callable[["MemberServer"], tuple[Peers, RaftNode]]


class Hooks(NamedTuple):
    """The calls from a server to the components that are built on top of it."""

    before_apply: Callable[[], object]
    before_restore: Callable[[], object]
    # Called once this member has caught up. It becomes ready only after the callback has run.
    before_ready: Callable[[Callable[[], None]], None]
    # Called when this member has become the leader and applied all entries of earlier terms
    on_leading: Callable[[], object]
    # Called when a write exceeds the quota
    on_full: Callable[[], object]
    # Must stop the member.
    on_removed: Callable[[], None]
    # Tells its callback whether full disks are the reason that writes cannot commit.
    check_full_disks: Callable[[Callable[[bool], None]], None]


class MemberServer:
    """One member of a cluster. Implements `apply.Observer`."""

    def __init__(
        self,
        config: Config,
        member: int,
        name: str,
        cluster: Membership,
        states: Sequence[ApiState],
        connect: Connect,
        hooks: Hooks,
        *,
        known_members: Iterable[Member],
        wall_clock: Callable[[], int],
        work_clock: Callable[[], float],
        first_request: int,
    ) -> None:
        """Create a server without starting it.

        `connect` receives the partially constructed server, and may only read its `applier`.
        `known_members` is the member list from this member's first start. A joining member has no
        log yet, so it finds its peers there. `wall_clock` returns nanoseconds since the epoch,
        and `work_clock` the seconds by which work is divided. See `RequestIds` for `first_request`.
        """
        self.config = config
        self.member_id = member
        self.name = name
        self.cluster_id = cluster.id
        # Used for timestamps that clients see. No decision depends on the wall clock.
        self.wall_clock = wall_clock
        self.started_at = wall_clock()
        self.hooks = hooks
        self.applier = Applier(
            states,
            cluster,
            self,
            clock=work_clock,
            slow_seconds=config.slow_apply_seconds,
            on_slow_apply=self._on_slow_apply,
            report_digest=self._report_digest,
            before_apply=hooks.before_apply,
            before_restore=hooks.before_restore,
        )
        self.traffic = Traffic()
        # Receives Raft events while the web UI is displaying this member; None otherwise.
        self.observer: RaftObserver | None = None
        # The event-loop time when this member last learned of a new leader, or 0 if it never has
        self.leader_since = 0.0
        self.leader_changes = 0
        self.is_learner = False
        self._loop = asyncio.get_running_loop()
        self.loop_time = self._loop.time
        self.leaders = LeaderChanges(self._is_reachable, wall_clock, self._loop.time)
        self.scheduler = Scheduler(self.call_later, work_clock)
        self.budget = StateBudget(config.quota_bytes, states, self._loop.time, hooks.on_full)
        self.transport, self.node = connect(self)
        self.pending = Pending(
            self.applier.waiters,
            self.node,
            self.transport,
            member_id=member,
            first_request=first_request,
            timeout_seconds=config.request_timeout_seconds,
            election_seconds=config.election_milliseconds / 1000,
            wall_clock=wall_clock,
            slow_seconds=config.slow_request_seconds,
            scheduler=self.scheduler,
            budget=self.budget,
            reasons=self.reasons,
        )
        self.readiness = Readiness(
            member, self.pending, self.node, self.transport, lambda: self.applier.cluster
        )
        # Set once this member is ready to serve clients.
        self.ready = self.readiness.opened
        self._lag = LagCheck(member, self.node, config.election_milliseconds / 1000)
        self._clock = ClusterClock(self.applier, self.pending, self.node)
        self.cluster_time = self._clock.now
        self.latest_cluster_time = self._clock.latest
        self.cluster_time_elsewhere = self._clock.elsewhere
        self.timed = self._clock.timed
        self._expiry = Expiry(self.applier, self.pending, self.node, self._clock)
        self.snapshots = MemberSnapshots(
            self.applier,
            self.node,
            self.budget,
            config.snapshot_count,
            is_count_given="snapshot-count" in config.explicit,
        )
        self._first_election = FirstElection(member, self.node, self.transport)
        self.handover = Handover(member, config, self.node, self.transport)
        self.member_changes = MemberChanges(
            member,
            config,
            self.applier,
            self.pending,
            self.transport,
            wall_clock,
            self._is_understood,
        )
        self.replacements = Replacements(self)
        self.removal = Removal(
            self.node, self.transport, self._end_requests, hooks.on_removed, self.call_later
        )
        self._has_started = self.is_stopping = False
        # Pending `call_later` callbacks, by sequence number. Timers refer to this dict instead of
        # to the callbacks, so that `close` can release every callback by clearing the dict.
        self._calls: dict[int, Callable[[], object]] = {}
        self._last_call = 0
        self._is_closed = False
        # Whether this member has published its name and URLs since it started
        self.is_published = False
        self.after_apply: list[Callable[[], object]] = []
        # Why this member has failed, or "" if it has not
        self.failure = ""
        for known in known_members:
            self.on_member_added(known)

    def start(self) -> None:
        """Catch up with the other members, publish this member, and then serve clients."""
        self.pending.start()
        self.budget.start(self.call_later)
        self._expiry.start()
        self.snapshots.start()
        self._has_started = True
        self._first_election.check()
        self.readiness.start(lambda: self.hooks.before_ready(self._publish))
        self._check_lag()

    def _check_lag(self) -> None:
        if self.is_stopping:
            return
        self.call_later(CHECK_SECONDS, self._check_lag)
        if self.is_ready and self._is_reachable(self.node.core.leader):
            self._lag.check()
        self.handover.check_lag(is_overdue=self._lag.is_overdue)

    async def transfer_leadership(self) -> None:
        """Prepare to stop by handing leadership to a follower, if this member is the leader."""
        self._begin_stop()
        await self.handover.before_stop()

    def _begin_stop(self) -> None:
        self.is_stopping = True
        self._first_election.stop()
        self.handover.priority.stop()

    def stop(self) -> None:
        """Fail all pending requests and stop all timers."""
        self._begin_stop()
        self._expiry.stop()
        self.snapshots.stop()
        self.pending.stop()
        self._end_requests("etcdserver: server stopped")

    def fail(self, error: BaseException) -> None:
        """Fail all pending and future requests with the error that stopped this member."""
        self.is_stopping = True
        self.handover.priority.stop()
        self.failure = f"member {self.member_id:x} has failed: {error}"
        self._end_requests(f"etcdserver: {self.failure}")

    def _end_requests(self, cause: str) -> None:
        self.readiness.end(cause)
        self.pending.end(cause)

    # --------------------------------------------------------------------------------- status

    @property
    def cluster(self) -> Membership:
        """The members, as of the last applied entry."""
        return self.applier.cluster

    def reasons(self, selection: serving.Selection) -> list[str]:
        """Return the reasons in `selection` why this member cannot serve; see `serving.py`."""
        core = self.node.core
        found: list[str] = []
        if self.failure:
            found.append(serving.FAILED)
        if not self.readiness.is_ready:
            found.append(serving.NOT_READY)
        if self.is_learner:
            found.append(serving.LEARNER)
        if core.disk_full:
            found.append(serving.DISK_FULL)
        if core.disk_stalled:
            found.append(serving.DISK_STALLED)
        if not self._is_reachable(core.leader):
            found.append(serving.NO_LEADER)
        # A leader hands over first, so that an overloaded cluster never rejects all clients.
        elif self._lag.is_behind and core.leader != self.member_id:
            found.append(serving.BEHIND)
        # Only these reasons are too expensive to check for every request.
        elif serving.NO_PROGRESS in selection and not core.can_commit:
            found.append(serving.OVERLOADED if core.is_overloaded else serving.NO_PROGRESS)
        return [reason for reason in selection if reason in found] if found else found

    def _is_reachable(self, member_id: int) -> bool:
        return member_id == self.member_id or self.transport.is_connected(member_id)

    def explain(self, reason: str) -> str:
        """Describe one of the current `reasons` for an operator."""
        return {
            serving.FAILED: self.failure,
            serving.NOT_READY: self.readiness.reason,
            serving.BEHIND: self._lag.problem,
        }.get(reason) or serving.TEXTS[reason]

    @property
    def leader(self) -> int:
        """The leader's ID as clients are told it, which is 0 while they should fail over."""
        return 0 if self.reasons(serving.LEADERLESS) else self.node.core.leader

    @property
    def is_leader(self) -> bool:
        return self.node.leadership.role == "leader"

    @property
    def term(self) -> int:
        return self.node.core.term

    @property
    def is_ready(self) -> bool:
        """Whether this member has caught up since it started, and is serving clients."""
        return self.readiness.is_ready

    @property
    def was_removed(self) -> bool:
        return self.removal.has_begun

    def wait_ready(self, done: ReadDone, client: Client | None = None) -> None:
        self.readiness.wait(done, client)

    @property
    def raft_index(self) -> int:
        """The index of the last applied entry."""
        return self.applier.raft_index

    # ------------------------------------------------------------------------------- requests

    def propose(
        self,
        command: Command,
        done: Done,
        last_sweep: int = 0,
        client: Client | None = None,
        user: str = "",
        growth: int = 0,
    ) -> None:
        """Propose a command, and call `done` with its result once it is applied on this member.

        Instead of the command's own result, `done` may receive:

        - RaftInternal if the request timed out, in which case the command may still be applied. If
          too many disks are full, this error is returned immediately and nothing is written.
        - PermissionsChanged if permissions changed in the meantime. The caller must recheck them
          and retry with the same `last_sweep`, which preserves the original deadline.
        - OverBudget if a client's command exceeds the quota or waits too long for the budget.

        A command that has not reached a leader is dropped when its `client` disconnects. `user` is
        recorded in the history, provided that all members support this. `growth` is the number of
        bytes that the command will add, if it cannot declare that itself.
        """
        if not self._is_understood(command, done):
            return
        budget, row = self.budget, DECLARED[type(command)]
        space = row.space
        size = 0 if space is None else space(command) + growth
        if size and client is not None:
            if size > budget.room or (budget.has_alarm and row.blocked_by is NOSPACE):
                budget.refuse(size, client, done)
                return
            if budget.has_alarm and row.blocked_by is ANY_ALARM:
                # Call `refusal` only to log and count the rejection. The write is still proposed,
                # and is rejected when applied, unless another member has cleared the alarm by then.
                budget.refusal(size, client)
        auth_revision = self.applier.auth_revision(command)
        if user and not self.applier.can_carry(user):
            user = ""
        self.pending.propose(command, done, auth_revision, last_sweep, client, user, size)

    def read_index(
        self, done: ReadDone, client: Client | None = None, request: object = None
    ) -> None:
        """Call `done` once this member has applied every write acknowledged by any member."""
        self.pending.read_index(done, client, request)

    def call_later(self, seconds: float, callback: Callable[[], object]) -> None:
        """Call `callback` in a later event-loop iteration, even if `seconds` is 0.

        No callbacks run after `close`.
        """
        if self._is_closed:
            return
        self._last_call += 1
        self._calls[self._last_call] = callback
        self._loop.call_later(seconds, _call, self._calls, self._last_call)

    def close(self) -> None:
        """Stop, and drop the pending `call_later` callbacks, which refer to this member."""
        self.stop()
        self._is_closed = True
        self._calls.clear()

    def _is_understood(self, command: Command, done: Done) -> bool:
        """Return whether all members understand a command. If not, fail it through `done`."""
        if self.cluster.command_version >= COMMAND_VERSION:
            return True  # The check below only matters during an upgrade.
        try:
            self.applier.check_version(command)
        except ValueError as error:
            self._loop.call_soon(done, RaftInternal(f"etcdserver: {error}"))
            return False
        return True

    # ------------------------------------------------------------------------ internal commands

    def _publish(self) -> None:
        client_urls = self.config.advertise_client_urls
        command = Publish(self.member_id, self.name, client_urls, COMMAND_VERSION)
        self.propose(command, self._on_published)

    def _on_published(self, result: Result) -> None:
        if self.is_stopping or self.removal.has_begun:
            return
        if isinstance(result, EtcdError):
            if not isinstance(result, DiskFull):
                log.error("publish error: %s", result.cause)
            # Publishing failed, but this member has caught up. It can therefore serve reads, unless
            # it has since dropped its keys to install a snapshot.
            if not self.node.core.restoring:
                self.readiness.open()
            self.call_later(PUBLISH_SECONDS, self._publish)
            return
        self.is_published = True
        log.info(
            "published {Name:%s ClientURLs:[%s]} to cluster %x",
            self.name,
            " ".join(self.config.advertise_client_urls),
            self.cluster_id,
        )
        # Startup scripts wait for the message above (etcd 2) or the one below (etcd 3).
        log.info("published local member to cluster through raft")
        self._withdraw_skipped_urls()
        self.readiness.open()
        if self.config.initial_cluster_state == AUTO:
            request_promotion(self)

    def _withdraw_skipped_urls(self) -> None:
        """Take a legacy port that now belongs to another program off the member list."""
        own = self.cluster.members.get(self.member_id)
        if own is None or self.config.skipped_urls.isdisjoint(own.peer_urls):
            return

        def report(error: object) -> None:
            if error is not None:
                log.warning("cannot withdraw a peer URL whose port is in use: %s", error)

        if urls := tuple(url for url in own.peer_urls if url not in self.config.skipped_urls):
            self.member_changes.update(self.member_id, urls, report)
        else:
            report("it is the only one; free the port, or use pyetcdctl member update")

    def _report_digest(self, version: int, raft_index: int, digest: int) -> None:
        # The digests of the log that is replayed before the start have been reported already.
        if self._has_started:
            # Defer the proposal, because this method is called while entries are being applied.
            self._loop.call_soon(self._propose_digest, version, raft_index, digest)

    def _propose_digest(self, version: int, raft_index: int, digest: int) -> None:
        command = ReportDigest(self.member_id, version, raft_index, digest)
        try:
            self.node.propose(encode(0, command))
        except RaftError as error:
            # No need to retry: another digest is reported after the next block of entries.
            log.debug("did not report the digest of entry %d: %s", raft_index, error)

    # -------------------------------------------------------------------------- applier events

    def on_applied(self) -> None:
        self._clock.on_applied()
        self.snapshots.on_applied()
        self.budget.update()
        for callback in self.after_apply:
            callback()

    def _on_slow_apply(self, command: Command, waiter: Proposal | None, seconds: float) -> None:
        self.pending.slow.on_slow_apply(command, waiter, seconds)

    def on_member_added(self, member: Member) -> None:
        if member.id != self.member_id:
            self.transport.add_peer(member.id, list(member.peer_urls))

    def on_member_updated(self, member: Member) -> None:
        if member.id != self.member_id:
            self.transport.update_peer(member.id, list(member.peer_urls))

    def on_member_removed(self, member_id: int) -> None:
        if member_id == self.member_id:
            self._leave()
        elif self.transport.active_since(member_id) is None:
            # Block the removed ID now, since a replacement may already be using the same URLs.
            self.transport.mark_removed([member_id])
        else:
            # Delay the block, so that the removed member still receives the entry that removes it.
            self.call_later(REMOVAL_SECONDS, lambda: self.transport.mark_removed([member_id]))

    def on_cluster_replaced(self) -> None:
        self.pending.on_restored()
        self.budget.update()
        cluster = self.cluster
        for peer_id in self.transport.peer_ids:
            if peer_id not in cluster.members:
                self.transport.remove_peer(peer_id)
        for member in cluster.in_order():
            self.on_member_added(member)
        self.transport.mark_removed(sorted(cluster.removed - {self.member_id}))
        if self.member_id in cluster.removed:
            self._leave()

    def on_configured(self, configuration: Configuration) -> None:
        self.is_learner = self.member_id in configuration.learners
        self.budget.voter_count = max(len(configuration.voters), 1)

    def on_proposal_rejected(self, rejected: Rejected) -> None:
        self.pending.on_rejected(rejected)

    def on_term_began(self, term: int) -> None:
        self.pending.on_term_began(term)
        # Check the cluster version only now that all entries from earlier terms have been applied,
        # because one of them may have set it.
        if self.is_leader and term == self.term:
            if self.cluster.version is None:
                self.propose(SetVersion(STORAGE_VERSION), lambda _: None)
            self.hooks.on_leading()

    def _leave(self) -> None:
        if not self.is_stopping:
            self.removal.begin()

    # ----------------------------------------------------------------------------- raft events

    def on_leadership(self, leadership: Leadership) -> None:
        self.traffic.on_leadership_changed()
        if leadership.leader == self.member_id:
            self.handover.on_leading(is_behind=self._lag.is_behind)
        self.pending.on_leader_changed(leadership.leader)
        self.leaders.note(leadership.term, leadership.leader)
        self.readiness.on_leader(leadership.leader)
        self.handover.priority.on_leadership()
        if leadership.leader != 0:
            self.leader_since = self._loop.time()
            self.leader_changes += 1
        if self.observer is not None:
            self._loop.call_soon(self.observer.on_leadership, leadership)


def _call(calls: dict[int, Callable[[], object]], number: int) -> None:
    callback = calls.pop(number, None)
    if callback is not None:
        callback()
