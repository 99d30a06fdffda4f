"""The errors that Raft raises on purpose.

A call that cannot be carried out raises one of them at once. Malformed data raises `CorruptRecord`
if it comes from the disk, and `PeerRejected` or `raft.codec.DecodeError` if it comes from the
network. A bug in Raft itself raises an `AssertionError`.
"""


def show_id(server_id: int) -> str:
    """Return an ID as people write it. The large random IDs of etcd are hexadecimal."""
    return str(server_id) if server_id < 1 << 32 else f"{server_id:x}"


def noun_for(server_id: int) -> str:
    """Return what users call this server: those of etcd, with its large IDs, say "member"."""
    return "server" if server_id < 1 << 32 else "member"


def name_server(server_id: int) -> str:
    """Return the noun and the ID, for example "server 3"."""
    return f"{noun_for(server_id)} {show_id(server_id)}"


class RaftError(Exception):
    """The base class of all errors of this package."""


class ProposalDropped(RaftError):
    """The proposal is in no log and never will be, so it is safe to propose it again."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class OutcomeUnknown(RaftError):
    """The proposal may have been applied, or may be applied later: look before you repeat it."""


class NotLeader(RaftError):
    """Only the leader can do this. `leader` is its ID, or 0 if none is known."""

    def __init__(self, leader: int) -> None:
        known = f"the leader is {show_id(leader)}" if leader else "no leader is known"
        super().__init__(f"only the leader can do this; {known}")
        self.leader = leader


class InvalidRequest(RaftError, ValueError):
    """The arguments of a call are wrong. Nothing was changed; the text says what to correct."""


class CommandFailed(RaftError):
    """`apply` raised an exception, on all servers alike. It is the `__cause__` of this error."""


class CaptureFailed(RaftError):
    """The application could not return its state for a snapshot."""


class TimedOut(RaftError, TimeoutError):
    """No answer arrived in time. The text says what was waited for."""


class CorruptRecord(RaftError):
    """A file does not contain what was written to it."""

    def __init__(self, path: str, offset: int, problem: str) -> None:
        super().__init__(f"{path}: {problem} at offset {offset}")
        self.path = path
        self.offset = offset
        self.problem = problem


class UnknownFormat(RaftError):
    """Another program, or another version of this one, wrote the files. They are unchanged."""


class UnrecognizedLog(UnknownFormat):
    """The log is of no known program or version, so its first bytes are probably damaged."""


def describe_format(magic: bytes, expected: bytes) -> str:
    """Explain why a file does not begin with `expected`, whose last byte is the format version."""
    if magic[:-1] != expected[:-1]:
        return "was written by another program"
    return (
        f"has format version {magic[-1]}, but this program reads version {expected[-1]}:"
        " start the version of the program that wrote it"
    )


class LogLost(RaftError):
    """The server has acknowledged entries that are missing from its log, so it must not run again.

    Its log was truncated or replaced by an old copy. Its votes and acknowledgements may be missing
    too, so it could help to elect a leader that lacks committed entries.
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


class DirectoryLost(RaftError):
    """The directory of a running server was deleted, moved or replaced."""


class DirectoryOutdated(RaftError):
    """An earlier run found that the directory lacks acknowledged entries, so it must not vote."""


class PeerRejected(RaftError):
    """One of two servers refuses the connection; the text says what to change."""


class Stopped(RaftError):
    """The node was stopped, so it accepts no proposals or reads."""
