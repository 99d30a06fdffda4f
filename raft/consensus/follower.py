"""The follower role: copies the leader's log, and campaigns if the leader fails (thesis 3.4).

Learners and servers outside the configuration are followers too, but they never start elections.

`Elections` checks the term of each message before it gets here, and responds to vote requests.
"""

from dataclasses import dataclass, field
from typing import Final, assert_never

from raft.consensus.lag import Lag
from raft.consensus.state import (
    NO_LEADER,
    NOT_LEADER,
    Campaign,
    Follow,
    State,
    Transition,
)
from raft.errors import LogLost, ProposalDropped
from raft.messages import (
    DISK_FULL,
    STILL_RECEIVING,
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
from raft.types import CONFIG, NORMAL

# When the leader is reported lost, followers start their campaigns this many ticks apart.
LOST_LEADER_TICKS: Final = 2


@dataclass(slots=True, eq=False, repr=False)
class Follower:
    """A server that follows the leader, or is waiting for one.

    Invariants:
      1. Only messages from `state.leader` change the log.
      2. The entries that this server acknowledges match the leader's, and are on disk.
    """

    state: State
    timeout_ticks: int
    # Ticks since this server last heard from the leader or granted a vote.
    elapsed_ticks: int = 0
    # The in-memory log is known to match the leader's up to this index.
    received_index: int = 0
    # The leader's commit index as of its last Append, and how long this server takes to reach it.
    # Both are only for monitoring.
    leader_commit: int = 0
    lag: Lag = field(default_factory=Lag)

    def tick(self) -> Transition | None:
        state = self.state
        self.elapsed_ticks += 1
        self.lag.tick(state.log.commit_index, self.leader_commit)
        # A sole voter does not need to wait, because no other server can be the leader.
        may_campaign = state.is_only_voter or self.elapsed_ticks >= self.timeout_ticks
        if not may_campaign or state.reason_not_to_campaign():
            return None
        return Campaign(pre_vote=state.config.pre_vote and not state.is_only_voter)

    def quiet_ticks(self) -> int:
        """Return 0 once half an election timeout has passed, or a campaign is due.

        See `Core.quiet_ticks`.
        """
        config = self.state.config
        left = min(config.election_ticks // 2, self.timeout_ticks - 1) - self.elapsed_ticks
        return 0 if left <= 0 or self.state.is_only_voter else min(left, config.heartbeat_ticks - 1)

    def campaign_soon(self) -> None:
        """Shorten the election timeout, staggering it so that followers don't campaign together."""
        state = self.state
        voters = sorted({*state.configuration.voters, *state.configuration.voters_outgoing})
        others = [voter for voter in voters if voter != state.expected_leader]
        own = state.config.server_id
        rank = others.index(own) if own in others else len(others)
        # Act as if the leader had already timed out, so that this server grants votes.
        self.elapsed_ticks = max(self.elapsed_ticks, state.config.election_ticks)
        self.timeout_ticks = self.elapsed_ticks + 1 + rank * LOST_LEADER_TICKS

    def receiving(self, sender: int) -> None:
        """Treat a partial message from the leader as a heartbeat, if a heartbeat is overdue."""
        state = self.state
        if sender == state.leader and self.elapsed_ticks >= state.config.heartbeat_ticks:
            self.elapsed_ticks = 0
            state.send(sender, STILL_RECEIVING)

    def report_received(self) -> None:
        """Tell the leader which entries have arrived, if this server's disk is slow to store them.

        These reports let the leader keep sending entries, so that this server's clients don't wait
        for its disk. To bound memory use, the reports stop if the disk falls too far behind.
        """
        state, log = self.state, self.state.log
        if log.disk_is_slow and self.received_index > log.stable_index and state.leader:
            if log.size_since(log.stable_index) <= state.config.max_uncommitted_bytes:
                state.send(state.leader, Received(self.received_index))

    def step(self, envelope: Envelope) -> Transition | None:
        """Handle a message from the current term."""
        match envelope.message:
            case (Append() | CommitTo() | Heartbeat() | InstallSnapshot()) as message:
                return self._step_leader_message(envelope.sender, message)
            case TimeoutNow():
                return self._campaign_for_transfer(envelope.sender)
            case Propose(proposals=proposals):
                self.state.send(envelope.sender, ProposeReject(NOT_LEADER, proposals))
            case ReadIndexResponse() as read:
                self.state.confirm_read(read.context, read.read_index, read.cluster_time)
            case ReadIndex():
                pass  # the sender will retry
            case AppendResponse() | Received() | AppendReject() | HeartbeatResponse():
                pass  # only a leader receives these
            case Poll(round=poll_round):
                self._poll_voters(envelope.sender, poll_round)
            case PollResponse() as response:
                if self.state.leader:
                    self.state.send(self.state.leader, response)
            case ProbeDisk():
                self.state.is_probe_wanted = True
            case PreVoteResponse() | VoteResponse():
                pass  # the election is over
            case PreVote() | Vote() | ProposeReject() | CommandVersion() | LogSummary():
                raise AssertionError(f"Elections handles {envelope.message}")
            case unreachable:
                assert_never(unreachable)
        return None

    def propose(self, data: bytes) -> None:
        """Forward a proposal to the leader. Raises ProposalDropped if no leader is known."""
        if self.state.leader == 0:
            raise ProposalDropped(NO_LEADER)
        self.state.unsent_proposals.append((NORMAL, data))

    def propose_config(self, data: bytes) -> None:
        """Forward a configuration change. Raises ProposalDropped if no leader is known."""
        if self.state.leader == 0:
            raise ProposalDropped(NO_LEADER)
        self.state.unsent_proposals.append((CONFIG, data))

    def read_index(self, context: int) -> None:
        """Request a read index from the leader. Raises ProposalDropped if no leader is known."""
        if self.state.leader == 0:
            raise ProposalDropped(NO_LEADER)
        self.state.send(self.state.leader, ReadIndex(context))

    def _step_leader_message(
        self, leader: int, message: Append | CommitTo | Heartbeat | InstallSnapshot
    ) -> Transition | None:
        state = self.state
        if state.leader != leader:
            if state.leader == 0:
                return Follow(leader)
            state.logger.error(
                "%x ignored a message from %x, because %x is the leader of term %d",
                state.config.server_id,
                leader,
                state.leader,
                state.term,
            )
            return None
        self.elapsed_ticks = 0
        match message:
            case Append():
                self._append(leader, message)
            case CommitTo(commit=commit):
                self._commit_to(leader, commit)
            case Heartbeat(commit=commit, read_round=read_round, can_commit=can_commit):
                self._commit_to(leader, commit)
                state.can_commit = can_commit
                state.send(leader, HeartbeatResponse(read_round, state.disk_stalled))
                if state.log.disk_full:
                    state.send(leader, AppendResponse(DISK_FULL))
            case InstallSnapshot():
                self._install_snapshot(leader, message)
            case unreachable:
                assert_never(unreachable)
        return None

    def _append(self, leader: int, message: Append) -> None:
        state = self.state
        log = state.log
        prev_index, prev_term, entries = message.prev_index, message.prev_term, message.entries
        self.leader_commit = message.commit
        last_new_index = prev_index + len(entries)
        if prev_index < log.commit_index:
            # Skip committed entries, which always match (thesis 3.6.3) and may have been compacted.
            entries = entries[log.commit_index - prev_index :]
            last_new_index = max(last_new_index, log.commit_index)
        elif not log.matches(prev_index, prev_term):
            hint = log.find_hint(min(prev_index, log.last_index), prev_term)
            state.logger.debug(
                "%x rejected entries after %d@%d from %x; hint %s",
                state.config.server_id,
                prev_index,
                prev_term,
                leader,
                hint,
            )
            state.send(leader, AppendReject(prev_index, hint.index, hint.term))
            return
        if entries and not log.merge(entries):
            state.logger.error(
                "%x ignored an append from %x with a lower term or time than the entries before it",
                state.config.server_id,
                leader,
            )
            return
        # Commit only up to the last new entry, because later ones may differ from the leader's.
        log.commit_to(min(message.commit, last_new_index))
        state.acknowledge(leader, last_new_index)
        self.received_index = max(self.received_index, last_new_index)
        if last_new_index > log.writable_index:
            state.send(leader, AppendResponse(DISK_FULL))
        else:
            self.report_received()

    def _commit_to(self, leader: int, commit: int) -> None:
        """Commit entries that this server has acknowledged in this term.

        Raises LogLost if they were acknowledged before a restart and are now missing.
        """
        state, log = self.state, self.state.log
        if commit > log.last_index:
            if not state.log_is_complete:
                raise LogLost(state.config.server_id, commit, log.last_index)
            state.logger.error(
                "%x ignored the impossible commit index %d from %x, because its own log ends at %d",
                state.config.server_id,
                commit,
                leader,
                log.last_index,
            )
        log.commit_to(commit)

    def _install_snapshot(self, leader: int, message: InstallSnapshot) -> None:
        state = self.state
        log, meta = state.log, message.meta
        if meta.term > state.term:
            state.logger.error(
                "%x ignored a malformed snapshot from %x", state.config.server_id, leader
            )
        elif meta.index <= log.commit_index:
            # The snapshot is stale, and restoring it would undo applied entries.
            state.acknowledge(leader, log.commit_index)
        elif state.restoring is not None:
            state.logger.info(
                "%x ignored snapshot %s from %x while restoring %s",
                state.config.server_id,
                meta.id,
                leader,
                state.restoring.id,
            )
        elif log.matches(meta.index, meta.term):
            # The log already has every entry that the snapshot covers, so just commit them.
            log.commit_to(meta.index)
            state.acknowledge(leader, meta.index)
        else:
            state.logger.info(
                "%x [commit: %d, lastindex: %d] starts to restore snapshot [index: %d, term: %d]",
                state.config.server_id,
                log.commit_index,
                log.last_index,
                meta.index,
                meta.term,
            )
            # The log lacks the snapshot's last entry, so no later entry can be kept (thesis 5).
            log.restore(meta.id, meta.time)
            state.configuration = meta.configuration
            state.restoring = state.unwritten_snapshot = meta
            state.acknowledge(leader, meta.index)

    def _poll_voters(self, leader: int, poll_round: int) -> None:
        state, log = self.state, self.state.log
        if leader != state.leader:
            return
        state.send(leader, PollResponse(poll_round, 0))
        if state.reason_not_to_campaign():
            return
        state.answer_poll(leader, poll_round)
        state.send_pre_votes(PreVote(log.last_index, log.last_term, poll_round))

    def _campaign_for_transfer(self, leader: int) -> Transition | None:
        state = self.state
        if state.log.disk_full:
            return None  # the leader will ask another voter
        reason = state.reason_not_to_campaign()
        if reason:
            state.logger.info(
                "%x ignored the transfer of leadership from %x: %s",
                state.config.server_id,
                leader,
                reason,
            )
            return None
        state.transferred_by, state.transfer_term = leader, state.term + 1
        # Skip the pre-vote, which other voters would reject while they still hear from the leader.
        return Campaign(pre_vote=False, transfer=True)
