"""A consensus core that checks Raft's invariants after every input."""

import logging
import random
from collections.abc import Callable

from raft.consensus.config import CoreConfig
from raft.consensus.core import Core
from raft.consensus.invariants import observe
from raft.consensus.state import CheckProposal, accept_proposal
from raft.interfaces import Recovered
from raft.messages import (
    Append,
    AppendResponse,
    CommitTo,
    Envelope,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    PreVote,
    PreVoteResponse,
    ReadIndexResponse,
    Vote,
)
from raft.sim.checkers import Facts
from raft.sim.errors import Unsafe
from raft.types import EntryID


class CheckedCore(Core):
    """The real core, extended to report each step to `Facts`. Its behaviour is unchanged."""

    __slots__ = ("_election_ticks", "_facts", "_max_uncommitted_bytes", "_moment", "_silent_ticks")

    def __init__(
        self,
        config: CoreConfig,
        recovered: Recovered,
        rng: random.Random,
        clock: Callable[[], int],
        log: logging.Logger,
        facts: Facts,
        check_proposal: CheckProposal = accept_proposal,
    ) -> None:
        super().__init__(config, recovered, rng, clock, log, check_proposal)
        self._facts = facts
        self._moment = observe(self)
        # How long a follower must ignore vote requests after hearing from its leader, in ticks.
        # Without check_quorum this is 0, because a vote request can depose a leader at any time.
        self._election_ticks = config.election_ticks if config.check_quorum else 0
        self._max_uncommitted_bytes = config.max_uncommitted_bytes
        # Ticks since the last message from the leader.
        self._silent_ticks = 0
        facts.came_up(self)

    def _check(self) -> None:
        self._moment = self._facts.after_step(self._moment, self)

    def tick(self) -> None:
        self._silent_ticks += 1
        super().tick()
        self._check()

    def step(self, envelope: Envelope) -> None:
        state = self._state
        before = (state.term, state.vote, state.leader)
        if envelope.sender == self.server_id:
            self._facts.promised(envelope, self)
        message = envelope.message
        if isinstance(message, Append):
            commit_index, last = self.log.commit_index, self.log.last_id
            fits = self._fits(message)
            super().step(envelope)
            self._check()
            problem = self._find_term_fault(envelope, *before)
            problem = problem or self._find_commit_fault(message, commit_index)
            if not fits and self.log.last_id != last:
                problem = f"{self.log.last_id} was appended after the wrong entry"
        else:
            self._facts.heard(envelope)
            already_sent = len(state.messages)
            super().step(envelope)
            self._check()
            for sent in state.messages[already_sent:]:
                if isinstance(sent.message, ReadIndexResponse):
                    self._facts.confirmed(self, sent.recipient, sent.message.context)
            problem = self._find_term_fault(envelope, *before)
        if problem:
            raise Unsafe(f"{self.server_id:x} at {before} got {envelope}: {problem}")

    def _fits(self, message: Append) -> bool:
        """Return whether the log has the entry that precedes those in `message` (thesis 3.5)."""
        if message.prev_index < self.log.commit_index:
            return True
        return self.log.matches(message.prev_index, message.prev_term)

    def _find_term_fault(self, envelope: Envelope, term: int, vote: int, leader: int) -> str:
        """Describe the term or voting rule that the core broke on `envelope`, or return "".

        `term`, `vote` and `leader` are the core's values from before it handled the message.
        """
        message = envelope.message
        match message:
            case AppendResponse() | HeartbeatResponse():
                pass  # Matched first for speed, because these are the most frequent messages.
            case Append() | CommitTo() | Heartbeat() | InstallSnapshot():
                state = self._state
                if envelope.term == state.term:
                    self._silent_ticks = 0
                    if state.leader != envelope.sender:
                        return "a server follows the leader of its term (thesis 3.4)"
            case Vote(transfer=is_transfer):
                hears = self._silent_ticks < self._election_ticks
                if leader and hears and not is_transfer and self.term > term:
                    return "a vote request does not replace an active leader (thesis 4.2.3)"
                if self.vote == envelope.sender and (term, vote) != (self.term, self.vote):
                    last_index = self.log.promised_index
                    last = EntryID(last_index, self.log.term(last_index))
                    if (message.last_term, message.last_index) < (last.term, last.index):
                        return f"the log up to {last} is more up to date (thesis 3.6.1)"
                return ""
            case PreVote() | PreVoteResponse():
                return ""
            case _:
                pass
        if envelope.term > self._state.term:
            return "a server adopts a higher term (thesis 3.3)"
        return ""

    def _find_commit_fault(self, message: Append, commit_index: int) -> str:
        """Describe the violation if the core committed past the end of `message`, or return "".

        `commit_index` is the core's commit index from before it handled the message.
        """
        last_new_index = message.prev_index + len(message.entries)
        if self.log.commit_index > max(commit_index, last_new_index):
            return f"{self.log.commit_index} may differ from the leader (thesis figure 3.1)"
        return ""

    def read_index(self, context: int) -> None:
        self._facts.asked(self.server_id, context)
        super().read_index(context)
        self._check()

    def propose(self, data: bytes) -> None:
        log = self.log
        before, waiting = log.last_index, log.size_since(log.commit_index)
        super().propose(data)
        self._check()
        if log.last_index > before and waiting > self._max_uncommitted_bytes:
            raise Unsafe(
                f"{self.server_id:x} accepts a proposal while {waiting} bytes wait for a quorum"
            )


def _checked(name: str) -> Callable[..., object]:
    """Wrap a `Core` method so that the invariants are checked after each call."""

    def call(core: CheckedCore, *arguments: object, **options: object) -> object:
        result = getattr(super(CheckedCore, core), name)(*arguments, **options)
        core._check()
        return result

    return call


for _name in (
    "propose_config",
    "transfer_leadership",
    "campaign",
    "report_leader_lost",
    "report_reachable",
    "report_unreachable",
    "report_snapshot",
    "ready",
    "written",
    "write_refused",
    "applied",
    "apply_config",
    "compact",
    "snapshot_saved",
):
    setattr(CheckedCore, _name, _checked(_name))
