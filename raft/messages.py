"""The Raft protocol: one class for each message that servers exchange.

A message travels in an `Envelope` with its sender, recipient and term. The network may lose,
repeat, delay and reorder messages. Nothing changes a message after it was sent.
raft/transport/protocol.md describes the encoding.

The rules on terms apply to all messages (thesis 3.3). A server that receives a higher term first
becomes a follower in that term, and then handles the message. A server that receives a lower term
replies with its own term, or ignores the message. The only exceptions are `PreVote` and a granted
`PreVoteResponse`.

`Append` and its answers replicate the log; begin reading there.
"""

from dataclasses import dataclass
from typing import Final, TypeAlias

from raft.types import Entry, SnapshotMeta

# ---------------------------------------------------------------------------------- elections


@dataclass(slots=True)
class PreVote:
    """Asks whether the recipient would vote for the sender (thesis 9.6).

    A server sends this before it increments its term, so that a server which cannot win does not
    disturb the leader. The envelope carries the term of the possible election, which is the
    sender's term plus one. It does not change the recipient's term.

    The recipient agrees if it has not heard from a leader for an election timeout and its own log
    is not more up to date.
    """

    last_index: int  # >= 0; the last entry of the sender's log
    last_term: int  # >= 0


@dataclass(slots=True)
class PreVoteResponse:
    """The response to `PreVote`. It promises nothing, so it is sent without waiting for the disk.

    If `granted`, the envelope carries the term of the proposed election. Otherwise it carries the
    sender's term, which makes the recipient a follower if it is higher. The commit fields are the
    same as in `VoteResponse`.
    """

    granted: bool
    commit_index: int = 0  # >= 0
    commit_term: int = 0  # >= 0; 0 only together with commit_index 0


@dataclass(slots=True)
class Vote:
    """Asks for the recipient's vote in the envelope's term (thesis 3.4, RequestVote)."""

    last_index: int  # >= 0; the last entry of the candidate's log
    last_term: int  # >= 0
    # The leader has asked the sender to take over (thesis 3.10). So the recipient may vote although
    # it has heard from the leader recently (thesis 4.2.3).
    transfer: bool


@dataclass(slots=True)
class VoteResponse:
    """The response to `Vote`.

    A granted vote is sent only once it is on disk (thesis 3.8), because the server could otherwise
    vote again after a crash.

    The response also identifies the last entry that the sender knows to be committed, and a
    candidate that has this entry commits up to it. Without this, an election could become
    impossible: if a leader commits the removal of some voters and then stops, the remaining servers
    have that entry but do not know that it is committed. They would still need the votes of the
    removed servers, which deny them if their own logs are longer.
    """

    granted: bool
    commit_index: int = 0  # >= 0; 0 if the sender knows of no committed entry
    commit_term: int = 0  # >= 0; 0 only together with commit_index 0


@dataclass(slots=True)
class TimeoutNow:
    """The leader asks the recipient to start an election at once and take over (thesis 3.10)."""


# -------------------------------------------------------------------------------- replication


@dataclass(slots=True)
class Append:
    """The entries after `prev`, and the leader's commit index (thesis 3.5, AppendEntries).

    Without entries, it asks whether the follower's log contains `prev`. The follower responds with
    `AppendResponse` or `AppendReject`.
    """

    prev_index: int  # >= 0; the entry before the first of `entries`; 0 at the start of the log
    prev_term: int  # >= 0; 0 only together with prev_index 0
    commit: int  # >= 0; the leader's commit index, which may be higher than the last of `entries`
    entries: list[Entry]  # consecutive; the first has the index prev_index + 1


# A follower with a full disk keeps new entries in memory, and tells the leader so with this
# `match_index`. It promises nothing. So the leader sends the next entries, but counts none.
DISK_FULL: Final = 0


@dataclass(slots=True)
class AppendResponse:
    """Confirms that the follower's log is durable and matches the leader's up to `match_index`."""

    match_index: int  # >= 0; or DISK_FULL


@dataclass(slots=True)
class Received:
    """A follower with a slow disk has the entries up to `last_index` in memory.

    This promises nothing, so it never counts towards a commit. It lets the leader send further
    entries and its commit index without waiting for the `AppendResponse`.
    """

    last_index: int  # >= 1


