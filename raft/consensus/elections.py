"""A server's term, vote and role, and everything that changes them.

This module implements the rules for terms and votes (thesis 3.3, 3.4). Only `Elections` changes the
role. The roles handle all other messages, and request a change by returning a `Transition`.
"""

from logging import DEBUG, INFO
from typing import Final, TypeAlias, assert_never

from raft.consensus.candidate import Candidate
from raft.consensus.follower import Follower
from raft.consensus.leader import Leader
from raft.consensus.state import (
    NOT_LEADER,
    Campaign,
    Follow,
    State,
    StepDown,
    Transition,
    Win,
)
from raft.interfaces import Rejected
from raft.messages import (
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
from raft.types import EntryID

# A server ignores messages whose term exceeds its own by more than this. Otherwise, one forged
# message with the maximum 64-bit term would make all further elections impossible. At one election
# per second, a cluster would take 136 years to advance this far.
MAX_TERM_JUMP: Final = 1 << 32

Role: TypeAlias = Follower | Candidate | Leader


class Elections:
    """Manages this server's role and decides which candidate gets its vote."""

    __slots__ = ("_log", "_server_id", "_state", "role")

    def __init__(self, state: State) -> None:
        self._state = state
        self._server_id = state.config.server_id
        self._log = state.log
        self.role: Role = Follower(state, state.draw_timeout())

    @property
    def role_name(self) -> str:
        match self.role:
            case Follower():
                return "follower"
            case Candidate(pre_vote=pre_vote):
                return "pre_candidate" if pre_vote else "candidate"
            case Leader():
                return "leader"
            case unreachable:
                assert_never(unreachable)

    # ----------------------------------------------------------------------------------- inputs

    def tick(self) -> None:
        # An election cannot finish before its votes are on disk, so that time does not count.
        if self._state.leader or not self._state.is_vote_unsaved:
            self._change_role(self.role.tick())

    def step(self, envelope: Envelope) -> None:
        state, message = self._state, envelope.message
        # Proposal rejections, and the commit index in a vote response, are valid in any term.
        if isinstance(message, ProposeReject):
            state.rejected += [
                Rejected(kind, data, message.reason) for kind, data in message.proposals
            ]
        elif isinstance(message, (CommandVersion, LogSummary)):
            return  # the transport and the runtime handle these
        elif isinstance(message, (VoteResponse, PreVoteResponse)):
            self._learn_commit(envelope.sender, EntryID(message.commit_index, message.commit_term))
        if envelope.term != state.term and not self._match_term(envelope):
            return
        if isinstance(message, (PreVote, Vote)):
            if isinstance(message, PreVote) and message.poll_round:
                state.answer_poll(envelope.sender, message.poll_round)
            else:
                self._answer_vote_request(envelope.sender, envelope.term, message)
        elif not isinstance(message, ProposeReject):
            transition = self.role.step(envelope)
            self._change_role(transition)
            if isinstance(transition, Follow):
                again = self.role.step(envelope)
                assert again is None, f"{transition} led to {again}"

    def campaign(self) -> None:
        if not isinstance(self.role, Leader):
            self._change_role(Campaign(pre_vote=self._state.config.pre_vote))

    def lose_room(self) -> None:
        """Abandon the campaign if this server's log has entries that do not fit on the disk.

        If this server won, it would be unable to write its no-op after those entries.
        """
        if isinstance(self.role, Candidate) and self._log.last_index > self._log.writable_index:
            # Drop the pending vote requests, which advertise the unwritten entries.
            self._state.messages_after_write.clear()
            self._change_role(StepDown("its disk has no space for its log"))

    # --------------------------------------------------------------------------- terms and votes

    def _match_term(self, envelope: Envelope) -> bool:
        """Apply the term rules, and return whether the message should be handled.

        Each term begins with an election, so a higher term proves that a newer election has begun,
        and a lower term means that the sender is out of date (thesis 3.3).
        """
        if envelope.term < self._state.term:
            self._answer_lower_term(envelope)
            return False
        sender, message = envelope.sender, envelope.message
        if envelope.term - self._state.term > MAX_TERM_JUMP:
            self._state.logger.error(
                "%x [term: %d] ignored a message from %x with the impossible term %d",
                self._server_id,
                self._state.term,
                sender,
                envelope.term,
            )
            return False
        match message:
            case PreVote() | PreVoteResponse(granted=True):
                return True  # these carry a proposed term, not a real one
            case Vote(transfer=False) if self._hears_leader():
                self._state.logger.info(
                    "%x [term: %d] ignored a vote request from %x for term %d: leader %x is alive",
                    self._server_id,
                    self._state.term,
                    sender,
                    envelope.term,
                    self._state.leader,
                )
                return False
            case Append() | CommitTo() | Heartbeat() | InstallSnapshot():
                leader = sender
            case _:
                leader = 0
        self._state.logger.info(
            "%x [term: %d] received a %s message with higher term from %x [term: %d]",
            self._server_id,
            self._state.term,
            type(message).__name__,
            sender,
            envelope.term,
        )
        self._become_follower(envelope.term, leader)
        return True

    def _answer_lower_term(self, envelope: Envelope) -> None:
        """Reply to a message from an earlier term with the current term, if a reply is expected."""
        state, sender = self._state, envelope.sender
        match envelope.message:
            case Append() | CommitTo() | Heartbeat() | InstallSnapshot():
                state.send(sender, AppendResponse(0))
            case PreVote():
                state.send(sender, PreVoteResponse(False, *self._log.commit_id))
            case Vote():
                state.send(sender, VoteResponse(False, *self._log.commit_id))
            case Propose(proposals=proposals):
                state.send(sender, ProposeReject(NOT_LEADER, proposals))
            case (
                PreVoteResponse()
                | VoteResponse()
                | TimeoutNow()
                | Poll()
                | PollResponse()
                | ProbeDisk()
                | AppendResponse()
                | Received()
                | AppendReject()
                | HeartbeatResponse()
                | ProposeReject()
                | ReadIndex()
                | ReadIndexResponse()
                | CommandVersion()
                | LogSummary()
            ):
                pass
            case unreachable:
                assert_never(unreachable)

    def _learn_commit(self, voter: int, entry_id: EntryID) -> None:
        """Commit up to an entry that `voter` knows to be committed, if this log contains it.

        If the two logs share that entry, they share all earlier ones (thesis 3.5, Log Matching).
        """
        log, state = self._log, self._state
        if isinstance(self.role, Leader) or not log.matches(*entry_id):
            return  # a leader only commits entries by committing one from its own term
        if not log.commit_to(entry_id.index):
            return
        state.logger.info(
            "%x learned from %x that %s is committed", self._server_id, voter, entry_id
        )
        if isinstance(self.role, Candidate):
            # The newly committed entries may change the configuration, in which case the votes so
            # far were counted against the wrong set of voters.
            reason = state.reason_not_to_campaign()
            self._change_role(StepDown(reason) if reason else None)

    def _hears_leader(self) -> bool:
        """Return whether this server has heard from a leader recently.

        If so, the server rejects candidates, so that a removed or partitioned server cannot depose
        a healthy leader (thesis 4.2.3, 6.2).
        """
        config = self._state.config
        # Without check_quorum, a disconnected leader never steps down, so its followers must be
        # free to elect another one.
        if self._state.leader == 0 or not config.check_quorum:
            return False
        if isinstance(self.role, Follower):
            return self.role.elapsed_ticks < config.election_ticks
        return True

    def _answer_vote_request(self, candidate: int, term: int, message: PreVote | Vote) -> None:
        state = self._state
        is_vote = isinstance(message, Vote)
        if is_vote:
            # A server votes at most once per term, so that two candidates cannot both win a
            # majority (thesis 3.4). It casts no new vote if the term already has a known leader.
            granted = state.vote == candidate or (state.vote == 0 and state.leader == 0)
        elif state.is_vote_unsaved:
            # This vote may still decide the current election, and a vote in the next one would
            # queue behind it. A refusal would make the candidate give up the current election.
            return
        else:
            granted = term > state.term and not self._hears_leader()
        if not self._log.is_up_to_date(message.last_index, message.last_term):
            granted = False
            self._replace_candidate()
        state.logger.info(
            "%x [logterm: %d, index: %d, vote: %x] %s %s for %x [logterm: %d, index: %d] "
            "at term %d",
            self._server_id,
            self._log.last_term,
            self._log.last_index,
            state.vote,
            "cast" if granted else "rejected",
            type(message).__name__,
            candidate,
            message.last_term,
            message.last_index,
            state.term,
        )
        commit_id = self._log.commit_id
        if not granted:
            refusal = VoteResponse if is_vote else PreVoteResponse
            state.send(candidate, refusal(False, *commit_id))
        elif is_vote:
            self._vote_for(candidate)
            state.send_after_write(candidate, VoteResponse(True, *commit_id))
            self._wait_for_candidate(candidate)
        else:
            # Unlike a vote, a pre-vote does not reset the election timeout, because the sender may
            # never start a real election.
            response = PreVoteResponse(True, *commit_id)
            state.messages.append(Envelope(self._server_id, candidate, term, response))

    def _vote_for(self, candidate: int) -> None:
        state = self._state
        if state.vote != candidate:
            state.vote, state.is_vote_unsaved = candidate, True

    def _replace_candidate(self) -> None:
        """Campaign soon, because this server's log is more up to date than the candidate's."""
        role, state = self.role, self._state
        # Check the timeout directly: `_hears_leader` is always false without `check_quorum`.
        if isinstance(role, Follower) and (
            state.leader == 0 or role.elapsed_ticks >= state.config.election_ticks
        ):
            retry_ticks = role.elapsed_ticks + self._state.draw_retry()
            role.timeout_ticks = min(role.timeout_ticks, retry_ticks)

    def _wait_for_candidate(self, candidate: int) -> None:
        """Restart the election timeout, so that the candidate has time to win (thesis 3.4)."""
        role = self.role
        if isinstance(role, Follower):
            role.elapsed_ticks = 0
            return
        assert self.role_name == "pre_candidate", f"a {self.role_name} has voted for {candidate:x}"
        self._become_follower(self._state.term, 0)

    # ---------------------------------------------------------------------------- role changes

    def _change_role(self, transition: Transition | None) -> None:
        while transition is not None:
            match transition:
                case Follow(leader=leader):
                    self._follow(leader)
                    return
                case StepDown(reason=reason):
                    self._state.logger.info(
                        "%x steps down at term %d: %s", self._server_id, self._state.term, reason
                    )
                    self._become_follower(self._state.term, 0)
                    return
                case Win():
                    self._become_leader()
                    return
                case Campaign(pre_vote=pre_vote, transfer=transfer):
                    # A sole voter wins its pre-vote at once, so there may be another transition.
                    transition = self._become_candidate(pre_vote=pre_vote, transfer=transfer)
                case unreachable:
                    assert_never(unreachable)

    def _become_follower(self, term: int, leader: int) -> None:
        state = self._state
        self._enter_term(term)
        self.role = Follower(state, state.draw_timeout())
        state.logger.info("%x became follower at term %d", self._server_id, term)
        state.set_leader(leader)

    def _follow(self, leader: int) -> None:
        if isinstance(self.role, Follower):
            # Draw a new timeout, because `_replace_candidate` may have cut the old one to less than
            # a heartbeat interval.
            self.role.timeout_ticks = self._state.draw_timeout()
            self._state.set_leader(leader)
        else:
            self._become_follower(self._state.term, leader)

    def _become_candidate(self, *, pre_vote: bool, transfer: bool) -> Transition | None:
        state = self._state
        reason = state.reason_not_to_campaign()
        if reason:
            state.logger.warning(
                "%x cannot campaign at term %d: %s", self._server_id, state.term, reason
            )
            # Only a follower gets here: `_learn_commit` makes an ineligible candidate step down.
            assert isinstance(self.role, Follower), f"{self.role_name} cannot campaign: {reason}"
            return None
        if not pre_vote:
            self._enter_term(state.term + 1)
            self._log.forget_unpromised()
            self._vote_for(self._server_id)
        is_retry = pre_vote and self.role_name == "pre_candidate"
        level = DEBUG if is_retry or not state.other_voters else INFO
        candidate = Candidate(state, pre_vote, state.draw_timeout(), log_level=level)
        previous = self.role
        if pre_vote and isinstance(previous, Candidate):
            candidate.open_election = (
                previous.open_election if previous.pre_vote else previous.votes
            )
        self.role = candidate
        name = "pre-candidate" if pre_vote else "candidate"
        state.logger.log(level, "%x became %s at term %d", self._server_id, name, state.term)
        state.set_leader(0)
        return candidate.request_votes(transfer=transfer)

    def _become_leader(self) -> None:
        state = self._state
        assert state.vote == self._server_id, f"won {state.term} with a vote for {state.vote:x}"
        self.role = Leader(state)
        state.logger.info("%x became leader at term %d", self._server_id, state.term)
        state.set_leader(self._server_id)
        assert self._log.last_term == state.term, f"{self._log.last_id} is no entry of {state.term}"

    def _enter_term(self, term: int) -> None:
        state = self._state
        assert term >= state.term, f"term {term} after {state.term}"
        if term > state.term:
            state.term, state.vote, state.is_vote_unsaved = term, 0, False
            # Drop pending votes and acknowledgements. They are useless in a later term, and a new
            # leader may replace the acknowledged entries before they are written.
            state.messages_after_write.clear()
            # A proposal may only be appended in the term in which it was made. This lets a proposer
            # conclude that its outstanding proposals were lost once it applies an entry from a
            # later term.
            state.reject_unsent_proposals()
