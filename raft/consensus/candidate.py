"""The candidate: one attempt to win an election (thesis 3.4).

With pre-votes, an attempt has two steps (thesis 9.6). The server first asks whether the others
would vote for it, and starts the election in a new term only if a quorum agrees.

`Elections` has already handled the term of each message, and it answers vote requests.
"""

from dataclasses import dataclass, field
from logging import INFO
from typing import assert_never

from raft.consensus.quorum import VoteResult, vote_result
from raft.consensus.state import (
    NO_LEADER,
    NOT_LEADER,
    Campaign,
    Follow,
    State,
    StepDown,
    Transition,
    Win,
)
from raft.errors import ProposalDropped
from raft.interfaces import ReadState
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
    PreVote,
    PreVoteResponse,
    Propose,
    ProposeReject,
    ReadIndex,
    ReadIndexResponse,
    Received,
    TimeoutNow,
    Vote,
    VoteResponse,
)


@dataclass(slots=True, eq=False, repr=False)
class Candidate:
    """A server that asks for votes, or for pre-votes.

    Invariants:
      1. `votes` has only answers to this attempt, one for each server.
      2. The votes decide neither a victory nor a defeat, because either one ends the role.
    """

    state: State
    pre_vote: bool
    timeout_ticks: int
    elapsed_ticks: int = 0
    votes: dict[int, bool] = field(default_factory=dict)  # True for a granted vote
    # Of its log lines: lower after an attempt without success, because there can be thousands.
    log_level: int = INFO

    def request_votes(self, *, transfer: bool) -> Transition | None:
        """Ask all voters for their vote, including this server."""
        state = self.state
        own, configuration, log = state.config.server_id, state.configuration, state.log
        last_index = log.promised_index
        last_term = log.term(last_index)
        for voter in sorted({*configuration.voters, *configuration.voters_outgoing} - {own}):
            if self.pre_vote:
                # The term of the possible election, which no server has entered (thesis 9.6).
                message = PreVote(last_index, last_term)
                state.messages.append(Envelope(own, voter, state.term + 1, message))
            else:
                # Sent when the new term is on disk. Otherwise, after a crash, this server could
                # campaign in the same term again with a shorter log, and count votes that were
                # granted to the longer one.
                state.send_after_write(voter, Vote(last_index, last_term, transfer))
        if self.pre_vote:
            return self._count(own, granted=True)
        state.send_after_write(own, VoteResponse(granted=True))
        return None

    def tick(self) -> Transition | None:
        """Advance the time by one tick. Start another attempt after an election timeout."""
        self.elapsed_ticks += 1
        if self.elapsed_ticks < self.timeout_ticks:
            return None
        return Campaign(pre_vote=self.state.config.pre_vote)

    def step(self, envelope: Envelope) -> Transition | None:
        """Handle a message of the current term, or a granted pre-vote."""
        state = self.state
        match envelope.message:
            case VoteResponse(granted=granted):
                if not self.pre_vote:
                    return self._count(envelope.sender, granted=granted)
            case PreVoteResponse(granted=granted):
                # Ignore the answers to earlier attempts. A granted pre-vote has the term of the
                # possible election.
                asked_term = state.term + 1 if granted else state.term
                if self.pre_vote and envelope.term == asked_term:
                    return self._count(envelope.sender, granted=granted)
            case Append() | CommitTo() | Heartbeat() | InstallSnapshot():
                # Another server has won the election (thesis 3.4).
                return Follow(envelope.sender)
            case Propose(proposals=proposals):
                state.send(envelope.sender, ProposeReject(NOT_LEADER, proposals))
            case ReadIndexResponse(context=context, read_index=read_index):
                # The answer to a request from before the election. It is still correct.
                state.reads.append(ReadState(context, read_index))
            case TimeoutNow() | ReadIndex():
                pass  # the sender repeats these
            case AppendResponse() | Received() | AppendReject() | HeartbeatResponse():
                pass  # only a leader receives these
            case PreVote() | Vote() | ProposeReject() | CommandVersion():
                raise AssertionError(f"Elections handles {envelope.message}")
            case unreachable:
                assert_never(unreachable)
        return None

    def propose(self, _data: bytes) -> None:
        """Raise ProposalDropped."""
        raise ProposalDropped(NO_LEADER)

    def propose_config(self, _data: bytes) -> None:
        """Raise ProposalDropped."""
        raise ProposalDropped(NO_LEADER)

    def read_index(self, _context: int) -> None:
        """Raise ProposalDropped."""
        raise ProposalDropped(NO_LEADER)

    def _count(self, voter: int, *, granted: bool) -> Transition | None:
        state = self.state
        # The network may repeat an answer, so only the first answer of each voter counts.
        self.votes.setdefault(voter, granted)
        answers = self.votes.values()
        state.logger.log(
            self.log_level,
            "%x has received %d %s and %d refusals at term %d",
            state.config.server_id,
            sum(answers),
            "pre-votes" if self.pre_vote else "votes",
            len(answers) - sum(answers),
            state.term,
        )
        match vote_result(state.configuration, self.votes):
            case VoteResult.WON:
                return Campaign(pre_vote=False) if self.pre_vote else Win()
            case VoteResult.LOST:
                return StepDown("the election is lost")
            case VoteResult.PENDING:
                if not granted:
                    # The missing voters may be down. The one that refuses may have voted for
                    # another candidate, or not have noticed yet that the leader has failed.
                    retry_ticks = self.elapsed_ticks + state.draw_retry()
                    self.timeout_ticks = min(self.timeout_ticks, retry_ticks)
                return None
            case unreachable:
                assert_never(unreachable)
