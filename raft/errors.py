"""The exceptions that `raft` raises.

Malformed data raises `CorruptRecord` if it comes from the disk, and `PeerRejected` or
`raft.codec.DecodeError` if it comes from the network. A bug in the library itself raises
`AssertionError`.
"""


def show_id(server_id: int) -> str:
    """Format an ID for display. Large IDs, such as etcd's random ones, are shown in hexadecimal."""
    return str(server_id) if server_id < 1 << 32 else f"{server_id:x}"


def noun_for(server_id: int) -> str:
    """Return "member" for a large, etcd-style ID, and "server" for any other."""
    return "server" if server_id < 1 << 32 else "member"


def name_server(server_id: int) -> str:
    """Return a server's display name, such as "server 3"."""
    return f"{noun_for(server_id)} {show_id(server_id)}"


class RaftError(Exception):
    """The base class of all exceptions in this package."""


class ProposalDropped(RaftError):
    """The proposal is not in any log and never will be, so it is safe to retry."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class OutcomeUnknown(RaftError):
    """The proposal may have taken effect, or may do so later. Retry only if a repeat is safe."""


class NotLeader(RaftError):
    """The operation requires the leader. `leader` is the leader's ID, or 0 if it is unknown."""

    def __init__(self, leader: int) -> None:
        known = f"the leader is {show_id(leader)}" if leader else "no leader is known"
        super().__init__(f"only the leader can do this; {known}")
        self.leader = leader


class InvalidRequest(RaftError, ValueError):
    """The arguments are invalid, and nothing was changed. The message says what to fix."""


class CommandFailed(RaftError):
    """`apply` raised the same exception on all servers. That exception is the `__cause__`."""


class CaptureFailed(RaftError):
    """The application failed to serialize its state for a snapshot."""


class CaptureCancelled(CaptureFailed):
    """A capture was closed before its last chunk, because the server needed the application."""


class TimedOut(RaftError, TimeoutError):
    """No response arrived in time. The message says what the call was waiting for."""


class CorruptRecord(RaftError):
    """A file is corrupt. Replace the server with one that has a new ID and an empty directory."""

    def __init__(self, path: str, offset: int, problem: str) -> None:
        super().__init__(f"{path}: {problem} at offset {offset}")
        self.path = path
        self.offset = offset
        self.problem = problem


class UnknownFormat(RaftError):
    """The files belong to another program or an incompatible version, and were not modified."""


class EtcdLog(UnknownFormat):
    """The log was written by etcd."""


class UnrecognizedLog(UnknownFormat):
    """The log's format is not recognized, so its header is probably corrupt."""


def describe_format(magic: bytes, expected: bytes) -> str:
    """Explain why a file's magic bytes differ from `expected`, which ends in the format version."""
    if magic[:-1] != expected[:-1]:
        return "was written by another program"
    return (
        f"has format version {magic[-1]}, but this program reads version {expected[-1]}:"
        " run the version of the program that wrote it"
    )


class LogLost(RaftError):
    """The log is missing entries that the server acknowledged, so the server must not run again.

    The log was truncated or replaced with an old copy, and may have lost votes too. If the server
    ran again, it could help elect a leader that lacks committed entries.
    """

    def __init__(self, server_id: int, commit: int, last_index: int) -> None:
        noun = noun_for(server_id)
        advice = (
            "Start this member with --initial-cluster-state=auto, or remove it and add it again"
            if noun == "member"
            else "Remove this server and add one with a new ID"
        )
        super().__init__(
            f"the leader knows that this server has acknowledged entry {commit}, but its log ends "
            f"at {last_index}: it was truncated, or replaced by an old copy. {advice} "
            "with an empty data directory"
        )


class HistoryForked(RaftError):
    """The cluster has continued with another history than this server's, so the server stops.

    Its directory stays as it is, and cannot be opened again until an operator has chosen a history.
    """

    @staticmethod
    def by_leader(leader: int, raft_index: int) -> HistoryForked:
        return HistoryForked(
            f"the leader, {name_server(leader)}, has another history, which differs from ours at"
            f" or before entry {raft_index}, because servers have lost their data or were started"
            " from old copies. Keep this directory: it may hold the only copy of acknowledged"
            " writes"
        )


class DirectoryLost(RaftError):
    """A running server's directory was deleted, moved or replaced."""


class DirectoryOutdated(RaftError):
    """An earlier run found acknowledged entries missing from this directory, so it is unusable."""


class PeerRejected(RaftError):
    """A connection between two servers was rejected. The message says what to fix.

    `Server.wait_closed` raises this error if the peers reject a server that has lost its directory.
    """


class Stopped(RaftError):
    """The server is stopped, so it does not accept proposals or reads."""
