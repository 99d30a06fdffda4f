"""Linearizable reads, which wait until a quorum confirms that the leader still leads (thesis 6.4).

A read must see every write that was acknowledged before the read began. The leader's commit index
covers these writes, provided that no newer leader exists. To check this, the leader numbers its
heartbeats in rounds:

1. A read arrives. It waits for the next round, because the heartbeats of the current round were
   sent before the read began.
2. The leader begins a round and includes its number in the heartbeats. The responses echo it.
3. Once a quorum has responded, the leader confirms all reads that were waiting for this round.
"""

from collections import deque
from typing import NamedTuple

from raft.consensus.quorum import joint_committed_index
from raft.types import Configuration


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
