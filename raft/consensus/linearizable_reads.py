"""Linearizable reads, which wait until a quorum confirms that the leader still leads (thesis 6.4).

A read must see every write that was acknowledged before the read began. The leader's commit index
covers these writes, provided that no newer leader exists. To check this, the leader numbers its
heartbeats in rounds:

1. A read arrives. It waits for the next round, because the heartbeats of the current round were
   sent before the read began.
2. The leader begins a round and includes its number in the heartbeats. The responses echo it.
3. Once a quorum has responded, the leader confirms all reads that were waiting for this round.

A follower's read needs no round if it and the leader form a quorum; see `is_confirmed_by_request`.
"""

from collections import deque
from typing import NamedTuple

from raft.consensus.quorum import has_quorum, joint_committed_index
from raft.types import Configuration


def is_confirmed_by_request(configuration: Configuration, own_id: int, requester: int) -> bool:
    """Return whether a leader can respond to another server's `ReadIndex` without a round.

    A round proves that each server of a quorum was still in the leader's term at some moment after
    the read began. A newer leader needs a vote from one of them, so it cannot have acknowledged a
    write before the read. The request proves the same of its sender, because it was sent after the
    read began and carries the sender's term, which `Elections` has compared with the leader's. The
    leader is in that term right now. No clock is involved, and the special cases need no new rule:

    - A learner has no vote, and neither has a leader that was removed. `has_quorum` ignores them,
      and in a joint configuration it requires a majority of both the old and the new voters.
    - In a leadership transfer, servers enter the new term before they vote, as in any election.
      From then on, they send this leader no request in its term.
    - A delayed or repeated request says nothing about later reads, but it only confirms those
      that had begun when it was first sent. Contexts are never reused, and a request never counts
      towards anyone else's reads.
    """
    return requester != own_id and has_quorum(configuration, (own_id, requester))


class ConfirmedRead(NamedTuple):
    """Lets `requester` serve the reads for `context` once it has applied up to `read_index`."""

    requester: int
    context: int
    read_index: int


class ReadQueue:
    """A leader's unconfirmed reads in one term.

    The leader adds reads only after it has committed an entry from its own term. Until then, its
    commit index may not cover everything that the previous leader committed (thesis 6.4).

    Invariants:
      1. The reads are sorted by the round that they are waiting for, which is at most `round` + 1.
      2. No server has acknowledged a round that has not begun.
    """

    __slots__ = ("_answered", "_reads", "round")

    def __init__(self) -> None:
        # The current round; 0 before the first.
        self.round = 0
        # Each pending read with the round that will confirm it, in order of arrival.
        self._reads: deque[tuple[int, ConfirmedRead]] = deque()
        # The latest round that each server has acknowledged.
        self._answered: dict[int, int] = {}

    @property
    def pending(self) -> bool:
        return bool(self._reads)

    @property
    def needs_heartbeat(self) -> bool:
        """Whether a read is waiting for a round that has not begun."""
        return bool(self._reads) and self._reads[-1][0] > self.round

    def add(self, requester: int, context: int, commit_index: int) -> None:
        """Add a read that must see all entries up to `commit_index`."""
        self._reads.append((self.round + 1, ConfirmedRead(requester, context, commit_index)))

    def begin_round(self) -> int:
        """Return the round for the next heartbeats, starting a new one if a read needs it."""
        if self.needs_heartbeat:
            self.round += 1
        return self.round

    def acknowledged(self, server: int, read_round: int) -> None:
        # Ignore rounds that have not begun, because no real heartbeat carried them.
        if self._answered.get(server, 0) < read_round <= self.round:
            self._answered[server] = read_round

    def take_confirmed(self, configuration: Configuration, own_id: int) -> list[ConfirmedRead]:
        """Remove and return the confirmed reads, in the order they arrived."""
        if not self._reads:
            return []

        def answered_round(server: int) -> int:
            # The leader counts itself without a heartbeat, so a lone server confirms reads at once.
            return self.round + 1 if server == own_id else self._answered.get(server, 0)

        confirmed_round = joint_committed_index(configuration, answered_round)
        confirmed = []
        while self._reads and self._reads[0][0] <= confirmed_round:
            confirmed.append(self._reads.popleft()[1])
        return confirmed

    def check(self) -> None:
        if self._reads:
            rounds = [read_round for read_round, _ in self._reads]
            assert rounds == sorted(rounds), f"rounds of waiting reads fall: {rounds}"
            assert rounds[-1] <= self.round + 1, f"{rounds} beyond {self.round} + 1"
        for server, answered in self._answered.items():
            assert answered <= self.round, f"{server:x} answered {answered}, {self.round} begun"
