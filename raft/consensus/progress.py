"""What the leader knows about the log of one follower, and what it may send next.

A follower is in one of three states:

- **PROBE**: the leader does not know where the two logs agree. It sends one message at a time and
  waits for the answer.
- **REPLICATE**: the leader knows it, and sends entries without waiting for answers (thesis 10.2.1),
  within limits.
- **SNAPSHOT**: the leader no longer has the entries that the follower needs. It sends a snapshot,
  and nothing else until it knows the result.

The network may lose messages. So when a follower answers a heartbeat, the leader may send one more
message, and a rejection of that message shows what is missing.

A follower with a full or slow disk has entries in memory after `match_index`. The leader never
resends what the follower has accepted, unless the follower rejects the next message.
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
      2. Only REPLICATE has messages in flight. They end after match_index and are sorted.
      3. pending_snapshot_index is set in SNAPSHOT, and 0 in the other states.
    """

    # The first entry to send next. In REPLICATE it is ahead of the acknowledgements.
    next_index: int
    # The limits on messages in flight. The last message may exceed the bytes, so that an entry
    # larger than the limit can be sent.
    max_inflight_messages: int
    max_inflight_bytes: int
    # The follower's log equals the leader's up to this index, and is durable. 0 at first.
    match_index: int = 0
    state: ProgressState = ProgressState.PROBE
    # Whether the leader has heard from the follower within the last election timeout. A leader
    # without a quorum of these steps down (thesis 6.2).
    recent_active: bool = False
    _silent_ticks: int = 0
    # Whether the follower's disk is full, as of its last answer.
    lacks_room: bool = False
    # Whether its disk is stalled, as of its last response to a heartbeat.
    disk_stalled: bool = False
    # The last entry that a follower with a slow disk has in memory. A restart can lose it.
    received_index: int = 0
    # How long entries take to reach its disk.
    lag: Lag = field(default_factory=Lag)
    pending_snapshot_index: int = 0
    # From the start of a snapshot until the follower has all committed entries. The leader ends it.
    is_catching_up: bool = False
    # The highest commit index that was sent to the follower and not lost. The leader updates it.
    sent_commit: int = 0
    # Whether the leader may send only heartbeats.
    paused: bool = False
    # The last index and the size of each unacknowledged message with entries.
    _inflight: deque[tuple[int, int]] = field(default_factory=deque)
    _inflight_bytes: int = 0

    @property
    def inflight_full(self) -> bool:
        """Whether the next message must be without entries."""
        return (
            len(self._inflight) >= self.max_inflight_messages
            or self._inflight_bytes >= self.max_inflight_bytes
        )

    @property
    def catch_up_index(self) -> int:
        """The last entry that the follower has, or is expected to have after its snapshot."""
        return self.match_index if self.state is ProgressState.REPLICATE else self.next_index - 1

    def heard(self) -> None:
        """Record a sign of life."""
        self.recent_active = True
        self._silent_ticks = 0

    def tick(self, election_ticks: int) -> None:
        """Advance the time by one tick."""
        self._silent_ticks += 1
        if self._silent_ticks > election_ticks:
            self.recent_active = False

    def sent_entries(self, last_index: int, size_bytes: int) -> None:
        """Record that an Append was sent. An empty one has its prev_index as last_index."""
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
        """Record that the follower's log equals the leader's up to match_index.

        This ends PROBE, and also SNAPSHOT if match_index reaches the end of the snapshot.
        """
        # Answers may arrive twice or out of order, so only the highest counts.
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
        """Record that the follower keeps new entries in memory, because its disk has no room.

        It needs no limit for messages in flight, because its disk does not delay its answers.
        """
        self.lacks_room = True
        if self.state is not ProgressState.SNAPSHOT:
            self.become_replicate()

    def rejected(self, rejected_index: int, hint_next: int) -> bool:
        """Handle an AppendReject; return False if it is outdated.

        hint_next is the entry after the last one that may match, according to the follower's hint
        and the leader's log. Each rejection decreases next_index, so the search ends.
        """
        # A follower that has lost acknowledged entries rejects them too. The leader must not send
        # them again, because the entries may be committed with the help of that acknowledgement.
        if rejected_index <= self.match_index:
            return False
        if self.state is ProgressState.SNAPSHOT:
            return False  # the answer to an Append from before the snapshot
        if self.state is ProgressState.REPLICATE:
            if rejected_index >= self.next_index:
                return False  # the answer to an Append from before REPLICATE
            self.become_probe()
        elif rejected_index != self.next_index - 1:
            return False  # the answer to an earlier probe
        self.received_index = 0
        self.next_index = max(self.match_index + 1, min(rejected_index, hint_next))
        self.sent_commit = min(self.sent_commit, self.next_index - 1)
        self.paused = False
        return True

    def heartbeat_answered(self) -> None:
        """Allow one more message, because the network may have lost the earlier ones."""
        self.heard()
        self.lacks_room = False  # otherwise, the follower says so next
        if self.state is not ProgressState.SNAPSHOT:
            self.paused = False

    def become_probe(self) -> None:
        """Search for the last matching entry, starting with the end of a pending snapshot."""
        received = self.next_index - 1 if self.lacks_room else self.received_index
        last_index = max(self.match_index, self.pending_snapshot_index, received)
        self._reset(ProgressState.PROBE, last_index + 1)
        # The network may have lost the message with the latest commit index.
        self.sent_commit = min(self.sent_commit, self.next_index - 1)

    def become_replicate(self) -> None:
        """Send all entries that the follower has not accepted, without waiting for answers."""
        self._reset(ProgressState.REPLICATE, max(self.match_index + 1, self.next_index))

    def become_snapshot(self, snapshot_index: int) -> None:
        """Send a snapshot that ends at snapshot_index."""
        assert snapshot_index > self.match_index, f"{snapshot_index} behind {self.match_index}"
        self._reset(ProgressState.SNAPSHOT, snapshot_index + 1)
        self.pending_snapshot_index = snapshot_index
        self.is_catching_up = True
        self.sent_commit = snapshot_index
        self.paused = True

    def snapshot_reported(self, *, delivered: bool) -> None:
        """Leave SNAPSHOT, and wait for an answer of the follower before sending more."""
        if self.state is not ProgressState.SNAPSHOT:
            return  # the follower's acknowledgement has arrived first
        if not delivered:
            self.pending_snapshot_index = 0
        self.become_probe()
        self.paused = True

    def check(self) -> None:
        """Assert the invariants."""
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
