"""The Raft protocol: one class for each message that servers exchange.

A message travels in an `Envelope` with its sender, recipient and term. The network may lose,
duplicate, delay and reorder messages. A message is never modified after it has been sent.
raft/transport/protocol.md describes the encoding.

The same term rules apply to all messages (thesis 3.3). A server that receives a higher term first
becomes a follower in that term, and then handles the message. A server that receives a lower term
replies with its own term, or ignores the message. The only exceptions are `PreVote` and a granted
`PreVoteResponse`.

Start reading at `Append` and its responses, which replicate the log.
"""

from dataclasses import dataclass
from typing import Final, TypeAlias

from raft.types import Entry, Sample, SnapshotMeta

# ---------------------------------------------------------------------------------- elections


@dataclass(slots=True)
class PreVote:
    """Asks whether the recipient would vote for the sender (thesis 9.6).

    A server sends this before it increments its term, so that a server which cannot win does not
    disturb the leader. The envelope carries the term of the proposed election, which is the
    sender's term plus one. The recipient does not adopt that term.

    The recipient agrees if it has not heard from a leader for an election timeout and its own log
    is not more up to date than the sender's. It does not respond while it is writing a vote.
    """

    last_index: int  # >= 0; the index of the sender's last entry
    last_term: int  # >= 0
    # If not 0, the sender passes on this round of a `Poll`, and expects a `PollResponse`.
    poll_round: int = 0


@dataclass(slots=True)
class PreVoteResponse:
    """The response to `PreVote`. It promises nothing, so it is sent without waiting for the disk.

    If `granted`, the envelope carries the term of the proposed election. Otherwise it carries the
    sender's term, and a recipient with a lower term becomes a follower. The commit fields are the
    same as in `VoteResponse`.
    """

    granted: bool
    commit_index: int = 0  # >= 0
    commit_term: int = 0  # >= 0; 0 only if commit_index is 0


@dataclass(slots=True)
class Vote:
    """Asks for the recipient's vote in the envelope's term (thesis 3.4, RequestVote)."""

    last_index: int  # >= 0; the index of the candidate's last entry
    last_term: int  # >= 0
    # True if the leader asked the sender to take over (thesis 3.10), in which case the recipient
    # may vote even if it has recently heard from the leader (thesis 4.2.3).
    transfer: bool


@dataclass(slots=True)
class VoteResponse:
    """The response to `Vote`.

    A granted vote is sent only once it is on disk (thesis 3.8), because after a crash the server
    could otherwise vote for another candidate in the same term.

    The response also identifies the last entry that the sender knows to be committed, and a
    candidate that has this entry commits up to it. Without this, an election could become
    impossible: if a leader commits the removal of some voters and then stops, the remaining servers
    may not know that the removal is committed. They would still need votes from the removed
    servers, and a removed server whose log is longer than theirs would refuse.
    """

    granted: bool
    commit_index: int = 0  # >= 0; 0 if the sender knows of no committed entry
    commit_term: int = 0  # >= 0; 0 only if commit_index is 0


@dataclass(slots=True)
class TimeoutNow:
    """Tells the recipient to take over by starting an election immediately (thesis 3.10)."""


@dataclass(slots=True)
class Poll:
    """Asks a follower which working disks it reaches; see `raft.consensus.successor_search`."""

    round: int  # >= 1; increases with each poll in a term


@dataclass(slots=True)
class PollResponse:
    """Shows that `voter` has completed a disk write since it received a poll. It promises nothing.

    The polled follower forwards these responses to the leader.
    """

    round: int  # >= 1; copied from the poll
    voter: int  # >= 0; 0 only confirms that the follower has received the poll


# -------------------------------------------------------------------------------- replication


@dataclass(slots=True)
class Append:
    """Carries new entries and the leader's commit index (thesis 3.5, AppendEntries).

    The entries follow `prev`, the entry identified by `prev_index` and `prev_term`. An Append
    without entries asks whether the follower's log contains `prev`. In both cases, the follower
    responds with `AppendResponse` or `AppendReject`.
    """

    prev_index: int  # >= 0; the index just before `entries`, or 0 at the start of the log
    prev_term: int  # >= 0; 0 only if prev_index is 0
    commit: int  # >= 0; the leader's commit index, which may be past the end of `entries`
    entries: list[Entry]  # consecutive; the first has the index prev_index + 1


# The special `match_index` that a follower reports while it keeps new entries in memory because its
# disk is full. This value acknowledges nothing: the leader keeps sending entries, but does not
# count them as replicated.
DISK_FULL: Final = 0


@dataclass(slots=True)
class AppendResponse:
    """Confirms that the follower's log is durable and matches the leader's up to `match_index`."""

    match_index: int  # >= 0; see DISK_FULL for the meaning of 0


@dataclass(slots=True)
class Received:
    """Reports that a follower with a slow disk holds the entries up to `last_index` in memory.

    This is not an acknowledgement, so it never counts towards a commit. It lets the leader send
    further entries and its commit index without waiting for the `AppendResponse`.
    """

    last_index: int  # >= 1