@dataclass(slots=True)
class AppendReject:
    """The follower's log does not contain the `prev` entry of an `Append`.

    The hint is the follower's last entry that is not after `prev`, by index and by term. No later
    entry can match. So the leader skips a whole term with each attempt (thesis 3.5, last
    paragraph).
    """

    rejected_index: int  # the prev_index of the rejected `Append`
    hint_index: int  # >= 0 and <= rejected_index
    hint_term: int  # >= 0; 0 only together with hint_index 0


# A follower sends this while a large message holds up the heartbeats behind it. Every log contains
# the entry 0, so leaders of all releases take it as a sign of life and nothing else. After a
# `HeartbeatResponse`, they would send the large message again.
STILL_RECEIVING: Final = AppendReject(0, 0, 0)


@dataclass(slots=True)
class CommitTo:
    """Raises the follower's commit index when there is no new entry to send.

    The leader sends it only for entries that this follower has acknowledged in this term. There is
    no answer, which saves one message for each commit compared with an empty `Append`.
    """

    commit: int  # >= 1


@dataclass(slots=True)
class InstallSnapshot:
    """Replaces the follower's log and state, because the leader no longer has the entries it needs.

    The state is too large for a message. The transport first copies the snapshot file that `meta`
    identifies to the follower's disk. The follower's core receives this message when the file is
    complete, verified and durable (thesis chapter 5). It answers with `AppendResponse`.
    """

    meta: SnapshotMeta


@dataclass(slots=True)
class Heartbeat:
    """Shows that the leader is alive (thesis 3.4), and confirms reads (thesis 6.4)."""

    commit: int  # >= 0; the leader's commit index, but at most what the recipient has acknowledged
    read_round: int  # >= 0; see `raft.consensus.linearizable_reads`; 0 before the first read
    can_commit: bool = True  # whether a quorum is making entries durable; only for monitoring


@dataclass(slots=True)
class HeartbeatResponse:
    """Answers `Heartbeat`: the sender still follows the leader of this term."""

    read_round: int  # >= 0; copied from the heartbeat
    disk_stalled: bool = False  # see `raft.consensus.lag`


# ------------------------------------------------------------------------------ client requests


@dataclass(slots=True)
class Propose:
    """A follower forwards proposals to the leader (thesis 6.2).

    If the network delivers the message twice, the log contains the proposals twice, and the state
    machine must recognise the repetition. `raft.transport` never repeats a message.
    """

    proposals: list[tuple[int, bytes]]  # (kind, data); kind is NORMAL or CONFIG


@dataclass(slots=True)
class ProposeReject:
    """Returns proposals that the sender has not appended to its log.

    The proposals are returned completely, so that the proposer can find the requests they belong
    to.
    """

    reason: str  # not empty; an explanation for people
    proposals: list[tuple[int, bytes]]


@dataclass(slots=True)
class ReadIndex:
    """A follower asks the leader for a commit index that its reads may rely on (thesis 6.4)."""

    context: int  # >= 1; identifies the request; the follower never uses it again


@dataclass(slots=True)
class ReadIndexResponse:
    """The follower may serve the reads of `context` when it has applied the entry `read_index`."""

    context: int  # >= 1
    read_index: int  # >= 1


# --------------------------------------------------------------------------------- the servers


@dataclass(slots=True)
class CommandVersion:
    """Tells the recipient which commands the state machine of the sender understands.

    It is the first message of a connection. The transport receives it, so consensus never does.
    """

    version: int  # >= 1; the latest version of the commands; the program defines the versions


Message: TypeAlias = (
    PreVote
    | PreVoteResponse
    | Vote
    | VoteResponse
    | TimeoutNow
    | Append
    | AppendResponse
    | Received
    | AppendReject
    | CommitTo
    | InstallSnapshot
    | Heartbeat
    | HeartbeatResponse
    | Propose
    | ProposeReject
    | ReadIndex
    | ReadIndexResponse
    | CommandVersion
)


@dataclass(slots=True)
class Envelope:
    """A message with its sender, recipient and term."""

    sender: int  # >= 1
    recipient: int  # >= 1; the sender itself for its own votes and acknowledgements
    term: int  # >= 1; the sender's term, except in `PreVote` and a granted `PreVoteResponse`
    message: Message
