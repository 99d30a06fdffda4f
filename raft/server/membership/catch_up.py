"""Decides when a new server has caught up, in rounds as in section 4.2.1 of the Raft thesis.

In each round, the server applies what was committed when that round began. After a long round, it
may be so far behind that it must restore another snapshot, during which it could not vote.
"""

from typing import Final

# A server that applies commands no faster than clients write them never has a short round. It can
# still vote if it has made steady progress for this many rounds, because it then needs no snapshot.
STEADY_ROUNDS: Final = 10


class CatchUp:
    """The progress of one new server. All times are in seconds."""

    def __init__(self, commit_index: int, now: float, election_seconds: float) -> None:
        """Begin the first round."""
        # The index that completes the current round
        self.wanted_index = commit_index
        # The longest election timeout, which leaves time for the handshake of each question
        self._short_seconds = 2 * election_seconds
        self._began_at = self._advanced_at = now
        self._applied_index = 0
        self._steady_rounds = 0

    def is_complete(self, applied_index: int, commit_index: int, now: float) -> bool:
        """Take the index that the server reports, and return whether it may vote."""
        if applied_index > self._applied_index:
            if now - self._advanced_at > self._short_seconds:
                self._steady_rounds = 0
            self._applied_index, self._advanced_at = applied_index, now
        if applied_index < self.wanted_index:
            return False
        is_short = now - self._began_at <= self._short_seconds
        self._steady_rounds += 1
        self.wanted_index, self._began_at = commit_index, now
        return is_short or applied_index >= commit_index or self._steady_rounds > STEADY_ROUNDS
