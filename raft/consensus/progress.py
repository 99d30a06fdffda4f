"""Tracks what the leader knows about a follower's log, and what it may send next.

A follower is in one of three states:

- **PROBE**: the leader does not know where the two logs match. It sends one message at a time and
  waits for the response.
- **REPLICATE**: the leader knows where they match, and pipelines entries without waiting for
  responses (thesis 10.2.1), subject to flow control.
- **SNAPSHOT**: the leader no longer has the entries that the follower needs. It sends a snapshot,
  and nothing else until it knows the result.

Because the network may lose messages, each heartbeat response allows the leader to send one more
message. If the follower rejects that message, the leader learns what is missing.

A follower with a full or slow disk holds entries beyond `match_index` in memory. The leader never
resends those entries unless the follower rejects a later message.
"""

from collections import deque
from dataclasses import dataclass, field
from enum import Enum

from raft.consensus.lag import Lag


class ProgressState(Enum):
    """How the leader sends its log to a follower; see the module docstring."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


@dataclass(slots=True, eq=False, repr=False)
class Progress:
    """The progress of one follower.

    Invariants:
      1. match_index < next_index, and match_index never decreases.
      2. Messages are in flight only in REPLICATE. Their last indexes ascend and exceed match_index.
      3. pending_snapshot_index is set in SNAPSHOT, and 0 in the other states.
    """

    # The index of the next entry to send. In REPLICATE, it runs ahead of the acknowledgements.
    next_index: int
    # Limits on the messages in flight. The last message may overshoot the byte limit, so that an
    # entry larger than the limit can still be sent.
    max_inflight_messages: int
    max_inflight_bytes: int
    # The index up to which the follower's log is known to be durable and to match the leader's.
    match_index: int = 0
    state: ProgressState = ProgressState.PROBE
    # Whether the leader has heard from the follower within the last election timeout. A leader
    # steps down unless a quorum is active (thesis 6.2).
    recent_active: bool = False
    silent_ticks: int = 0
    # Whether the follower's disk is full, as of its last response.
    lacks_room: bool = False
    # Whether the follower's disk is stalled, as of its last heartbeat response.
    disk_stalled: bool = False
    # The last index that a follower with a slow disk has received but could lose in a restart.
    received_index: int = 0
    # How long entries take to reach the follower's disk.
    lag: Lag = field(default_factory=Lag)
    pending_snapshot_index: int = 0
    # Whether the follower is still catching up after a snapshot. Cleared by the leader.
    is_catching_up: bool = False
    # The highest commit index sent to the follower and not known to be lost. Set by the leader.
    sent_commit: int = 0
    # Whether sending is paused, so that the follower receives only heartbeats.
    paused: bool = False
    # A (last index, size in bytes) pair for each unacknowledged Append that carries entries.
    _inflight: deque[tuple[int, int]] = field(default_factory=deque)
    _inflight_bytes: int = 0

    @property
    def inflight_full(self) -> bool:
        """Whether the flow-control window is full, so that only empty messages may be sent."""
        return (
            len(self._inflight) >= self.max_inflight_messages
            or self._inflight_bytes >= self.max_inflight_bytes
        )

    @property
    def catch_up_index(self) -> int:
        """The last index that the follower has, or is expected to have after its snapshot."""
        return self.match_index if self.state is ProgressState.REPLICATE else self.next_index - 1

    def heard(self) -> None:
        self.recent_active = True
        self.silent_ticks = 0

    def tick(self, election_ticks: int) -> None:
        self.silent_ticks += 1
        if self.silent_ticks > election_ticks:
            self.recent_active = False

    def sent_entries(self, last_index: int, size_bytes: int) -> None:
        """Record that an Append was sent. For an empty one, pass its prev_index as last_index."""
        if self.state is ProgressState.REPLICATE:
            assert last_index >= self.next_index - 1, f"sent {last_index}, next {self.next_index}"
            if last_index >= self.next_index:
                self.next_index = last_index + 1
                self._inflight.append((last_index, size_bytes))
                self._inflight_bytes += size_bytes
            self.paused = self.inflight_full
        else:
            assert self.state is ProgressState.PROBE, f"entries sent in {self.state}"
            self.paused = True

    def acknowledged(self, match_index: int) -> None:
        """Record that the follower's log matches the leader's up to match_index.

        The follower moves from PROBE to REPLICATE, or from SNAPSHOT to REPLICATE if match_index
        covers the snapshot.
        """
        # Responses may be duplicated or reordered, so only the highest index counts.
        if match_index < self.match_index:
            return
        is_new = match_index > self.match_index
        self.match_index = match_index
        if self.state is ProgressState.REPLICATE:
            if is_new:
                self._free_inflight(match_index)
                self.next_index = max(self.next_index, match_index + 1)
                self.paused = self.inflight_full
        elif self.state is ProgressState.PROBE or match_index >= self.pending_snapshot_index:
            self.become_replicate()

    def received(self, last_index: int) -> None:
        """Record that the entries up to last_index have arrived, but are not durable yet."""
        if self.state is ProgressState.SNAPSHOT:
            return
        if self.state is ProgressState.PROBE:
            self.become_replicate()
        self.received_index = max(self.received_index, last_index)
        self.next_index = max(self.next_index, last_index + 1)
        self._free_inflight(last_index)
        self.paused = self.inflight_full

    def disk_is_full(self) -> None:
        """Record that the follower is keeping new entries in memory because its disk is full.

        The in-flight window is reset, because the follower will not acknowledge those entries.
        """
        self.lacks_room = True
        if self.state is not ProgressState.SNAPSHOT:
            self.become_replicate()

    def rejected(self, rejected_index: int, hint_next: int) -> bool:
        """Handle an AppendReject, and return False if it is stale.

        hint_next is the index after the last entry that may match, judging by the follower's hint
        and the leader's log. Each rejection decreases next_index, so the search terminates.
        """
        # Ignore a rejection of acknowledged entries: either it is stale, or the follower has lost
        # the entries. Resending them would be unsafe, because the follower's acknowledgement may
        # have counted towards their commit.
        if rejected_index <= self.match_index:
            return False
        if self.state is ProgressState.SNAPSHOT:
            return False  # a response to an Append sent before the snapshot
        if self.state is ProgressState.REPLICATE:
            if rejected_index >= self.next_index:
                return False  # a response to an Append sent before entering REPLICATE
            self.become_probe()
        elif rejected_index != self.next_index - 1:
            return False  # a response to an earlier probe
        self.received_index = 0
        self.next_index = max(self.match_index + 1, min(rejected_index, hint_next))
        self.sent_commit = min(self.sent_commit, self.next_index - 1)
        self.paused = False
        return True

    def heartbeat_answered(self) -> None:
        """Allow one more message, because the network may have lost the earlier ones."""
        self.heard()
        self.lacks_room = False  # a follower whose disk is still full will report that again
        if self.state is not ProgressState.SNAPSHOT:
            self.paused = False

    def become_probe(self) -> None:
        """Enter PROBE to find the last matching entry, starting after any pending snapshot."""
        received = self.next_index - 1 if self.lacks_room else self.received_index
        last_index = max(self.match_index, self.pending_snapshot_index, received)
        self._reset(ProgressState.PROBE, last_index + 1)
        # The network may have lost the message with the latest commit index.
        self.sent_commit = min(self.sent_commit, self.next_index - 1)

    def become_replicate(self) -> None:
        self._reset(ProgressState.REPLICATE, max(self.match_index + 1, self.next_index))

    def become_snapshot(self, snapshot_index: int) -> None:
        assert snapshot_index > self.match_index, f"{snapshot_index} behind {self.match_index}"
        self._reset(ProgressState.SNAPSHOT, snapshot_index + 1)
        self.pending_snapshot_index = snapshot_index
        self.is_catching_up = True
        self.sent_commit = snapshot_index
        self.paused = True

    def snapshot_reported(self, *, delivered: bool) -> None:
        """Leave SNAPSHOT, and wait for a response from the follower before sending more."""
        if self.state is not ProgressState.SNAPSHOT:
            return  # the follower's acknowledgement arrived first
        if not delivered:
            self.pending_snapshot_index = 0
        self.become_probe()
        self.paused = True

    def check(self) -> None:
        assert self.match_index < self.next_index, f"{self.match_index} !< {self.next_index}"
        if self._inflight:
            self._check_inflight()
        else:
            assert self._inflight_bytes == 0, f"0 != {self._inflight_bytes}"
        is_snapshot = self.state is ProgressState.SNAPSHOT
        pending = self.pending_snapshot_index
        assert is_snapshot == (pending > 0), f"pending snapshot {pending} in {self.state}"

    def _check_inflight(self) -> None:
        inflight, end, size_bytes = self._inflight, self.match_index, 0
        assert self.state is ProgressState.REPLICATE, f"{inflight} in {self.state}"
        for last_index, size in inflight:
            assert last_index > end, f"{inflight} out of order, match {self.match_index}"
            end = last_index
            size_bytes += size
        assert end < self.next_index, f"{inflight} at next {self.next_index}"
        assert size_bytes == self._inflight_bytes, f"{size_bytes} != {self._inflight_bytes}"

    def _reset(self, state: ProgressState, next_index: int) -> None:
        self.state = state
        self.next_index = next_index
        self.pending_snapshot_index = 0
        self.paused = False
        self._inflight.clear()
        self._inflight_bytes = 0

    def _free_inflight(self, last_index: int) -> None:
        inflight = self._inflight
        while inflight and inflight[0][0] <= last_index:
            self._inflight_bytes -= inflight.popleft()[1]
