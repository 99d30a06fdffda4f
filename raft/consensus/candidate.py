"""The candidate role: one attempt to win an election (thesis 3.4).

With pre-votes, an attempt has two steps (thesis 9.6). The server first asks whether the others
would vote for it, and starts the election in a new term only if a quorum agrees.

An election that times out stays open during the next pre-vote, which servers ignore while they are
still writing their vote. So the election lasts as long as the disks of its quorum need.

`Elections` checks the term of each message before it gets here, and responds to vote requests.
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


@dataclass(slots=True, eq=False, repr=False)
class Candidate:
    """A server that is requesting votes or pre-votes.

    Invariants:
      1. `votes` holds only responses to this attempt, at most one per server.
      2. The election is undecided, because the server changes role as soon as it wins or loses.
    """

    state: State
    pre_vote: bool
    timeout_ticks: int
    elapsed_ticks: int = 0
    votes: dict[int, bool] = field(default_factory=dict)  # True for a granted vote
    # The log level for this attempt. It is DEBUG for a sole voter, which always wins, and for
    # pre-vote retries, which can number thousands.
    log_level: int = INFO
    # During a pre-vote, the votes in this server's election for the current term, if that is open.
    open_election: dict[int, bool] | None = None

    def request_votes(self, *, transfer: bool) -> Transition | None:
        """Request a vote from every voter, including this server."""
        state = self.state
        own, log = state.config.server_id, state.log
        last_index = log.promised_index
        last_term = log.term(last_index)
        if self.pre_vote:
            state.send_pre_votes(PreVote(last_index, last_term))
            return self._count(own, granted=True)
        for voter in state.other_voters:
            # Wait until the new term is on disk. Otherwise, after a crash, this server could
            # campaign in the same term again with a shorter log, and count votes that were granted
            # for the longer log.
            state.send_after_write(voter, Vote(last_index, last_term, transfer))
        state.send_after_write(own, VoteResponse(granted=True))
        return None

    def tick(self) -> Transition | None:
        """Advance the clock by one tick, and start another attempt after an election timeout."""
        self.elapsed_ticks += 1
        if self.elapsed_ticks < self.timeout_ticks:
            return None
        return Campaign(pre_vote=self.state.config.pre_vote)

    def step(self, envelope: Envelope) -> Transition | None:
        """Handle a message from the current term, or a granted pre-vote."""
        state = self.state
        match envelope.message:
            case VoteResponse(granted=granted):
                if not self.pre_vote:
                    return self._count(envelope.sender, granted=granted)
                if self.open_election is not None:
                    self.open_election.setdefault(envelope.sender, granted)
                    if vote_result(state.configuration, self.open_election) is VoteResult.WON:
                        return Win()
            case PreVoteResponse(granted=granted):
                # Ignore responses to earlier attempts. A granted pre-vote carries the term of the
                # proposed election, whereas a rejection carries the voter's own term.
                asked_term = state.term + 1 if granted else state.term
                if self.pre_vote and envelope.term == asked_term:
                    return self._count(envelope.sender, granted=granted)
            case Append() | CommitTo() | Heartbeat() | InstallSnapshot():
                # Another server has won the election (thesis 3.4).
                return Follow(envelope.sender)
            case Propose(proposals=proposals):
                state.send(envelope.sender, ProposeReject(NOT_LEADER, proposals))
            case ReadIndexResponse() as read:
                # The read was requested before the election, but the response is still valid.
                state.confirm_read(read.context, read.read_index, read.cluster_time)
            case TimeoutNow() | ReadIndex():
                pass  # the sender will retry
            case AppendResponse() | Received() | AppendReject() | HeartbeatResponse():
                pass  # only a leader receives these
            case Poll() | PollResponse() | ProbeDisk():
                pass  # these only concern a server that has a leader
            case PreVote() | Vote() | ProposeReject() | CommandVersion() | LogSummary():
                raise AssertionError(f"Elections handles {envelope.message}")
            case unreachable:
                assert_never(unreachable)
        return None

    def propose(self, _data: bytes) -> None:
        raise ProposalDropped(NO_LEADER)

    def propose_config(self, _data: bytes) -> None:
        raise ProposalDropped(NO_LEADER)

    def read_index(self, _context: int) -> None:
        raise ProposalDropped(NO_LEADER)

    def _count(self, voter: int, *, granted: bool) -> Transition | None:
        state = self.state
        # The network may duplicate responses, so only the first one from each voter counts.
        self.votes.setdefault(voter, granted)
        answers = self.votes.values()
        state.logger.log(
            self.log_level,
            "%x has received %d %s and %d rejections at term %d",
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
                return StepDown("it lost the election")
            case VoteResult.PENDING:
                if not granted:
                    # Retry soon rather than wait for the remaining voters, which may be down. A
                    # retry can succeed if this voter refused only because it had voted for another
                    # candidate, or had not yet noticed that the leader failed.
                    retry_ticks = self.elapsed_ticks + state.draw_retry()
                    self.timeout_ticks = min(self.timeout_ticks, retry_ticks)
                return None
            case unreachable:
                assert_never(unreachable)
