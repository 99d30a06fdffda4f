"""Examples of the messages that servers exchange."""

from raft.messages import (
    Append,
    AppendReject,
    AppendResponse,
    CommandVersion,
    CommitTo,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    LogSummary,
    Message,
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
from raft.transport.handshake import Hello
from raft.types import CONFIG, NOOP, NORMAL, Configuration, Entry, Sample, SnapshotMeta

META = SnapshotMeta(9, 2, Configuration((1, 2**64 - 1), (1, 5), (7,), (5,)), 2**63 - 1)
# One of each class, in the order of their tags.
MESSAGES: list[Message] = [
    PreVote(5, 2),
    PreVoteResponse(True, 5, 2),
    Vote(0, 0, transfer=True),
    VoteResponse(False, 0, 0),
    TimeoutNow(),
    Append(4, 2, 9, [Entry(5, 2, NORMAL, b"\0\xff", 7), Entry(6, 3, NOOP, b"", 9)]),
    AppendResponse(0),
    AppendReject(7, 5, 1),
    InstallSnapshot(META),
    Heartbeat(3, 0),
    HeartbeatResponse(2**64 - 1),
    Propose([(NORMAL, b"x"), (CONFIG, b"")]),
    ProposeReject("no leader", [(NORMAL, b"x")]),
    ReadIndex(1),
    ReadIndexResponse(1, 2),
    CommitTo(3),
    CommandVersion(7),
    Received(4),
    Poll(8),
    PollResponse(8, 0),
    ProbeDisk(),
    LogSummary(4, [Sample(3, 1, 0), Sample(4, 2, 2**32 - 1)], True, False),
]


HELLO = Hello(
    cluster_id=0x7E27652122E8B2AE,
    sender=0xCE2A822CEA30BFCA,
    recipient=2,
    text="0.1.0",
    peer_urls=("http://10.0.0.1:2380", "http://[::1]:7001"),
    snapshot=b"envelope",
)
