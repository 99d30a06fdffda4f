"""JSON-only messages that list the holders and waiters of locks and elections."""

from pyetcd.protocol.messages.message import INT64
from pyetcd.protocol.messages.rare import RareMessage, field


class CandidatesRequest(RareMessage):
    """Asks for all locks and elections."""


class Candidate(RareMessage):
    """A holder or waiter of a lock or election, or any other key that blocks the waiters."""

    name: bytes = field(1, bytes)  # the name of the lock or election
    key: bytes = field(2, bytes)
    value: bytes = field(3, bytes)  # truncated if it is long
    create_revision: int = field(4, INT64)
    lease: int = field(5, INT64)  # 0 if the key has no lease and so never expires
    # The `host:port` of the client that renews the lease through this member
    client: str = field(6, str)
    # The key's age, or None if this member does not know when the key was created
    seconds: int | None = field(7, INT64, is_optional=True)
    # "holds", "waits", or "blocks" for a key that belongs to no candidate
    state: str = field(8, str)


class CandidatesResponse(RareMessage):
    """The candidates, oldest first, which is the order in which they acquire each lock."""

    candidates: list[Candidate] = field(1, [Candidate])
