"""Replicates the leader's wall clock, so that all members can timestamp revisions."""

from typing import Final

from pyetcd.server.commands import version_of
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.clocks import SECOND
from pyetcd.v3.machine.commands import SetClock
from pyetcd.v3.machine.state import V3State
from raft.transport.timers import aligned_delay

CHECK_SECONDS: Final = 0.25
# If the wall clock drifts this far from cluster time, it was adjusted, the machine was suspended,
# or cluster time has stood still.
_JUMP_NANOSECONDS: Final = SECOND
_COMMAND_VERSION: Final = version_of(SetClock(0, 0))


class LeaderClock:
    """Proposes `SetClock` at the start of each term, and when timestamps would become wrong."""

    def __init__(self, server: MemberServer, state: V3State) -> None:
        self._server = server
        self._state = state
        # The last term in which this member was leader and had caught up on all earlier entries
        self._term = 0
        # The next `SetClock` applies to the changes after this revision.
        self._since = 0
        self._is_set = False
        self._is_waiting = False
        # The index of the last `SetClock`, and the drift when it was applied
        self._set_index = 0
        self._set_drift = 0
        # Whether the last `SetClock` was proposed during the pause after the election
        self._is_provisional = False

    def start(self) -> None:
        """Periodically compare the wall clock with cluster time."""
        self._server.call_later(aligned_delay(self._server.loop_time(), CHECK_SECONDS), self.start)
        self.check()

    def begin_term(self) -> None:
        """Set the clock for a new term, because cluster time paused while there was no leader."""
        self._term = self._server.term
        self._since = self._state.store.revision
        self._is_set = False
        self.check()

    def check(self) -> None:
        """Propose `SetClock` if it is needed and all members support it.

        Call this before entries are applied, so that the `SetClock` for a jump covers the writes
        after the jump, but no earlier ones.
        """
        server = self._server
        # A new leader must wait until `begin_term` has updated `_since`. Otherwise, its
        # `SetClock` would change the timestamps of old revisions.
        if self._is_waiting or not server.is_leader or server.term != self._term:
            return
        if server.cluster.command_version < _COMMAND_VERSION:
            return
        if self._is_set and self._state.revision_times.offset is not None:
            if not self._is_outdated():
                return
            self._since = self._state.store.revision
        self._is_waiting = True
        self._is_provisional = server.node.core.is_in_election_pause()
        server.propose(SetClock(server.wall_clock(), self._since), self._on_set)

    def _is_outdated(self) -> bool:
        core, drift = self._server.node.core, self._drift()
        if self._is_provisional:
            # Timestamps are whole seconds, so during the pause they stay right until the next one.
            now = self._server.wall_clock()
            return not core.is_in_election_pause() or (now - drift) // SECOND != now // SECOND
        # On a slow disk, cluster time stands still for every `SetClock` too. That drift can wait
        # for the next write, or an idle leader would set its clock forever.
        if core.log.last_index == self._set_index:
            drift -= self._set_drift
        return abs(drift) >= _JUMP_NANOSECONDS

    def _drift(self) -> int:
        offset = self._state.revision_times.offset or 0
        return self._server.wall_clock() - self._server.node.core.cluster_time() - offset

    def _on_set(self, result: object) -> None:
        self._is_waiting = False
        self._is_set = not isinstance(result, Exception)
        self._set_index, self._set_drift = self._server.raft_index, self._drift()