@dataclass(slots=True)
class AppendReject:
    """Reports that the follower's log does not contain the `prev` entry of an `Append`.

    The hint is the follower's last entry whose index and term are both at most those of `prev`. No
    later entry can match the leader's log, so the leader can back up by a whole term per attempt
    instead of by one entry (thesis 3.5, last paragraph).
    """

    rejected_index: int  # the prev_index of the rejected `Append`
    hint_index: int  # >= 0 and <= rejected_index
    hint_term: int  # >= 0; 0 only if hint_index is 0


# A follower sends this to show that it is alive while a large message is holding up heartbeats.
# Rejecting entry 0, which every log contains, has no other effect on a leader of any version. A
# `HeartbeatResponse` cannot be used, because it would make the leader resend the large message.
STILL_RECEIVING: Final = AppendReject(0, 0, 0)


@dataclass(slots=True)
class CommitTo:
    """Advances the follower's commit index when there are no new entries to send.

    The leader sends it only for entries that this follower has acknowledged in this term. Unlike an
    empty `Append`, it needs no response, which saves one message per commit.
    """

    commit: int  # >= 1


@dataclass(slots=True)
class InstallSnapshot:
    """Replaces the log and state of a follower that needs entries the leader has compacted.

    The state is too large for a message, so the transport first copies the snapshot file identified
    by `meta` to the follower's disk. The follower's core receives this message once the file is
    complete, verified and durable (thesis chapter 5), and replies with `AppendResponse`.
    """

    meta: SnapshotMeta


@dataclass(slots=True)
class Heartbeat:
    """Shows that the leader is alive (thesis 3.4), and confirms reads (thesis 6.4)."""

    commit: int  # >= 0; the leader's commit index, capped at what the recipient has acknowledged
    read_round: int  # >= 0; see `raft.consensus.linearizable_reads`; 0 before the first read
    can_commit: bool = True  # whether a quorum is making entries durable; only for monitoring


@dataclass(slots=True)
class HeartbeatResponse:
    """The response to `Heartbeat`, confirming that the sender still follows this term's leader."""

    read_round: int  # >= 0; copied from the heartbeat
    disk_stalled: bool = False  # whether the sender's disk is stalled; see `raft.consensus.lag`


@dataclass(slots=True)
class ProbeDisk:
    """Asks the recipient to probe its disk if it is idle. Heartbeat responses report the result."""


# ------------------------------------------------------------------------------ client requests


@dataclass(slots=True)
class Propose:
    """Forwards proposals from a follower to the leader (thesis 6.2).

    If the network delivers the message twice, the proposals are appended twice, and the state
    machine must detect the duplicates. With `raft.transport`, this never happens.
    """

    proposals: list[tuple[int, bytes]]  # (kind, data); kind is NORMAL or CONFIG


@dataclass(slots=True)
class ProposeReject:
    """Rejects proposals that the sender did not append to its log.

    The proposals are sent back in full so that the proposer can match them to their requests.
    """

    reason: str  # a non-empty, human-readable explanation
    proposals: list[tuple[int, bytes]]


@dataclass(slots=True)
class ReadIndex:
    """Asks the leader for a commit index at which a follower can serve reads (thesis 6.4)."""

    context: int  # >= 1; a request ID that the follower never reuses


@dataclass(slots=True)
class ReadIndexResponse:
    """Allows the follower to serve the reads for `context` once it has applied `read_index`."""

    context: int  # >= 1
    read_index: int  # >= 1
    cluster_time: int = 0  # >= 0; the leader's time


# ---------------------------------------------------------------------------- connection setup


@dataclass(slots=True)
class CommandVersion:
    """Tells the recipient which commands the sender's state machine understands.

    This is the first message on a connection. The transport handles it, so the core never sees it.
    """

    version: int  # >= 1; the newest supported command version, as defined by the application


@dataclass(slots=True)
class LogSummary:
    """Describes the sender's log, so that the recipient can tell whether they share one history.

    `raft.runtime.history_check` handles it, so the core never sees it.
    """

    commit: int  # >= 0; the sender's commit index
    samples: list[Sample]  # in the order of the log, up to its last entry
    is_leader: bool  # whether the sender leads the envelope's term
    wants_reply: bool  # whether the sender is waiting for the recipient's summary


Message: TypeAlias = (
    PreVote
    | PreVoteResponse
    | Vote
    | VoteResponse
    | TimeoutNow
    | Poll
    | PollResponse
    | Append
    | AppendResponse
    | Received
    | AppendReject
    | CommitTo
    | InstallSnapshot
    | Heartbeat
    | HeartbeatResponse
    | ProbeDisk
    | Propose
    | ProposeReject
    | ReadIndex
    | ReadIndexResponse
    | CommandVersion
    | LogSummary
)


@dataclass(slots=True)
class Envelope:
    """A message with its sender, recipient and term."""

    sender: int  # >= 1
    recipient: int  # >= 1; equal to `sender` for a server's own votes and acknowledgements
    term: int  # >= 1; the sender's term, except in `PreVote` and a granted `PreVoteResponse`
    message: Message
