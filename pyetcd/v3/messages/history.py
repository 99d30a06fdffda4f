"""Requests for the past: who changed what, when, and back. They have a JSON form only.

etcd has no such messages. `range_end` and `serializable` are as in `RangeRequest`, and times are
seconds since 1970.
"""

from enum import IntEnum
from typing import Final

from pyetcd.v3.messages.kv import EventType, KeyValue
from pyetcd.v3.messages.message import INT64
from pyetcd.v3.messages.rare import RareMessage, field
from pyetcd.v3.messages.rpc import ResponseHeader

# The limit on `RevertRequest.only`
MAX_UNDONE_REVISIONS: Final = 50_000


class MomentRequest(RareMessage):
    """Asks for the newest revision at a time, or so many seconds ago by the leader's clock."""

    time: int = field(1, INT64)
    seconds_ago: int = field(2, INT64)
    serializable: bool = field(3, bool)


class MomentResponse(RareMessage):
    """The revision, which is 0 if the time is before the first known one."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    revision: int = field(2, INT64)
    # The first known revision, and since when it was the newest; 0 if no time is known
    first_revision: int = field(3, INT64)
    first_time: int = field(4, INT64)
    now: int = field(5, INT64)


class ChangesRequest(RareMessage):
    """Asks for the newest changes of a key or a range."""

    key: bytes = field(1, bytes)
    range_end: bytes = field(2, bytes)
    # Changes of these revisions and those between them; 0 for no limit
    min_revision: int = field(3, INT64)
    max_revision: int = field(4, INT64)
    skip: int = field(5, INT64)  # so many changes of `max_revision`, which an earlier answer had
    limit: int = field(6, INT64)
    keys_only: bool = field(7, bool)
    serializable: bool = field(8, bool)


class HistoryEvent(RareMessage):
    """One change: an event as in a watch, with its time and its user."""

    type: int = field(1, EventType)
    kv: KeyValue = field(2, KeyValue)
    time: int = field(3, INT64)  # 0 if unknown
    user: str = field(4, str)  # Without authentication, nobody knows it.
    lease_ended: bool = field(5, bool)  # The key ended with its lease.


class ChangesResponse(RareMessage):
    """The changes, the newest first."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    events: list[HistoryEvent] = field(2, [HistoryEvent])
    more: bool = field(3, bool)  # whether there are older ones that the cluster has kept


class CompareRequest(RareMessage):
    """Asks for the keys of a range that differ between two revisions; 0 is the newest one."""

    key: bytes = field(1, bytes)
    range_end: bytes = field(2, bytes)
    from_revision: int = field(3, INT64)
    to_revision: int = field(4, INT64)
    limit: int = field(5, INT64)
    serializable: bool = field(6, bool)


class Difference(RareMessage):
    """A key at both revisions, and its last change between them."""

    before: KeyValue | None = field(1, KeyValue)
    after: KeyValue | None = field(2, KeyValue)
    change: HistoryEvent | None = field(3, HistoryEvent)


class CompareResponse(RareMessage):
    """The first differences in the order of the keys, and the number of all."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    differences: list[Difference] = field(2, [Difference])
    count: int = field(3, INT64)


class Outcome(IntEnum):
    """What `RevertRequest` does with a key."""

    PUT = 0
    DELETE = 1
    LEASE_ENDED = 2  # The key stays deleted, because its lease has ended.
    IN_USE = 3  # The key stays, because a running program has put it with a lease.
    LOCK = 4  # The key stays deleted, because it would block a lock or an election.
    NOT_PERMITTED = 5  # The key stays as it is, because the user may not change its lease.
    CHANGED_SINCE = (
        6  # The key stays as it is, because a revision that is not in `only` changed it.
    )


class Reverted(RareMessage):
    """A key that a revert changes, or leaves out."""

    key: bytes = field(1, bytes)
    outcome: int = field(2, Outcome)
    # If set, the key stays because it has the value of this old name, which is not restored.
    renamed_from: bytes = field(3, bytes)


class RevertRequest(RareMessage):
    """Asks to give a key or a range the content of a revision, in one new revision."""

    key: bytes = field(1, bytes)
    range_end: bytes = field(2, bytes)
    revision: int = field(3, INT64)
    dry_run: bool = field(4, bool)  # Only tell what would change.
    # Also restore keys whose lease has ended; they stay for good.
    without_lease: bool = field(5, bool)
    # Instead of `revision`: reverse only what these revisions changed
    only: list[int] = field(6, [INT64])


class RevertResponse(RareMessage):
    """The numbers of keys that were put, deleted and left out, and the first of them."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    put: int = field(2, INT64)
    deleted: int = field(3, INT64)
    left_out: int = field(4, INT64)
    # Those that are left out come first.
    keys: list[Reverted] = field(5, [Reverted])
