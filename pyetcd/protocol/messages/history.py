"""JSON-only messages for querying the history of keys and reverting changes.

etcd has no such messages. `range_end` and `serializable` have the same meaning as in
`RangeRequest`, and times are Unix times in seconds.
"""

from enum import IntEnum
from typing import Final

from pyetcd.protocol.messages.browse import Preview
from pyetcd.protocol.messages.kv import EventType, KeyValue
from pyetcd.protocol.messages.message import INT64
from pyetcd.protocol.messages.rare import RareMessage, field
from pyetcd.protocol.messages.rpc import ResponseHeader

# The maximum number of revisions in `RevertRequest.only`
MAX_UNDONE_REVISIONS: Final = 50_000
# The error for a request with neither `revision` nor `only`
NO_REVISION: Final = "etcdserver: a revision is missing"


class MomentRequest(RareMessage):
    """Asks which revision was current at `time` or `seconds_ago`, using the leader's clock."""

    time: int = field(1, INT64)
    seconds_ago: int = field(2, INT64)
    serializable: bool = field(3, bool)


class MomentResponse(RareMessage):
    """The revision at the requested time, or 0 if that time precedes the first known timestamp."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    revision: int = field(2, INT64)
    # The earliest revision that can be looked up by time, and its timestamp (0 if unknown)
    first_revision: int = field(3, INT64)
    first_time: int = field(4, INT64)
    now: int = field(5, INT64)


class ChangesRequest(RareMessage):
    """Asks for the most recent changes to a key or range."""

    key: bytes = field(1, bytes)
    range_end: bytes = field(2, bytes)
    # An inclusive range of revisions, where 0 means no limit
    min_revision: int = field(3, INT64)
    max_revision: int = field(4, INT64)
    skip: int = field(5, INT64)  # how many changes at `max_revision` were already returned
    limit: int = field(6, INT64)
    keys_only: bool = field(7, bool)
    serializable: bool = field(8, bool)
    previews: bool = field(9, bool)  # Add a short part of each old and new value, for the web UI.


class HistoryEvent(RareMessage):
    """A watch event together with its timestamp and author."""

    type: int = field(1, EventType)
    kv: KeyValue = field(2, KeyValue)
    time: int = field(3, INT64)  # 0 if unknown
    user: str = field(4, str)  # empty if authentication was disabled
    lease_ended: bool = field(5, bool)  # The key was deleted because its lease expired.
    # Only set if the request asks for previews, and the key had a value that is still known
    before: Preview | None = field(6, Preview)
    after: Preview | None = field(7, Preview)


class ChangesResponse(RareMessage):
    """The changes, newest first."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    events: list[HistoryEvent] = field(2, [HistoryEvent])
    more: bool = field(3, bool)  # whether older changes are available


class CompareRequest(RareMessage):
    """Asks which keys in a range differ between two revisions. Revision 0 means the latest."""

    key: bytes = field(1, bytes)
    range_end: bytes = field(2, bytes)
    from_revision: int = field(3, INT64)
    to_revision: int = field(4, INT64)
    limit: int = field(5, INT64)
    serializable: bool = field(6, bool)


class Difference(RareMessage):
    """A key's state at each of the two revisions, and its last change between them."""

    before: KeyValue | None = field(1, KeyValue)
    after: KeyValue | None = field(2, KeyValue)
    change: HistoryEvent | None = field(3, HistoryEvent)


class CompareResponse(RareMessage):
    """The differences in key order, up to a limit, and their total count."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    differences: list[Difference] = field(2, [Difference])
    count: int = field(3, INT64)


class Outcome(IntEnum):
    """What `RevertRequest` does with a key."""

    PUT = 0
    DELETE = 1
    LEASE_ENDED = 2  # The key stays deleted, because its lease no longer exists.
    IN_USE = 3  # The key is kept, because it is attached to a lease that is still in use.
    LOCK = 4  # The key stays deleted, because restoring it would block a lock or an election.
    NOT_PERMITTED = 5  # The key is skipped: the user may not write all keys on its old lease.
    CHANGED_SINCE = 6  # The key is left alone, because a revision not listed in `only` changed it.


class Reverted(RareMessage):
    """A key that a revert changes or skips."""

    key: bytes = field(1, bytes)
    outcome: int = field(2, Outcome)
    # If this key is skipped because its rename cannot be undone, the name it had before the rename
    renamed_from: bytes = field(3, bytes)


class RevertRequest(RareMessage):
    """Asks to restore a key or range to an earlier revision, as a single new revision."""

    key: bytes = field(1, bytes)
    range_end: bytes = field(2, bytes)
    revision: int = field(3, INT64)
    dry_run: bool = field(4, bool)  # Only report what would change.
    # Also restore keys whose lease no longer exists. They are restored as permanent keys.
    without_lease: bool = field(5, bool)
    # An alternative to `revision`: undo only the changes made by these revisions.
    only: list[int] = field(6, [INT64])
    # The revision of a preview: fail instead of changing a key that was written after it.
    unchanged_since: int = field(7, INT64)


class RevertResponse(RareMessage):
    """Counts of the keys put, deleted and skipped, and a possibly truncated list of those keys."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    put: int = field(2, INT64)
    deleted: int = field(3, INT64)
    left_out: int = field(4, INT64)
    # The affected keys, with the skipped ones first
    keys: list[Reverted] = field(5, [Reverted])
