"""The leader role: appends entries, and commits those that reach a quorum (thesis 3.5, 3.6).

The message and proposal handlers only update state. `flush` then has `Replicator` send each
follower everything it needs, so that many proposals are batched into one message.

The leader writes its own log in parallel with its followers (thesis 10.2.1). After each write, it
receives an AppendResponse from itself, and only then does its copy count towards the quorum.

`Elections` checks the term of each message before it gets here, and responds to vote requests.
"""

from bisect import bisect_left
from typing import Final, assert_never

from raft.consensus.cluster_time import PAUSE_SECONDS, ClusterTime
from raft.consensus.lag import OVERDUE_SECONDS
from raft.consensus.leadership_transfer import LeadershipTransfer
from raft.consensus.linearizable_reads import ReadQueue, is_confirmed_by_request
from raft.consensus.log import ENTRY_OVERHEAD
from raft.consensus.progress import Progress, ProgressState
from raft.consensus.quorum import has_quorum, joint_committed_index
from raft.consensus.replicator import Replicator
from raft.consensus.state import (
    CHANGE_PENDING,
    LEARNER_BEHIND,
    LOG_FULL,
    MOVING,
    NO_ROOM,
    TERM_TOO_YOUNG,
    FollowerStatus,
    State,
    StepDown,
    Transition,
)
from raft.consensus.successor_search import SuccessorSearch
from raft.errors import ProposalDropped
from raft.membership import ConfigChange, apply_change, decode_change, encode_change
from raft.messages import (
    DISK_FULL,
    Append,
    AppendReject,
    AppendResponse,
    CommandVersion,
    CommitTo,
    Envelope,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    LogSummary,
    Poll,
    PollResponse,
    PreVote,
    PreVoteResponse,
    ProbeDisk,
    Propose,
    ProposeReject,
    ReadIndex,
    ReadIndexResponse,
    Received,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from raft.types import CONFIG, NOOP, NORMAL, Entry

_LEAVE_JOINT: Final = encode_change(ConfigChange(()))
# A learner can be promoted if it is at most this many entries behind. Some lag must be allowed,
# because the newest entries are always in flight.
MAX_LEARNER_LAG: Final = 1_000


class Leader:
    """The only server that may append to the log in this term.

    Invariants:
      1. `progress` contains exactly the servers in the configuration.
      2. A configuration change is appended only once the entry at `pending_config_index` is
         applied.
      3. `deferred_reads` is empty once an entry from this term is committed.
    """

    __slots__ = (
        "_append_due",
        "_lacks_room",
        "_replicator",
        "_search",
        "_stalled_ticks",
        "_ticks",
        "_time",
        "deferred_reads",
        "is_out_of_room",
        "leadership_transfer",
        "needs_flush",
        "noop_index",
        "pending_config_index",
        "progress",
        "reads",
        "state",
        "uncommitted_bytes",
    )

    def __init__(self, state: State) -> None:
        """Take over as leader by appending a no-op.

        Entries from earlier terms commit only together with an entry from this term. Without the
        no-op, those entries and all reads would have to wait for the next proposal (thesis 3.6.2,
        6.4).
        """
        self.state = state
        self._replicator = Replicator(state)
        state.log_is_complete = True
        log = state.log
        # The progress of each server, sorted by ID so that messages go out in a fixed order.
        self.progress = {
            server_id: self._new_progress(log.last_index + 1)
            for server_id in state.configuration.servers
        }
        self.noop_index = log.last_index + 1
        # The index that must be applied before another configuration change is accepted. This is
        # the last change or, initially, the no-op, which follows all changes by earlier leaders.
        # Without waiting for the no-op, two leaders could commit different changes with quorums
        # that do not overlap (thesis 4.1, as corrected on the raft-dev mailing list in 2015).
        self.pending_config_index = self.noop_index
        self._time = ClusterTime(
            log.last_time, state.clock, state.config.election_nanoseconds, _election_pause(state)
        )
        self._append_entry(NOOP, b"")
        self.uncommitted_bytes = log.size_since(log.commit_index)
        self.reads = ReadQueue()
        # (requester, context) of each read that is waiting for a commit in this term (thesis 6.4).
        self.deferred_reads: list[tuple[int, int]] = []
        self.leadership_transfer = LeadershipTransfer(state)
        self._search = SuccessorSearch(state)
        self._ticks = 0
        # The ticks for which entries have been waiting without any of them committing
        self._stalled_ticks = 0
        # Whether `flush` may have anything to send.
        self.needs_flush = True
        # Followers that responded to a heartbeat but are missing entries. Each is sent an Append
        # even if there is nothing new, because a rejection reveals that earlier messages were lost.
        self._append_due: set[int] = set()
        # Whether any follower's disk may be full.
        self._lacks_room = False
        # Whether, as of the last tick, full disks left too few voters for a quorum.
        self.is_out_of_room = False

    def cluster_time(self) -> int:
        return self._time.advance()

    def is_in_election_pause(self) -> bool:
        self._time.advance()
        return self._time.pause_left > 0

    # ------------------------------------------------------------------------------- inputs

    def tick(self) -> Transition | None:
        """Advance the clock by one tick.

        The leader steps down if no quorum responds, so that clients are not left waiting for a
        partitioned leader (thesis 6.2).
        """
        config = self.state.config
        self._ticks += 1
        self._tick_time()
        self.leadership_transfer.tick(self._ticks, self.progress)
        for progress in self.progress.values():
            progress.tick(config.election_ticks)
            progress.lag.tick(progress.match_index, self.state.log.last_index)
        if self._ticks % config.election_ticks == 0:
            if not self._check_quorum():
                return StepDown("a quorum is not active")
            if self._is_blocked():
                return StepDown("too many voters have a full disk to form a quorum")
        if self._ticks % config.heartbeat_ticks == 0:
            self.state.can_commit = self.can_commit()
            self._send_heartbeats()
            if self.leadership_transfer.leaving:
                self.leadership_transfer.find_successor(self.progress)
            else:
                self._hand_over_if_stuck()
        return None

    def quiet_ticks(self) -> int:
        """Return the ticks before the next heartbeat or quorum check; see `Core.quiet_ticks`."""
        config, transfer = self.state.config, self.leadership_transfer
        if transfer.transferee or transfer.is_draining or self._lacks_room or self._time.is_paused:
            return 0
        next_tick = self._ticks + 1
        return min(-next_tick % config.heartbeat_ticks, -next_tick % config.election_ticks)

    def _tick_time(self) -> None:
        self._time.advance()
        log = self.state.log
        if log.commit_index < log.last_index:
            self._stalled_ticks += 1
        is_stalled = self._stalled_ticks > self.state.config.ticks_in(PAUSE_SECONDS)
        self.is_out_of_room = (self._lacks_room or log.disk_full) and not self._quorum_has_room()
        # A leader that rejects all proposals may have no entry waiting, yet nobody can renew.
        is_rejecting = self.is_out_of_room or self.leadership_transfer.is_draining
        self._time.is_paused = is_stalled or is_rejecting

    def _hand_over_if_stuck(self) -> None:
        successor = self._search.advance(self._ticks, self.progress, self._presumed_up())
        if successor and not self.leadership_transfer.transferee:
            self.state.logger.warning(
                "%x is hindered by a slow, hung or full disk, or by a lack of CPU, so it hands"
                " over to %x",
                self.state.config.server_id,
                successor,
            )
            self.transfer_leadership(successor)

    def step(self, envelope: Envelope) -> Transition | None:
        """Handle a message from the current term."""
        sender = envelope.sender
        match envelope.message:
            case AppendResponse(match_index=match_index):
                if match_index == DISK_FULL:
                    self._follower_is_full(sender)
                else:
                    self._acknowledged(sender, match_index)
            case HeartbeatResponse() as response:
                self._heartbeat_answered(sender, response)
            case Received(last_index=last_index):
                self._received(sender, last_index)
            case AppendReject() as reject:
                self._rejected(sender, reject)
            case Propose(proposals=proposals):
                self.receiving(sender)
                self._append_forwarded(sender, proposals)
            case ReadIndex(context=context):
                self._add_read(sender, context)
            case Append() | CommitTo() | Heartbeat() | InstallSnapshot():
                # This indicates a bug, because a term has at most one leader (thesis 3.4).
                self.state.logger.error(
                    "%x ignored a message from %x, which also claims to be the leader of term %d",
                    self.state.config.server_id,
                    sender,
                    self.state.term,
                )
            case VoteResponse() | PreVoteResponse() | TimeoutNow():
                pass  # the election is over
            case PollResponse() as response:
                if sender in self.progress:
                    self._search.record(sender, response)
            case ProbeDisk():
                self.state.is_probe_wanted = True
            case ReadIndexResponse() | Poll():
                pass  # only the leader of this term sends these
            case PreVote() | Vote() | ProposeReject() | CommandVersion() | LogSummary():
                raise AssertionError(f"Elections handles {envelope.message}")
            case unreachable:
                assert_never(unreachable)
        return None

    def propose(self, data: bytes) -> None:
        self._append(NORMAL, data)

    def propose_config(self, data: bytes) -> None:
        """Append an encoded configuration change, or raise ProposalDropped if it is not allowed."""
        state = self.state
        applied_index = state.log.applied_index
        if applied_index < self.noop_index:
            raise ProposalDropped(TERM_TOO_YOUNG)
        if applied_index < self.pending_config_index:
            raise ProposalDropped(CHANGE_PENDING)
        try:
            changed = apply_change(state.configuration, decode_change(data))
        except ValueError as error:
            raise ProposalDropped(str(error)) from error
        for server_id in state.configuration.learners:
            if server_id in changed.voters and not self._has_caught_up(server_id):
                raise ProposalDropped(LEARNER_BEHIND)
        self._append(CONFIG, data)
        self.pending_config_index = state.log.last_index

    def read_index(self, context: int) -> None:
        self._add_read(self.state.config.server_id, context)

    def transfer_leadership(self, transferee: int) -> None:
        """Transfer leadership to `transferee`. Raises ProposalDropped if it is not a voter.

        A transfer before a planned restart spares the cluster an election timeout (thesis 3.10).
        """
        if self.leadership_transfer.begin(transferee, self._ticks):
            self.leadership_transfer.matched(transferee, self.progress[transferee].match_index)

    def unreachable(self, server_id: int) -> None:
        progress = self.progress.get(server_id)
        if progress is not None and progress.state is ProgressState.REPLICATE:
            progress.become_probe()
            self.needs_flush = True

    def reachable(self, server_id: int) -> None:
        """Send an immediate heartbeat to a server that has become reachable again.

        The response prompts the leader to find out which entries the server is missing.
        """
        progress = self.progress.get(server_id)
        if progress is not None:
            self._replicator.send_heartbeat(server_id, progress, self.reads.round)

    def receiving(self, server_id: int) -> None:
        """Mark a server as active, because the message it is sending may delay its responses."""
        progress = self.progress.get(server_id)
        if progress is not None:
            progress.heard()

    def active_match_indexes(self) -> list[int]:
        return [progress.match_index for progress in self._active_followers()]

    def has_follower_before(self, raft_index: int) -> bool:
        """Return whether a responsive follower still needs any entry up to raft_index."""
        return any(progress.next_index <= raft_index for progress in self._active_followers())

    def _active_followers(self) -> list[Progress]:
        return [
            progress
            for server_id, progress in self.progress.items()
            if progress.recent_active and server_id != self.state.config.server_id
        ]

    def snapshot_reported(self, server_id: int, *, delivered: bool) -> None:
        progress = self.progress.get(server_id)
        if progress is not None:
            progress.snapshot_reported(delivered=delivered)

    def applied(self) -> None:
        """Start leaving a joint configuration once it has been applied.

        Until the cluster leaves the joint configuration, each decision also needs a majority of the
        old voters, which may be about to shut down (thesis 4.3).
        """
        state = self.state
        if state.configuration.voters_outgoing:
            if self.pending_config_index <= state.log.applied_index:
                self._append_entry(CONFIG, _LEAVE_JOINT)
                self.pending_config_index = state.log.last_index
                self.uncommitted_bytes += len(_LEAVE_JOINT) + ENTRY_OVERHEAD
                self.needs_flush = True

    def configured(self) -> None:
        state = self.state
        known = self.progress
        self.progress = {}
        for server_id in state.configuration.servers:
            progress = known.get(server_id)
            if progress is None:
                progress = self._new_progress(state.log.last_index + 1)
                # Treat a new server as active at first, so that it has time to respond.
                progress.heard()
            self.progress[server_id] = progress
        for server_id in sorted(known.keys() - self.progress.keys() - {state.config.server_id}):
            self._replicator.notify_removed(server_id, known[server_id])
        self.leadership_transfer.configured()
        # Pending entries and reads may already have a quorum in the new configuration.
        self._advance_commit()
        self._confirm_reads()
        self.needs_flush = True

    # ------------------------------------------------------------------------------ outputs

    def describe_followers(self) -> dict[int, FollowerStatus]:
        return {
            server_id: self._describe(progress)
            for server_id, progress in self.progress.items()
            if server_id != self.state.config.server_id
        }

    def can_commit(self) -> bool:
        """Return whether a quorum is making entries durable."""
        state = self.state
        storing = {
            server_id
            for server_id, follower in self.describe_followers().items()
            if self._is_presumed_up(server_id) and not follower.is_impaired
        }
        if not (state.disk_stalled or state.log.disk_full):
            storing.add(state.config.server_id)
        return has_quorum(state.configuration, storing)

    def silent_ticks(self) -> int:
        """Return the shortest period, up to now, in which a quorum has responded."""
        return self._ticks - joint_committed_index(self.state.configuration, self._heard_at)

    def _heard_at(self, server_id: int) -> int:
        is_own = server_id == self.state.config.server_id
        return self._ticks if is_own else self._ticks - self.progress[server_id].silent_ticks

    def is_overloaded(self) -> bool:
        """See `Core.is_overloaded`."""
        voters = [self._describe(self.progress[voter]) for voter in self.state.other_voters]
        active = [voter for voter in voters if voter.recent_active]
        return bool(active) and all(
            voter.is_behind and not (voter.disk_stalled or voter.lacks_room) for voter in active
        )

    def catch_up_indexes(self) -> dict[int, int]:
        """See `Core.catch_up_indexes`."""
        base_index = self.state.log.base.index
        return {
            server_id: progress.catch_up_index
            for server_id, progress in self.progress.items()
            if progress.is_catching_up and progress.catch_up_index >= base_index
        }

    def flush(self) -> None:
        """Send followers any new entries, the commit index, and heartbeats to confirm reads."""
        if not self.needs_flush:
            return
        self.needs_flush = False
        if self.reads.needs_heartbeat:
            self._send_heartbeats()
            self._confirm_reads()  # a sole voter does not need to wait for responses
        own = self.state.config.server_id
        # Followers with the same next index share one Append object.
        shared: dict[int, Append] = {}
        for server_id, progress in self.progress.items():
            if server_id != own and not progress.paused:
                # Even an empty probe is useful, because the response shows where the logs match.
                is_due = progress.state is ProgressState.PROBE or server_id in self._append_due
                self._replicator.send_log(server_id, progress, shared, is_due=is_due)
        self._append_due.clear()

    # ------------------------------------------------------------------------------ helpers

    def _new_progress(self, next_index: int) -> Progress:
        config = self.state.config
        return Progress(next_index, config.max_inflight_messages, config.max_inflight_bytes)

    def _describe(self, progress: Progress) -> FollowerStatus:
        is_overdue = progress.lag.ticks > self.state.config.ticks_in(OVERDUE_SECONDS)
        return FollowerStatus(
            progress.match_index,
            progress.next_index,
            progress.state,
            progress.recent_active,
            progress.lacks_room,
            progress.disk_stalled,
            is_behind=is_overdue or progress.state is ProgressState.SNAPSHOT,
        )

    def _has_caught_up(self, server_id: int) -> bool:
        """Return whether a learner has enough of the log to be promoted to voter.

        A voter that is far behind could stall all commits until it catches up (thesis 4.2.1).
        """
        progress = self.progress[server_id]
        is_near = self.state.log.last_index - progress.match_index <= MAX_LEARNER_LAG
        return is_near and progress.state is ProgressState.REPLICATE

    def _append(self, kind: int, data: bytes) -> None:
        if kind == NORMAL and (self._lacks_room or self.state.log.disk_full):
            self._check_room()
        reason = self.leadership_transfer.reason_to_reject()
        if reason:
            raise ProposalDropped(reason)
        state = self.state
        before = self.uncommitted_bytes
        after = before + len(data) + ENTRY_OVERHEAD
        # Waive the limit if nothing is uncommitted, so that an oversized proposal can succeed.
        if after > state.config.max_uncommitted_bytes and before > 0:
            raise ProposalDropped(LOG_FULL)
        self.uncommitted_bytes = after
        self._append_entry(kind, data)
        self.needs_flush = True

    def _append_entry(self, kind: int, data: bytes) -> None:
        """Append an entry without checking any limits."""
        log = self.state.log
        time = self._time.advance()
        log.append(Entry(log.last_index + 1, self.state.term, kind, data, time))

    def _append_forwarded(self, proposer: int, proposals: list[tuple[int, bytes]]) -> None:
        rejected: dict[str, list[tuple[int, bytes]]] = {}
        for kind, data in proposals:
            try:
                self._check(proposer, kind, data)
                if kind == NORMAL:
                    self._append(NORMAL, data)
                elif kind == CONFIG:
                    self.propose_config(data)
                else:
                    raise ProposalDropped(f"{kind} is not a valid proposal kind")
            except ProposalDropped as error:
                rejected.setdefault(error.reason, []).append((kind, data))
        for reason, dropped in rejected.items():
            self.state.send(proposer, ProposeReject(reason, dropped))

    def _check(self, proposer: int, kind: int, data: bytes) -> None:
        """Raise ProposalDropped if the state machines would be unable to apply the proposal."""
        try:
            self.state.check_proposal(kind, data)
        except ValueError as error:
            self.state.logger.warning(
                "%x rejected a proposal from %x: %s", self.state.config.server_id, proposer, error
            )
            raise ProposalDropped(str(error)) from error

    def _send_heartbeats(self) -> None:
        own = self.state.config.server_id
        read_round = self.reads.begin_round()
        for server_id, progress in self.progress.items():
            if server_id != own:
                self._replicator.send_heartbeat(server_id, progress, read_round)

    def _acknowledged(self, server_id: int, match_index: int) -> None:
        progress = self.progress.get(server_id)
        log = self.state.log
        if progress is None:
            return  # the server was removed
        if match_index > log.last_index:
            self.state.logger.error(
                "%x ignored an acknowledgement from %x of entry %d, because the log ends at %d",
                self.state.config.server_id,
                server_id,
                match_index,
                log.last_index,
            )
            return
        progress.heard()
        progress.acknowledged(match_index)
        if match_index >= log.commit_index and progress.state is ProgressState.REPLICATE:
            progress.is_catching_up = False
        if match_index > log.commit_index:
            self._advance_commit()
        if server_id == self.state.config.server_id:
            return
        if progress.next_index <= log.last_index or progress.sent_commit < log.commit_index:
            self.needs_flush = True
        self.leadership_transfer.matched(server_id, match_index)

    def _received(self, server_id: int, last_index: int) -> None:
        progress = self.progress.get(server_id)
        if progress is not None and last_index <= self.state.log.last_index:
            progress.heard()
            progress.received(last_index)
            self.needs_flush = True

    def _follower_is_full(self, server_id: int) -> None:
        progress = self.progress.get(server_id)
        if progress is not None:
            progress.heard()
            self._lacks_room = True
            progress.disk_is_full()
            self.needs_flush = True

    def _quorum_has_room(self) -> bool:
        state = self.state
        writers = {
            server_id
            for server_id, progress in self.progress.items()
            if not progress.lacks_room and self._is_presumed_up(server_id)
        }
        if state.log.disk_full:
            writers.discard(state.config.server_id)
        return has_quorum(state.configuration, writers)

    def _check_room(self) -> None:
        """Raise ProposalDropped if full disks prevent proposals from being written or committed."""
        state = self.state
        self._lacks_room = any(progress.lacks_room for progress in self.progress.values())
        if not self._quorum_has_room():
            raise ProposalDropped(NO_ROOM)
        if state.log.disk_full:
            if not self._search.is_fruitless:
                raise ProposalDropped(MOVING)
            # Nobody can take over, so commit on the followers' disks until memory runs short.
            if state.log.size_since(state.log.stable_index) > state.config.max_uncommitted_bytes:
                raise ProposalDropped(NO_ROOM)

    def _is_blocked(self) -> bool:
        """Return whether full disks block this leader's no-op, but would not block a successor's.

        The no-op is blocked if too many voters lack space for the uncommitted entries before it. A
        server without those entries could make progress instead, provided that it can win an
        election and that a quorum already stores its whole log.
        """
        configuration, servers = self.state.configuration, self.progress.items()
        if self.state.log.commit_index >= self.noop_index:
            return False
        able = [
            server_id
            for server_id, progress in servers
            if not progress.lacks_room or progress.match_index >= self.noop_index
        ]
        shared_index = joint_committed_index(configuration, self._match_index)
        voters = [
            server_id
            for server_id, progress in servers
            if progress.match_index <= shared_index and self._is_presumed_up(server_id)
        ]
        return not has_quorum(configuration, able) and has_quorum(configuration, voters)

    def _rejected(self, server_id: int, reject: AppendReject) -> None:
        progress = self.progress.get(server_id)
        if progress is None:
            return
        progress.heard()
        # Skip all entries that cannot be in the follower's log (thesis 3.5).
        hint = self.state.log.find_hint(reject.hint_index, reject.hint_term)
        if progress.rejected(reject.rejected_index, hint.index + 1):
            self.needs_flush = True

    def _heartbeat_answered(self, server_id: int, response: HeartbeatResponse) -> None:
        progress = self.progress.get(server_id)
        if progress is None:
            return
        progress.heartbeat_answered()
        progress.disk_stalled = response.disk_stalled
        is_probed = progress.state is ProgressState.PROBE
        if is_probed or progress.match_index < self.state.log.last_index:
            self._append_due.add(server_id)
            self.needs_flush = True
        self.reads.acknowledged(server_id, response.read_round)
        self._confirm_reads()

    def _match_index(self, server_id: int) -> int:
        return self.progress[server_id].match_index

    def _advance_commit(self) -> None:
        """Commit the entries stored on a quorum, provided that they include one from this term.

        An entry from an earlier term can be on a quorum and still be overwritten: a server whose
        last entry has a later term could win the next election and replicate its own log. Once a
        quorum has an entry from this term, no such server can win (thesis 3.6.2, figure 3.7).
        """
        state = self.state
        log = state.log
        raft_index = joint_committed_index(state.configuration, self._match_index)
        if raft_index > log.commit_index and log.term(raft_index) == state.term:
            log.commit_to(raft_index)
            self._stalled_ticks, self._time.is_paused = 0, self.leadership_transfer.is_draining
            self.uncommitted_bytes = log.size_since(raft_index)
            self.needs_flush = True
            deferred, self.deferred_reads = self.deferred_reads, []
            for requester, context in deferred:
                self._add_read(requester, context)

    def _add_read(self, requester: int, context: int) -> None:
        state = self.state
        commit_index = state.log.commit_index
        if commit_index < self.noop_index:
            # The commit index may be stale until an entry from this term commits (thesis 6.4).
            self.deferred_reads.append((requester, context))
        elif is_confirmed_by_request(state.configuration, state.config.server_id, requester):
            state.send(requester, ReadIndexResponse(context, commit_index, self._time.advance()))
        else:
            self.reads.add(requester, context, commit_index)
            self.needs_flush = True

    def _confirm_reads(self) -> None:
        state = self.state
        own = state.config.server_id
        for read in self.reads.take_confirmed(state.configuration, own):
            time = self._time.advance()
            if read.requester == own:
                state.confirm_read(read.context, read.read_index, time)
            else:
                state.send(read.requester, ReadIndexResponse(read.context, read.read_index, time))

    def _is_presumed_up(self, server_id: int) -> bool:
        """Return whether a server is the leader, is active, or has not had time to respond yet."""
        config = self.state.config
        return (
            server_id == config.server_id
            or self.progress[server_id].recent_active
            or self._ticks < config.election_ticks
        )

    def _presumed_up(self) -> set[int]:
        return {server_id for server_id in self.progress if self._is_presumed_up(server_id)}

    def _check_quorum(self) -> bool:
        """Return False if `check_quorum` is on and no quorum responded for an election timeout."""
        state = self.state
        return has_quorum(state.configuration, self._presumed_up()) or not state.config.check_quorum


def _election_pause(state: State) -> int:
    """Return the nanoseconds for which a new leader's cluster time stands still."""
    if state.is_only_voter:
        return 0  # Its time has already stood still for as long as no client could reach it.
    log, pause = state.log, round(state.config.election_pause_seconds * 1e9)
    if log.base.term == log.last_term:
        return pause  # The previous term was long enough for its start to be compacted.
    # Pause no longer than the previous term has advanced the time. Otherwise, nothing would expire
    # during a series of quick elections.
    first = bisect_left(range(log.last_index), log.last_term, log.first_index, key=log.term)
    return min(pause, log.last_time - log.time(first))
